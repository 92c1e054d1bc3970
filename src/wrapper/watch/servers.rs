//! Asks the servers how they see this agent: one of them at a time.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::{Ports, names};
use crate::common::names::path;
use crate::common::protocol::state::Name;
use crate::wrapper::agent::Seen;
use crate::wrapper::dkron::{api, http};
use crate::wrapper::state_machine::Outcome;

/// How long one server may take: a dkron without a wrapper lists every agent.
const PATIENCE: Duration = Duration::from_secs(3);

/// So many are asked one after another until one knows a leader.
const MOST_ASKED: usize = 3;

/// Who is asked after whom.
#[derive(Debug)]
pub struct Servers {
    /// Names or addresses of servers.
    hosts: Vec<Name>,
    ports: Ports,
    /// Node name of this agent.
    node: Name,
    /// Another one is asked first each time.
    turn: AtomicUsize,
}

impl Servers {
    /// These are asked after the agent `node`.
    pub fn new(hosts: Vec<Name>, ports: Ports, node: &Name) -> Self {
        // Agents that are made at the same moment are not to ask the same server.
        let turn = node.bytes().fold(0_usize, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
        Self { hosts, ports, node: Name::clone(node), turn: AtomicUsize::new(turn) }
    }

    /// What the first says that knows a leader, or else any.
    ///
    /// # Errors
    /// Why nobody could be asked.
    pub fn ask(&self) -> Outcome<Seen> {
        let (mut order, mut best) = (Vec::new(), Err(Name::from("no address")));
        for host in &self.hosts {
            match names::addresses(host) {
                Ok(found) => order.extend(found),
                Err(why) => best = Err(why),
            }
        }
        order.sort_unstable();
        order.dedup();
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % order.len().max(1);
        order.rotate_left(first);
        for ip in order.into_iter().take(MOST_ASKED) {
            match self.ask_one(ip) {
                Ok(seen) if seen.led => return Ok(seen),
                Ok(seen) => best = Ok(seen),
                Err(error) if best.is_err() => best = Err(error.to_string().into()),
                Err(_) => {}
            }
        }
        best
    }

    /// The wrapper first, whose answer is short; dkron only where none tells.
    fn ask_one(&self, ip: IpAddr) -> io::Result<Seen> {
        let end = Instant::now() + PATIENCE;
        // Other names would have to be written otherwise in a path, and are rare.
        if self.node.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)) {
            let question = [path::MEMBER, &self.node].concat();
            match http::ask(SocketAddr::new(ip, self.ports.wrapper), http::Method::Get, &question, end) {
                Ok((200, body)) => {
                    if let Ok(seen) = serde_json::from_slice(&body) {
                        return Ok(seen);
                    }
                }
                // Too many ask at this moment, and a question to dkron would make that worse.
                Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                    return Err(error);
                }
                _ => {}
            }
        }
        let (led, member) = api::sees(SocketAddr::new(ip, self.ports.dkron), &self.node, end)?;
        Ok(Seen { home: None, led, member })
    }
}

#[cfg(test)]
mod tests;
