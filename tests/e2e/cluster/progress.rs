//! Remembers which scenarios have passed, so that `.ci/run --resume` can leave them out.
//!
//! `DKRON_HA_PROGRESS` names a directory, which gets a file for each scenario that passes.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

fn file(scenario: &str) -> Option<PathBuf> {
    std::env::var_os("DKRON_HA_PROGRESS").map(|directory| PathBuf::from(directory).join(scenario))
}

pub fn has_passed(scenario: &str) -> bool {
    file(scenario).is_some_and(|file| file.exists())
}

pub fn record_pass(scenario: &str, duration: Duration) -> io::Result<()> {
    file(scenario).map_or(Ok(()), |file| fs::write(file, format!("passed in {} s\n", duration.as_secs())))
}
