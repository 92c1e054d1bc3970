//! Fakes for what the wrapper talks to: a shell script in place of the dkron executable, and local HTTP servers in
//! place of dkron's API, other wrappers and the sidecar's API proxy.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use serde_json::Value;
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

struct Response {
    status: u16,
    body: String,
}

impl Response {
    fn new(status: u16, body: impl Into<String>) -> Self {
        Self { status, body: body.into() }
    }
}

/// The response that a fake server gives for each URL path.
type Routes = BTreeMap<&'static str, Response>;

fn follower_routes(leader: LeaderResponse) -> Routes {
    Routes::from([
        ("/v1/leader", Response::new(leader.status, leader.body)),
        ("/v1/isleader", Response::new(404, r#""I am a follower""#)),
        ("/v1/members", Response::new(200, "[]")),
    ])
}

#[derive(Default)]
struct ServerState {
    /// While this is `None`, the server accepts connections but never responds.
    routes: Mutex<Option<Routes>>,
    should_stop: AtomicBool,
    request_count: AtomicUsize,
}

/// An HTTP server with canned responses. Dropping it closes its port.
pub struct FakeServer {
    address: SocketAddrV4,
    state: Arc<ServerState>,
    thread: Option<JoinHandle<()>>,
}

impl FakeServer {
    /// Starts a fake of dkron's API.
    pub fn dkron(ip: Ipv4Addr, port: u16, leader: LeaderResponse) -> Self {
        let server = Self::start(ip, port);
        server.set_leader(leader);
        server
    }

    /// Starts a fake of another pod's wrapper, which serves `state` at `/v1/state`.
    pub fn wrapper(ip: Ipv4Addr, port: u16, state: &Value) -> Self {
        let server = Self::start(ip, port);
        server.set_state(state);
        server
    }

    fn start(ip: Ipv4Addr, port: u16) -> Self {
        let address = SocketAddrV4::new(ip, port);
        let listener = TcpListener::bind(address).expect("bind the fake server's port");
        let state = Arc::new(ServerState::default());
        let thread = thread::spawn({
            let state = Arc::clone(&state);
            move || {
                serve(&listener, &state);
                ports::close(listener);
            }
        });
        Self { address, state, thread: Some(thread) }
    }

    /// Makes this server respond like the API of a dkron follower, with `leader` as its response to `/v1/leader`. All
    /// earlier routes are removed.
    pub fn set_leader(&self, leader: LeaderResponse) {
        self.set_routes(Some(follower_routes(leader)));
    }

    /// Replaces all routes with a single one that serves `state` at `/v1/state`.
    pub fn set_state(&self, state: &Value) {
        self.set_only_route("/v1/state", state);
    }

    /// Makes this server respond to `path` with `body`, and removes all its other routes.
    pub fn set_only_route(&self, path: &'static str, body: &Value) {
        self.set_routes(Some(Routes::from([(path, Response::new(200, body.to_string()))])));
    }

    /// Makes the server accept connections without ever responding.
    pub fn hang(&self) {
        self.set_routes(None);
    }

    fn set_routes(&self, routes: Option<Routes>) {
        *self.state.routes.lock().expect("an unpoisoned lock") = routes;
    }

    pub fn request_count(&self) -> usize {
        self.state.request_count.load(Ordering::Relaxed)
    }
}

impl Drop for FakeServer {
    fn drop(&mut self) {
        self.state.should_stop.store(true, Ordering::SeqCst);
        // Connect once to wake the server thread from `accept`, and wait for it. The port is only free again once the
        // thread has exited.
        let _ = TcpStream::connect(self.address);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn serve(listener: &TcpListener, state: &ServerState) {
    // Holds the connections that the server accepts but never answers, so that they stay open.
    let mut hanging_streams = Vec::new();
    for stream in listener.incoming().flatten() {
        if state.should_stop.load(Ordering::SeqCst) {
            return;
        }
        state.request_count.fetch_add(1, Ordering::Relaxed);
        match &*state.routes.lock().expect("an unpoisoned lock") {
            Some(routes) => {
                if let Some(request) = read_request(&stream) {
                    respond(&stream, &request, routes);
                }
            }
            None => hanging_streams.push(stream),
        }
    }
}

/// The sidecar's API proxy. It responds like a dkron follower, and records the requests.
pub struct FakeApiProxy {
    requests: Arc<Mutex<Vec<String>>>,
}

impl FakeApiProxy {
    pub fn start(socket: &Path, leader: LeaderResponse) -> Self {
        let listener = UnixListener::bind(socket).expect("bind the API proxy's socket");
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorder = Arc::clone(&requests);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let Some(request) = read_request(&stream) else { continue };
                recorder.lock().expect("an unpoisoned lock").push(request.clone());
                respond(&stream, &request, &follower_routes(leader));
            }
        });
        Self { requests }
    }

    /// Returns the request line and the headers of each request so far.
    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("an unpoisoned lock").clone()
    }
}

/// Reads a request that has no body. Returns `None` if the connection ends first.
fn read_request(mut stream: impl Read) -> Option<String> {
    let mut request = Vec::new();
    let mut buffer = [0; 1024];
    while !request.ends_with(b"\r\n\r\n") {
        let length = stream.read(&mut buffer).ok().filter(|length| *length > 0)?;
        request.extend_from_slice(&buffer[..length]);
    }
    Some(String::from_utf8_lossy(&request).into_owned())
}

fn respond(mut stream: impl Write, request: &str, routes: &Routes) {
    let path = request.strip_prefix("GET ").and_then(|rest| rest.split([' ', '?']).next());
    let not_found = Response::new(404, "");
    let Response { status, body } = path.and_then(|path| routes.get(path)).unwrap_or(&not_found);
    let _ = write!(stream, "HTTP/1.0 {status} X\r\nX-Whom: a-0\r\nContent-Type: application/json\r\n\r\n{body}");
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
  [ -z \"$HTTPS_PROXY\" ] || exit 1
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
