//! Tests of the routes, without sockets.

use super::*;
use crate::common::moment::Moment;
use crate::common::protocol::notices::Notices;
use crate::common::protocol::state::{
    DiskState, Leader, MemberStatus, PROTOCOL_VERSION, Phase, RaftServer, SerfMember, WrapperState,
};
use crate::wrapper::http_server::shared_status::{Counters, Snapshot};
use crate::wrapper::model::Health;
use crate::wrapper::server::{Reason, RestartCause};

/// Returns the snapshot of a ready follower.
pub fn snapshot() -> Snapshot {
    let member = |name: &str, host, status| SerfMember::new(name.into(), [10, 0, 0, host].into(), status);
    let server = |id: &str, voter| RaftServer { id: id.into(), address: "10.0.0.2:6868".into(), voter };
    Snapshot {
        health: Health { live: Ok("alive".into()), ready: Ok("leader: a-1".into()) },
        state: Some(WrapperState {
            advertised: None,
            can_dispatch: None,
            protocol: PROTOCOL_VERSION,
            version: "0.1.0".into(),
            namespace: "n".into(),
            cluster: "a".into(),
            set_uid: None,
            pod: "a-0".into(),
            node: "the \"first\" \\ of\nall".into(),
            ip: Some([10, 0, 0, 2].into()),
            ports: None,
            phase: Phase::Serving,
            disk: DiskState::HasRaftState,
            owner: None,
            formed: true,
            expecting: false,
            required_replicas: None,
            reason: Some("leader: a-1".into()),
            up: true,
            leader: Some(Leader { name: "a-1".into(), rpc_addr: "10.0.0.3:6868".into() }),
            leads: false,
            voter_for: Some(61_500),
            log_applied: Some(true),
            raft: Some(vec![server("a-0", true), server("a-1", true), server("a-2", false)]),
            members: vec![member("a-0", 2, MemberStatus::Alive), member("a-1", 3, MemberStatus::Left)],
        }),
        counters: Counters {
            dkron_starts: 2,
            unexpected_exits: 1,
            orphans_reaped: 7,
            transfers_accepted: 3,
            ..Counters::default()
        },
    }
}

fn empty_notices() -> Notices {
    Notices::new("n".into(), "a-0".into(), Moment(1000))
}

/// Returns a shared status with `snapshot`, no notices and an empty member list.
fn status_with(snapshot: Snapshot) -> SharedStatus {
    let status = SharedStatus::new(snapshot);
    status.set_notices(&empty_notices());
    status.set_members(Some(Vec::new()));
    status
}

fn get(path: &str, snapshot: &Snapshot) -> RouteResponse {
    get_from(path, &status_with(snapshot.clone()))
}

fn get_from(path: &str, status: &SharedStatus) -> RouteResponse {
    handle(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes(), status)
}

#[test]
fn serves_only_get_requests_for_known_paths() {
    let table = [
        ("GET /probe/live HTTP/1.1\r\nHost: x\r\n\r\n", "200 OK"),
        ("GET /probe/start HTTP/1.0\r\n\r\n", "200 OK"),
        ("GET /probe/ready HTTP/1.0\r\n\r\n", "200 OK"),
        ("GET /v1/state HTTP/1.0\r\n\r\n", "200 OK"),
        ("GET /v1/notices HTTP/1.1\r\n\r\n", "200 OK"),
        ("GET /metrics HTTP/1.1\r\n\r\n", "200 OK"),
        ("GET /v1/member/w-1 HTTP/1.1\r\n\r\n", "200 OK"),
        ("GET /v1/member HTTP/1.1\r\n\r\n", "404 Not Found"),
        ("POST /v1/member/w-1 HTTP/1.1\r\n\r\n", "405 Method Not Allowed"),
        ("GET /probe/live?verbose HTTP/1.1\r\n\r\n", "200 OK"),
        ("GET / HTTP/1.1\r\n\r\n", "404 Not Found"),
        ("GET /probe/live/ HTTP/1.1\r\n\r\n", "404 Not Found"),
        ("GET /v1/leader HTTP/1.1\r\n\r\n", "404 Not Found"),
        ("POST / HTTP/1.1\r\n\r\n", "404 Not Found"),
        ("POST /probe/live HTTP/1.1\r\n\r\n", "405 Method Not Allowed"),
        ("get /v1/state HTTP/1.1\r\n\r\n", "405 Method Not Allowed"),
        ("GET /probe/live HTTP/2\r\n\r\n", "400 Bad Request"),
        ("GET /probe/live HTTP/1.1\r\n", "400 Bad Request"),
        ("\u{16}\u{3}\u{1}\r\n\r\n", "400 Bad Request"),
    ];
    for (request, expected) in table {
        assert_eq!(handle(request.as_bytes(), &status_with(snapshot())).status, expected, "{request:?}");
    }
}

#[test]
fn probes_return_the_health_and_its_reason() {
    let mut snapshot = snapshot();
    assert_eq!(get("/probe/ready", &snapshot), RouteResponse::text("200 OK", "leader: a-1"));
    snapshot.health.ready = Err("no leader".into());
    assert_eq!(get("/probe/ready", &snapshot), RouteResponse::text("503 Service Unavailable", "no leader"));
    assert_eq!(get("/probe/live", &snapshot).status, "200 OK");
    snapshot.health.live = Err("not alive".into());
    for path in ["/probe/live", "/probe/start"] {
        assert_eq!(get(path, &snapshot), RouteResponse::text("503 Service Unavailable", "not alive"));
    }
}

