//! Tests the limit on concurrent admission reviews, and reviews that time out or panic.

use std::time::Duration;

use test_support::wait::asynchronous::wait_until;

use crate::support::reviewer::PANIC_MESSAGE;
use crate::support::server::TestServer;

/// Starts a server that runs at most `permits` admission reviews at a time. Each runs on one of Tokio's blocking
/// threads, so that a review that the test blocks does not block the async runtime.
async fn start_server(permits: u32) -> TestServer {
    TestServer::start_with(|config| {
        config.limits.max_large_reviews = permits;
        config.limits.large_review_bytes = 0;
    })
    .await
}

#[tokio::test]
async fn a_request_that_gets_no_permit_before_its_deadline_fails_with_503() {
    let server = start_server(1).await;
    let mut first_client = server.connect().await;
    let mut second_client = server.connect().await;
    let (blocked, rejected) = tokio::join!(first_client.mutate("wait"), async {
        wait_until("the first request to take the permit", || server.reviewer.has_blocked()).await;
        let rejected = second_client.post("/mutate?timeout=1s", "a").await;
        server.reviewer.release();
        rejected
    });
    assert_eq!((rejected.status.as_u16(), blocked.status.as_u16()), (503, 200));
    assert!(!rejected.closes_connection, "the connection should stay open, because the whole body was read");
    assert_eq!(second_client.mutate("a").await.status, 200);
    assert!(server.has_metric("dkron_ha_http_responses_total{status=\"503\"} 1"));
}

#[tokio::test]
async fn a_queued_request_succeeds_when_a_permit_is_released_in_time() {
    let server = start_server(1).await;
    let mut first_client = server.connect().await;
    let mut second_client = server.connect().await;
    let (blocked, queued) = tokio::join!(first_client.mutate("wait"), async {
        wait_until("the first request to take the permit", || server.reviewer.has_blocked()).await;
        let (queued, ()) = tokio::join!(second_client.mutate("a"), async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            server.reviewer.release();
        });
        queued
    });
    assert_eq!((blocked.status.as_u16(), queued.status.as_u16()), (200, 200));
}

#[tokio::test]
async fn a_review_that_is_still_running_at_the_deadline_fails_with_503() {
    let server = start_server(2).await;
    let mut client = server.connect().await;
    let response = client.post("/mutate?timeout=1s", "wait").await;
    assert_eq!(response.status, 503);
    assert!(response.text.contains("timed out handling"), "{}", response.text);
    server.reviewer.release();
    assert_eq!(client.mutate("a").await.status, 200);
}

#[tokio::test]
async fn a_panic_fails_only_the_request_that_caused_it() {
    // Test a panic both on a blocking thread and on the async runtime. The server uses a blocking thread for a request
    // whose body has at least `large_review_bytes` bytes: for every request if that is 0, and for none if it is
    // `u32::MAX`.
    for threshold in [0, u32::MAX] {
        let server = TestServer::start_with(|config| config.limits.large_review_bytes = threshold).await;
        let mut client = server.connect().await;
        for _ in 0..3 {
            let response = client.mutate("panic").await;
            assert_eq!(response.status, 500, "with a large-review threshold of {threshold} bytes");
            assert!(!response.text.contains(PANIC_MESSAGE), "the panic message leaked: {}", response.text);
            assert_eq!(client.mutate("a").await.status, 200);
        }
        assert!(server.has_metric("dkron_ha_http_responses_total{status=\"500\"} 3"));
        assert!(server.has_metric("dkron_ha_admission_in_flight 0"));
    }
}
