//! The sidecar keeps its pod's leader label in line with dkron's response to `/v1/isleader`.

use std::net::Ipv4Addr;
use std::time::Instant;

use serde_json::{Value, json};
use test_support::mock_server::{Behaviour, respond};
use tokio::net::TcpSocket;

use crate::neighbour::{Neighbour, POD, follower, leader, refuse};
use crate::sidecar::{TestSidecar, fast_timing, impatient_timing};

#[tokio::test]
async fn labels_a_follower_only_once() {
    let dkron = Neighbour::start(follower());
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, fast_timing()).await;
    dkron.wait_for_requests(10).await;
    assert_eq!(api_server.patched_labels(), ["false"]);
    sidecar.stop().await;
}

#[tokio::test]
async fn sends_a_merge_patch_of_one_label_to_its_own_pod() {
    let dkron = Neighbour::start(leader());
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, fast_timing()).await;
    api_server.wait_for_requests(1).await;
    let request = &api_server.requests()[0];
    assert!(request.line().starts_with("PATCH "), "{request:?}");
    assert_eq!(request.header("content-type"), Some("application/merge-patch+json"));
    let (path, query) = request.path().split_once('?').expect("a query string");
    assert_eq!(path, "/api/v1/namespaces/jobs/pods/dkron-0/status");
    assert!(query.contains("fieldManager=dkron-ha-label-updater"), "{query}");
    let body: Value = serde_json::from_slice(&request.body).expect("a JSON patch body");
    assert_eq!(body, json!({ "metadata": { "labels": { "dkron-ha.io/leader": "true" } } }));
    assert_eq!(dkron.requests()[0].path(), "/v1/isleader");
    sidecar.stop().await;
}

#[tokio::test]
async fn patches_the_pod_itself_if_its_role_does_not_allow_the_status() {
    let dkron = Neighbour::start(leader());
    let api_server = Neighbour::start(refuse(403));
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, fast_timing()).await;
    api_server.wait_for_requests(2).await;
    let requests = api_server.requests();
    let paths: Vec<_> = requests[..2].iter().filter_map(|request| request.path().split('?').next()).collect();
    assert_eq!(paths, ["/api/v1/namespaces/jobs/pods/dkron-0/status", "/api/v1/namespaces/jobs/pods/dkron-0"]);
    assert_eq!(requests[0].body, requests[1].body);
    api_server.set_behaviour(respond(200, POD));
    sidecar.stop().await;
}

#[tokio::test]
async fn labels_a_new_leader_within_two_polls() {
    let dkron = Neighbour::start(follower());
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, fast_timing()).await;
    api_server.wait_for_requests(1).await;
    let polls_before = dkron.requests().len();
    dkron.set_behaviour(leader());
    api_server.wait_for_requests(2).await;
    assert_eq!(api_server.patched_labels(), ["false", "true"]);
    let labelled_at = api_server.requests()[1].received_at;
    let polls = dkron.requests().iter().skip(polls_before).filter(|poll| poll.received_at < labelled_at).count();
    // The sidecar must set the leader label within two polls of `/v1/isleader`. Two are allowed because the first may
    // already have been in flight when dkron became the leader.
    assert!(polls <= 2, "the label was set after {polls} polls");
    sidecar.stop().await;
}

#[tokio::test]
async fn resets_the_label_on_any_response_but_ok() {
    let behaviours =
        [follower(), respond(500, "null"), respond(204, ""), respond(401, "unauthorized"), Behaviour::Hang];
    for behaviour in behaviours {
        let dkron = Neighbour::start(leader());
        let api_server = Neighbour::start(respond(200, POD));
        let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, impatient_timing()).await;
        api_server.wait_for_requests(1).await;
        dkron.set_behaviour(behaviour);
        api_server.wait_for_requests(2).await;
        assert_eq!(api_server.patched_labels(), ["true", "false"]);
        sidecar.stop().await;
    }
}

#[tokio::test]
async fn treats_a_dkron_that_is_not_listening_as_a_follower() {
    let api_server = Neighbour::start(respond(200, POD));
    // Get an address that refuses connections: bind a port so that no other process can take it, but do not listen on
    // it.
    let socket = TcpSocket::new_v4().expect("create a socket");
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("bind a port");
    let closed_address = socket.local_addr().expect("a local address");
    let sidecar = TestSidecar::start(closed_address, closed_address, api_server.address, fast_timing()).await;
    api_server.wait_for_requests(1).await;
    assert_eq!(api_server.patched_labels(), ["false"]);
    sidecar.stop().await;
}

#[tokio::test]
async fn retries_a_failed_patch_after_a_delay() {
    let dkron = Neighbour::start(leader());
    let api_server = Neighbour::start(refuse(503));
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, fast_timing()).await;
    api_server.wait_for_requests(4).await;
    api_server.set_behaviour(respond(200, POD));
    api_server.wait_for_requests(5).await;
    let attempts: Vec<_> = api_server.requests().iter().map(|patch| patch.received_at).collect();
    assert!(attempts.windows(2).all(|pair| pair[1] - pair[0] >= fast_timing().retry_delay), "{attempts:?}");
    dkron.wait_for_requests(dkron.requests().len() + 5).await;
    assert_eq!(api_server.patched_labels(), ["true"; 5], "no patch may follow the one that was accepted");
    sidecar.stop().await;
}

#[tokio::test]
async fn retries_a_patch_that_times_out() {
    let dkron = Neighbour::start(leader());
    let api_server = Neighbour::start(Behaviour::Hang);
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, impatient_timing()).await;
    api_server.wait_for_requests(2).await;
    api_server.set_behaviour(respond(200, POD));
    api_server.wait_for_requests(3).await;
    assert_eq!(api_server.patched_labels(), ["true"; 3]);
    sidecar.stop().await;
}

#[tokio::test]
async fn polls_dkron_once_per_interval() {
    let started_at = Instant::now();
    let dkron = Neighbour::start(follower());
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, fast_timing()).await;
    dkron.wait_for_requests(13).await;
    let elapsed = dkron.requests()[12].received_at - started_at;
    assert!(elapsed > 10 * fast_timing().leader_poll_interval, "13 polls in {elapsed:?}");
    sidecar.stop().await;
}
