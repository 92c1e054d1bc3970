//! Reads the peak number of open files of a process from `/proc`.

use std::fs;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};

/// Linux records no peak for open files, so they are sampled. A connection stays open for much longer than this.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

/// Counts the open files of a process for as long as `keep_going` returns true, and returns the highest count.
pub fn peak_open_files(pid: u32, keep_going: impl Fn() -> bool) -> Result<usize> {
    let mut peak = 0;
    while keep_going() {
        peak = peak.max(fs::read_dir(format!("/proc/{pid}/fd")).context("listing open files")?.count());
        thread::sleep(SAMPLE_INTERVAL);
    }
    Ok(peak)
}
