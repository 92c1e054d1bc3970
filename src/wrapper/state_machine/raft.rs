//! raft's configuration: read from the leader, written into the marker, and rid of servers that are gone for good.

use std::net::SocketAddr;
use std::time::Duration;

use super::action::Action;
use super::input::{Configuration, Outcome};
use super::known::{Known, Peer, Reading};
use super::reason::Reason;
use super::{Procedure, Stage, times};
use crate::common::protocol::state::{Disk, Name, lists};

/// What gRPC says where the leader's dkron has other names for its services than the own one, as across 4.0.8 and 4.0.9.
const UNKNOWN_SERVICE: &str = "Unimplemented";

impl Procedure {
    /// Reads the leader's raft configuration, or without a leader the own one, if what is known of it is older than that.
    pub(super) fn read_raft(&mut self, age: Duration) {
        let (known, now) = (&self.known, self.known.now.at);
        let led = known.hears_leader();
        let fresh = known.raft.as_ref().is_some_and(|raft| raft.of_leader == led && now.since(raft.at) < age);
        let at = if led && !known.is_deaf() { known.leader_address() } else { known.own_address() };
        if let Some(at) = at.filter(|_| !fresh) {
            self.list_raft(at);
        }
    }

    /// Where nobody leads, servers without a wrapper are asked what they hold.
    pub(super) fn read_plain(&mut self) {
        if self.known.leader().is_none()
            && let Some(at) = self.known.plain(None).map(|(at, _)| at)
        {
            self.list_raft(at);
        }
    }

    fn list_raft(&mut self, at: SocketAddr) {
        let now = self.known.now.at;
        if self.reading.is_none_or(|until| now >= until) {
            self.reading = Some(now + times::ANSWER);
            self.out.push(Action::ListRaft(at));
        }
    }

    /// The raft configuration at this address was told, or was not.
    pub(super) fn read(&mut self, at: SocketAddr, told: Outcome<Configuration>) {
        let now = self.known.now.at;
        let known = &mut self.known;
        self.reading = told.is_err().then(|| now + times::READ);
        let Configuration { servers, leader } = match told {
            Ok(told) => told,
            Err(why) => {
                if why.contains(UNKNOWN_SERVICE) && known.leader_address() == Some(at) {
                    known.deaf_to = known.leader().map(|leader| leader.name.clone());
                    self.reading = None;
                }
                return self.note(Reason::Failed("reading the raft configuration", why));
            }
        };
        if let Some((_, peer)) = known.plain(Some(at)) {
            peer.raft = Some(servers.clone());
        }
        let at_leader = known.leader_address() == Some(at) || known.is_deaf() && known.own_address() == Some(at);
        let of_leader = known.hears_leader() && at_leader;
        if !of_leader && known.own_address() != Some(at) {
            return;
        }
        known.raft = Some(Reading { servers, at: now, of_leader, follows: leader.is_some() });
        self.mark();
    }

    /// Writes down what the disk holds.
    fn mark(&mut self) {
        let known = &mut self.known;
        let Some(raft) = &known.raft else { return };
        // Without a leader the own raft tells, and may have nothing.
        if !lists(&raft.servers, &known.me.node) && (raft.of_leader || raft.servers.is_empty()) {
            return;
        }
        let mut marker = known.marker.clone();
        marker.members.clone_from(&raft.servers);
        marker.complete &= !raft.of_leader;
        if raft.of_leader {
            marker.owner.cluster_id = known.id_of_leader().or(marker.owner.cluster_id);
        }
        (known.disk, known.is_read) = (Disk::State, true);
        known.marker = marker;
        self.write_marker();
    }

    /// Puts the marker on the disk, if another one lies there.
    pub(super) fn write_marker(&mut self) {
        let marker = &mut self.known.marker;
        if !marker.members.is_empty() {
            marker.elsewhere.clear();
        }
        if self.written.as_ref() != Some(&*marker) {
            self.written = Some(marker.clone());
            self.out.push(Action::Mark(marker.clone()));
        }
    }

    /// The leader takes servers out that nobody wants any more and whose pods are gone.
    pub(super) fn remove_surplus(&mut self) {
        let (known, now) = (&self.known, self.known.now.at);
        let waits = self.removing.is_some_and(|asked| now.since(asked) < times::ANSWER);
        let Some(raft) = known.raft.as_ref().filter(|raft| raft.of_leader && known.leads() && !waits) else { return };
        let others = raft.servers.iter().map(|server| &server.id).filter(|id| **id != known.me.node);
        let gone = others.into_iter().find(|id| known.is_surplus(id)).cloned();
        // Who has joined a moment ago is not shown yet.
        let lasts = self.child.surplus.track(gone.is_some(), now) >= Some(times::REMOVAL);
        if let (Some(id), Some(at)) = (gone.filter(|_| lasts), known.own_address()) {
            self.removing = Some(now);
            self.note(Reason::Surplus(id.clone()));
            self.out.push(Action::RemovePeer { at, id });
        }
    }

    /// A removal was done, or was not.
    pub(super) fn removed(&mut self, id: &Name, outcome: Outcome<()>) {
        let done = outcome.is_ok();
        if let Err(why) = outcome {
            // Whoever was asked leads no more: the next one is not there yet.
            self.reading = Some(self.known.now.at + times::READ);
            self.note(Reason::Failed("removing a server from raft", why));
        }
        // It is read again at once; whoever was not there to be removed is not in it either.
        if let Some(raft) = &mut self.known.raft {
            raft.servers.retain(|server| server.id != *id);
            raft.at = crate::common::moment::Moment::default();
        }
        self.removing = None;
        if *id == self.known.me.node {
            match &mut self.stage {
                Stage::Waiting(wait) => wait.removed = Some(done),
                _ => self.removed_while_stopping(done),
            }
        }
    }
}

impl Known {
    /// dkron's own tool cannot ask the leader, which is of another version: the own copy of its configuration has to do.
    pub fn is_deaf(&self) -> bool {
        self.deaf_to.is_some() && self.leader().map(|leader| &leader.name) == self.deaf_to.as_ref()
    }

    /// The id of the leader's cluster.
    fn id_of_leader(&self) -> Option<Name> {
        let leader = self.leader()?;
        if leader.name != self.me.node {
            return self.peer(&leader.name)?.cluster_id().cloned();
        }
        self.marker.owner.cluster_id.clone().or_else(|| self.id_of_adopted())
    }

    /// A cluster that was adopted from plain servers has none: it gets its set's UID, once every member can say that there is none.
    fn id_of_adopted(&self) -> Option<Name> {
        let members = &self.raft.as_ref()?.servers;
        let mut others = members.iter().filter(|server| server.id != self.me.node).map(|server| self.peer(&server.id));
        let all_say = others.all(|peer| peer.is_some_and(|peer| peer.state().is_some()));
        let told = self.others().find_map(Peer::cluster_id).cloned();
        told.or_else(|| self.marker.owner.set_uid.clone().filter(|_| all_say))
    }

    /// Most servers that the own disk lists are in the leader's configuration no more: its log can only do harm, if others that are empty
    /// vote for it.
    pub fn is_outlived(&self) -> bool {
        let leader = self.leader().and_then(|leader| self.peer(&leader.name)?.configuration());
        let members = &self.marker.members;
        let gone = |raft: &[_]| members.iter().filter(|server| !lists(raft, &server.id)).count();
        leader.is_some_and(|raft| gone(raft) > members.len() / 2)
    }
}
