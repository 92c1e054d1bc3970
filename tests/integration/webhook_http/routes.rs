//! Tests TLS, routing and error responses on the webhook port.

use http_body_util::Full;
use hyper::Request;
use hyper::body::Bytes;

use crate::support::client::{Client, connect_tls, tls_config, tls_config_with_versions};
use crate::support::raw;
use crate::support::server::{HOST, TestServer};

#[tokio::test]
async fn serves_requests_over_tls_1_2_and_1_3() {
    let server = TestServer::start().await;
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let config = tls_config_with_versions(&server.ca_bundle, &[version]);
        let stream = connect_tls(server.address, config, HOST).await.unwrap();
        let (_, session) = stream.get_ref();
        assert_eq!(session.protocol_version(), Some(version.version));
        assert_eq!(session.alpn_protocol(), Some(&b"http/1.1"[..]));
        let response = Client::from_stream(stream).await.mutate("0123456789").await;
        assert_eq!((response.status.as_u16(), response.text.as_str()), (200, "{\"length\":10}"));
        assert_eq!(response.content_type, "application/json");
        assert!(!response.closes_connection);
    }
    server.shut_down().await;
}

#[tokio::test]
async fn the_handshake_fails_with_the_wrong_host_name_or_ca() {
    let server = TestServer::start().await;
    let other_server = TestServer::start().await;
    assert!(connect_tls(server.address, tls_config(&server.ca_bundle), "other.test.svc").await.is_err());
    assert!(connect_tls(server.address, tls_config(&other_server.ca_bundle), HOST).await.is_err());
    server.wait_for_metric("dkron_ha_handshake_failures_total{reason=\"tls\"} 2").await;
    assert_eq!(server.connect().await.mutate("a").await.status, 200);
}

#[tokio::test]
async fn keeps_the_connection_open_after_successful_and_failed_reviews() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    for body in ["a", "malformed", "b", "internal", "c", "reject", "d"] {
        let response = client.mutate(body).await;
        let expected_status = match body {
            "malformed" => 400,
            "internal" => 500,
            _ => 200,
        };
        assert_eq!(response.status, expected_status, "{body}: {}", response.text);
        assert!(!response.closes_connection, "{body}");
    }
    assert!(server.has_metric("dkron_ha_connections 1"));
    assert_eq!(server.reviewer.review_count(), 7);
}

#[tokio::test]
async fn returns_reviewer_errors_as_plain_text() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    let response = client.mutate("malformed").await;
    assert_eq!((response.status.as_u16(), response.text.as_str()), (400, "not an AdmissionReview\n"));
    assert!(response.content_type.starts_with("text/plain"));
    let response = client.mutate("internal").await;
    assert_eq!((response.status.as_u16(), response.text.as_str()), (500, "DKHA-201 internal error\n"));
}

#[tokio::test]
async fn only_a_json_post_to_mutate_reaches_the_reviewer() {
    let server = TestServer::start().await;
    let json = "application/json";
    for (method, uri, content_type, expected_status) in [
        ("GET", "/mutate", json, 405),
        ("PUT", "/mutate", json, 405),
        ("POST", "/", json, 404),
        ("POST", "/mutate/", json, 404),
        ("POST", "/metrics", json, 404),
        ("POST", "/mutate", "text/plain", 415),
        ("POST", "/mutate", "application/yaml", 415),
        ("POST", "/mutate", "", 415),
    ] {
        let request = Request::builder().method(method).uri(uri).header("host", HOST);
        let request = request.header("content-type", content_type).body(Full::new(Bytes::from("{}"))).unwrap();
        let response = server.connect().await.send(request).await;
        assert_eq!(response.status.as_u16(), expected_status, "{method} {uri} {content_type}");
        assert!(response.text.len() > 10, "the error message {:?} is too short to be useful", response.text);
    }
    assert_eq!(server.reviewer.review_count(), 0);
    assert!(server.has_metric("dkron_ha_http_responses_total{status=\"415\"} 3"));

    let request = Request::post("/mutate?timeout=3s").header("host", HOST);
    let request = request.header("content-type", "application/json; charset=utf-8").body(Full::from("{}")).unwrap();
    assert_eq!(server.connect().await.send(request).await.status, 200);
}

#[tokio::test]
async fn rejects_plain_http_and_keeps_serving() {
    let server = TestServer::start().await;
    assert!(raw::get(server.address, "/mutate").await.is_err());
    assert_eq!(server.connect().await.mutate("a").await.status, 200);
}
