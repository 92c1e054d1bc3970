//! The types that the state machines of a server and of an agent share. Does no I/O.

mod fault;

use std::time::Duration;

pub use fault::{Fault, write_with_code};

use crate::common::protocol::state::Name;

/// The wrapper's exit code if SIGTERM arrives while dkron is not running. It is that of a process killed by SIGTERM.
pub const SIGTERM_EXIT_CODE: u8 = 128 + 15;

/// How long dkron may be gone before the wrapper reports that. A supervisor normally replaces it within seconds.
pub const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(15);

/// The results of the container's probes. Each carries the text of the response body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// The result of `/probe/live` and `/probe/start`.
    pub live: Result<String, String>,
    /// The result of `/probe/ready`.
    pub ready: Result<String, String>,
}

/// What has become of dkron's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessChange {
    /// dkron and the container's command have exited, with this code (128 + n after signal n).
    Exited(u8),
    /// dkron has exited, but the command keeps running. dkron cannot be started until another change follows.
    Gone,
    /// The command is starting dkron again, and the shim holds that start until `Action::Start`.
    Held,
    /// The command has started dkron again without the shim, and so with the settings of its previous start.
    Replaced,
}

/// Whether something will start dkron again if the wrapper stops it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restartable {
    /// The container's command only waits for dkron, so it will end or start dkron again.
    Yes,
    /// A supervisor restarts dkron after a crash, but perhaps not after a clean exit.
    IfKilled,
    No,
}

/// The result of a request that was made for the state machine. The error is a message for the log.
pub type RequestResult<T> = Result<T, Name>;
