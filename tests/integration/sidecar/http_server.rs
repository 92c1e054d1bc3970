//! The sidecar's own HTTP server, with the readiness probe and metrics.

use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};

use test_support::http::Response;
use test_support::leaky_client::{assert_answered_beside_leaks, assert_slow_request_outlasts_leaks};
use test_support::mock_server::{Behaviour, respond};
use test_support::wait::DEFAULT_TIMEOUT;
use tokio::net::TcpListener;
use tokio::task::{JoinSet, spawn_blocking};

use crate::neighbour::{Neighbour, POD, follower, leader};
use crate::net::get;
use crate::sidecar::{TestSidecar, config_without_files, fast_timing, impatient_timing};

#[tokio::test]
async fn is_ready_when_the_wrapper_is_ready() {
    let wrapper = Neighbour::start(respond(200, "ready"));
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(wrapper.address, wrapper.address, api_server.address, fast_timing()).await;
    let Response { head, body, .. } = get(sidecar.port, "/readyz").await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    assert_eq!(body, "ready\n");
    assert!(wrapper.requests().iter().any(|request| request.path() == "/probe/ready"));
    sidecar.stop().await;
}

#[tokio::test]
async fn is_unready_with_a_reason_when_the_wrapper_is_not_ready() {
    let wrapper = Neighbour::start(respond(503, "waiting for dkron-1"));
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(wrapper.address, wrapper.address, api_server.address, impatient_timing()).await;
    let Response { head, body, .. } = get(sidecar.port, "/readyz").await;
    assert!(head.starts_with("HTTP/1.1 503"), "{head}");
    assert_eq!(body, "wrapper answers 503: waiting for dkron-1\n");

    wrapper.set_behaviour(Behaviour::Hang);
    let Response { head, body, .. } = get(sidecar.port, "/readyz").await;
    assert!(head.starts_with("HTTP/1.1 503"), "{head}");
    assert!(body.contains("timed out after"), "{body}");

    drop(wrapper);
    let Response { head, body, .. } = get(sidecar.port, "/readyz").await;
    assert!(head.starts_with("HTTP/1.1 503"), "{head}");
    assert!(body.contains("failed to connect"), "{body}");
    sidecar.stop().await;
}

/// Runs a blocking `client` against the port of a ready sidecar.
async fn with_ready_sidecar(client: fn(SocketAddr)) {
    let wrapper = Neighbour::start(respond(200, "ready"));
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(wrapper.address, wrapper.address, api_server.address, fast_timing()).await;
    assert_eq!(get(sidecar.port, "/readyz").await.status, 200);
    let address = (Ipv4Addr::LOCALHOST, sidecar.port).into();
    spawn_blocking(move || client(address)).await.expect("the client's assertions hold");
    sidecar.stop().await;
}

#[tokio::test]
async fn is_ready_beside_leaked_connections() {
    with_ready_sidecar(|address| assert_answered_beside_leaks(address, "/readyz")).await;
}

#[tokio::test]
async fn a_slow_probe_outlasts_the_leaks_of_another_address() {
    with_ready_sidecar(|address| assert_slow_request_outlasts_leaks(address, "/readyz")).await;
}

#[tokio::test]
async fn closes_a_connection_that_stays_idle() {
    with_ready_sidecar(|address| {
        let mut idle = TcpStream::connect(address).expect("a connection");
        idle.set_read_timeout(Some(DEFAULT_TIMEOUT)).expect("set the read timeout");
        assert_eq!(idle.read(&mut [0]).expect("the end of the connection"), 0);
    })
    .await;
}

#[tokio::test]
async fn concurrent_probes_share_their_requests_to_the_wrapper() {
    const PROBES: usize = 20;
    let wrapper = Neighbour::start(Behaviour::Hang);
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(wrapper.address, wrapper.address, api_server.address, impatient_timing()).await;
    let probes: JoinSet<_> = (0..PROBES).map(|_| get(sidecar.port, "/readyz")).collect();
    for response in probes.join_all().await {
        assert!(response.body.contains("timed out after"), "{response:?}");
    }
    let forwarded = wrapper.requests().iter().filter(|request| request.path() == "/probe/ready").count();
    assert!(forwarded < PROBES, "the wrapper received {forwarded} requests");
    sidecar.stop().await;
}

#[tokio::test]
async fn metrics_count_polls_and_patches() {
    let dkron = Neighbour::start(leader());
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, fast_timing()).await;
    api_server.wait_for_requests(1).await;
    dkron.wait_for_requests(3).await;
    let Response { head, body, .. } = get(sidecar.port, "/metrics").await;
    assert!(head.contains("application/openmetrics-text"), "{head}");
    assert!(body.contains("dkron_ha_label_leader 1\n"), "{body}");
    assert!(body.contains("dkron_ha_label_patches_total{outcome=\"written\"} 1\n"), "{body}");
    assert!(body.contains("dkron_ha_label_polls_total{answer=\"leader\"}"), "{body}");
    assert!(body.trim_end().ends_with("# EOF"), "{body}");
    sidecar.stop().await;
}

#[tokio::test]
async fn other_paths_are_not_found() {
    let dkron = Neighbour::start(follower());
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, fast_timing()).await;
    assert!(get(sidecar.port, "/").await.head.starts_with("HTTP/1.1 404"));
    sidecar.stop().await;
}

#[tokio::test]
async fn sets_the_label_while_its_port_is_in_use_and_binds_the_port_later() {
    let port_blocker = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).await.expect("bind a port");
    let dkron = Neighbour::start(follower());
    let api_server = Neighbour::start(respond(200, POD));
    let mut config = config_without_files(dkron.address, dkron.address, api_server.address).await;
    config.port = port_blocker.local_addr().expect("a local address").port();
    let sidecar = TestSidecar::with_config(config);
    api_server.wait_for_requests(1).await;
    assert_eq!(api_server.patched_labels(), ["false"]);
    drop(port_blocker);
    assert!(get(sidecar.port, "/readyz").await.head.starts_with("HTTP/1.1 503"));
    sidecar.stop().await;
}
