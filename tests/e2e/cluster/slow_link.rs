//! A relay on the loopback interface that puts a user at a distance from the API server.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context as _, Result};
use serde_json::Value;
use test_support::kubernetes::kubectl::Kubectl;

/// Returns the same user, whose every exchange with the API server takes `round_trip` longer. The relay lasts as long as
/// the suite.
pub fn connect(kubectl: &Kubectl, round_trip: Duration) -> Result<Kubectl> {
    let mut config: Value = serde_json::from_slice(&fs::read(&kubectl.kubeconfig)?)?;
    let server = &mut config["clusters"][0]["cluster"]["server"];
    let target: SocketAddr =
        server.as_str().and_then(|url| url.strip_prefix("https://")).context("a server")?.parse()?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    *server = format!("https://{}", listener.local_addr()?).into();
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let _ = relay(&near, target, round_trip);
        }
    });
    let mut distant = kubectl.clone();
    distant.kubeconfig.set_extension("distant");
    fs::write(&distant.kubeconfig, config.to_string())?;
    Ok(distant)
}

fn relay(near: &TcpStream, target: SocketAddr, round_trip: Duration) -> io::Result<()> {
    let far = TcpStream::connect(target)?;
    // The TCP handshake takes a round trip too.
    let opens_at = Instant::now() + round_trip;
    delay(near.try_clone()?, far.try_clone()?, opens_at, round_trip / 2)?;
    delay(far, near.try_clone()?, opens_at, round_trip / 2)
}

struct Packet {
    arrives_at: Instant,
    bytes: Vec<u8>,
}

fn delay(mut from: TcpStream, mut to: TcpStream, opens_at: Instant, latency: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, packets) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 18];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let arrives_at = opens_at.max(Instant::now()) + latency;
            let _ = sender.send(Packet { arrives_at, bytes: buffer[..length].to_vec() });
        }
    });
    thread::spawn(move || {
        for Packet { arrives_at, bytes } in packets {
            thread::sleep(arrives_at.saturating_duration_since(Instant::now()));
            let _ = to.write_all(&bytes);
        }
        let _ = to.shutdown(Shutdown::Write);
    });
    Ok(())
}
