//! Finds out whether `HTTPS_PROXY` keeps a server's dkron from reaching the other members.
//!
//! dkron sends its gRPC calls to that proxy unless `NO_PROXY` covers the member's address. Raft and Serf still work then,
//! but as the leader the server could start no job. Some proxies do forward such calls, so the wrapper tries one.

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

/// The proxy may only be down.
const RETRY_INTERVAL: Duration = Duration::from_secs(20);

/// A leader that cannot be reached at all may be behind a Service that does not route yet. With TLS, no call ever succeeds.
const MAX_INCONCLUSIVE: u8 = 15;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProxyState {
    Unchecked,
    Blocks(Fault),
    /// There is no proxy, or nothing shows that it is in the way.
    Harmless,
}

pub struct ProxyCheck(Arc<Mutex<ProxyState>>);

impl ProxyCheck {
    pub fn start(context: &RunContext<'_>) -> Self {
        let variables = context.dkron.proxy_variables.clone();
        let state = Arc::new(Mutex::new(ProxyState::Unchecked));
        let spawn = |(proxy, executable)| {
            let (state, status) = (Arc::clone(&state), Arc::clone(&context.container.status));
            let exemption = find_set(&variables, NO_PROXY_VARIABLES).unwrap_or(NO_PROXY_VARIABLES[0]);
            let caller = Caller { executable, variables: variables.clone(), proxy, exemption };
            threads::spawn_detached("proxy", Box::new(move || caller.run(&status, &state))).ok()
        };
        match find_set(&variables, PROXY_VARIABLES).zip(context.dkron_executable.clone()).and_then(spawn) {
            Some(()) => Self(state),
            None => Self(Arc::new(Mutex::new(ProxyState::Harmless))),
        }
    }

    pub fn state(&self) -> ProxyState {
        lock(&self.0).clone()
    }
}

fn find_set(variables: &BTreeMap<String, String>, names: [&'static str; 2]) -> Option<&'static str> {
    names.into_iter().find(|name| variables.contains_key(*name))
}

struct Caller {
    executable: PathBuf,
    variables: BTreeMap<String, String>,
    proxy: &'static str,
    exemption: &'static str,
}

impl Caller {
    fn run(&self, status: &SharedStatus, result: &Mutex<ProxyState>) {
        let mut inconclusive = 0;
        while inconclusive < MAX_INCONCLUSIVE {
            sleep(LEADER_POLL_INTERVAL);
            let leader = || Some(status.snapshot().state.as_ref()?.leader.as_ref()?.rpc_addr.clone());
            let Some(address) = leader() else { continue };
            let call = |variables: &BTreeMap<_, _>| {
                let output =
                    dkron_cli::run(&self.executable, &["raft", "list-peers", "--rpc-addr", &address], variables);
                output.is_ok_and(|output| output.exit.code() == 0)
            };
            // Only a call that succeeds without the proxy shows that the proxy is at fault.
            let has_succeeded = call(&self.variables);
            let is_blocked = !has_succeeded && call(&BTreeMap::new());
            if leader().as_ref() != Some(&address) {
                continue;
            }
            let fault = Fault::ProxyBlocks { proxy: self.proxy, exemption: self.exemption, address };
            *lock(result) = if is_blocked { ProxyState::Blocks(fault) } else { ProxyState::Harmless };
            if has_succeeded {
                return;
            }
            inconclusive += u8::from(!is_blocked);
            sleep(RETRY_INTERVAL);
        }
    }
}
