//! Tests the phases of a graceful shutdown.

use std::net::SocketAddr;
use std::time::Duration;

use dkron_ha::webhook::server::{Drain, ShutdownOutcome};
use test_support::wait::asynchronous::wait_until;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::server::TestServer;
use crate::support::{raw, wait_for};

/// A delay or timeout that is long enough not to expire during a test.
const LONG: Duration = Duration::from_secs(3600);

/// Shutdown settings with which the server waits only for in-flight requests before it exits.
const IMMEDIATE: Drain = Drain { delay: Duration::ZERO, idle_timeout: Duration::ZERO, finish_timeout: LONG };

const ONE_IN_FLIGHT: &str = "dkron_ha_admission_in_flight 1";

async fn start_server(drain: Drain) -> TestServer {
    TestServer::start_with(|config| {
        config.drain = drain;
        // Run every review on a blocking thread, so that a blocked review does not block the test's runtime.
        config.limits.large_review_bytes = 0;
    })
    .await
}

async fn wait_for_listener_to_close(address: SocketAddr) {
    wait_for("the listener to close", async { while TcpStream::connect(address).await.is_ok() {} }).await;
}

#[tokio::test]
async fn a_draining_server_is_unready_and_closes_each_connection_after_responding() {
    let server = start_server(Drain { delay: Duration::from_secs(2), ..IMMEDIATE }).await;
    let mut old_client = server.connect().await;
    assert!(!old_client.mutate("a").await.closes_connection);
    assert_eq!(raw::get(server.admin_address, "/readyz").await.unwrap().status, 200);

    server.trigger.drain();
    server.wait_until_unready().await;
    let readiness = raw::get(server.admin_address, "/readyz").await.unwrap();
    assert_eq!(readiness.status, 503);
    assert!(readiness.text.contains("shutting down"), "{}", readiness.text);
    assert_eq!(raw::get(server.admin_address, "/healthz").await.unwrap().status, 200);

    let mut new_client = server.connect().await;
    for client in [&mut old_client, &mut new_client] {
        let response = client.mutate("b").await;
        assert_eq!(response.status, 200);
        assert!(response.closes_connection);
        client.wait_until_closed().await;
    }

    let address = server.address;
    assert_eq!(server.wait_for_exit().await, ShutdownOutcome::Drained);
    assert!(TcpStream::connect(address).await.is_err(), "the port is still open after the shutdown");
}

#[tokio::test]
async fn finishes_an_in_flight_request() {
    let server = start_server(IMMEDIATE).await;
    let mut client = server.connect().await;
    let request = async {
        let response = client.mutate("wait").await;
        assert_eq!(response.status, 200);
        assert!(response.closes_connection);
    };
    let shutdown = async {
        wait_until("the review to start", || server.reviewer.has_blocked()).await;
        server.trigger.drain();
        wait_for_listener_to_close(server.address).await;
        assert!(!server.task.is_finished());
        server.reviewer.release();
    };
    tokio::join!(request, shutdown);
    assert_eq!(server.wait_for_exit().await, ShutdownOutcome::Drained);
}

#[tokio::test]
async fn a_partly_sent_request_can_be_completed_after_the_listener_closes() {
    let server = start_server(IMMEDIATE).await;
    let mut stream = server.connect_raw().await;
    stream.write_all(raw::head_with_length(4).as_bytes()).await.unwrap();
    stream.write_all(b"ab").await.unwrap();
    server.wait_for_metric(ONE_IN_FLIGHT).await;
    server.trigger.drain();
    wait_for_listener_to_close(server.address).await;
    stream.write_all(b"cd").await.unwrap();
    let response = raw::read_response(&mut stream).await.unwrap();
    assert_eq!((response.status, response.text.as_str()), (200, "{\"length\":4}"));
    drop(stream);
    assert_eq!(server.wait_for_exit().await, ShutdownOutcome::Drained);
}

#[tokio::test]
async fn idle_connections_do_not_delay_a_shutdown_without_an_idle_timeout() {
    let server = start_server(IMMEDIATE).await;
    let mut idle_client = server.connect().await;
    idle_client.mutate("a").await;
    let mut unused_stream = server.connect_raw().await;
    assert_eq!(server.shut_down().await, ShutdownOutcome::Drained);
    idle_client.wait_until_closed().await;
    let mut received = Vec::new();
    wait_for("the server to close the TLS session", unused_stream.read_to_end(&mut received)).await.unwrap();
    assert!(received.is_empty());
}

#[tokio::test]
async fn keeps_idle_connections_open_until_their_clients_use_or_close_them() {
    let server = start_server(Drain { idle_timeout: LONG, ..IMMEDIATE }).await;
    let mut active_client = server.connect().await;
    let mut idle_client = server.connect().await;
    active_client.mutate("a").await;
    idle_client.mutate("a").await;
    let mut unused_stream = server.connect_raw().await;
    server.trigger.drain();
    server.wait_until_unready().await;

    let response = active_client.mutate("b").await;
    assert_eq!((response.status.as_u16(), response.closes_connection), (200, true));
    active_client.wait_until_closed().await;

    unused_stream.write_all(raw::head_with_length(4).as_bytes()).await.unwrap();
    unused_stream.write_all(b"abcd").await.unwrap();
    let response = raw::read_response(&mut unused_stream).await.unwrap();
    assert_eq!((response.status, response.text.as_str()), (200, "{\"length\":4}"));

    assert!(!server.task.is_finished());
    drop(idle_client);
    assert_eq!(server.wait_for_exit().await, ShutdownOutcome::Drained);
}

#[tokio::test]
async fn closes_an_idle_connection_after_the_idle_timeout() {
    let server = start_server(Drain { idle_timeout: Duration::from_millis(200), ..IMMEDIATE }).await;
    let mut idle_client = server.connect().await;
    idle_client.mutate("a").await;
    assert_eq!(server.shut_down().await, ShutdownOutcome::Drained);
    idle_client.wait_until_closed().await;
}

#[tokio::test]
async fn aborts_and_counts_connections_that_exceed_the_finish_timeout() {
    let server = start_server(Drain { finish_timeout: Duration::from_millis(200), ..IMMEDIATE }).await;
    let mut stream = server.connect_raw().await;
    stream.write_all(raw::head_with_length(4).as_bytes()).await.unwrap();
    server.wait_for_metric(ONE_IN_FLIGHT).await;
    assert_eq!(server.shut_down().await, ShutdownOutcome::Aborted { connections: 1 });
    assert!(raw::read_response(&mut stream).await.is_none());
}

#[tokio::test]
async fn a_second_shutdown_request_aborts_at_once() {
    let server = start_server(Drain { delay: LONG, idle_timeout: LONG, finish_timeout: LONG }).await;
    let mut stream = server.connect_raw().await;
    stream.write_all(raw::head_with_length(4).as_bytes()).await.unwrap();
    server.wait_for_metric(ONE_IN_FLIGHT).await;
    server.trigger.drain();
    server.wait_until_unready().await;
    assert!(!server.task.is_finished());
    server.trigger.abort();
    assert_eq!(server.wait_for_exit().await, ShutdownOutcome::Aborted { connections: 1 });
}
