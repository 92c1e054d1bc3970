//! Tests of the dkron API calls against mock servers.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use test_support::mock_server::{Behaviour, Request, respond};

use super::*;
use crate::common::protocol::state::{Leader, MemberStatus};
use crate::wrapper::dkron::local::{LocalDkron, stringify_error};
use crate::wrapper::dkron::mocks::{Handler, follower, free_port, ip, member_json, server_tags, start_mock};
use crate::wrapper::dkron::runs::RunLister;
use crate::wrapper::model::RequestResult;
use crate::wrapper::server::LiveNode;

const TIMEOUT: Duration = Duration::from_secs(20);

fn view_at(address: SocketAddr) -> Result<DkronView, ErrorKind> {
    fetch_view(&address.into(), None, Instant::now() + TIMEOUT, &mut drop).map_err(|error| error.kind())
}

fn view_of(handler: Handler) -> Result<DkronView, ErrorKind> {
    view_at(start_mock(1, 0, handler).address)
}

#[test]
fn fetches_the_leader_and_the_servers() {
    let leader = Leader { name: "a-1".into(), rpc_addr: "127.0.0.3:6868".into() };
    let members = vec![
        SerfMember::new("a-0".into(), ip(2), MemberStatus::Failed),
        SerfMember::new("a-1".into(), ip(3), MemberStatus::Alive),
    ];
    let live_nodes = vec![LiveNode {
        name: "a-1".into(),
        rpc_address: SocketAddr::new(ip(3), 6868),
        is_server: true,
        is_before_4_2: true,
    }];
    assert_eq!(view_of(follower), Ok(DkronView { leader: Some(leader), members, live_nodes, ..DkronView::default() }));
}

#[test]
fn status_500_means_no_leader() {
    let leaderless = |line: &str| match line {
        "GET /v1/leader" => respond(500, "null"),
        "GET /v1/members" => respond(200, "[]"),
        _ => follower(line),
    };
    assert_eq!(view_of(leaderless), Ok(DkronView::default()));
}

#[test]
fn ignores_a_leader_that_a_starting_dkron_names_only_once() {
    static ALREADY_REQUESTED: AtomicBool = AtomicBool::new(false);
    let starting = |line: &str| match line {
        "GET /v1/leader" if ALREADY_REQUESTED.swap(true, Ordering::Relaxed) => respond(500, "null"),
        _ => follower(line),
    };
    assert!(matches!(view_of(starting), Ok(DkronView { leader: None, .. })));
}

#[test]
fn an_incomplete_or_invalid_response_gives_no_view() {
    let no_members = |line: &str| if line.contains("members") { Behaviour::Close } else { follower(line) };
    assert!(view_of(no_members).is_err(), "an empty member list would wrongly mean that all names are free");
    let truncated = |line: &str| if line.contains("members") { respond(200, "[") } else { follower(line) };
    assert_eq!(view_of(truncated), Err(ErrorKind::InvalidData));
    let not_dkron = |_: &str| respond(200, "<html></html>");
    assert_eq!(view_of(not_dkron), Err(ErrorKind::InvalidData));
    let unauthorized = |_: &str| respond(401, "null");
    assert_eq!(view_of(unauthorized), Err(ErrorKind::InvalidData));
    assert_eq!(view_at((ip(1), free_port()).into()), Err(ErrorKind::ConnectionRefused));
}

#[test]
fn accepts_thousands_of_agents_but_rejects_too_many_servers() {
    let many_agents = |line: &str| {
        let agent = member_json("agent", "10.0.0.1", "", 1);
        let members =
            [member_json("a-0", "10.0.0.2", &server_tags("10.0.0.2"), 1), vec![agent; 20_000].join(",")].join(",");
        if line.contains("members") { respond(200, format!("[{members}]")) } else { follower(line) }
    };
    assert_eq!(view_of(many_agents).map(|view| view.members.len()), Ok(1));
    let servers = |line: &str| {
        let members = vec![member_json("a-0", "10.0.0.2", &server_tags("10.0.0.2"), 1); MAX_SERVERS + 1].join(",");
        if line.contains("members") { respond(200, format!("[{members}]")) } else { follower(line) }
    };
    assert_eq!(view_of(servers), Err(ErrorKind::InvalidData));
}

