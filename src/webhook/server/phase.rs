//! The phases of the server's lifecycle.

/// The server's lifecycle phase. It only ever advances, in the order of the variants. Connections that are still open
/// after the last phase are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Serving,
    /// The server reports unready but still serves all requests. Every response closes its connection.
    Draining,
    /// The server closes its idle connections, and gives in-flight requests time to finish.
    Closing,
}
