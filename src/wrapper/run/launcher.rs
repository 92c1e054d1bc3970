//! Starts and restarts dkron with the wrapper's changes, in the way that the user's command allows.

use std::ffi::{OsStr, OsString};
use std::time::Duration;

use rustix::process::{Pid, Signal};

use super::container::Container;
use super::events::{Event, EventQueue};
use crate::common::dkron_args::Environment;
use crate::wrapper::command::{OverrideMethod, find_uncontrolled_setting};
use crate::wrapper::exit::Exit;
use crate::wrapper::fatal_error::FatalError;
use crate::wrapper::log::info;
use crate::wrapper::output::relay::pipe_id;
use crate::wrapper::process::dkron_start::{Changes, DkronStart};
use crate::wrapper::process::process_tree::{self, RunningDkron};
use crate::wrapper::process::signals::CaughtSignal;
use crate::wrapper::process::{child, find};
use crate::wrapper::shim::{Instruction, LAUNCH_ENV_VAR, PIPES_ENV_VAR, Report, ShimTask, WaitingShim};
use crate::wrapper::unmanaged::UnmanagedServer;

/// How often the wrapper checks whether the processes that it has killed are gone.
const KILL_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How the wrapper's changes reach dkron.
enum Route {
    /// The command is dkron itself.
    Direct,
    /// The command is a script, or another program, that executes the shim.
    Shim {
        /// The script's `PATH`, if that has the shim.
        search_path: Option<OsString>,
        /// The shim of the first start, until it is released.
        waiting: Option<WaitingShim>,
    },
    /// The script executes dkron itself. The wrapper can only change the script's arguments and environment.
    Bypass { start: Box<DkronStart>, first_dkron: Pid, runs_as_wrapper_user: bool },
}

pub struct Launcher<'a> {
    container: &'a Container,
    /// How dkron is executed.
    pub dkron: Report,
    route: Route,
    /// The script that the wrapper has run to learn about dkron. The first start continues with this process.
    first_script: Option<Pid>,
}

impl<'a> Launcher<'a> {
    pub fn direct(container: &'a Container) -> Self {
        let dkron = Report::new(Some(container.program.clone()), container.start.effective_config());
        Self { container, dkron, route: Route::Direct, first_script: None }
    }

    pub fn through_shim(
        container: &'a Container,
        script: Pid,
        search_path: Option<OsString>,
        dkron: Report,
        shim: WaitingShim,
    ) -> Self {
        Self { container, dkron, route: Route::Shim { search_path, waiting: Some(shim) }, first_script: Some(script) }
    }

    pub fn without_shim(container: &'a Container, script: Pid, running: RunningDkron) -> Self {
        let RunningDkron { pid, argv, environment, working_dir, runs_as_wrapper_user } = running;
        let executable = process_tree::executable_path(pid)
            .or_else(|| find::program(argv.first()?, std::env::var_os("PATH").as_deref()).ok());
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
        let dkron = Report { executable, config, unwritable: None };
        let route = Route::Bypass { start, first_dkron: pid, runs_as_wrapper_user };
        Self { container, dkron, route, first_script: Some(script) }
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
    pub fn stop_unchanged_dkron(&mut self, events: &EventQueue) -> Option<Exit> {
        let Route::Bypass { first_dkron, .. } = self.route else { return None };
        if !child::may_signal(first_dkron) {
            return None;
        }
        info("the script has started dkron without the shim: it will be run again, with the settings for this cluster");
        while process_tree::kill_descendants() > 0 {
            if let Some(Event::Signal(CaughtSignal::ForDkron(signal @ (Signal::TERM | Signal::INT)))) =
                events.next(KILL_POLL_INTERVAL)
            {
                return Some(Exit::Signal(signal.as_raw()));
            }
            child::reap(&mut self.first_script, &mut 0);
        }
        child::reap(&mut self.first_script.take(), &mut 0);
        None
    }

    /// Reaps exited processes while dkron waits for its first start. Returns the script's exit status if it has exited.
    pub fn reap_waiting_script(&mut self, orphans_reaped: &mut u64) -> Option<Exit> {
        child::reap(&mut self.first_script, orphans_reaped)
    }

    /// Makes a shim that is still waiting exit, and returns its script.
    pub fn abandon_first_start(&mut self) -> Option<Pid> {
        if let Route::Shim { waiting, .. } = &mut self.route {
            *waiting = None;
        }
        self.first_script.take()
    }

    /// Starts dkron, and returns the wrapper's child process, which may be a script.
    pub fn start(&mut self, mut changes: Changes) -> Result<Pid, FatalError> {
        let Container { program, start: given, status, .. } = self.container;
        status.runs.record_dkron_start();
        let first_script = self.first_script.take();
        let is_direct = matches!(self.route, Route::Direct);
        let observed = match &mut self.route {
            Route::Direct => given,
            Route::Shim { search_path, waiting } => {
                let config = &self.dkron.config;
                let instruction =
                    Instruction { changes, node_name: config.node_name.clone(), data_dir: config.data_dir.clone() };
                if let Some((script, shim)) = first_script.zip(waiting.take()) {
                    shim.release(&instruction);
                    return Ok(script);
                }
                let task = ShimTask::Start(instruction);
                return spawn_with_shim(self.container, search_path.as_deref(), Some(&task));
            }
            Route::Bypass { start, runs_as_wrapper_user, .. } => {
                if let Some(script) = first_script {
                    return Ok(script);
                }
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
        let mut command = observed.apply(&changes, &given.command());
        command.unset_env.extend_from_slice(given.environment.service_links());
        let streams = self.container.crashes.streams();
        if is_direct && streams.is_some() && changes != Changes::None {
            given.raise_log_level(&mut command);
        }
        Ok(child::start(program, &command, streams)?)
    }
}

/// Runs the user's command so that it executes the shim in place of dkron.
pub fn spawn_with_shim(
    container: &Container,
    search_path: Option<&OsStr>,
    task: Option<&ShimTask>,
) -> Result<Pid, FatalError> {
    let given = container.start.command();
    let mut command = container.start.apply(&Changes::None, &given);
    let wrapper = std::env::current_exe().ok();
    if let Some(argv) = wrapper.and_then(|wrapper| given.insert_shim(wrapper.to_str()?)) {
        command.argv = argv;
    }
    command.set_env.extend(search_path.and_then(OsStr::to_str).map(|path| ("PATH".into(), path.into())));
    command.set_env.push((LAUNCH_ENV_VAR.into(), serde_json::to_string(&task).unwrap_or_default()));
    let streams = container.crashes.streams();
    let pipes = streams.iter().flat_map(|streams| [&streams.stdout, &streams.stderr]).filter_map(pipe_id);
    command.set_env.push((PIPES_ENV_VAR.into(), pipes.collect::<Vec<_>>().join(" ")));
    Ok(child::start(&container.program, &command, streams)?)
}
