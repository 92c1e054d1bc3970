//! Keeps a stopping dkron agent from exiting too early, with a [run of the wrapper's own](super::own_run).
//!
//! On SIGTERM, dkron starts to leave in the background, and exits as soon as no job is running. An idle agent is gone
//! before it has sent anything, so the leader keeps choosing it until Serf declares it failed, and those runs are lost.
//!
//! Before 4.2, dkron also counts a run as ended while it is still looking for a server that takes the result.

use std::io;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use super::local::accepts_connections;
use super::own_run::OwnRun;
use crate::common::names::EXIT_DELAY_JOB;

/// How long the run waits for the leave, which normally takes 1.5 s. dkron looks for running jobs once a second, so it
/// exits within 4 s in any case.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(3500);

/// How long dkron may take to find a server for a result. It tries each one that is gone for a second.
const REDIRECT_TIME: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A run that keeps the agent from exiting.
pub struct ExitDelay(OwnRun);

impl ExitDelay {
    /// Starts the run on the agent whose gRPC port is at `agent`, and returns once it is executing.
    ///
    /// # Errors
    /// The agent cannot be reached, requires TLS, or has no HTTP executor.
    pub fn start(agent: SocketAddr) -> io::Result<Self> {
        OwnRun::start(agent, EXIT_DELAY_JOB).map(Self)
    }

    /// Ends the run once the agent's Serf port at `serf` has closed, which is the last step of its leave.
    pub fn end_after_leave(self, serf: SocketAddr) {
        let deadline = Instant::now() + LEAVE_TIMEOUT;
        while Instant::now() < deadline && accepts_connections(serf) {
            thread::sleep(POLL_INTERVAL);
        }
        self.0.end();
    }

    /// Ends the run once the agent has had the time to send a result to another server than the run's dispatcher.
    pub fn end_after_redirect(self) {
        thread::sleep(REDIRECT_TIME);
        self.0.end();
    }
}
