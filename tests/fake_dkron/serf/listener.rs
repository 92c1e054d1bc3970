//! Serves the Serf port: TCP requests and UDP datagrams from other members.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::key::Key;
use super::{Datagram, DatagramKind, Envelope, Request, Response, Serf, push_pull};
use crate::sync::lock;
use crate::wire;

/// How often the threads that wait on a socket check whether Serf has shut down.
pub(super) const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(50);

const READ_TIMEOUT: Duration = Duration::from_secs(10);

impl Serf {
    /// Accepts connections until Serf shuts down. The caller then drops the listener, so the port refuses connections.
    pub(super) fn serve_tcp(self: &Arc<Self>, listener: &TcpListener) {
        listener.set_nonblocking(true).expect("failed to make the Serf listener non-blocking");
        while !self.is_shut_down() {
            match listener.accept() {
                Ok((stream, _)) => {
                    let serf = Arc::clone(self);
                    thread::spawn(move || serf.handle_connection(stream));
                }
                Err(_) => thread::sleep(SHUTDOWN_POLL_INTERVAL),
            }
        }
    }

    fn handle_connection(self: &Arc<Self>, mut stream: TcpStream) {
        let setup = stream.set_nonblocking(false).and_then(|()| stream.set_read_timeout(Some(READ_TIMEOUT)));
        let mut first_byte = [0];
        if setup.is_ok() && stream.peek(&mut first_byte).is_ok() && push_pull::FIRST_BYTES.contains(&first_byte[0]) {
            // Ignore a failure of the memberlist push/pull exchange, because an interrupted exchange leaves this node's
            // list of members unchanged.
            let _ = self.handle_push_pull(&mut stream);
            return;
        }
        let Ok(request) = setup.and_then(|()| wire::receive::<Envelope<Request>>(&mut stream)) else { return };
        if request.encrypt_key != self.encrypt_key {
            return;
        }
        let response = match request.body {
            Request::Sync(remote_records) => {
                let local_records = lock(&self.table).records_to_gossip();
                self.merge_records(&remote_records);
                Response::Sync(local_records)
            }
            Request::AddressOf(name) => Response::AddressOf(lock(&self.table).address_of(&name)),
        };
        let _ = wire::send(&mut stream, &response);
    }

    /// Handles a memberlist push/pull exchange: sends this node's member records, and merges those of the caller. The
    /// caller is not a Serf member, but the wrapper of an agent.
    fn handle_push_pull(self: &Arc<Self>, stream: &mut TcpStream) -> io::Result<()> {
        let key = Some(&self.encrypt_key).filter(|key| !key.is_empty()).and_then(|key| Key::from_base64(key));
        let remote_records = push_pull::read(stream, key.as_ref())?;
        let local_records = lock(&self.table).records_to_gossip();
        push_pull::write(stream, &local_records, key.as_ref())?;
        self.merge_records(&remote_records);
        Ok(())
    }

    /// Receives gossip and probes until Serf shuts down.
    pub(super) fn serve_udp(self: &Arc<Self>) {
        self.udp.set_read_timeout(Some(SHUTDOWN_POLL_INTERVAL)).expect("failed to set the Serf socket's read timeout");
        let mut buffer = vec![0; 65_536];
        while !self.is_shut_down() {
            let Ok((length, sender)) = self.udp.recv_from(&mut buffer) else { continue };
            let Ok(envelope) = serde_json::from_slice::<Envelope<Datagram>>(&buffer[..length]) else { continue };
            if envelope.encrypt_key != self.encrypt_key || self.is_shut_down() {
                continue;
            }
            self.merge_records(&envelope.body.records);
            match envelope.body.kind {
                DatagramKind::Ping { target, probe_id } if target == self.name => {
                    self.send_datagram(sender, DatagramKind::Ack { probe_id });
                }
                DatagramKind::Gossip | DatagramKind::Ping { .. } => {}
                DatagramKind::Ack { probe_id } => {
                    lock(&self.acked_probes).insert(probe_id);
                }
            }
        }
    }

    /// Sends a datagram, which always carries this node's member records. Send errors are ignored, like packet loss.
    pub(super) fn send_datagram(&self, destination: SocketAddr, kind: DatagramKind) {
        let records = lock(&self.table).records_to_gossip();
        let envelope = Envelope { encrypt_key: self.encrypt_key.clone(), body: Datagram { kind, records } };
        if let Ok(json) = serde_json::to_vec(&envelope) {
            let _ = self.udp.send_to(&json, destination);
        }
    }
}