#[test]
fn serves_the_state_as_json_on_servers_only() {
    let mut snapshot = snapshot();
    let response = get("/v1/state", &snapshot);
    assert_eq!(response.content_type, "application/json");
    assert_eq!(serde_json::from_slice::<WrapperState>(&response.body).ok(), snapshot.state);
    snapshot.state = None;
    assert_eq!(get("/v1/state", &snapshot).status, "404 Not Found", "an agent");
    assert_eq!(get("/metrics", &snapshot).status, "200 OK");
    assert_eq!(get("/v1/member/w-1", &snapshot).status, "404 Not Found");
}

#[test]
fn records_state_callers_from_the_same_namespace() {
    let status = SharedStatus::new(snapshot());
    let caller_after = |path: &str| {
        assert_eq!(get_from(path, &status).status, "200 OK");
        status.take_caller()
    };
    assert_eq!(caller_after("/v1/state?by=n/a-1").as_deref(), Some("a-1"));
    for other in ["/v1/state", "/v1/state?by=m/a-1", "/v1/state?by=a-1", "/metrics?by=n/a-1"] {
        assert_eq!(caller_after(other), None, "{other}");
    }
}

#[test]
fn serves_a_serf_member_with_the_cluster_identity() {
    let status = SharedStatus::new(snapshot());
    let members =
        ["w-2", "w-1", "w-10"].map(|name| SerfMember::new(name.into(), [10, 0, 1, 1].into(), MemberStatus::Failed));
    status.set_members(Some(members.to_vec()));
    let get_member = |name: &str| {
        let response = get_from(&format!("/v1/member/{name}"), &status);
        assert_eq!(response.content_type, "application/json");
        serde_json::from_slice::<MemberReport>(&response.body).expect("valid JSON")
    };
    let cluster = Some(ClusterRef { namespace: "n".into(), cluster: "a".into() });
    let expected = MemberReport { cluster, has_leader: true, member: Some(members[1].clone()), gossip: None };
    assert_eq!(get_member("w-1"), expected);
    assert_eq!(get_member("w-10").member.as_ref(), Some(&members[2]));
    assert_eq!(get_member("w"), MemberReport { member: None, ..expected.clone() });
    status.set_members(None);
    assert_eq!(get_from("/v1/member/w", &status).status, "404 Not Found", "the member list is incomplete");
    status.set_members(Some(members.to_vec()));
    let mut leaderless = snapshot();
    leaderless.state.as_mut().expect("a server").leader = None;
    status.set_snapshot(leaderless);
    assert_eq!(get_member("w-1"), MemberReport { has_leader: false, ..expected });
}

#[test]
fn passes_announcements_to_an_agent() {
    let status = status_with(snapshot());
    let post = |path: &str| handle(format!("POST {path} HTTP/1.1\r\n\r\n").as_bytes(), &status).status;
    let cluster = ClusterRef { namespace: "n".into(), cluster: "a".into() };
    let labels = [("example.com/app".into(), "a b&c".into())].into();
    let announcement = Announcement { cluster, ip: [10, 0, 0, 2].into(), labels };
    assert_eq!(post(&announcement.to_request_path()), "404 Not Found", "a server");
    let (sender, delivered) = std::sync::mpsc::channel();
    status.accept_announcements(Box::new(move |announcement| sender.send(announcement).expect("a receiver")));
    for invalid in ["/v1/announce", "/v1/announce?leader=%7B%7D", "/v1/announce?leader=%ff"] {
        assert_eq!(post(invalid), "400 Bad Request", "{invalid}");
    }
    assert_eq!(post(&announcement.to_request_path()), "200 OK");
    assert_eq!(delivered.try_iter().collect::<Vec<_>>(), [announcement]);
}

#[test]
fn serves_the_notices_as_json() {
    let now = Moment(5000);
    let mut notices = empty_notices();
    assert!(notices.record(&Reason::Restarting(RestartCause::UnseenByPeers), now));
    let status = SharedStatus::new(snapshot());
    assert_eq!(get_from("/v1/notices", &status).status, "404 Not Found", "an agent");
    status.set_notices(&notices);
    let response = get_from("/v1/notices", &status);
    assert_eq!(response.content_type, "application/json");
    assert_eq!(serde_json::from_slice::<Notices>(&response.body).ok(), Some(notices));
}

#[test]
fn writes_the_status_line_and_headers() {
    let text = |response: RouteResponse| String::from_utf8(response.to_bytes()).expect("text");
    assert_eq!(
        text(get("/probe/live", &snapshot())),
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: 6\r\n\
         Connection: close\r\n\r\nalive\n"
    );
    let refused = text(handle(b"PUT /metrics HTTP/1.1\r\n\r\n", &status_with(snapshot())));
    assert!(refused.contains("\r\nAllow: GET\r\n"), "{refused}");
}

#[test]
fn the_notices_name_no_job_if_dkrons_api_is_closed() {
    let mut notices = Notices::new("jobs".into(), "dkron-0".into(), Moment(0));
    notices.record(&Reason::RunsAbandoned(vec!["payroll".into()]), Moment(0));
    for is_closed in [false, true] {
        let status = SharedStatus::new(snapshot());
        status.is_api_closed.store(is_closed, std::sync::atomic::Ordering::Relaxed);
        status.set_notices(&notices);
        let body = String::from_utf8(handle(b"GET /v1/notices HTTP/1.1\r\n\r\n", &status).body).unwrap();
        assert!(body.contains("DKHA-607") && body.contains("payroll") != is_closed, "{body}");
    }
}
