//! Calls dkron and the wrapper at an address of either family.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::port::DKRON_RPC;
use serde_json::Value;
use test_support::http::Response;
use test_support::pod_client::raft::{self, Server};
use ureq::Agent;

const TIMEOUT: Duration = Duration::from_secs(3);

pub fn get(at: SocketAddr, path: &str) -> Result<HttpResponse> {
    read(http_agent().get(format!("http://{at}{path}")).call()?)
}

pub fn post(at: SocketAddr, path: &str, body: &Value) -> Result<HttpResponse> {
    read(http_agent().post(format!("http://{at}{path}")).content_type("application/json").send(body.to_string())?)
}

fn http_agent() -> Agent {
    Agent::config_builder().proxy(None).http_status_as_error(false).timeout_global(Some(TIMEOUT)).build().new_agent()
}

fn read(mut response: ureq::http::Response<ureq::Body>) -> Result<HttpResponse> {
    Ok(HttpResponse { status: response.status().as_u16(), body: response.body_mut().read_to_vec()? })
}

/// Asks the server at `ip` for its Raft configuration. `program` is the dkron binary.
pub fn raft_config(program: &Path, ip: IpAddr) -> Result<Vec<Server>> {
    let output = Command::new("timeout")
        .arg(TIMEOUT.as_secs().to_string())
        .arg(program)
        .args(["raft", "list-peers", "--rpc-addr", &SocketAddr::new(ip, DKRON_RPC).to_string()])
        .output()
        .context("starting dkron raft list-peers")?;
    ensure!(output.status.success(), "list-peers at {ip}: {}", output.status);
    raft::parse(&String::from_utf8_lossy(&output.stdout))
}
