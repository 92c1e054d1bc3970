//! Tests the size limits and timeouts of a single request.

use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::support::raw::{head_with_length, read_response, request_head};
use crate::support::server::TestServer;
use crate::support::wait_for;

const MIB: usize = 1024 * 1024;

/// The server must accept a body of more than 6 MiB, because an UPDATE request contains two objects, each of up to 3
/// MiB.
#[tokio::test]
async fn accepts_a_body_of_the_maximum_size() {
    let server = TestServer::start().await;
    let response = server.connect().await.mutate(vec![b'x'; 6 * MIB + 64 * 1024]).await;
    assert_eq!((response.status.as_u16(), response.text.as_str()), (200, "{\"length\":6356992}"));
}

#[tokio::test]
async fn rejects_a_body_over_the_limit_with_a_response_and_not_a_reset() {
    let server = TestServer::start().await;
    // Send the oversized body several times. Whether a TCP reset would overtake the 413 response depends on timing, so
    // a single attempt might miss that bug.
    for _ in 0..5 {
        let response = server.connect().await.mutate(vec![b'x'; 7 * MIB]).await;
        assert_eq!(response.status, 413);
        assert!(response.closes_connection && response.text.contains("6356992"), "{}", response.text);
    }
    assert_eq!(server.reviewer.review_count(), 0);
    assert_eq!(server.connect().await.mutate("a").await.status, 200);
}

/// The server must keep reading an oversized body after it has rejected it. Otherwise a client that is still sending
/// would get a TCP reset instead of the response.
#[tokio::test]
async fn a_client_that_sends_its_whole_body_before_reading_receives_the_rejection() {
    let server = TestServer::start().await;
    let mut stream = server.connect_raw().await;
    stream.write_all(head_with_length(7 * MIB).as_bytes()).await.unwrap();
    wait_for("the body to be sent", stream.write_all(&vec![b'x'; 7 * MIB])).await.unwrap();
    assert_eq!(read_response(&mut stream).await.unwrap().status, 413);
}

#[tokio::test]
async fn rejects_a_content_length_over_the_limit_before_the_body_is_sent() {
    let server = TestServer::start().await;
    let mut stream = server.connect_raw().await;
    stream.write_all(head_with_length(7 * MIB).as_bytes()).await.unwrap();
    assert_eq!(read_response(&mut stream).await.unwrap().status, 413);

    // If the client announces an oversized body with `Expect: 100-continue`, the server must respond with 413 at once,
    // without sending `100 Continue` first.
    let mut stream = server.connect_raw().await;
    let head = request_head(&format!("content-length: {}\r\nexpect: 100-continue\r\n", 7 * MIB));
    stream.write_all(head.as_bytes()).await.unwrap();
    assert_eq!(read_response(&mut stream).await.unwrap().status, 413);
}

#[tokio::test]
async fn rejects_a_chunked_body_once_it_exceeds_the_limit() {
    let server = TestServer::start().await;
    let stream = server.connect_raw().await;
    let (mut reader, mut writer) = tokio::io::split(stream);
    let write_task = tokio::spawn(async move {
        writer.write_all(request_head("transfer-encoding: chunked\r\n").as_bytes()).await?;
        // 112 chunks of 64 KiB are 7 MiB.
        for _ in 0..112 {
            writer.write_all(b"10000\r\n").await?;
            writer.write_all(&vec![b'x'; 0x10000]).await?;
            writer.write_all(b"\r\n").await?;
        }
        writer.write_all(b"0\r\n\r\n").await
    });
    assert_eq!(read_response(&mut reader).await.unwrap().status, 413);
    drop(wait_for("the writer to finish", write_task).await);
    assert_eq!(server.reviewer.review_count(), 0);
}

#[tokio::test]
async fn accepts_a_small_chunked_body() {
    let server = TestServer::start().await;
    let mut stream = server.connect_raw().await;
    let request = format!("{}3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n", request_head("transfer-encoding: chunked\r\n"));
    stream.write_all(request.as_bytes()).await.unwrap();
    let response = read_response(&mut stream).await.unwrap();
    assert_eq!((response.status, response.text.as_str()), (200, "{\"length\":5}"));
}

#[tokio::test]
async fn times_out_waiting_for_the_body() {
    let server = TestServer::start_with(|config| config.limits.body_read_timeout = Duration::from_millis(200)).await;
    let mut stream = server.connect_raw().await;
    stream.write_all(head_with_length(100).as_bytes()).await.unwrap();
    stream.write_all(b"the beginning").await.unwrap();
    assert_eq!(read_response(&mut stream).await.unwrap().status, 408);
    assert_eq!(server.reviewer.review_count(), 0);
    assert!(server.has_metric("dkron_ha_http_responses_total{status=\"408\"} 1"));
}

