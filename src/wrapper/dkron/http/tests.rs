//! Servers on loopback that behave well and badly.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread;

use super::*;
use crate::wrapper::http_server::answer::head_end;

/// A server on loopback that reads one request and then does this.
fn server(behave: impl FnOnce(TcpStream, Vec<u8>) + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let address = listener.local_addr().expect("its address");
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a connection");
        let (mut request, mut part) = (Vec::new(), [0; 1024]);
        while head_end(&request).is_none() {
            let length = stream.read(&mut part).expect("a request");
            request.extend_from_slice(&part[..length]);
        }
        behave(stream, request);
    });
    address
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

#[test]
fn the_request_says_what_is_meant() {
    for (method, line) in [(Method::Get, "GET /v1/x HTTP/1.1"), (Method::Post, "POST /v1/x HTTP/1.1")] {
        let address = server(|mut stream, request| {
            write!(stream, "HTTP/1.1 200 OK\r\n\r\n{}", String::from_utf8_lossy(&request)).expect("an answer");
        });
        let (_, body) = ask(address, method, "/v1/x", soon()).expect("an answer");
        let request = String::from_utf8(body).expect("text").to_lowercase();
        assert_eq!(request.lines().next(), Some(&*line.to_lowercase()));
        assert_eq!(request.contains("content-length: 0\r\n"), method == Method::Post, "{request}");
        assert!(request.contains(&format!("host: {address}\r\n")), "{request}");
    }
}

#[test]
fn who_is_there_is_told_by_how_it_failed() {
    let closed =
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr()).expect("a port");
    let told_of = |address| told(ask(address, Method::Get, "/", soon()).map(|(status, _)| status));
    assert_eq!(told_of(closed), Told::Nobody);
    assert_eq!(told_of(server(|stream, _| drop(stream))), Told::Silence);
    assert_eq!(told_of(server(|mut stream, _| drop(stream.write_all(b"220 mail\r\n")))), Told::Unreadable);
    assert_eq!(told_of(server(|mut stream, _| drop(stream.write_all(b"HTTP/1.0 404 X\r\n\r\n")))), Told::Answer(404));
}

#[test]
fn a_server_that_hangs_or_never_ends_is_left() {
    let hangs = server(|stream, _| {
        thread::sleep(Duration::from_secs(5));
        drop(stream);
    });
    let begun = Instant::now();
    let error = ask(hangs, Method::Get, "/", begun + Duration::from_millis(200)).expect_err("no answer");
    assert_eq!(told::<()>(Err(error)), Told::Silence);
    assert!(begun.elapsed() >= Duration::from_millis(190), "{:?}", begun.elapsed());
    assert!(begun.elapsed() < Duration::from_secs(4), "{:?}", begun.elapsed());

    let babbles = |mut stream: TcpStream, _| {
        let _ = stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n");
        while stream.write_all(&[b'x'; 4096]).is_ok() {}
    };
    let error = ask(server(babbles), Method::Get, "/", soon()).expect_err("too long");
    assert_eq!(error.kind(), ErrorKind::InvalidData);
    let endless = |mut stream: TcpStream, _| {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n[1");
        while stream.write_all(b",1").is_ok() {}
    };
    let (mut number, begun) = (0_u64, Instant::now());
    let error = each(server(endless), "/", begun + Duration::from_millis(300), &mut |one: u64| {
        number += one;
        Ok(())
    });
    assert_eq!(told(error), Told::Silence);
    assert!(number > 0);
    let stopped = each::<u64>(server(endless), "/", soon(), &mut |_| Err(io::Error::other("too many")));
    assert!(stopped.expect_err("what the taker says").to_string().contains("too many"));
}
