//! Where in its life the server is. It only ever moves forward.

/// Phases, in order. After the last one whatever is left is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Everything is served.
    Serving,
    /// Not ready any more; everything is still served, each answer closes its connection.
    Draining,
    /// Connections that ask nothing are closed; requests that are under way are finished.
    Closing,
}