#[test]
fn finds_the_local_dkron_on_loopback_or_the_pod_ip() {
    let port = free_port();
    let dkron = LocalDkron::new(port, Some(ip(18)), None);
    assert_eq!(dkron.fetch_view(TIMEOUT, &mut drop), None);
    let server = start_mock(18, port, follower);
    assert!(dkron.fetch_view(TIMEOUT, &mut drop).is_some_and(|view| view.leader.is_some()));
    // Without gRPC, the runs come from `/v1/busy`. Each is reduced to whether it executes on `node`.
    let list_runs = |node: &str, led_until_nanos| {
        let led_until = UNIX_EPOCH + Duration::from_nanos(led_until_nanos);
        let runs =
            RunLister::new(node.into(), None).list(&dkron.preferred_endpoint(), led_until, Instant::now() + TIMEOUT);
        stringify_error(runs).map(|runs| runs.iter().map(|run| run.is_local).collect::<Vec<_>>())
    };
    assert_eq!(list_runs("a-0", 9), Ok(vec![true, false, true]));
    assert_eq!(list_runs("a-9", 8), Ok(vec![false, false]));
    assert_eq!(dkron.leave(TIMEOUT), Ok(()));
    assert_eq!(server.requests().last().map(Request::line), Some("POST /v1/leave"));
    drop(server);
    let _restarted = start_mock(1, port, |line| match line {
        "POST /v1/leave" => respond(500, "{}"),
        "GET /v1/busy" => respond(500, "[]"),
        line => follower(line),
    });
    assert!(dkron.fetch_view(TIMEOUT, &mut drop).is_some(), "dkron was restarted on another address");
    let failed: RequestResult<()> = dkron.leave(TIMEOUT);
    assert_eq!(failed, Err("dkron returned HTTP 500".into()));
    assert_eq!(list_runs("a-0", 9), Err("dkron returned HTTP 500".into()));
}

#[test]
fn asks_for_the_role_again_only_after_the_leader_has_changed_or_a_poll_has_failed() {
    static HAS_NEW_LEADER: AtomicBool = AtomicBool::new(false);
    static IS_DOWN: AtomicBool = AtomicBool::new(false);
    let server = start_mock(1, 0, |line| match line {
        _ if IS_DOWN.load(Ordering::Relaxed) => Behaviour::Close,
        "GET /v1/leader" if HAS_NEW_LEADER.load(Ordering::Relaxed) => {
            respond(200, member_json("a-0", "127.0.0.2", &server_tags("127.0.0.2"), 1))
        }
        "GET /v1/isleader" if HAS_NEW_LEADER.load(Ordering::Relaxed) => respond(200, ""),
        line => follower(line),
    });
    let dkron = LocalDkron::new(server.address.port(), None, None).with_node("a-0".into());
    let poll = || dkron.fetch_view(TIMEOUT, &mut drop).map(|view| view.is_leader);
    let role_requests = || server.requests().iter().filter(|request| request.path() == "/v1/isleader").count();
    assert_eq!([poll(), poll()], [Some(false); 2]);
    assert_eq!(role_requests(), 1);
    HAS_NEW_LEADER.store(true, Ordering::Relaxed);
    assert_eq!([poll(), poll()], [Some(true); 2]);
    assert_eq!(role_requests(), 2);
    IS_DOWN.store(true, Ordering::Relaxed);
    assert_eq!(poll(), None);
    IS_DOWN.store(false, Ordering::Relaxed);
    assert_eq!(poll(), Some(true));
    assert_eq!(role_requests(), 3);

    let contradictory = LocalDkron::new(server.address.port(), None, None).with_node("a-1".into());
    for _ in 0..2 {
        assert!(contradictory.fetch_view(TIMEOUT, &mut drop).is_some());
    }
    assert_eq!(role_requests(), 5, "a role that contradicts the leader's name must be read again");
}

#[test]
fn a_probe_times_out_only_at_an_open_port_that_stays_silent() {
    let port = free_port();
    let dkron = LocalDkron::new(
        port,
        Some(ip(19)),
        Some(http::ApiProxy { socket: "/no/sidecar".into(), login: None, peer: None }),
    );
    assert!(!dkron.probe_times_out(TIMEOUT), "the port is closed");
    let wants_credentials = start_mock(19, port, |_| respond(401, ""));
    assert_eq!(dkron.fetch_view(TIMEOUT, &mut drop), None);
    assert!(!dkron.probe_times_out(TIMEOUT));
    assert_eq!(wants_credentials.requests().iter().map(Request::line).collect::<Vec<_>>(), ["GET /v1/leader"]);

    let frozen = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let dkron = LocalDkron::new(frozen.local_addr().expect("its address").port(), None, None);
    assert!(dkron.probe_times_out(Duration::from_millis(200)));
}
