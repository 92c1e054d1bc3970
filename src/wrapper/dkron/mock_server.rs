//! Test support: mock HTTP servers on loopback addresses, and sample dkron responses.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use crate::wrapper::http_server::routes::find_head_end;

/// Maps a request such as `GET /v1/leader` to a status and a body. `None` closes the connection without a response.
pub type Handler = fn(&str) -> Option<(u16, String)>;

/// A running mock server. Dropping it closes its port.
pub struct MockServer {
    pub address: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
    is_running: Arc<Mutex<bool>>,
    thread: Option<JoinHandle<()>>,
}

impl MockServer {
    /// Starts a server at 127.0.0.`host`.
    pub fn start(host: u8, port: u16, handler: Handler) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::new(127, 0, 0, host), port)).expect("a free port");
        let address = listener.local_addr().expect("its address");
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let is_running = Arc::new(Mutex::new(true));
        let thread = thread::spawn({
            let requests = Arc::clone(&requests);
            let is_running = Arc::clone(&is_running);
            move || {
                for stream in listener.incoming().flatten() {
                    if !*is_running.lock().expect("the flag") {
                        break;
                    }
                    respond(stream, handler, &requests);
                }
                close(listener);
            }
        });
        Self { address, requests, is_running, thread: Some(thread) }
    }

    /// Returns the method and path of every request so far.
    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("the requests").clone()
    }
}

impl Drop for MockServer {
    fn drop(&mut self) {
        *self.is_running.lock().expect("the flag") = false;
        // Wake the thread from `accept`, and wait until it has released the port.
        let _ = TcpStream::connect(self.address);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn respond(mut stream: TcpStream, handler: Handler, requests: &Mutex<Vec<String>>) {
    let mut request = Vec::new();
    let mut chunk = [0; 1024];
    while find_head_end(&request).is_none() {
        match stream.read(&mut chunk) {
            Ok(length @ 1..) => request.extend_from_slice(&chunk[..length]),
            _ => return,
        }
    }
    let request = String::from_utf8_lossy(&request);
    let line = request.lines().next().and_then(|line| line.rsplit_once(' ')).map_or("", |(line, _version)| line);
    requests.lock().expect("the requests").push(line.to_owned());
    if let Some((status, body)) = handler(line) {
        let _ = write!(stream, "HTTP/1.0 {status} X\r\nX-Whom: a-0\r\nContent-Type: application/json\r\n\r\n{body}");
    }
}

/// Returns a port that is unused on all of 127.0.0.0/8, and that no other test in this process gets. It is below the
/// ephemeral range, so an outgoing connection cannot take it.
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let mut ports = std::iter::repeat_with(|| 12_000 + NEXT.fetch_add(1, Ordering::Relaxed) % 8_000);
    ports.find(|port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).map(close).is_ok()).expect("a port")
}

/// Closes a listener, and frees its port at once. Dropping it is not enough: if another test is starting a process, that
/// process holds a copy of the socket until it calls `exec`.
fn close(listener: TcpListener) {
    let _ = TcpStream::from(OwnedFd::from(listener)).shutdown(Shutdown::Both);
}

/// Returns 127.0.0.`host`.
pub fn ip(host: u8) -> IpAddr {
    Ipv4Addr::new(127, 0, 0, host).into()
}

/// Returns an element of `/v1/members`. `extra_tags` is empty or ends with a comma.
pub fn member_json(name: &str, addr: &str, extra_tags: &str, status: u8) -> String {
    let tags = format!(r#"{{"dc":"dc1","region":"global","role":"dkron",{extra_tags}"version":"4.0.9"}}"#);
    let unused_fields = r#""ProtocolCur":2,"id":"a89efd5c","statusText":"x""#;
    format!(r#"{{"Name":"{name}","Addr":"{addr}","Port":8946,"Tags":{tags},"Status":{status},{unused_fields}}}"#)
}

/// Returns the Serf tags that distinguish a server from an agent.
pub fn server_tags(addr: &str) -> String {
    format!(r#""expect":"3","port":"6868","rpc_addr":"{addr}:6868","server":"true","#)
}

/// A [`Handler`] that acts as a dkron follower whose leader is `a-1`.
pub fn follower(line: &str) -> Option<(u16, String)> {
    let leader = member_json("a-1", "127.0.0.3", &server_tags("127.0.0.3"), 1);
    Some(match line {
        "GET /v1/leader" => (200, leader),
        "GET /v1/isleader" => (404, r#""I am a follower""#.into()),
        "GET /v1/members" => {
            let agent = member_json("b-0", "127.0.0.9", "", 1);
            let failed_server = member_json("a-0", "127.0.0.2", &server_tags("127.0.0.2"), 4);
            (200, format!("[{leader},{agent},{failed_server}]"))
        }
        "GET /v1/busy" => {
            (200, r#"[{"group":9,"node_name":"a-0"},{"group":5,"node_name":"a-1"},{"node_name":"a-0"}]"#.into())
        }
        "POST /v1/leave" => (200, "null".into()),
        _ => return None,
    })
}
