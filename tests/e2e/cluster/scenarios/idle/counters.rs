//! Reads the CPU time of containers and processes from the kernel. All counters include threads that have exited.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::node::cgroup::CGROUP_ROOT;

/// The unit of the times in `/proc/PID/stat`, which is the same on amd64 and arm64.
const CLOCK_TICK: Duration = Duration::from_millis(10);

#[derive(Default)]
pub struct ProcessTime {
    pub own: Duration,
    /// The time of the children that have exited, and for which the process has waited.
    pub exited_children: Duration,
}

/// Returns the CPU time of everything that has run in the container of this process.
pub fn container_time(pid: &str) -> Result<Duration> {
    // Each line has the form `ID:CONTROLLERS:PATH`. The line for cgroup v2 names no controllers.
    let memberships = read(format!("/proc/{pid}/cgroup"))?;
    let cgroup_of = |controller: &str| {
        memberships.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|name| name == controller).then_some(path)
        })
    };
    if let Some(cgroup) = cgroup_of("cpuacct") {
        let nanoseconds = read(format!("{CGROUP_ROOT}/cpuacct{cgroup}/cpuacct.usage"))?;
        return Ok(Duration::from_nanos(nanoseconds.trim().parse()?));
    }
    let cgroup = cgroup_of("").with_context(|| format!("the process {pid} is in no cgroup"))?;
    let stat = read(format!("{CGROUP_ROOT}{cgroup}/cpu.stat"))?;
    let microseconds = stat.lines().find_map(|line| line.strip_prefix("usage_usec "));
    Ok(Duration::from_micros(microseconds.context("cpu.stat has no usage_usec")?.parse()?))
}

pub fn process_time(pid: &str) -> Result<ProcessTime> {
    let stat = read(format!("/proc/{pid}/stat"))?;
    // The command's name is in parentheses and may contain spaces. The four times are the fields 12 to 15 after it.
    let (_, fields) = stat.rsplit_once(')').with_context(|| format!("unexpected contents of /proc/{pid}/stat"))?;
    let ticks: Vec<u32> = fields.split_whitespace().skip(11).take(4).map(str::parse).collect::<Result<_, _>>()?;
    let [user, system, children_user, children_system] =
        <[u32; 4]>::try_from(ticks).ok().with_context(|| format!("/proc/{pid}/stat is too short"))?;
    Ok(ProcessTime {
        own: CLOCK_TICK * (user + system),
        exited_children: CLOCK_TICK * (children_user + children_system),
    })
}

/// Returns the CPU time of a process and of all its descendants, whether they are running or have exited.
pub fn process_tree_time(pid: &str) -> Result<Duration> {
    let ProcessTime { own, exited_children } = process_time(pid)?;
    let mut total = own + exited_children;
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        for child in read(thread?.path().join("children"))?.split_whitespace() {
            total += process_tree_time(child)?;
        }
    }
    Ok(total)
}

fn read(path: impl AsRef<Path>) -> Result<String> {
    fs::read_to_string(&path).with_context(|| format!("reading {}", path.as_ref().display()))
}
