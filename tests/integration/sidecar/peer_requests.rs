//! The API proxy lets the wrapper read the Dkron Pro of another server, but only of a pod of the same StatefulSet. Each
//! pod has its own address in 127.0.0.0/8, all of which is local on Linux.

use std::net::Ipv4Addr;

use test_support::http::Response;
use test_support::mock_server::respond;
use test_support::wait::asynchronous::{DEFAULT_POLL_INTERVAL, DEFAULT_TIMEOUT, poll_until};

use crate::fake_kubernetes::server_pod;
use crate::neighbour::{Neighbour, leader};
use crate::net::free_port;
use crate::pro_server::{LOGIN, LOGIN_HEADER, PASSWORD, ProSidecar, start_pro};

const PEER_HEADER: &str = "dkron-ha-peer";

const PEER_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// The address of a pod that has the servers' labels, but belongs to another StatefulSet.
const FOREIGN_POD_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 3);
const UNLISTED_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 4);

const PEER_BODY: &str = "\"dkron-1\"";

struct Fixture {
    sidecar: ProSidecar,
    own_dkron: Neighbour,
    peer_dkron: Neighbour,
    dkron_port: u16,
}

impl Fixture {
    /// Returns once the sidecar knows the pods. Until then, it refuses every request for a peer.
    async fn start(sidecar_password: Option<&str>, peer_password: &str) -> Self {
        let dkron_port = free_port();
        let own_dkron = start_pro(Ipv4Addr::LOCALHOST, dkron_port, PASSWORD, leader()).await;
        let peer_dkron = start_pro(PEER_IP, dkron_port, peer_password, respond(200, PEER_BODY)).await;
        let mut foreign_pod = server_pod("other-2", &FOREIGN_POD_IP.to_string(), false);
        foreign_pod["metadata"]["ownerReferences"][0]["name"] = "other".into();
        foreign_pod["metadata"]["ownerReferences"][0]["uid"] = "set-2".into();
        let peer_pod = server_pod("dkron-1", &PEER_IP.to_string(), false);
        let pods = vec![server_pod("dkron-0", "127.0.0.1", false), peer_pod, foreign_pod];
        let sidecar = ProSidecar::start(dkron_port, sidecar_password, pods).await;
        let fixture = Self { sidecar, own_dkron, peer_dkron, dkron_port };
        let knows_peer = async || fixture.ask(PEER_IP, "GET /health", None).await.status != 403;
        assert!(poll_until(DEFAULT_TIMEOUT, DEFAULT_POLL_INTERVAL, knows_peer).await, "the peer is always refused");
        fixture
    }

    async fn ask(&self, ip: Ipv4Addr, request_line: &str, login: Option<&str>) -> Response {
        let ip = ip.to_string();
        let mut headers = vec![(PEER_HEADER, &*ip)];
        headers.extend(login.map(|login| (LOGIN_HEADER, login)));
        self.sidecar.ask(request_line, &headers).await
    }

    async fn assert_reads_peer(&self, login: Option<&str>) {
        let response = self.ask(PEER_IP, "GET /v1/leader", login).await;
        assert_eq!((response.status, &*response.body), (200, PEER_BODY));
    }
}

#[tokio::test]
async fn reads_a_peer_with_the_configured_password() {
    let fixture = Fixture::start(Some(PASSWORD), PASSWORD).await;
    fixture.assert_reads_peer(None).await;
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn reads_a_peer_with_the_login_of_the_wrapper() {
    let fixture = Fixture::start(None, PASSWORD).await;
    assert_eq!(fixture.ask(PEER_IP, "GET /v1/leader", None).await.status, 401);
    fixture.assert_reads_peer(Some(LOGIN)).await;
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn keeps_its_password_if_a_peer_accepts_another() {
    let fixture = Fixture::start(Some(PASSWORD), "older").await;
    fixture.assert_reads_peer(Some("ops%3Aolder")).await;
    assert_eq!(fixture.sidecar.ask("GET /v1/leader", &[]).await.status, 200);
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn refuses_addresses_outside_the_stateful_set() {
    let fixture = Fixture::start(Some(PASSWORD), PASSWORD).await;
    for ip in [FOREIGN_POD_IP, UNLISTED_IP] {
        let dkron = start_pro(ip, fixture.dkron_port, PASSWORD, leader()).await;
        assert_eq!(fixture.ask(ip, "GET /v1/leader", Some(LOGIN)).await.status, 403, "{ip}");
        assert_eq!(dkron.requests().len(), 0, "{ip}");
    }
    let response = fixture.sidecar.ask("GET /v1/leader", &[(PEER_HEADER, "not an address")]).await;
    assert_eq!(response.status, 403);
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn refuses_to_make_a_peer_leave() {
    let fixture = Fixture::start(Some(PASSWORD), PASSWORD).await;
    assert_eq!(fixture.ask(PEER_IP, "POST /v1/leave", Some(LOGIN)).await.status, 403);
    for dkron in [&fixture.own_dkron, &fixture.peer_dkron] {
        assert!(dkron.requests().iter().all(|request| request.path() != "/v1/leave"));
    }
    fixture.sidecar.stop().await;
}