#[tokio::test]
async fn the_timeout_parameter_limits_the_wait_for_the_body() {
    let server = TestServer::start().await;
    let mut stream = server.connect_raw().await;
    let head = head_with_length(100).replace("/mutate", "/mutate?timeout=1s");
    stream.write_all(head.as_bytes()).await.unwrap();
    assert_eq!(read_response(&mut stream).await.unwrap().status, 408);
}

#[tokio::test]
async fn times_out_waiting_for_the_headers() {
    let server =
        TestServer::start_with(|config| config.limits.first_request_timeout = Duration::from_millis(200)).await;
    let mut silent_stream = server.connect_raw().await;
    let mut slow_stream = server.connect_raw().await;
    slow_stream.write_all(b"POST /mutate HTTP/1.1\r\nhost: ").await.unwrap();
    assert!(read_response(&mut silent_stream).await.is_none());
    assert!(read_response(&mut slow_stream).await.is_none());
    server.wait_for_metric("dkron_ha_connections 0").await;
}

#[tokio::test]
async fn times_out_waiting_for_the_tls_handshake() {
    let server = TestServer::start_with(|config| config.limits.handshake_timeout = Duration::from_millis(200)).await;
    let _silent_stream = TcpStream::connect(server.address).await.unwrap();
    server.wait_for_metric("dkron_ha_handshake_failures_total{reason=\"deadline\"} 1").await;
    assert_eq!(server.connect().await.mutate("a").await.status, 200);
}

#[tokio::test]
async fn cleans_up_after_a_client_that_disconnects_in_the_middle_of_its_body() {
    let server = TestServer::start().await;
    for _ in 0..3 {
        let mut stream = server.connect_raw().await;
        stream.write_all(head_with_length(100_000).as_bytes()).await.unwrap();
        stream.write_all(&vec![b'x'; 50_000]).await.unwrap();
        stream.flush().await.unwrap();
        stream.shutdown().await.unwrap();
    }
    server.wait_for_metric("dkron_ha_connections 0").await;
    assert!(server.has_metric("dkron_ha_admission_in_flight 0"));
    assert_eq!(server.reviewer.review_count(), 0, "an incomplete body was reviewed");
    assert_eq!(server.connect().await.mutate("a").await.status, 200);
}

#[tokio::test]
async fn rejects_headers_that_are_larger_than_the_buffer() {
    let server = TestServer::start().await;
    let stream = server.connect_raw().await;
    let (mut reader, mut writer) = tokio::io::split(stream);
    let head = request_head(&format!("a: {}\r\n", "x".repeat(256 * 1024)));
    let write_task = tokio::spawn(async move { writer.write_all(head.as_bytes()).await });
    assert_eq!(read_response(&mut reader).await.unwrap().status, 431);
    drop(wait_for("the writer to finish", write_task).await);
    assert_eq!(server.connect().await.mutate("a").await.status, 200);
}

#[tokio::test]
async fn invalid_http_affects_only_its_own_connection() {
    let server = TestServer::start().await;
    let mut other_client = server.connect().await;
    let invalid_requests: [&[u8]; 3] =
        [b"\0\xff\xfe\r\n\r\n", b"GET\r\n\r\n", b"POST /mutate HTTP/1.1\r\ncontent-length: -1\r\n\r\n"];
    for request in invalid_requests {
        let mut stream = server.connect_raw().await;
        stream.write_all(request).await.unwrap();
        assert_eq!(read_response(&mut stream).await.unwrap().status, 400);
    }
    assert_eq!(other_client.mutate("a").await.status, 200);
}

#[tokio::test]
async fn rejects_large_bodies_but_accepts_small_ones_while_the_body_budget_is_exhausted() {
    let server = TestServer::start_with(|config| config.limits.body_budget_bytes = config.limits.max_body_bytes).await;
    // This unfinished request reserves nearly the whole body budget, which limits the total size of the bodies that the
    // server holds at once.
    let mut slow_stream = server.connect_raw().await;
    slow_stream.write_all(head_with_length(6 * MIB).as_bytes()).await.unwrap();
    slow_stream.write_all(&[b'x'; 1000]).await.unwrap();
    server.wait_for_metric("dkron_ha_admission_in_flight 1").await;

    let response = server.connect().await.post("/mutate?timeout=1s", vec![b'x'; MIB]).await;
    assert_eq!(response.status, 503);
    assert!(response.text.contains("too many large requests"), "{}", response.text);
    assert_eq!(server.connect().await.mutate(vec![b'x'; 64 * 1024]).await.status, 200);

    drop(slow_stream);
    assert_eq!(server.connect().await.mutate(vec![b'x'; MIB]).await.status, 200, "the budget was not released");
}
