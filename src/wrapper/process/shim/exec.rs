//! The shim, which a start script executes under the name `dkron`. It finds the real dkron, asks the wrapper when and
//! with which changes that may start, and then replaces itself with it.

use std::convert::Infallible;
use std::env::{var, var_os};
use std::ffi::{OsStr, OsString};
use std::path::{Path, absolute};

use super::channel::{AcceptedLaunch, DkronLaunch, Instruction, PIPES_ENV_VAR};
use super::link::search_path_without_shim;
use crate::common::dkron_args::{DKRON_BINARY, flag};
use crate::common::names::env;
use crate::wrapper::exit::Exit;
use crate::wrapper::fatal_error::FatalError;
use crate::wrapper::log;
use crate::wrapper::output::relay::pipe_id;
use crate::wrapper::process::dkron_start::{Changes, DkronStart};
use crate::wrapper::process::proc_fs::LAUNCH_ENV_VAR;
use crate::wrapper::process::{child, find};

/// Replaces this process with the dkron command `argv`. Returns only on failure.
pub fn exec_dkron(argv: Vec<OsString>) -> Exit {
    log::set_json(var(env::LOG_FORMAT).is_ok_and(|format| format == "json"));
    let Err(error) = try_exec_dkron(argv);
    error.report()
}

fn try_exec_dkron(argv: Vec<OsString>) -> Result<Infallible, FatalError> {
    let search_path = var_os("PATH").and_then(|path| search_path_without_shim(&path));
    let program = match find::program(&argv[0], search_path.as_deref()) {
        // The script has looked up the shim's path, and then changed `PATH`.
        Err(_) if argv[0] == DKRON_BINARY => find::dkron(search_path.as_deref())?,
        found => found?,
    };
    let mut start = DkronStart::read_here(argv);
    let mut changes = Changes::None;
    if start.command().is_dkron_agent()
        && let Some(instruction) = get_instruction(&start, &program)?
    {
        start = keep_identity(start, &instruction);
        changes = instruction.changes;
    }
    let mut command = start.apply(&changes, &start.command());
    if changes != Changes::None && is_log_relayed() {
        start.raise_log_level(&mut command);
    }
    command.unset_env.extend([LAUNCH_ENV_VAR, PIPES_ENV_VAR].map(str::to_owned));
    if let Some(path) = search_path.as_deref().and_then(OsStr::to_str) {
        command.set_env.push(("PATH".into(), path.into()));
    }
    Err(child::exec(&program, &command).into())
}

/// Whether standard error is one of the wrapper's pipes, and not a file or a filter of the script.
fn is_log_relayed() -> bool {
    let (Some(own_pipe), Ok(wrappers_pipes)) = (pipe_id(std::io::stderr()), var(PIPES_ENV_VAR)) else { return false };
    wrappers_pipes.split(' ').any(|pipe| pipe == own_pipe)
}

/// Returns `None` if the wrapper does not expect this start of dkron.
fn get_instruction(start: &DkronStart, program: &Path) -> Result<Option<Instruction>, FatalError> {
    let Some(address) = var(LAUNCH_ENV_VAR).ok().and_then(|json| serde_json::from_str(&json).ok()) else {
        return Ok(None);
    };
    let report = DkronLaunch::new(absolute(program).ok(), start.effective_config());
    let Ok(accepted) = AcceptedLaunch::send(&address, &report) else { return Ok(None) };
    let message = "not starting dkron, because the container is stopping";
    accepted.wait_for_instruction().map(Some).map_err(|_| FatalError::new(Exit::SystemError, &message))
}

/// Restores the node name and data directory of dkron's first start, if the script has chosen others this time.
fn keep_identity(start: DkronStart, instruction: &Instruction) -> DkronStart {
    let config = start.effective_config();
    let mut flags = Vec::new();
    if let Some(name) = &instruction.node_name
        && config.node_name != instruction.node_name
    {
        flags.push(format!("--{}={name}", flag::NODE_NAME));
    }
    if let Some(path) = &instruction.data_dir
        && config.data_dir != instruction.data_dir
    {
        flags.push(format!("--{}={}", flag::DATA_DIR, path.display()));
    }
    if flags.is_empty() {
        return start;
    }
    // dkron uses the last value of a repeated flag.
    match start.command().replace_flags(&[], &flags) {
        Some(argv) => DkronStart::read_here(argv),
        None => start,
    }
}
