//! Resolves DNS names with a timeout.

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::mpsc::channel;
use std::time::Duration;

use crate::common::protocol::state::Name;
use crate::wrapper::model::RequestResult;
use crate::wrapper::sys::threads;

/// The timeout of a DNS lookup. Without it, an unresponsive name server would block the caller for many seconds.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the addresses of `host`, which is a DNS name or an IP address.
///
/// The system resolver cannot be cancelled, so it runs on a thread that is abandoned after the timeout.
///
/// # Errors
/// Fails if the name cannot be resolved.
pub fn resolve(host: &Name) -> RequestResult<Vec<IpAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![address]);
    }
    let (sender, receiver) = channel();
    let host = Name::clone(host);
    let lookup = move || {
        let result = match (&*host, 0).to_socket_addrs() {
            Ok(addresses) => Ok(addresses.map(|address| address.ip().to_canonical()).collect()),
            Err(error) => Err(Name::from(error.to_string())),
        };
        // Ignore a failure to send the lookup's result. It means that the caller has timed out and dropped the
        // receiver.
        drop(sender.send(result));
    };
    threads::run_task(Box::new(lookup)).map_err(|error| Name::from(error.to_string()))?;
    receiver.recv_timeout(LOOKUP_TIMEOUT).unwrap_or_else(|_| Err("the DNS lookup timed out".into()))
}
