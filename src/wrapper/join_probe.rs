//! The probe that keeps a new agent's pod unready until the agent has joined its cluster, so that a Deployment keeps the
//! old agent until then.
//!
//! The probe cannot fail. It only takes its time, and only once in the life of a pod: dkron may run beside an application
//! that must stay in its Service while the servers are down. It is a command and not an HTTP route, so that it also works
//! if the wrapper cannot open its port.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, thread};

use crate::common::names::{env, join_probe, path};

/// The file in the run directory that ends the wait. That directory outlives a restart of the container.
const MARKER_FILE: &str = "join-wait-ended";

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs in the probe's process, and returns when the wait is over.
pub fn wait() {
    let run_dir = std::env::var_os(env::RUN_DIR).map_or_else(|| path::RUN_DIR.into(), PathBuf::from);
    let deadline = Instant::now() + Duration::from_secs(join_probe::MAX_WAIT_SECONDS);
    while !run_dir.join(MARKER_FILE).exists() {
        if Instant::now() >= deadline {
            return end_wait(&run_dir);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

pub fn end_wait(run_dir: &Path) {
    // Without the file, the probe only takes longer.
    let _ = fs::write(run_dir.join(MARKER_FILE), "");
}
