//! Starts and restarts dkron with the wrapper's changes, in the way that the user's command allows.

use std::ffi::OsString;

use rustix::process::Pid;

use super::command::Command;
use super::container::Container;
use super::events::EventQueue;
use crate::common::dkron_args::Environment;
use crate::wrapper::command::{OverrideMethod, find_uncontrolled_setting};
use crate::wrapper::exit::Exit;
use crate::wrapper::fatal_error::FatalError;
use crate::wrapper::log::info;
use crate::wrapper::output::relay::{pipe_id, stderr_id};
use crate::wrapper::process::dkron_start::{Changes, DkronStart};
use crate::wrapper::process::proc_fs::{LAUNCH_ENV_VAR, RunningDkron};
use crate::wrapper::process::{child, find};
use crate::wrapper::shim::{Address, Instruction, PIPES_ENV_VAR, Report};
use crate::wrapper::unmanaged::UnmanagedServer;

/// What a script needs to reach the shim, and the shim to reach the wrapper.
pub struct ShimSetup {
    /// The script's `PATH`, if that has the shim.
    pub search_path: Option<OsString>,
    pub address: Option<Address>,
}

/// How the wrapper's changes reach dkron.
enum Route {
    /// The command is dkron itself.
    Direct,
    /// The command is a script, or another program, that executes the shim.
    Shim(ShimSetup),
    /// The script executes dkron itself. The wrapper can only change the script's arguments and environment.
    Bypass { start: Box<DkronStart>, first_dkron: Pid, runs_as_wrapper_user: bool },
}

pub struct Launcher<'a> {
    container: &'a Container,
    /// How dkron is executed.
    pub dkron: Report,
    route: Route,
}

impl<'a> Launcher<'a> {
    pub fn direct(container: &'a Container) -> Self {
        let dkron = Report::new(Some(container.program.clone()), container.start.effective_config());
        Self { container, dkron, route: Route::Direct }
    }

    pub fn through_shim(container: &'a Container, setup: ShimSetup, dkron: Report) -> Self {
        Self { container, dkron, route: Route::Shim(setup) }
    }

    pub fn without_shim(container: &'a Container, running: RunningDkron) -> Self {
        let RunningDkron { pid, argv, executable, environment, working_dir, runs_as_wrapper_user } = running;
        let executable = executable.or_else(|| find::program(argv.first()?, std::env::var_os("PATH").as_deref()).ok());
        // What cannot be read is assumed to be inherited from the wrapper.
        let inherited = || Environment::from_vars(std::env::vars_os().chain([(LAUNCH_ENV_VAR.into(), "{}".into())]));
        let working_dir = working_dir.or_else(|| std::env::current_dir().ok()).unwrap_or_default();
        let start = Box::new(DkronStart::read(argv, environment.unwrap_or_else(inherited), working_dir));
        let mut config = start.effective_config();
        // Nothing keeps such a script from choosing another name at its next run. An agent's wrapper would then find it
        // missing from the cluster, and restart it for ever.
        if config.is_server == Some(false) && container.start.command().override_method() != OverrideMethod::Arguments {
            config.node_name = None;
        }
        let dkron = Report { executable, config, unwritable: None, log: stderr_id(pid) };
        let route = Route::Bypass { start, first_dkron: pid, runs_as_wrapper_user };
        Self { container, dkron, route }
    }

    /// Returns what would keep the wrapper's join and bootstrap settings from reaching dkron.
    pub fn find_obstacle(&self) -> Option<UnmanagedServer> {
        let Route::Bypass { start, first_dkron, .. } = &self.route else { return None };
        if !child::may_signal(*first_dkron) {
            return Some(UnmanagedServer::CannotSignal);
        }
        if start.environment.get(LAUNCH_ENV_VAR).is_none() {
            return Some(UnmanagedServer::ScriptClearsEnvironment);
        }
        let given = &self.container.start;
        let setting =
            start.with_sources(|running| find_uncontrolled_setting(running, &given.command(), &given.environment));
        setting.map(UnmanagedServer::ScriptSets)
    }

    /// If dkron has bypassed the shim, and so runs without the wrapper's changes, kills it together with its script. It
    /// has only just started. Returns an exit status if the wrapper is told to stop meanwhile.
    pub fn stop_unchanged_dkron(&self, command: &mut Command, events: &EventQueue) -> Option<Exit> {
        let Route::Bypass { first_dkron, .. } = self.route else { return None };
        if !child::may_signal(first_dkron) {
            return None;
        }
        info("the script has started dkron without the shim: it will be run again, with the settings for this cluster");
        command.kill_all(events)
    }

    /// Starts dkron. That runs the command, unless it is still running and has reached the shim or dkron by itself.
    pub fn start(&self, command: &mut Command, mut changes: Changes) -> Result<(), FatalError> {
        let Container { program, start: given, status, .. } = self.container;
        status.runs.record_dkron_start();
        let (node_name, data_dir) = (self.dkron.config.node_name.clone(), self.dkron.config.data_dir.clone());
        command.allow_start(Instruction { changes: changes.clone(), node_name, data_dir });
        let is_direct = matches!(self.route, Route::Direct);
        let observed = match &self.route {
            _ if command.is_running() => return Ok(()),
            Route::Direct => given,
            Route::Shim(setup) => return spawn_with_shim(self.container, command, setup).map(drop),
            Route::Bypass { start, runs_as_wrapper_user, .. } => {
                // The copy of the configuration file needs the flag `--config`, and another user could not read it.
                let can_use_copy =
                    *runs_as_wrapper_user && given.command().override_method() == OverrideMethod::Arguments;
                if let Changes::Agent { config_dir, .. } = &mut changes {
                    config_dir.take_if(|_| !can_use_copy);
                } else if let Changes::Server { config_dir, .. } = &mut changes
                    && config_dir.take_if(|_| !can_use_copy).is_some()
                {
                    info(
                        "leaving dkron's configuration unchanged: the script bypasses the shim; \
                         unless it sets reconcileinterval to 1s, a server takes up to a minute to become a voter",
                    );
                }
                start
            }
        };
        let mut child = observed.apply(&changes, &given.command());
        child.unset_env.extend_from_slice(given.environment.service_links());
        let streams = self.container.crashes.streams();
        if is_direct && streams.is_some() && changes != Changes::None {
            given.raise_log_level(&mut child);
        }
        Ok(command.spawn(program, &child, streams, given.command().is_dkron_agent())?)
    }
}

/// Runs the user's command so that it executes the shim in place of dkron. Returns the IDs of its output pipes.
pub fn spawn_with_shim(
    container: &Container,
    command: &mut Command,
    setup: &ShimSetup,
) -> Result<Vec<String>, FatalError> {
    let given = container.start.command();
    let mut child = container.start.apply(&Changes::None, &given);
    let wrapper = std::env::current_exe().ok();
    if let Some(argv) = wrapper.and_then(|wrapper| given.insert_shim(wrapper.to_str()?)) {
        child.argv = argv;
    }
    child.set_env.extend(setup.search_path.as_ref().and_then(|path| Some(("PATH".into(), path.to_str()?.into()))));
    child.set_env.push((LAUNCH_ENV_VAR.into(), serde_json::to_string(&setup.address).unwrap_or_default()));
    let streams = container.crashes.streams();
    let pipes: Vec<_> =
        streams.iter().flat_map(|streams| [&streams.stdout, &streams.stderr]).filter_map(pipe_id).collect();
    child.set_env.push((PIPES_ENV_VAR.into(), pipes.join(" ")));
    command.spawn(&container.program, &child, streams, false)?;
    Ok(pipes)
}
