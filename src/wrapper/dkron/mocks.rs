//! Test support: mock servers on loopback addresses, and sample dkron responses.

use std::io::Read as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;

use test_support::mock_server::{Behaviour, MockServer, Request, respond};
use test_support::ports;

/// Decides what happens to a request such as `GET /v1/leader`.
pub type Handler = fn(&str) -> Behaviour;

/// Starts a server at 127.0.0.`host`.
pub fn start_mock(host: u8, port: u16, handler: Handler) -> MockServer {
    MockServer::start((ip(host), port), move |request: &Request| handler(request.line())).expect("a free port")
}

/// Runs `client` against a server that expects exactly `request`, calls `respond`, and then closes the connection.
pub fn exchange<T>(request: &[u8], respond: impl FnOnce(TcpStream) + Send, client: impl FnOnce(SocketAddr) -> T) -> T {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    thread::scope(|scope| {
        scope.spawn(|| {
            let (mut stream, _) = listener.accept().expect("a connection");
            let mut received = vec![0; request.len()];
            stream.read_exact(&mut received).expect("the request");
            assert_eq!(received, request);
            respond(stream);
        });
        client(listener.local_addr().expect("its address"))
    })
}

/// Returns a port that is unused on all of 127.0.0.0/8.
pub fn free_port() -> u16 {
    ports::free(ports::UNIT_TESTS)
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
pub fn follower(line: &str) -> Behaviour {
    let leader = member_json("a-1", "127.0.0.3", &server_tags("127.0.0.3"), 1);
    match line {
        "GET /v1/leader" => respond(200, leader),
        "GET /v1/isleader" => respond(404, r#""I am a follower""#),
        "GET /v1/members" => {
            let agent = member_json("b-0", "127.0.0.9", "", 1);
            let failed_server = member_json("a-0", "127.0.0.2", &server_tags("127.0.0.2"), 4);
            respond(200, format!("[{leader},{agent},{failed_server}]"))
        }
        "GET /v1/busy" => {
            respond(200, r#"[{"group":9,"node_name":"a-0"},{"group":5,"node_name":"a-1"},{"node_name":"a-0"}]"#)
        }
        "POST /v1/leave" => respond(200, "null"),
        _ => Behaviour::Close,
    }
}
