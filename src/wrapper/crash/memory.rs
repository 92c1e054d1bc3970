//! Reads the container's memory limit, and how often the kernel has enforced it, from cgroups v2 or v1.

use std::fs;

const EVENT_FILES: [&str; 2] = ["/sys/fs/cgroup/memory.events", "/sys/fs/cgroup/memory/memory.oom_control"];
const LIMIT_FILES: [&str; 2] = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];

/// cgroups v1 reports a number above this if there is no limit.
const MAX_LIMIT_BYTES: u64 = 1 << 60;

/// The number of the container's processes that were killed for lack of memory, or 0 if that is not known.
pub fn count_kills() -> u64 {
    read_first(EVENT_FILES).lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok()).unwrap_or(0)
}

pub fn describe_exhaustion() -> String {
    match read_first(LIMIT_FILES).trim().parse::<u64>() {
        Ok(bytes) if bytes < MAX_LIMIT_BYTES => format!("its container ran out of memory (limit {}Mi)", bytes >> 20),
        _ => "its pod or node ran out of memory".into(),
    }
}

fn read_first(files: [&str; 2]) -> String {
    files.into_iter().find_map(|file| fs::read_to_string(file).ok()).unwrap_or_default()
}
