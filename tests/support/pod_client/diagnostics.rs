//! Collects a server's state for the report of a failed scenario.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use dkron_ha::common::names::path::{PROBE_LIVE, PROBE_READY, STATE};
use dkron_ha::common::names::port::{DKRON_HTTP, WRAPPER};

use super::{get, raft};

const TIMEOUT: Duration = Duration::from_secs(1);

const ROUTES: [(u16, &str); 5] = [
    (WRAPPER, STATE),
    (WRAPPER, PROBE_LIVE),
    (WRAPPER, PROBE_READY),
    (DKRON_HTTP, "/v1/leader"),
    (DKRON_HTTP, "/v1/members"),
];

/// The responses of the server's status routes and its Raft configuration, one per line. `program` is the dkron binary.
pub fn describe_server(program: &Path, address: Ipv4Addr) -> String {
    let responses = ROUTES.map(|(port, path)| {
        let text = get((address, port), path, TIMEOUT).map_or_else(
            |error| format!("{error:#}"),
            |response| format!("{} {}", response.status, String::from_utf8_lossy(&response.body)),
        );
        format!("{path}: {text}\n")
    });
    format!("{}raft: {:?}\n", responses.concat(), raft::list(program, address))
}
