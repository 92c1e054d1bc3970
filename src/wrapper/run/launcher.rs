//! Starts and restarts dkron with the wrapper's changes, in the way that the user's command allows.
//!
//! The changes are flags, variables and a copy of the configuration file. How they reach dkron depends on the command,
//! and is the launcher's [`Route`]:
//!
//! | example of a command | route | how the changes are applied |
//! | --- | --- | --- |
//! | `dkron agent` | `Direct` | by the wrapper, to dkron's own arguments |
//! | a script with `dkron agent` | `Shim` | by the [shim](crate::wrapper::process::shim), which `PATH` finds first |
//! | a script with `/opt/dkron agent` | `Bypass` | to the script's arguments and variables, for it to pass on |
//! | a script with `exec /opt/dkron agent` | `TakenOver` | by the wrapper, which restarts dkron without the script |

use std::ffi::OsString;

use rustix::process::Pid;

use super::container::Container;
use super::supervisor::Command;
use crate::common::dkron_args::{Environment, FlagValue, flag};
use crate::wrapper::exit::Exit;
use crate::wrapper::fatal_error::FatalError;
use crate::wrapper::log::info;
use crate::wrapper::output::relay::{output_id, pipe_id};
use crate::wrapper::process::dkron_start::{Changes, DkronStart};
use crate::wrapper::process::proc_fs::{LAUNCH_ENV_VAR, RunningDkron};
use crate::wrapper::process::shim::{Address, DkronLaunch, Instruction, PIPES_ENV_VAR};
use crate::wrapper::process::takeover::Takeover;
use crate::wrapper::process::{child, find};
use crate::wrapper::settings::command::{AgentJoin, OverrideMethod, find_uncontrolled_setting};
use crate::wrapper::unmanaged::UnmanagedServer;

// File descriptors.
const STDOUT: u8 = 1;
const STDERR: u8 = 2;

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
    /// The script executes dkron itself. The wrapper can only change the script's arguments and environment. `start` is
    /// how the script executed `first_dkron`, and `takeover` is set if the wrapper could do the same without it.
    Bypass { start: Box<DkronStart>, first_dkron: Pid, runs_as_wrapper_user: bool, takeover: Option<Takeover> },
    /// The script has replaced itself with dkron, which the wrapper now starts as the script did.
    TakenOver { start: Box<DkronStart>, takeover: Takeover },
}

/// Knows how to start the dkron of this container.
pub struct Launcher<'a> {
    container: &'a Container,
    /// How dkron is executed.
    pub dkron: DkronLaunch,
    route: Route,
}

impl<'a> Launcher<'a> {
    pub fn direct(container: &'a Container) -> Self {
        let dkron = DkronLaunch::new(Some(container.program.clone()), container.start.effective_config());
        Self { container, dkron, route: Route::Direct }
    }

    pub fn through_shim(container: &'a Container, setup: ShimSetup, dkron: DkronLaunch) -> Self {
        Self { container, dkron, route: Route::Shim(setup) }
    }

    /// Creates the launcher for a dkron that a script has started without the shim, and that is already `running`.
    /// `pipes` are the IDs of the script's output pipes.
    pub fn without_shim(container: &'a Container, command: &Command, running: RunningDkron, pipes: &[String]) -> Self {
        let RunningDkron { pid, argv, executable, environment, working_dir, runs_as_wrapper_user } = running;
        let executable = executable.or_else(|| find::program(argv.first()?, std::env::var_os("PATH").as_deref()).ok());
        // What cannot be read is assumed to be inherited from the wrapper.
        let inherited = || Environment::from_vars(std::env::vars_os().chain([(LAUNCH_ENV_VAR.into(), "{}".into())]));
        let working_dir = working_dir.or_else(|| std::env::current_dir().ok()).unwrap_or_default();
        let start = Box::new(DkronStart::read(argv, environment.unwrap_or_else(inherited), working_dir));
        let mut config = start.effective_config();
        // Nothing keeps such a script from choosing another name at its next run.
        if config.is_server == Some(false) && container.start.command().override_method() != OverrideMethod::Arguments {
            config.node_name = None;
        }
        let dkron = DkronLaunch { executable, config, unwritable: None, log: output_id(pid, STDERR) };
        // A takeover would lose any redirection of dkron's output that the script has set up.
        let is_relayed =
            [STDOUT, STDERR].into_iter().all(|fd| output_id(pid, fd).is_some_and(|id| pipes.contains(&id)));
        let takeover = if is_relayed && command.has_become_dkron() { Takeover::read(pid) } else { None };
        let route = Route::Bypass { start, first_dkron: pid, runs_as_wrapper_user, takeover };
        Self { container, dkron, route }
    }

