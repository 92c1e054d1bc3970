//! Selects the dkron version that the fake imitates.

/// dkron's major version. It is 3 if `DKRON_STANDIN_GENERATION` is `3`, and 4 otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MajorVersion {
    /// dkron 3.2.7. Its Raft only dials the addresses in the Raft configuration and has no pre-vote, and it bootstraps
    /// without asking the other servers whether they already have a cluster.
    V3,
    /// dkron 4.2.1.
    V4,
}

impl MajorVersion {
    pub fn from_environment() -> Self {
        match std::env::var("DKRON_STANDIN_GENERATION").as_deref() {
            Ok("3") => Self::V3,
            _ => Self::V4,
        }
    }

    pub fn full_version(self) -> &'static str {
        match self {
            Self::V3 => "3.2.7",
            Self::V4 => "4.2.1",
        }
    }
}
