//! Finds out whether `HTTPS_PROXY` keeps a server's dkron from reaching the other members.
//!
//! dkron sends its gRPC calls to that proxy unless `NO_PROXY` covers the member's address. Raft and Serf still work
//! then, but as the leader the server could start no job. Some proxies do forward such calls, so the wrapper tries one:
//! a thread runs `dkron raft list-peers` against the leader with the proxy's variables, and if that fails, without
//! them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use super::context::RunContext;
use crate::common::dkron_args::{NO_PROXY_VARIABLES, PROXY_VARIABLES};
use crate::common::mutex::lock;
use crate::wrapper::http_server::shared_status::SharedStatus;
use crate::wrapper::model::Fault;
use crate::wrapper::process::dkron_cli;
use crate::wrapper::sys::threads;

const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The time until a failed check is repeated. The proxy may only be down.
const RETRY_INTERVAL: Duration = Duration::from_secs(20);

/// The check is given up after this many attempts that have failed both with and without the proxy. Such a leader may
/// be behind a Service that does not route yet. With TLS, no call ever succeeds.
const MAX_INCONCLUSIVE: u8 = 15;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProxyState {
    Unchecked,
    Blocks(Fault),
    /// There is no proxy, or nothing shows that it is in the way.
    Harmless,
}

/// The latest result of the check.
pub struct ProxyCheck(Arc<Mutex<ProxyState>>);

impl ProxyCheck {
    /// Starts the check in the background. If there is no proxy, or the check cannot be made, the state is `Harmless`.
    pub fn start(context: &RunContext<'_>) -> Self {
        let harmless = || Self(Arc::new(Mutex::new(ProxyState::Harmless)));
        let variables = context.dkron.proxy_variables.clone();
        let Some(proxy) = find_set(&variables, PROXY_VARIABLES) else { return harmless() };
        let Some(executable) = context.dkron_executable.clone() else { return harmless() };
        let exemption = find_set(&variables, NO_PROXY_VARIABLES).unwrap_or(NO_PROXY_VARIABLES[0]);
        let caller = Caller { executable, variables, proxy, exemption };

        let state = Arc::new(Mutex::new(ProxyState::Unchecked));
        let (result, status) = (Arc::clone(&state), Arc::clone(&context.container.status));
        match threads::spawn_detached("proxy", Box::new(move || caller.run(&status, &result))) {
            Ok(()) => Self(state),
            Err(_) => harmless(),
        }
    }

    pub fn state(&self) -> ProxyState {
        lock(&self.0).clone()
    }
}

fn find_set(variables: &BTreeMap<String, String>, names: [&'static str; 2]) -> Option<&'static str> {
    names.into_iter().find(|name| variables.contains_key(*name))
}

/// Makes the test calls. `proxy` and `exemption` are the names of the variables, for the message about a fault.
struct Caller {
    executable: PathBuf,
    variables: BTreeMap<String, String>,
    proxy: &'static str,
    exemption: &'static str,
}

impl Caller {
    /// Repeats the check until a call through the proxy succeeds, or too many attempts were inconclusive.
    fn run(&self, status: &SharedStatus, result: &Mutex<ProxyState>) {
        let mut inconclusive = 0;
        while inconclusive < MAX_INCONCLUSIVE {
            sleep(LEADER_POLL_INTERVAL);
            let leader = || Some(status.snapshot().state.as_ref()?.leader.as_ref()?.rpc_addr.clone());
            let Some(address) = leader() else { continue };
            // Only a call that succeeds without the proxy shows that the proxy is at fault.
            let has_succeeded = self.can_call(&address, &self.variables);
            let is_blocked = !has_succeeded && self.can_call(&address, &BTreeMap::new());
            // A change of the leader could explain a failure too.
            if leader().as_ref() != Some(&address) {
                continue;
            }
            let fault = Fault::ProxyBlocks { proxy: self.proxy, exemption: self.exemption, address };
            *lock(result) = if is_blocked { ProxyState::Blocks(fault) } else { ProxyState::Harmless };
            if has_succeeded {
                return;
            }
            if !is_blocked {
                inconclusive += 1;
            }
            sleep(RETRY_INTERVAL);
        }
    }

    fn can_call(&self, address: &str, proxy_variables: &BTreeMap<String, String>) -> bool {
        let output = dkron_cli::run(&self.executable, &["raft", "list-peers", "--rpc-addr", address], proxy_variables);
        output.is_ok_and(|output| output.exit.code() == 0)
    }
}
