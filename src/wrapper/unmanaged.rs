//! Why the wrapper leaves a dkron server exactly as the user started it. Such a server has no high availability.

use std::fmt;
use std::time::Duration;

use crate::common::diagnostics::{self, Code};
use crate::common::names::annotation;
use crate::common::protocol::notices::{AsEvent, NoticeKind};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnmanagedServer {
    /// The webhook took the pod for an agent, so it has no sidecar and the wrapper knows no peers.
    AdmittedAsAgent,
    /// The server is configured to join this address, which is outside its StatefulSet.
    JoinsOtherServers(String),
    /// A script starts dkron without the shim, and sets this flag or variable.
    ScriptSets(String),
    /// A script starts dkron without the shim, and does not pass on the wrapper's environment.
    ScriptClearsEnvironment,
    /// A script starts dkron without the shim, as a user whose processes the wrapper may not signal.
    CannotSignal,
    /// A script starts dkron without the shim, and running it again would kill an application.
    BesideApplication {
        /// Whether dkron has join or bootstrap settings of its own.
        can_form_cluster: bool,
    },
    /// dkron has the setting that this text describes.
    Unsupported(&'static str),
}

impl UnmanagedServer {
    fn code(&self) -> Code {
        match self {
            Self::Unsupported(_) => diagnostics::SETTING_UNSUPPORTED,
            Self::AdmittedAsAgent => diagnostics::SERVER_ADMITTED_AS_AGENT,
            Self::JoinsOtherServers(_) => diagnostics::JOINS_OTHER_SERVERS,
            Self::ScriptSets(_)
            | Self::ScriptClearsEnvironment
            | Self::CannotSignal
            | Self::BesideApplication { .. } => diagnostics::START_NOT_CONTROLLED,
        }
    }
}

impl fmt::Display for UnmanagedServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = self.code();
        write!(f, "{code}: dkron runs without high availability, because ")?;
        match self {
            Self::AdmittedAsAgent => write!(
                f,
                "it is a server but its pod was injected as an agent; \
                 run it in a StatefulSet, with the annotation {}: server on the pod template",
                annotation::ROLE
            ),
            Self::JoinsOtherServers(address) => write!(
                f,
                "it joins {}, which is outside its StatefulSet; put all servers in one StatefulSet",
                address.escape_debug()
            ),
            Self::ScriptSets(setting) => write!(
                f,
                "its start script sets {setting} and does not look up dkron in the wrapper's PATH; \
                 run `dkron` without a directory, or remove the join and bootstrap settings from the script"
            ),
            Self::BesideApplication { .. } => f.write_str(
                "its start script runs it by its path beside an application; run `dkron` without a directory",
            ),
            Self::Unsupported(setting) => f.write_str(setting),
            Self::ScriptClearsEnvironment => {
                f.write_str("its start script clears the environment; pass PATH and the DKRON_ variables on to dkron")
            }
            Self::CannotSignal => f.write_str(
                "its start script switches to a user that the wrapper cannot signal; add the capability KILL to the container",
            ),
        }?;
        write!(f, "; see {}", code.docs_link())
    }
}

impl AsEvent for UnmanagedServer {
    fn as_event(&self) -> Option<NoticeKind> {
        Some(NoticeKind { reason: "ServerNotManaged", is_warning: true, min_duration: Duration::ZERO })
    }
}
