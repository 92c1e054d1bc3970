//! Shares the scenarios among several runs of the suite, which may be concurrent or follow each other.
//!
//! `DKRON_HA_PROGRESS` names a directory. A run claims a scenario by creating a file there that is named after
//! the scenario, and fills the file if the scenario passes. A run's exit code covers only the scenarios that it has
//! claimed. To repeat those that have not passed, delete the empty files.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;

fn directory() -> Option<PathBuf> {
    std::env::var_os("DKRON_HA_PROGRESS").map(PathBuf::from)
}

/// Returns false if another run has claimed the scenario.
pub fn claim(scenario: &str) -> io::Result<bool> {
    let Some(directory) = directory() else { return Ok(true) };
    match File::create_new(directory.join(scenario)) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
        result => result.map(|_| true),
    }
}

pub fn record_pass(scenario: &str, duration: Duration) -> io::Result<()> {
    let text = format!("passed in {} s\n", duration.as_secs());
    directory().map_or(Ok(()), |directory| fs::write(directory.join(scenario), text))
}
