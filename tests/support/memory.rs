//! Reads the memory use of a process from `/proc`. A process is given by its ID, or as `"self"`.

use std::fmt::Display;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fs, thread};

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

/// The result of an action, and the most private memory that any one of the watched processes had meanwhile.
pub struct Watched<T> {
    pub result: T,
    pub peak_private_kib: u32,
}

/// Samples the private memory of `processes` while `action` runs, because Linux keeps no peak of it. A process may exit
/// meanwhile.
pub fn watch_private<T>(processes: &[String], action: impl FnOnce() -> Result<T>) -> Result<Watched<T>> {
    const INTERVAL: Duration = Duration::from_millis(10);
    let (running, finished) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let sampler = scope.spawn(move || {
            let sample = || processes.iter().flat_map(private_kib).max();
            let mut peak = sample();
            while finished.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                peak = peak.max(sample());
            }
            peak
        });
        let result = action();
        drop(running);
        let peak = sampler.join().ok().flatten();
        Ok(Watched { result: result?, peak_private_kib: peak.context("none of the processes was running")? })
    })
}

fn read_kib(process: impl Display, field: &str) -> Result<u32> {
    let path = format!("/proc/{process}/status");
    let status = fs::read_to_string(&path).with_context(|| format!("reading {path}"))?;
    let value = status.lines().find_map(|line| line.strip_prefix(field));
    Ok(value.with_context(|| format!("{path} lacks the field {field}"))?.trim().trim_end_matches(" kB").parse()?)
}
