//! The sidecar's own HTTP server, with the readiness probe and metrics.

use std::net::Ipv4Addr;
use std::time::Duration;

use test_support::http::Response;
use tokio::net::TcpListener;
use tokio::time::sleep;

use crate::mock_server::{ACCEPT_PATCH, Behaviour, FOLLOWER, LEADER, MockServer};
use crate::net::get;
use crate::sidecar::{TestSidecar, config_without_files, fast_timing};

#[tokio::test]
async fn is_ready_when_the_wrapper_is_ready() {
    let wrapper = MockServer::start(Behaviour::Respond(200, "ready")).await;
    let api_server = MockServer::start(ACCEPT_PATCH).await;
    let sidecar = TestSidecar::start(wrapper.address, wrapper.address, api_server.address, fast_timing()).await;
    let Response { head, body, .. } = get(sidecar.port, "/readyz").await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    assert_eq!(body, "ready\n");
    assert!(wrapper.requests().iter().any(|request| request.uri == "/probe/ready"));
    sidecar.stop().await;
}

#[tokio::test]
async fn is_unready_with_a_reason_when_the_wrapper_is_not_ready() {
    let wrapper = MockServer::start(Behaviour::Respond(503, "waiting for dkron-1")).await;
    let api_server = MockServer::start(ACCEPT_PATCH).await;
    let sidecar = TestSidecar::start(wrapper.address, wrapper.address, api_server.address, fast_timing()).await;
    let Response { head, body, .. } = get(sidecar.port, "/readyz").await;
    assert!(head.starts_with("HTTP/1.1 503"), "{head}");
    assert_eq!(body, "wrapper answers 503: waiting for dkron-1\n");

    wrapper.set_behaviour(Behaviour::Hang);
    let Response { head, body, .. } = get(sidecar.port, "/readyz").await;
    assert!(head.starts_with("HTTP/1.1 503"), "{head}");
    assert!(body.contains("timed out after"), "{body}");

    drop(wrapper);
    sleep(Duration::from_millis(50)).await;
    let Response { head, body, .. } = get(sidecar.port, "/readyz").await;
    assert!(head.starts_with("HTTP/1.1 503"), "{head}");
    assert!(body.contains("failed to connect"), "{body}");
    sidecar.stop().await;
}

#[tokio::test]
async fn metrics_count_polls_and_patches() {
    let dkron = MockServer::start(LEADER).await;
    let api_server = MockServer::start(ACCEPT_PATCH).await;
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
    let dkron = MockServer::start(FOLLOWER).await;
    let api_server = MockServer::start(ACCEPT_PATCH).await;
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, fast_timing()).await;
    assert!(get(sidecar.port, "/").await.head.starts_with("HTTP/1.1 404"));
    sidecar.stop().await;
}

#[tokio::test]
async fn sets_the_label_while_its_port_is_in_use_and_binds_the_port_later() {
    let port_blocker = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).await.expect("bind a port");
    let dkron = MockServer::start(FOLLOWER).await;
    let api_server = MockServer::start(ACCEPT_PATCH).await;
    let mut config = config_without_files(dkron.address, dkron.address, api_server.address).await;
    config.port = port_blocker.local_addr().expect("a local address").port();
    let sidecar = TestSidecar::with_config(config);
    api_server.wait_for_requests(1).await;
    assert_eq!(api_server.patched_labels(), ["false"]);
    drop(port_blocker);
    assert!(get(sidecar.port, "/readyz").await.head.starts_with("HTTP/1.1 503"));
    sidecar.stop().await;
}
