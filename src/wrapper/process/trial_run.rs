//! Finds out whether this container's dkron opens a [socket](super::run_sockets) for each run. Only then does a missing
//! socket show that nothing is running.
//!
//! The wrapper sends dkron a [run of its own](OwnRun), and looks for a socket that exists only during that run. The run
//! also shows the recorder of the log whether it recognizes dkron's line about a received run.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use super::run_sockets;
use crate::common::mutex::lock;
use crate::common::names::TRIAL_RUN_JOB;
use crate::wrapper::dkron::local::accepts_connections;
use crate::wrapper::dkron::own_run::OwnRun;

/// The pause after a trial that has shown no socket. dkron logs each trial, and any client can ask for one.
const RETRY_DELAY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct Trial {
    /// Where dkron's gRPC API may listen, which is unknown until dkron is executed. A dual-stack pod has two addresses.
    pub addresses: OnceLock<Vec<SocketAddr>>,
    tried_at: Mutex<Option<Instant>>,
    has_shown_socket: AtomicBool,
}

impl Trial {
    /// Makes the trial, unless one has succeeded or was made recently.
    pub fn ensure_made(&self) {
        let mut tried_at = lock(&self.tried_at);
        if self.has_shown_socket() || tried_at.is_some_and(|at| at.elapsed() < RETRY_DELAY) {
            return;
        }
        if let Some(address) = self.addresses.get().into_iter().flatten().find(|it| accepts_connections(**it)) {
            *tried_at = Some(Instant::now());
            self.has_shown_socket.store(has_socket_during_a_run(*address).unwrap_or(false), Ordering::Relaxed);
        }
    }

    pub fn has_shown_socket(&self) -> bool {
        self.has_shown_socket.load(Ordering::Relaxed)
    }
}

fn has_socket_during_a_run(dkron: SocketAddr) -> io::Result<bool> {
    let before = run_sockets::list_now()?;
    let run = OwnRun::start(dkron, TRIAL_RUN_JOB)?;
    let during = run_sockets::list_now();
    run.end();
    let after = run_sockets::list_now()?;
    Ok(during?.iter().any(|socket| !before.contains(socket) && !after.contains(socket)))
}
