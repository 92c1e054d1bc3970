//! Failures that tests can inject into the fake dkron through environment variables.

use std::env;

/// The enabled faults. Setting a fault's variable to `1` enables it.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each field is an independent environment variable")]
pub struct Faults {
    /// `DKRON_STANDIN_CRASH_ON_HANDOVER`: a leader that loses its leadership exits, with the fatal error that dkron
    /// logs when it cannot commit an execution.
    pub crash_on_leadership_loss: bool,
    /// `DKRON_STANDIN_REFUSE_HANDOVER`: the node acknowledges a Raft `TimeoutNow` request, but starts no election.
    pub ignore_timeout_now: bool,
    /// `DKRON_STANDIN_RAFT_TLS`: the node closes the connection on a plaintext `TimeoutNow` or `AppendEntries` request,
    /// like the TLS port of Dkron Pro.
    pub raft_tls: bool,
    /// `DKRON_STANDIN_HANG_ON_TERM`: the node logs SIGTERM and SIGINT, but keeps running.
    pub hang_on_sigterm: bool,
    /// `DKRON_STANDIN_HANG_ON_LEAVE`: leaving the cluster blocks forever.
    pub hang_on_leave: bool,
}

impl Faults {
    pub fn from_environment() -> Self {
        let is_enabled = |fault: &str| env::var(format!("DKRON_STANDIN_{fault}")).is_ok_and(|value| value == "1");
        Self {
            crash_on_leadership_loss: is_enabled("CRASH_ON_HANDOVER"),
            ignore_timeout_now: is_enabled("REFUSE_HANDOVER"),
            raft_tls: is_enabled("RAFT_TLS"),
            hang_on_sigterm: is_enabled("HANG_ON_TERM"),
            hang_on_leave: is_enabled("HANG_ON_LEAVE"),
        }
    }
}
