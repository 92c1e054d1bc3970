//! Avoids running `dkron raft list-peers` while its result cannot have changed.
//!
//! Starting that command costs as much CPU time as an idle dkron uses in three seconds. It remains the source of the
//! Raft configuration, because it works with every version and edition of dkron. A cheap gRPC call only shows whether
//! the server would still give the same answer. If that call fails, the command runs.

use std::net::SocketAddr;
use std::sync::Mutex;

use super::grpc::Encoded;
use crate::common::mutex::lock;
use crate::wrapper::model::RequestResult;
use crate::wrapper::server::RaftConfiguration;

struct RaftReading {
    server: SocketAddr,
    encoded: Encoded,
    configuration: RaftConfiguration,
}

/// Remembers the last result of the command, with the encoded form of the same configuration.
#[derive(Default)]
pub struct RaftReader(Mutex<Option<RaftReading>>);

impl RaftReader {
    /// Returns the current Raft configuration of `server`.
    ///
    /// # Errors
    /// The error of `run_command`.
    pub fn read(
        &self,
        server: SocketAddr,
        fetch_encoded: impl Fn() -> Option<Encoded>,
        run_command: impl Fn() -> RequestResult<RaftConfiguration>,
    ) -> RequestResult<RaftConfiguration> {
        let Some(encoded) = fetch_encoded() else { return run_command() };
        if let Some(last) = lock(&self.0).as_ref().filter(|last| last.server == server && last.encoded == encoded) {
            return Ok(last.configuration.clone());
        }
        let configuration = run_command()?;
        match fetch_encoded() {
            Some(latest) if latest == encoded => {
                *lock(&self.0) = Some(RaftReading { server, encoded, configuration: configuration.clone() });
            }
            // The configuration changed while the command ran, so its output may be outdated already.
            Some(_) => return run_command(),
            None => {}
        }
        Ok(configuration)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Reads from the server at `port`, whose gRPC calls return `encoded` in turn. The command would print `leader`.
    /// Returns the leader that the reader reports.
    fn read(reader: &RaftReader, port: u16, encoded: [Option<u8>; 2], leader: &str) -> String {
        let encoded = RefCell::new(encoded.into_iter().map(|byte| Some(Encoded { stream: 1, message: vec![byte?] })));
        let command = || Ok(RaftConfiguration { servers: Vec::new(), leader: Some(leader.into()) });
        let result = reader.read(([10, 0, 0, 1], port).into(), || encoded.borrow_mut().next().flatten(), command);
        result.expect("a configuration").leader.expect("a leader").to_string()
    }

    #[test]
    fn runs_the_command_unless_the_same_server_gives_the_same_response() {
        let reader = RaftReader::default();
        assert_eq!(read(&reader, 1, [Some(1); 2], "a"), "a");
        assert_eq!(read(&reader, 1, [Some(1); 2], "not run"), "a");
        assert_eq!(read(&reader, 1, [None; 2], "no response"), "no response");
        assert_eq!(read(&reader, 1, [Some(2); 2], "changed"), "changed");
        assert_eq!(read(&reader, 2, [Some(2); 2], "another server"), "another server");
    }

    #[test]
    fn does_not_remember_a_result_from_during_a_change() {
        let reader = RaftReader::default();
        assert_eq!(read(&reader, 1, [Some(1), Some(2)], "b"), "b");
        assert_eq!(read(&reader, 1, [Some(1); 2], "a"), "a");
    }
}
