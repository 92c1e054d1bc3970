//! Calls dkron and the wrapper at a pod's address.

mod diagnostics;
pub mod jobs;
pub mod raft;

use std::net::IpAddr;
use std::time::Duration;

use crate::http::get;

pub use diagnostics::describe_server;

/// The default ports. This library cannot import them, because it does not depend on dkron-ha.
pub(crate) const DKRON_HTTP: u16 = 8080;
const DKRON_RPC: u16 = 6868;
const WRAPPER: u16 = 8947;

/// The leader's name according to `/v1/leader`, provided that it is alive in Serf and has an RPC address.
pub fn leader(address: impl Into<IpAddr>, timeout: Duration) -> Option<String> {
    let response = get((address.into(), DKRON_HTTP), "/v1/leader", timeout).ok()?;
    if response.status != 200 {
        return None;
    }
    let member = response.json().ok()?;
    let rpc_addr = member["Tags"]["rpc_addr"].as_str()?;
    (!rpc_addr.is_empty() && member["Status"] == 1).then(|| member["Name"].as_str().map(str::to_owned))?
}
