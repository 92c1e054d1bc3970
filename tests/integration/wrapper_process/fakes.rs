//! Fakes for what the wrapper talks to: a shell script in place of the dkron executable, and local HTTP servers in
//! place of dkron's API, other wrappers and the sidecar's API proxy.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use serde_json::Value;
use test_support::mock_server::{Behaviour, Handler, MockServer, Request, respond};
use test_support::ports;

use crate::wrapper::write_executable;

/// A response of dkron to `/v1/leader`.
#[derive(Clone, Copy)]
pub struct LeaderResponse {
    pub status: u16,
    pub body: &'static str,
}

/// dkron's response to `/v1/leader` when another pod, `a-2`, is the leader.
pub const REMOTE_LEADER: LeaderResponse = LeaderResponse {
    status: 200,
    body: r#"{"Name":"a-2","Addr":"10.0.0.3","Tags":{"rpc_addr":"10.0.0.3:6868"},"Status":1}"#,
};

/// dkron's response to `/v1/leader` when there is no leader.
pub const NO_LEADER: LeaderResponse = LeaderResponse { status: 500, body: "null" };

/// dkron's response to `/v1/leader` while it briefly mistakes a Serf member without an RPC address for the leader.
pub const FALSE_LEADER: LeaderResponse =
    LeaderResponse { status: 200, body: r#"{"Name":"a-2","Addr":"10.0.0.3","Tags":{},"Status":1}"# };

pub fn free_port() -> u16 {
    ports::free(ports::WRAPPER_SUITE)
}

/// The path of a GET request without its query, or `None` for another method.
fn route(request: &Request) -> Option<&str> {
    request.line().strip_prefix("GET ")?.split('?').next()
}

/// Responds like the API of a dkron follower, with `leader` as its response to `/v1/leader`.
fn follower(leader: LeaderResponse) -> impl Handler {
    move |request: &Request| match route(request) {
        Some("/v1/leader") => respond(leader.status, leader.body),
        Some("/v1/isleader") => respond(404, r#""I am a follower""#),
        Some("/v1/members") => respond(200, "[]"),
        _ => respond(404, ""),
    }
}

fn only_route(path: &'static str, body: &Value) -> impl Handler + use<> {
    let body = body.to_string();
    move |request: &Request| if route(request) == Some(path) { respond(200, &body) } else { respond(404, "") }
}

/// A fake of dkron's API or of another pod's wrapper. Each setter replaces all its routes. Dropping it closes its port.
pub struct FakeServer(MockServer);

impl FakeServer {
    pub fn dkron(ip: Ipv4Addr, port: u16, leader: LeaderResponse) -> Self {
        Self(MockServer::start((ip, port), follower(leader)).expect("bind dkron's port"))
    }

    /// Starts a fake of another pod's wrapper, which serves `state` at `/v1/state`.
    pub fn wrapper(ip: Ipv4Addr, port: u16, state: &Value) -> Self {
        Self(MockServer::start((ip, port), only_route("/v1/state", state)).expect("bind the wrapper's port"))
    }

    pub fn set_leader(&self, leader: LeaderResponse) {
        self.0.set_handler(follower(leader));
    }

    pub fn set_state(&self, state: &Value) {
        self.set_only_route("/v1/state", state);
    }

    pub fn set_only_route(&self, path: &'static str, body: &Value) {
        self.0.set_handler(only_route(path, body));
    }

    /// Makes the server accept connections without ever responding.
    pub fn hang(&self) {
        self.0.set_handler(|_: &Request| Behaviour::Hang);
    }

    pub fn connection_count(&self) -> usize {
        self.0.connection_count()
    }
}

/// Starts a fake of the sidecar's API proxy, which responds like a dkron follower.
pub fn start_api_proxy(socket: &Path, leader: LeaderResponse) -> MockServer<PathBuf> {
    MockServer::on_unix_socket(socket, follower(leader)).expect("bind the API proxy's socket")
}

/// Writes a fake `dkron` into `directory` that records how it is called, in files next to itself.
///
/// - `dkron agent` writes its arguments and its `DKRON_` variables to `launch`, one per line, and runs until SIGTERM.
/// - `dkron raft list-peers` prints the file `raft`, and `dkron raft remove-peer` deletes a server from that file. Both
///   append their arguments to `raft-calls`. Like real dkron, they fail if `HTTPS_PROXY` names an unreachable proxy.
pub fn write_recording_dkron(directory: &Path) -> PathBuf {
    let script = format!(
        "cd '{}' || exit 1
case $1 in
agent) ;;
raft)
  [ -z \"$HTTPS_PROXY\" ] || exec [ \"$NO_PROXY\" = '*' ]
  echo \"$*\" >> raft-calls
  if [ \"$2\" = remove-peer ]; then
    grep -v \"^$6 \" raft > raft.new
    mv raft.new raft
  else
    cat raft
  fi
  exit 0 ;;
*) exit 0 ;;
esac
sleep 600 &
trap 'kill $!; exit 0' TERM
{{ for arg in \"$@\"; do echo \"$arg\"; done; env | grep ^DKRON_; }} > launch.new
mv launch.new launch
wait
",
        directory.display()
    );
    write_fake_dkron(directory, &script)
}

/// Writes a shell script named `dkron` into `directory`, and returns its path.
pub fn write_fake_dkron(directory: &Path, script: &str) -> PathBuf {
    let path = directory.join("dkron");
    write_executable(&path, &format!("#!/bin/sh\n{script}"), 0o755);
    path
}
