//! Transfers Raft leadership from outside dkron, which has no command for it.
//!
//! The wrapper sends the Raft message `TimeoutNow` to the transfer target, as a leader would. The target then starts an
//! election immediately.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::raft_rpc;
use crate::common::protocol::state::Name;
use crate::wrapper::model::RequestResult;
use crate::wrapper::sys::deadline::read_before;

/// A `TimeoutNow` request on the wire: hashicorp/raft's message type 3, then the MessagePack map
/// `{"Addr": "x", "ID": "x", "ProtocolVersion": 3}`. The sender's address and ID are placeholders, because the receiver
/// ignores them.
const TIMEOUT_NOW: &[u8] = b"\x03\x83\xa4Addr\xa1x\xa2ID\xa1x\xafProtocolVersion\x03";

/// Asks the follower whose Raft port is at `target` to become the leader.
///
/// Success only means that the follower accepted the message. Poll the leader to learn whether it won the election.
///
/// # Errors
/// The message could not be delivered, or Raft rejected it.
pub fn transfer_leadership(target: SocketAddr, timeout: Duration) -> RequestResult<()> {
    send_timeout_now(target, Instant::now() + timeout).map_err(|error| Name::from(error.to_string()))
}

fn send_timeout_now(target: SocketAddr, deadline: Instant) -> io::Result<()> {
    let mut stream = raft_rpc::send(target, TIMEOUT_NOW, deadline)?;
    let mut response = [0; 256];
    let length = read_before(&mut stream, &mut response, deadline)?;
    match response[..length].split_first() {
        Some((&raft_rpc::NO_ERROR, _)) => Ok(()),
        Some((_, rest)) => {
            // Raft's error message is only logged, so keep its printable bytes instead of decoding it as MessagePack.
            let printable = rest.iter().copied().filter(|byte| (b' '..=b'~').contains(byte));
            let message: String = printable.map(char::from).collect();
            Err(io::Error::other(format!("Raft returned an error: {message}")))
        }
        None => Err(io::Error::new(ErrorKind::UnexpectedEof, "Raft closed the connection")),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, TcpListener};
    use std::thread;

    use super::*;

    /// Transfers leadership to a mock server that sends `response`, or stays silent if that is `None`. Returns the
    /// outcome and the request that the server received.
    fn transfer_to_mock(response: Option<&'static [u8]>, timeout: Duration) -> (RequestResult<()>, Vec<u8>) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = listener.local_addr().expect("its address");
        let raft = thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            let mut request = vec![0; TIMEOUT_NOW.len()];
            stream.read_exact(&mut request).expect("the message");
            match response {
                Some(response) => stream.write_all(response).expect("the response"),
                None => drop(stream.read(&mut [0; 1])),
            }
            request
        });
        let outcome = transfer_leadership(address, timeout);
        (outcome, raft.join().expect("the server"))
    }

    #[test]
    fn sends_timeout_now_and_accepts_an_empty_error() {
        let recorded_response = b"\xa0\x83\xa4Addr\xc0\xa2ID\xc0\xafProtocolVersion\x00";
        let (outcome, request) = transfer_to_mock(Some(recorded_response), Duration::from_secs(20));
        assert_eq!(outcome, Ok(()));
        assert_eq!(request.len(), 31);
        assert_eq!((request[0], request[1], request[30]), (3, 0x83, 3));
    }

    #[test]
    fn reports_why_a_transfer_request_failed() {
        let error_for = |response| transfer_to_mock(Some(response), Duration::from_secs(20)).0.expect_err("an error");
        assert!(error_for(b"\xb0raft is shut down\x83").contains("raft is shut down"));
        assert_eq!(&*error_for(b""), "Raft closed the connection");
        assert!(transfer_to_mock(None, Duration::from_millis(100)).0.expect_err("no response").contains("timed out"));
        let closed = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
        let outcome = transfer_leadership(closed.expect("a port"), Duration::from_secs(20));
        assert!(outcome.expect_err("the port is closed").contains("refused"));
    }
}
