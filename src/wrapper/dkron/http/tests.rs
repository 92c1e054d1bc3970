//! Tests of the HTTP client against well-behaved and misbehaving servers on loopback.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread;

use super::*;
use crate::wrapper::http_server::routes::find_head_end;

/// Starts a server that reads one request, and passes the connection and the request to `handle`.
fn serve_once(handle: impl FnOnce(TcpStream, Vec<u8>) + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let address = listener.local_addr().expect("its address");
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a connection");
        let mut request = Vec::new();
        let mut chunk = [0; 1024];
        while find_head_end(&request).is_none() {
            let length = stream.read(&mut chunk).expect("a request");
            request.extend_from_slice(&chunk[..length]);
        }
        handle(stream, request);
    });
    address
}

fn generous_deadline() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

#[test]
fn sends_the_method_path_and_headers() {
    for (method, line) in [(Method::Get, "GET /v1/x HTTP/1.1"), (Method::Post, "POST /v1/x HTTP/1.1")] {
        let address = serve_once(|mut stream, request| {
            write!(stream, "HTTP/1.1 200 OK\r\n\r\n{}", String::from_utf8_lossy(&request)).expect("a response");
        });
        let response = request(address, method, "/v1/x", generous_deadline()).expect("a response");
        let echoed = String::from_utf8(response.body).expect("text").to_lowercase();
        assert_eq!(echoed.lines().next(), Some(&*line.to_lowercase()));
        assert_eq!(echoed.contains("content-length: 0\r\n"), method == Method::Post, "{echoed}");
        assert!(echoed.contains(&format!("host: {address}\r\n")), "{echoed}");
    }
}

#[test]
fn distinguishes_refused_missing_and_invalid_responses() {
    let closed =
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr()).expect("a port");
    let status_of =
        |address| request(address, Method::Get, "/", generous_deadline()).map(|it| it.status).map_err(|it| it.kind());
    assert_eq!(status_of(closed), Err(ErrorKind::ConnectionRefused));
    assert_eq!(status_of(serve_once(|stream, _| drop(stream))), Err(ErrorKind::UnexpectedEof));
    assert_eq!(
        status_of(serve_once(|mut stream, _| drop(stream.write_all(b"220 mail\r\n")))),
        Err(ErrorKind::InvalidData)
    );
    assert_eq!(status_of(serve_once(|mut stream, _| drop(stream.write_all(b"HTTP/1.0 404 X\r\n\r\n")))), Ok(404));
}

#[test]
fn gives_up_on_a_hanging_or_endless_response() {
    let hanging_server = serve_once(|stream, _| {
        thread::sleep(Duration::from_secs(600));
        drop(stream);
    });
    let started = Instant::now();
    let error =
        request(hanging_server, Method::Get, "/", started + Duration::from_millis(200)).expect_err("no response");
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    assert!(started.elapsed() >= Duration::from_millis(190), "{:?}", started.elapsed());
    assert!(started.elapsed() < Duration::from_secs(600), "the request waited for the server to hang up");

    let endless_body = |mut stream: TcpStream, _| {
        let _ = stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n");
        while stream.write_all(&[b'x'; 4096]).is_ok() {}
    };
    let error = request(serve_once(endless_body), Method::Get, "/", generous_deadline()).expect_err("too long");
    assert_eq!(error.kind(), ErrorKind::InvalidData);
    let endless_array = |mut stream: TcpStream, _| {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n[1");
        while stream.write_all(b",1").is_ok() {}
    };
    let mut sum = 0_u64;
    let started = Instant::now();
    let error =
        stream_array(serve_once(endless_array), "/", started + Duration::from_millis(300), &mut |element: u64| {
            sum += element;
            Ok(())
        });
    assert_ne!(error.expect_err("no end").kind(), ErrorKind::InvalidData);
    assert!(sum > 0);
    let stopped = stream_array::<u64>(serve_once(endless_array), "/", generous_deadline(), &mut |_| {
        Err(io::Error::other("too many"))
    });
    assert!(stopped.expect_err("the callback's error").to_string().contains("too many"));
}

#[test]
fn reads_the_head_of_a_proxy_response_and_leaves_the_body() {
    let mut response = b"HTTP/1.0 404 Not Found\r\ncontent-type: application/json\r\n\r\n[1,\n2]".as_slice();
    assert_eq!(read_head(&mut response).expect("a valid head"), 404);
    assert_eq!(response, b"[1,\n2]");

    for mut invalid in [b"".as_slice(), b"HTTP/1.0 ", b"220 mail\r\n"] {
        assert_eq!(read_head(&mut invalid).map_err(|error| error.kind()), Err(ErrorKind::InvalidData));
    }
}
