//! The response of `GET /v1/diagnosis`, in which the wrapper of a server or an agent reports facts that can explain why
//! its dkron does not work. Fields may be added, and readers ignore those that they do not know.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The start of the termination message that the wrapper leaves for Kubernetes after dkron has crashed.
pub const TERMINATION_MESSAGE_PREFIX: &str = "dkron-ha: ";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Diagnosis {
    pub settings: DkronSettings,
    /// The last time that dkron crashed, and was restarted within the container.
    pub last_crash: Option<Crash>,
    /// The volume with a server's Raft state.
    pub volume: Option<Volume>,
    /// Why the wrapper leaves this server as it was started, without high availability. The message begins with its code.
    pub unmanaged: Option<String>,
    /// A fault of dkron that the wrapper cannot fix, or not yet. The message begins with its code.
    pub fault: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Volume {
    pub free_bytes: u64,
    /// 0 for a file system without a fixed size.
    pub total_bytes: u64,
    pub fault: Option<VolumeFault>,
}

/// Why dkron cannot write to its data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum VolumeFault {
    Full,
    ReadOnly,
}

impl VolumeFault {
    pub fn text(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::ReadOnly => "read-only",
        }
    }
}

/// What dkron's flags, variables and configuration file add up to. A field is `None` if the wrapper cannot tell.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DkronSettings {
    /// A value that is equal for equal gossip keys, and from which the key cannot be computed. Empty without a key.
    pub key_check: Option<String>,
    pub region: Option<String>,
    pub api_on_loopback: bool,
    pub data_dir: Option<PathBuf>,
    pub dispatch_retries: DispatchRetries,
}

/// How dkron 4.1 tries again to send a run to a node that it cannot reach. The values are as the user wrote them, and
/// `None` if they are not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DispatchRetries {
    pub count: Option<String>,
    pub initial_interval: Option<String>,
    pub max_interval: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Crash {
    /// In Unix seconds.
    pub at: i64,
    pub exit_code: u8,
    /// In words, and without the values of dkron's settings.
    pub cause: Option<String>,
}
