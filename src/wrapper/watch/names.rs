//! Names to addresses.

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::mpsc::channel;
use std::time::Duration;

use crate::common::protocol::state::Name;
use crate::wrapper::state_machine::Outcome;
use crate::wrapper::threads;

/// A name server that is silent would hold its asker up for many seconds.
const PATIENCE: Duration = Duration::from_secs(1);

/// The present addresses of a DNS name, or the address that it is.
///
/// # Errors
/// What the resolver says; that the name server is silent.
pub fn addresses(host: &Name) -> Outcome<Vec<IpAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![address]);
    }
    let (told, answer) = channel();
    let host = Name::clone(host);
    let resolve = move || {
        let found = (&*host, 0).to_socket_addrs();
        let found = found.map(|found| found.map(|address| address.ip().to_canonical()).collect());
        // Nobody may wait for it any more.
        drop(told.send(found.map_err(|error| Name::from(error.to_string()))));
    };
    threads::begin("resolver", Box::new(resolve)).map_err(|error| Name::from(error.to_string()))?;
    answer.recv_timeout(PATIENCE).unwrap_or_else(|_| Err("the name server is silent".into()))
}
