//! Collects a server's state for the report of a failed scenario.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use super::{DKRON_HTTP, WRAPPER, raft};
use crate::http::get;

const TIMEOUT: Duration = Duration::from_secs(1);

const ROUTES: [(u16, &str); 5] = [
    (WRAPPER, "/v1/state"),
    (WRAPPER, "/probe/live"),
    (WRAPPER, "/probe/ready"),
    (DKRON_HTTP, "/v1/leader"),
    (DKRON_HTTP, "/v1/members"),
];

/// The responses of the server's status routes and its Raft configuration, one per line. `program` is the dkron binary.
pub fn describe_server(program: &Path, address: impl Into<IpAddr>) -> String {
    let address = address.into();
    let responses = ROUTES.map(|(port, path)| {
        let text = get((address, port), path, TIMEOUT)
            .map_or_else(|error| format!("{error:#}"), |response| format!("{} {}", response.status, response.body));
        format!("{path}: {text}\n")
    });
    format!("{}raft: {:?}\n", responses.concat(), raft::list(program, address))
}
