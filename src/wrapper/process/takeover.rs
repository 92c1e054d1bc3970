//! Reads what a start script has prepared for a dkron that it executed by its path, so that the wrapper can start that
//! dkron again without running the script a second time.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use rustix::fs::Mode;
use rustix::process::{Pid, Resource, Rlimit, getpid, getpriority_process, setpriority_process, setrlimit, umask};

use super::proc_fs::{path, read_variables};

/// The lines of `/proc/PID/status` that say what a process may do. A script can change each of them to confine dkron.
const PRIVILEGES: [&str; 8] =
    ["Uid:", "Gid:", "Groups:", "CapEff:", "CapBnd:", "NoNewPrivs:", "Seccomp", "Cpus_allowed:"];

/// The rows of `/proc/PID/limits`, in their order.
const RESOURCES: [Resource; 16] = {
    use Resource::{
        As, Core, Cpu, Data, Fsize, Locks, Memlock, Msgqueue, Nice, Nofile, Nproc, Rss, Rtprio, Rttime, Sigpending,
        Stack,
    };
    [Cpu, Fsize, Data, Stack, Core, Rss, Nproc, Nofile, Memlock, As, Locks, Sigpending, Msgqueue, Nice, Rtprio, Rttime]
};

/// The column in that file at which the values begin.
const LIMITS_COLUMN: usize = 26;

#[derive(Debug)]
pub struct Takeover {
    pub executable: PathBuf,
    pub variables: Vec<(OsString, OsString)>,
    working_dir: PathBuf,
    umask: Mode,
    nice: i32,
    limits: Vec<Rlimit>,
}

impl Takeover {
    /// Returns `None` if the script has given dkron other privileges or another root directory than the wrapper has.
    pub fn read(dkron: Pid) -> Option<Self> {
        let text = |pid, file| fs::read_to_string(path(pid, file)).ok();
        let privileges = |pid| {
            let is_privilege = |line: &&str| PRIVILEGES.iter().any(|name| line.starts_with(name));
            let root = fs::metadata(path(pid, "root")).ok()?;
            let lines: String = text(pid, "status")?.lines().filter(is_privilege).collect();
            Some(format!("{lines} {}:{}", root.dev(), root.ino()))
        };
        if privileges(dkron)? != privileges(getpid())? {
            return None;
        }
        let status = text(dkron, "status")?;
        let umask = status.lines().find_map(|line| line.strip_prefix("Umask:"))?;
        Some(Self {
            executable: fs::read_link(path(dkron, "exe")).ok()?,
            variables: read_variables(dkron)?,
            working_dir: fs::read_link(path(dkron, "cwd")).ok()?,
            umask: Mode::from_raw_mode(u32::from_str_radix(umask.trim(), 8).ok()?),
            nice: getpriority_process(Some(dkron)).ok()?,
            limits: text(dkron, "limits")?.lines().skip(1).map(parse_limit).collect::<Option<_>>()?,
        })
    }

    /// Gives the wrapper dkron's working directory, umask, priority and limits, so that the next dkron inherits them.
    pub fn adopt(&self) -> io::Result<()> {
        std::env::set_current_dir(&self.working_dir)?;
        umask(self.umask);
        setpriority_process(None, self.nice)?;
        Ok(RESOURCES.iter().zip(&self.limits).try_for_each(|(resource, limit)| setrlimit(*resource, *limit))?)
    }
}

/// A value is a number or `unlimited`.
fn parse_limit(line: &str) -> Option<Rlimit> {
    let mut values = line.get(LIMITS_COLUMN..)?.split_whitespace().map(|value| value.parse().ok());
    Some(Rlimit { current: values.next()?, maximum: values.next()? })
}
