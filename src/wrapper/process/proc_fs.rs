//! Reads processes from `/proc`.
//!
//! [`read_table`] reads all of the wrapper's descendants for a [`ProcessTable`], which tells them apart. The other
//! functions read one fact about one process. A process can exit at any moment, and Linux hides most files of another
//! user's process, so most results are optional.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Pid, geteuid, getpid};

use super::dkron_cli::RUNNING_PIDS;
use super::table::{Details, DkronPid, Process, ProcessId, ProcessTable};
use crate::common::dkron_args::Environment;
use crate::common::mutex::lock;

/// Passes the address of the wrapper's socket, as JSON, through the start script to the shim.
pub const LAUNCH_ENV_VAR: &str = "DKRON_HA_LAUNCH";

/// The variable that dkron sets for its plugins.
const PLUGIN_VARIABLE: &str = "DKRON_PLUGIN_MAGIC_COOKIE";

/// The variable in which dkron's shell plugin passes a job its name.
const JOB_NAME_VARIABLE: &str = "ENV_JOB_NAME";

/// The unit of the times in `/proc/PID/stat`. It is the same on all supported architectures.
const MILLIS_PER_TICK: u64 = 10;

const READ_BUFFER_SIZE: usize = 8192;

pub fn path(pid: Pid, file: &str) -> PathBuf {
    format!("/proc/{}/{file}", pid.as_raw_pid()).into()
}

/// Reads the wrapper's descendants, except for the dkron subcommands that the wrapper itself runs. Returns `None` if
/// `/proc` does not even list the wrapper.
pub fn read_table() -> Option<ProcessTable> {
    fs::metadata(path(getpid(), "stat")).ok()?;
    let processes =
        list_pids().ok()?.filter_map(read_process).filter(|process| !lock(&RUNNING_PIDS).contains(&process.id.pid));
    Some(ProcessTable::new(getpid(), processes, add_details))
}

pub fn list_pids() -> io::Result<impl Iterator<Item = Pid>> {
    let entries = fs::read_dir("/proc")?.flatten();
    Ok(entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)))
}

/// Reads a process without its details. Returns `None` if it has exited.
pub fn read_process(pid: Pid) -> Option<Process> {
    let stat = read_file(pid, "stat")?;
    let stat = String::from_utf8_lossy(&stat);
    // The format is `PID (NAME) STATE PARENT …`. NAME may contain any character, so split from the right.
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
    // proc_pid_stat(5) numbers the fields from 1, and STATE is the third.
    let field = |number: usize| fields.split(' ').nth(number - 3);
    let is_zombie = field(3)? == "Z";
    let parent = Pid::from_raw(field(4)?.parse().ok()?)?;
    let threads = field(20)?.parse().ok()?;
    let start_ticks: u64 = field(22)?.parse().ok()?;
    let caught_signals = field(34)?.parse().ok()?;
    let id = ProcessId { pid, started_after_boot: Duration::from_millis(start_ticks.saturating_mul(MILLIS_PER_TICK)) };
    // The state is that of the first thread. The process keeps its files and its children until the last has exited.
    (!is_zombie || threads > 1).then(|| Process {
        id,
        parent,
        name: name.into(),
        threads,
        caught_signals,
        details: Details::default(),
    })
}

pub fn is_running(id: ProcessId) -> bool {
    read_process(id.pid).is_some_and(|process| process.id == id)
}

