//! The faults of a server or an agent that its wrapper reports, because it cannot fix them, or not yet.

use std::fmt;

use crate::common::diagnostics::{self, Code};
use crate::common::protocol::state::Name;
use crate::common::text::list_names;

/// `Display` gives the message for the log and for `/v1/diagnosis`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// These plugins of an agent have exited.
    PluginsExited { plugins: Vec<Name>, can_restart: bool },
    /// dkron has exited, and the container's command has neither ended nor started it again.
    NotRunning,
    /// dkron hangs, and cannot be restarted.
    Hung,
    /// dkron has the fault that this text describes, and cannot be restarted.
    NeedsRestart(&'static str),
    /// Every server seems to be cut off, although there is a leader.
    AllCutOff,
    /// Another pod, which this text names, has this dkron's node name.
    NameTaken(Name),
    /// A call to `address` fails because of the variable `proxy`.
    ProxyBlocks { proxy: &'static str, exemption: &'static str, address: Name },
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LEFT_ALONE: &str = "the container's command is more than dkron, so restart dkron or the pod yourself";
        let mut unrestartable =
            |fault: &str| write_with_code(f, diagnostics::RESTART_NEEDED, &format!("{fault}; {LEFT_ALONE}"));
        match self {
            Self::NotRunning => unrestartable("dkron has exited, and nothing has started it again"),
            Self::Hung => unrestartable("dkron has not responded for 30 s"),
            Self::NeedsRestart(fault) => unrestartable(fault),
            Self::PluginsExited { plugins, can_restart } => {
                let names = list_names(plugins.iter().map(|name| &**name));
                let next = if *can_restart { "the restart of dkron waits for any running job" } else { LEFT_ALONE };
                let details = format!("every run that needs the plugin {names} fails; {next}");
                write_with_code(f, diagnostics::PLUGIN_EXITED, &details)
            }
            Self::NameTaken(owner) => write_with_code(
                f,
                diagnostics::NODE_NAME_SHARED,
                &format!(
                    "{owner} has the same --node-name, so this dkron cannot join; remove that setting, or use the pod's name"
                ),
            ),
            Self::ProxyBlocks { proxy, exemption, address } => write_with_code(
                f,
                diagnostics::PROXY_IN_THE_WAY,
                &format!(
                    "{proxy} keeps dkron from reaching {address}, so it can start no job as the leader; \
                     {exemption} must cover that address, and those of all other servers and agents"
                ),
            ),
            Self::AllCutOff => write_with_code(
                f,
                diagnostics::ALL_CUT_OFF,
                "dkron is not restarted, because a setting or the network is the likelier cause; \
                 check --advertise-addr, --bind-addr, and port 8946 between the pods",
            ),
        }
    }
}

/// Writes a message that starts with an error code and its title, and ends with a link to the code's documentation.
///
/// # Errors
/// The formatter has failed.
pub fn write_with_code(f: &mut fmt::Formatter<'_>, code: Code, details: &str) -> fmt::Result {
    write!(f, "{code}: {}: {details}; see {}", code.title(), code.docs_link())
}
