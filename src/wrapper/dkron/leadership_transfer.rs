//! Transfers Raft leadership from outside dkron, which has no command for it.
//!
//! The wrapper sends the Raft message `TimeoutNow` to the transfer target, as a leader would. The target then starts an
//! election immediately.

use std::io::{self, ErrorKind, Read as _};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::log_position::NO_ERROR;
use crate::wrapper::sys::deadline::send;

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
pub fn transfer_leadership(target: SocketAddr, timeout: Duration) -> io::Result<()> {
    let mut response = [0; 256];
    let length = send(target, TIMEOUT_NOW, Instant::now() + timeout)?.read(&mut response)?;
    match response[..length].split_first() {
        Some((&NO_ERROR, _)) => Ok(()),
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
    use std::io::Write;
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use super::*;
    use crate::wrapper::dkron::mocks::exchange;

    /// Transfers leadership to a mock server that sends `response`, or stays silent if that is `None`.
    fn transfer_to_mock(response: Option<&[u8]>, timeout: Duration) -> Result<(), String> {
        let respond = |mut stream: TcpStream| match response {
            Some(response) => stream.write_all(response).expect("the response"),
            None => drop(stream.read(&mut [0; 1])),
        };
        exchange(TIMEOUT_NOW, respond, |target| transfer_leadership(target, timeout)).map_err(|error| error.to_string())
    }

    #[test]
    fn sends_timeout_now_and_accepts_an_empty_error() {
        let recorded_response = b"\xa0\x83\xa4Addr\xc0\xa2ID\xc0\xafProtocolVersion\x00";
        assert_eq!(transfer_to_mock(Some(recorded_response), Duration::from_secs(20)), Ok(()));
        assert_eq!(TIMEOUT_NOW.len(), 31);
        assert_eq!((TIMEOUT_NOW[0], TIMEOUT_NOW[1], TIMEOUT_NOW[30]), (3, 0x83, 3));
    }

    #[test]
    fn reports_why_a_transfer_request_failed() {
        let error_for = |response| transfer_to_mock(Some(response), Duration::from_secs(20)).expect_err("an error");
        assert!(error_for(b"\xb0raft is shut down\x83").contains("raft is shut down"));
        assert_eq!(&*error_for(b""), "Raft closed the connection");
        assert!(transfer_to_mock(None, Duration::from_millis(100)).expect_err("no response").contains("timed out"));
        let closed = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
        let outcome = transfer_leadership(closed.expect("a port"), Duration::from_secs(20));
        assert!(outcome.expect_err("the port is closed").to_string().contains("refused"));
    }
}
