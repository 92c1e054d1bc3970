//! Reads the memory use of a process from `/proc`. A process is given by its ID, or as `"self"`.

use std::fmt::Display;
use std::fs;

use anyhow::{Context, Result};

/// The resident memory without mapped files, such as the executable. Prefer this for a limit: Linux reclaims mapped
/// files before it kills a container, and how much of them is resident depends on the page cache.
pub fn private_kib(process: impl Display) -> Result<u32> {
    read_kib(process, "RssAnon:")
}

pub fn resident_kib(process: impl Display) -> Result<u32> {
    read_kib(process, "VmRSS:")
}

/// The most resident memory since the process started.
pub fn peak_resident_kib(process: impl Display) -> Result<u32> {
    read_kib(process, "VmHWM:")
}

fn read_kib(process: impl Display, field: &str) -> Result<u32> {
    let path = format!("/proc/{process}/status");
    let status = fs::read_to_string(&path).with_context(|| format!("reading {path}"))?;
    let value = status.lines().find_map(|line| line.strip_prefix(field));
    Ok(value.with_context(|| format!("{path} lacks the field {field}"))?.trim().trim_end_matches(" kB").parse()?)
}