/// Reads a file of a process. `fs::read` would take many calls, because `/proc` reports no sizes.
pub fn read_file(pid: Pid, file: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(READ_BUFFER_SIZE);
    File::open(path(pid, file)).ok()?.take(u64::MAX).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

/// Reads only those details that the environment shows.
pub fn read_environment(pid: Pid) -> Details {
    let variables = read_file(pid, "environ").unwrap_or_default();
    Details {
        has_plugin_variable: find_variable(&variables, PLUGIN_VARIABLE).is_some(),
        has_script_variable: find_variable(&variables, LAUNCH_ENV_VAR).is_some(),
        job: find_variable(&variables, JOB_NAME_VARIABLE),
        ..Details::default()
    }
}

fn add_details(process: Process) -> Process {
    let pid = process.id.pid;
    let mut details = read_environment(pid);
    if !details.is_job() {
        let pipe = |descriptor| inode(&path(pid, descriptor), "pipe:[");
        details.argv = read_list(pid, "cmdline").iter().flatten().map(|arg| arg.to_string_lossy().into()).collect();
        details.input_pipe = pipe("fd/0");
        details.output_pipes = ["fd/1", "fd/2"].map(pipe);
    }
    Process { details, ..process }
}

/// Reads a file whose entries each end in a NUL byte.
pub fn read_list(pid: Pid, file: &str) -> Option<Vec<OsString>> {
    let entry = |bytes: &[u8]| OsString::from_vec(bytes.strip_suffix(&[0]).unwrap_or(bytes).to_vec());
    Some(read_file(pid, file)?.split_inclusive(|byte| *byte == 0).map(entry).collect())
}

pub fn read_variables(pid: Pid) -> Option<Vec<(OsString, OsString)>> {
    let split = |entry: &OsString| {
        let mut parts = entry.as_bytes().splitn(2, |byte| *byte == b'=').map(|part| OsString::from_vec(part.into()));
        parts.next().zip(parts.next())
    };
    Some(read_list(pid, "environ")?.iter().filter_map(split).collect())
}

fn find_variable(environ: &[u8], name: &str) -> Option<String> {
    let mut entries = environ.split(|byte| *byte == 0);
    let value = entries.find_map(|entry| entry.strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
    Some(String::from_utf8_lossy(value).into())
}

/// Returns the inode that a link in `/proc/PID/fd` names, such as 42 for `pipe:[42]` with the prefix `pipe:[`.
pub fn inode(descriptor: &Path, prefix: &str) -> Option<u64> {
    fs::read_link(descriptor).ok()?.to_str()?.strip_prefix(prefix)?.strip_suffix(']')?.parse().ok()
}

/// Reads a variable from the environment of the running dkron, which a start script may have changed.
pub fn dkron_variable(name: &str) -> Option<String> {
    find_variable(&read_file(read_table()?.find_dkron()?.id().pid, "environ")?, name)
}

/// Returns the inodes of the sockets that a process has open, unless Linux hides them.
pub fn read_sockets(pid: Pid) -> Option<BTreeSet<u64>> {
    // Linux may list the descriptors and yet hide their targets. It then hides this link too.
    fs::read_link(path(pid, "cwd")).ok()?;
    let descriptors = fs::read_dir(path(pid, "fd")).ok()?.flatten();
    Some(descriptors.filter_map(|descriptor| inode(&descriptor.path(), "socket:[")).collect())
}

/// How a running dkron was executed. The optional fields are unreadable for a process of another user.
pub struct RunningDkron {
    pub pid: Pid,
    pub argv: Vec<OsString>,
    pub executable: Option<PathBuf>,
    pub environment: Option<Environment>,
    pub working_dir: Option<PathBuf>,
    pub runs_as_wrapper_user: bool,
}

impl RunningDkron {
    pub fn read(dkron: DkronPid) -> Option<Self> {
        let pid = dkron.id().pid;
        Some(Self {
            pid,
            argv: read_list(pid, "cmdline").filter(|argv| !argv.is_empty())?,
            executable: fs::read_link(path(pid, "exe")).ok(),
            environment: read_variables(pid).map(Environment::from_vars),
            working_dir: fs::read_link(path(pid, "cwd")).ok(),
            runs_as_wrapper_user: fs::metadata(path(pid, "")).is_ok_and(|it| it.uid() == geteuid().as_raw()),
        })
    }
}
