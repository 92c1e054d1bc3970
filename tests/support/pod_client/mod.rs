//! Calls dkron and the wrapper at a pod's address.

mod diagnostics;
pub mod jobs;
pub mod raft;

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use serde_json::Value;

use crate::http::get;

pub use diagnostics::describe_server;

/// The default ports. This library cannot import them, because it does not depend on dkron-ha.
pub(crate) const DKRON_HTTP: u16 = 8080;
const DKRON_RPC: u16 = 6868;
const WRAPPER: u16 = 8947;

/// The leader's name according to `/v1/leader`, provided that it is alive in Serf and has an RPC address.
pub fn leader(address: impl Into<IpAddr>, timeout: Duration) -> Option<String> {
    let member = leader_member(address.into(), timeout)?;
    let rpc_addr = member["Tags"]["rpc_addr"].as_str()?;
    (!rpc_addr.is_empty() && member["Status"] == 1).then(|| member["Name"].as_str().map(str::to_owned))?
}

/// Whether `/v1/leader` names the member at `leader`, whatever its status. After all servers have restarted, a follower's
/// Serf can list a running leader as leaving for good.
pub fn follows(address: Ipv4Addr, leader: Ipv4Addr, timeout: Duration) -> bool {
    leader_member(address.into(), timeout).is_some_and(|member| member["Addr"] == leader.to_string())
}

fn leader_member(address: IpAddr, timeout: Duration) -> Option<Value> {
    let response = get((address, DKRON_HTTP), "/v1/leader", timeout).ok()?;
    response.json().ok().filter(|_| response.status == 200)
}
