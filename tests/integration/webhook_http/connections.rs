//! Tests the connection limit and the idle timeout.

use std::time::Duration;

use hyper::StatusCode;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::support::client::{Client, tls_config};
use crate::support::server::TestServer;
use crate::support::wait_for;

/// Spawns a client that connects, sends one request, and disconnects.
fn spawn_request(server: &TestServer, body: &'static str) -> JoinHandle<StatusCode> {
    let address = server.address;
    let ca_bundle = server.ca_bundle.clone();
    tokio::spawn(async move { Client::connect(address, tls_config(&ca_bundle)).await.mutate(body).await.status })
}

#[tokio::test]
async fn a_connection_over_the_limit_waits_until_another_one_closes() {
    let server = TestServer::start_with(|config| config.limits.max_connections = 4).await;
    let mut connected = Vec::new();
    for _ in 0..4 {
        connected.push(server.connect().await);
    }
    for client in &mut connected {
        assert_eq!(client.mutate("a").await.status, 200);
    }
    let mut queued = spawn_request(&server, "b");
    let early_result = timeout(Duration::from_millis(300), &mut queued).await;
    assert!(early_result.is_err(), "the connection over the limit did not wait");
    assert!(server.has_metric("dkron_ha_connections 4"));
    connected.pop();
    assert_eq!(wait_for("the queued connection to be served", queued).await.unwrap(), 200);
}

#[tokio::test]
async fn serves_all_of_many_more_clients_than_the_connection_limit() {
    let server = TestServer::start_with(|config| config.limits.max_connections = 8).await;
    let requests: Vec<_> = (0..100).map(|_| spawn_request(&server, "a")).collect();
    for request in requests {
        assert_eq!(wait_for("a client to be served", request).await.unwrap(), 200);
    }
    assert_eq!(server.reviewer.review_count(), 100);
    server.wait_for_metric("dkron_ha_connections 0").await;
}

#[tokio::test]
async fn closes_an_idle_connection_at_the_idle_timeout_and_not_at_the_first_request_timeout() {
    let server = TestServer::start_with(|config| {
        config.limits.first_request_timeout = Duration::from_millis(500);
        config.limits.idle_timeout = Duration::from_secs(3);
    })
    .await;
    let mut client = server.connect().await;
    assert_eq!(client.mutate("a").await.status, 200);
    // Stay idle for three times `first_request_timeout`. That timeout must not close a connection that has already sent
    // a request.
    sleep(Duration::from_millis(1_500)).await;
    assert_eq!(client.mutate("b").await.status, 200);
    client.wait_until_closed().await;
    server.wait_for_metric("dkron_ha_connections 0").await;
}