    /// Returns what would keep the wrapper's join and bootstrap settings from reaching dkron.
    pub fn find_obstacle(&self, command: &Command) -> Option<UnmanagedServer> {
        let Route::Bypass { start, first_dkron, takeover, .. } = &self.route else { return None };
        if !child::may_signal(*first_dkron) {
            return Some(UnmanagedServer::CannotSignal);
        }
        if start.environment.get(LAUNCH_ENV_VAR).is_none() {
            return Some(UnmanagedServer::ScriptClearsEnvironment);
        }
        let given = &self.container.start;
        let setting =
            start.with_sources(|running| find_uncontrolled_setting(running, &given.command(), &given.environment));
        if let Some(setting) = setting {
            return Some(UnmanagedServer::ScriptSets(setting));
        }
        let can_restart_dkron_alone = takeover.is_some() || command.is_only_dkron();
        if can_restart_dkron_alone {
            return None;
        }
        let is_set = |name| start.with_sources(|sources| sources.value(name) != FlagValue::Absent);
        let can_form_cluster = !self.dkron.config.joins.is_empty() || is_set(flag::BOOTSTRAP_EXPECT);
        Some(UnmanagedServer::BesideApplication { can_form_cluster })
    }

    /// Whether a running agent that has bypassed the shim must be restarted, so that it gets `join` at its start.
    ///
    /// An agent without a join setting needs no restart if the wrapper can introduce it to its servers. For that, the
    /// wrapper has to resolve their name, and to read a gossip key that may be in dkron's variables.
    pub fn needs_at_start(&self, join: &AgentJoin, command: &Command) -> bool {
        let Route::Bypass { first_dkron, runs_as_wrapper_user, takeover, .. } = &self.route else { return false };
        let can_be_introduced = *runs_as_wrapper_user && self.container.domain.is_some();
        match join {
            AgentJoin::ByDefault(_) if can_be_introduced => false,
            AgentJoin::ByDefault(_) if child::may_signal(*first_dkron) && command.is_only_dkron() => true,
            _ => takeover.is_some(),
        }
    }

    /// Takes over a dkron that has bypassed the shim, if that is possible. One that `needs_changes` has only just
    /// started, and is killed. Without a takeover, so is its script, in which the caller has found no application.
    pub fn take_over(mut self, command: &mut Command, needs_changes: bool) -> Result<Self, FatalError> {
        self.route = match self.route {
            Route::Bypass { start, takeover: Some(takeover), .. } => {
                takeover.adopt().map_err(|error| FatalError::new(Exit::SystemError, &error))?;
                command.keep_script();
                if needs_changes {
                    info(
                        "the script has executed dkron without the shim: starting it again with this cluster's settings",
                    );
                    command.kill_dkron();
                }
                Route::TakenOver { start, takeover }
            }
            route @ Route::Bypass { .. } if needs_changes => {
                info(
                    "the script has started dkron without the shim: it will be run again, with this cluster's settings",
                );
                command.kill_all();
                route
            }
            route => route,
        };
        Ok(self)
    }

    /// Starts dkron. That runs the command, unless it is still running and has reached the shim or dkron by itself.
    pub fn start(&self, command: &mut Command, mut changes: Changes) -> Result<(), FatalError> {
        let Container { program, start: given, status, .. } = self.container;
        let (program, given, variables) = match &self.route {
            Route::TakenOver { start, takeover } => (&takeover.executable, &**start, takeover.variables.clone()),
            _ => (program, given, std::env::vars_os().collect()),
        };
        status.runs.record_dkron_start();
        let (node_name, data_dir) = (self.dkron.config.node_name.clone(), self.dkron.config.data_dir.clone());
        command.allow_start(Instruction { changes: changes.clone(), node_name, data_dir });
        let is_direct = matches!(self.route, Route::Direct | Route::TakenOver { .. });
        // `given` is the command that the wrapper executes, and `observed` is what reaches dkron.
        let observed = match &self.route {
            _ if command.is_running() => return Ok(()),
            Route::Direct | Route::TakenOver { .. } => given,
            Route::Shim(setup) => return spawn_with_shim(self.container, command, setup).map(drop),
            Route::Bypass { start, runs_as_wrapper_user, .. } => {
                // The copy of the configuration file needs the flag `--config`, and another user could not read it.
                let can_use_copy =
                    *runs_as_wrapper_user && given.command().override_method() == OverrideMethod::Arguments;
                if !can_use_copy {
                    leave_config_file_unchanged(&mut changes);
                }
                start
            }
        };
        let mut child = observed.apply(&changes, &given.command());
        child.unset_env.extend_from_slice(given.environment.service_links());
        child.unset_env.extend([LAUNCH_ENV_VAR, PIPES_ENV_VAR].map(str::to_owned));
        let streams = self.container.crashes.streams();
        if is_direct && streams.is_some() && changes != Changes::None {
            given.raise_log_level(&mut child);
        }
        Ok(command.spawn(program, &child, &variables, streams, given.command().is_dkron_agent())?)
    }
}

/// Removes the copy of the configuration file from `changes`. For a server, also logs what that costs.
fn leave_config_file_unchanged(changes: &mut Changes) {
    match changes {
        Changes::Agent { config_dir, .. } => *config_dir = None,
        Changes::Server { config_dir, .. } if config_dir.is_some() => {
            *config_dir = None;
            info(
                "leaving dkron's configuration unchanged: the script bypasses the shim; \
                 unless it sets reconcileinterval to 1s, a server takes up to a minute to become a voter",
            );
        }
        Changes::Server { .. } | Changes::None => {}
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
    command.spawn(&container.program, &child, &std::env::vars_os().collect::<Vec<_>>(), streams, false)?;
    Ok(pipes)
}
