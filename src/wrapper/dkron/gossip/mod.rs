//! Reads a node's Serf members, introduces a node to a server, and corrects what a server knows about another one.
//!
//! dkron joins a cluster only when it starts, and an agent has no API that shows its members. But any client of a node's
//! Serf port can exchange member lists with it, as the members do among themselves. The wrapper uses that to read an
//! agent's list, and to pass lists between an agent and a server that do not know each other.

pub mod message;

use std::io::{self, ErrorKind, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use self::message::{Key, MAX_MESSAGE_SIZE, Member, MemberList, MemberLiveness};
use crate::wrapper::sys::deadline::send;

const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);

/// An exchange about the named node, between its own Serf port and that of a server.
pub type Exchange = fn(&Gossip, &str, SocketAddr, SocketAddr) -> io::Result<()>;

/// A client for the Serf ports of one cluster.
#[derive(Clone, Debug)]
pub struct Gossip {
    key: Option<Key>,
}

impl Gossip {
    /// `key` is the value of dkron's setting `encrypt`. An invalid key is ignored, because dkron does not start with it.
    pub fn new(key: Option<&str>) -> Self {
        Self { key: key.and_then(Key::from_base64) }
    }

    /// Reads the members that the node at `node` knows.
    ///
    /// # Errors
    /// A socket error, or `InvalidData` if the response is not a member list, for example because of another key.
    pub fn read_members(&self, node: SocketAddr) -> io::Result<MemberList> {
        self.exchange(node, &message::encode(None))
    }

    /// Makes the agent named `name` a member of the cluster of `server`.
    ///
    /// The agent gets the server's whole list, but the server gets only the agent's own entry. The rest of what the agent
    /// knows is outdated, and can include earlier servers with the same names.
    ///
    /// # Errors
    /// An exchange failed, or the introduction is not safe yet.
    pub fn introduce(&self, name: &str, agent: SocketAddr, server: SocketAddr) -> io::Result<()> {
        let server_list = self.read_members(server)?;
        if let Some(member) = find_obstacle(name, &self.read_members(agent)?.members, &server_list.members) {
            return Err(io::Error::other(format!("Serf still has the member {:?} at another address", member.name)));
        }
        self.exchange(agent, &server_list.encoded)?;
        // Read the agent's entry only now. If the server lists it as failed, the agent has just refuted that.
        let own_entry = self.read_members(agent)?.members.into_iter().find(|member| member.name == name);
        self.exchange(server, &message::encode(Some(&own_entry.ok_or(ErrorKind::InvalidData)?))).map(drop)
    }

    /// Makes `node` accept a new address for the member `name`, if it has that member at `previous_ip`.
    ///
    /// Serf has seen no intent to leave, and so lists the member as failed: no leader removes it from Raft. A member that
    /// is still running refutes the message.
    ///
    /// # Errors
    /// An exchange failed.
    pub fn release_name(&self, name: &str, previous_ip: IpAddr, node: SocketAddr) -> io::Result<()> {
        let is_reserved = |member: &&Member| {
            member.name == name && member.address.ip() == previous_ip && member.liveness != MemberLiveness::Left
        };
        match self.read_members(node)?.members.iter().find(is_reserved) {
            Some(member) => self.exchange(node, &message::encode_departure(member)?).map(drop),
            None => Ok(()),
        }
    }

    /// Makes `leader` list the running server `name` as leaving. It then sends that server no runs, but keeps it in Raft.
    ///
    /// Serf does not spread an intent to leave that arrives with a member list, so the server never refutes it. Its own
    /// logical clock is advanced first, or the members would take its real leave for an older one.
    ///
    /// # Errors
    /// An exchange failed.
    pub fn mark_as_leaving(&self, name: &str, server: SocketAddr, leader: SocketAddr) -> io::Result<()> {
        let clock = self.read_members(leader)?.clock.ok_or_else(message::invalid)?;
        self.exchange(server, &message::encode_serf_state(clock.saturating_add(3), None)?)?;
        self.exchange(leader, &message::encode_serf_state(clock, Some(name))?).map(drop)
    }

    /// Sends a member list, and returns the node's own. The node closes the connection once it has merged the two.
    fn exchange(&self, node: SocketAddr, list: &[u8]) -> io::Result<MemberList> {
        let deadline = Instant::now() + EXCHANGE_TIMEOUT;
        let request = self.key.as_ref().map_or_else(|| Ok(list.to_vec()), |key| key.encrypt(list))?;
        let mut response = Vec::new();
        let length = send(node, &request, deadline)?.take(MAX_MESSAGE_SIZE as u64 + 1).read_to_end(&mut response)?;
        if length > MAX_MESSAGE_SIZE {
            return Err(message::invalid());
        }
        message::decode(match &self.key {
            Some(key) => key.decrypt(&response)?,
            None => response,
        })
    }
}

/// Returns a member because of which the agent `name` must not join the server's cluster now.
///
/// Once it has joined, the agent spreads what it knows. If it still takes a replaced server for alive, the new server
/// with that name can lose Serf's name conflict resolution and drop out. If it knows a live server with another name, it
/// belongs to another cluster, and the two would merge.
fn find_obstacle<'a>(name: &str, agent_list: &'a [Member], server_list: &[Member]) -> Option<&'a Member> {
    agent_list.iter().find(|member| match server_list.iter().find(|known| known.name == member.name) {
        Some(known) if known.address == member.address => false,
        Some(known) if member.name == name => known.liveness != MemberLiveness::Left,
        Some(_) => member.liveness == MemberLiveness::Alive,
        None => member.is_live_server(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, host: u8, liveness: MemberLiveness) -> Member {
        let address = ([10, 0, 0, host], 8946).into();
        Member { name: name.into(), address, liveness, is_server: !name.starts_with('w'), encoded: Vec::new() }
    }

    /// The obstacle for the agent `w-1`, which knows itself and `other`. The server knows itself and `known`.
    fn obstacle(other: Member, known: Option<Member>) -> Option<String> {
        let server_list: Vec<_> = [member("a-0", 1, MemberLiveness::Alive)].into_iter().chain(known).collect();
        find_obstacle("w-1", &[member("w-1", 9, MemberLiveness::Alive), other], &server_list)
            .map(|found| found.name.clone())
    }

    #[test]
    fn waits_until_the_agent_doubts_a_replaced_server() {
        assert_eq!(obstacle(member("a-0", 2, MemberLiveness::Alive), None).as_deref(), Some("a-0"));
        assert_eq!(obstacle(member("a-0", 2, MemberLiveness::Suspect), None), None);
        assert_eq!(obstacle(member("a-0", 1, MemberLiveness::Alive), None), None, "the same server");
    }

    #[test]
    fn never_connects_two_clusters() {
        for liveness in [MemberLiveness::Alive, MemberLiveness::Suspect] {
            assert_eq!(obstacle(member("b-0", 2, liveness), None).as_deref(), Some("b-0"));
        }
        assert_eq!(obstacle(member("b-0", 2, MemberLiveness::Dead), None), None);
        assert_eq!(obstacle(member("w-2", 2, MemberLiveness::Alive), None), None, "another agent without a server");
    }

    #[test]
    fn waits_until_the_agents_own_name_is_free() {
        let with_previous_pod =
            |liveness| obstacle(member("w-2", 2, MemberLiveness::Alive), Some(member("w-1", 8, liveness)));
        assert_eq!(with_previous_pod(MemberLiveness::Dead).as_deref(), Some("w-1"));
        assert_eq!(with_previous_pod(MemberLiveness::Left), None);
    }
}
