//! How dkron is started: decided anew with every fact, while it does not run.
//!
//! | own disk | somebody leads | nobody leads |
//! | --- | --- | --- |
//! | holds a cluster | start | start; of several who would start alone one does, and the others join it |
//! | is empty | have an old entry removed, start | bootstrap, if this is the lowest and all are empty. Else wait |

use std::net::SocketAddr;

use super::action::{Action, Launch, Prepare};
use super::input::Storage;
use super::known::{Known, Peer, ordinal};
use super::reason::{self, Reason, Why};
use super::wait::Wait;
use super::watch::Child;
use super::{Procedure, Stage, times};
use crate::common::protocol::state::{Disk, Name, Phase, Server, lists};

/// What is to be done.
enum Next {
    /// Wait for this.
    For(Reason),
    /// Wait for a moment.
    Moment,
    /// Have the leader there remove the own old entry.
    Remove(SocketAddr),
    /// Start dkron.
    Start(Why),
}

impl Procedure {
    /// Starts dkron, or says what that waits for.
    pub(super) fn start(&mut self) {
        let Stage::Waiting(wait) = &mut self.stage else { return };
        match self.known.next(wait) {
            Next::Moment => {}
            Next::For(reason) => self.because(reason),
            Next::Remove(at) => {
                wait.removal = Some(self.known.now.at);
                self.out.push(Action::RemovePeer { at, id: self.known.me.node.clone() });
            }
            Next::Start(why) => self.launch(why),
        }
    }

    fn launch(&mut self, why: Why) {
        // A leader that could not remove this server may have lost its majority, and need what is on the disk.
        let removed = matches!(&self.stage, Stage::Waiting(wait) if wait.removed == Some(true));
        let known = &mut self.known;
        let (join, mut expect, mut disk) = (known.targets(), None, Prepare::Keep);
        match &why {
            Why::Bootstrap => {
                known.marker.owner.cluster_id.clone_from(&known.me.new_id);
                known.marker.members = vec![known.myself()];
                known.disk = Disk::State;
                expect = Some(1);
            }
            Why::Join(_) if known.disk != Disk::Empty && (removed || known.is_outlived()) => {
                known.forget_cluster();
                disk = Prepare::MoveAside;
            }
            Why::Recover(servers) => {
                known.marker.members.clone_from(servers);
                disk = Prepare::Recover(servers.clone());
            }
            Why::Join(_) | Why::Elect | Why::Vote => {}
        }
        if known.disk == Disk::Empty && known.me.storage == Storage::Persistent {
            // Scaled away before this server is a member, they take the cluster along: nobody bootstraps another one then.
            let holds = known.others().filter(|peer| peer.holds());
            known.marker.elsewhere = holds.map(|peer| peer.name.pod.clone()).collect();
        }
        // They may lead from now on, with or without this server.
        let outlived = known.marker.complete && known.serving().next().is_some();
        known.marker.complete &= !outlived;
        known.raft = None;
        self.child = Child::new(known.now.at, why.clone());
        if expect.is_some() || outlived || disk != Prepare::Keep || !known.marker.elsewhere.is_empty() {
            // Before dkron can build anything on it.
            self.write_marker();
        }
        self.because(Reason::Starting(why));
        self.out.push(Action::Start(Launch { join, expect, disk }));
        self.stage = Stage::Running;
    }
}

impl Known {
    fn next(&self, wait: &mut Wait) -> Next {
        let now = self.now.at;
        if wait.pause.is_some_and(|pause| now < pause) {
            return Next::Moment;
        }
        let since = *wait.since.get_or_insert(now);
        let waited = now.since(since);
        if self.others().any(|peer| peer.asked.is_none_or(|asked| asked < since)) {
            return Next::Moment;
        }
        if let Some(whose) = self.disk_of_another() {
            return Next::For(Reason::DiskOfAnother(whose));
        }
        if let Some(leader) = self.leader().filter(|leader| leader.name != self.me.node) {
            return self.behind(&leader.name, wait);
        }
        // Who would start alone first looks where Kubernetes says that the others are: some were added, or have moved a moment ago.
        let alone = self.serving().next().is_none();
        let elects_in_vain = self.disk != Disk::Empty && self.has_moved() && !self.all_agree();
        if alone && (elects_in_vain || !self.has_looked_where_told()) && waited < times::WORD {
            return Next::Moment;
        }
        let next = if self.disk == Disk::Empty { self.with_nothing(wait) } else { self.with_state(alone, wait) };
        let somebody_holds =
            self.disk != Disk::Empty || self.others().any(Peer::holds) || self.elsewhere().next().is_some();
        match next {
            Next::For(Reason::Servers(sights) | Reason::Members(sights))
                if somebody_holds && waited >= times::UNLED =>
            {
                Next::For(Reason::NoLeader(sights))
            }
            next => next,
        }
    }

    /// Somebody leads.
    fn behind(&self, leader: &Name, wait: &Wait) -> Next {
        if let Some(ip) = self.name_taken() {
            return Next::For(Reason::NameTaken(ip));
        }
        // Whoever comes back with nothing would vote for anybody; raft of dkron 3 would look for this server where it was.
        if wait.removed.is_none() && (self.disk == Disk::Empty || self.has_moved()) {
            match (wait.removal, self.leader_address()) {
                (None, Some(at)) => return Next::Remove(at),
                (Some(asked), _) if self.now.at.since(asked) < times::REMOVAL => return Next::Moment,
                _ => {}
            }
        }
        Next::Start(Why::Join(leader.clone()))
    }

    /// The own disk holds a cluster that nobody leads.
    fn with_state(&self, alone: bool, wait: &mut Wait) -> Next {
        let now = self.now.at;
        // Whoever was taken out has an older log, and comes after those who were not.
        let out = self.others().filter_map(Peer::configuration).any(|raft| !lists(raft, &self.me.node));
        let stranded = self.is_stranded();
        if wait.out.track(out, now).is_some_and(|out| out < times::OUT) || stranded && !self.can_recover() {
            return Next::For(Reason::Members(self.missing_members()));
        }
        // Of those who would start alone one does, the first or the lowest, and the others join it.
        let goes_first = |peer: &&Peer| match peer.phase().filter(|_| peer.holds()) {
            Some(Phase::Starting) => true,
            Some(Phase::Waiting) => self.is_before_me(peer),
            _ => false,
        };
        let first = self.others().find(goes_first).filter(|_| alone);
        let turn = wait.turn.track(first.is_some(), now);
        match first.filter(|_| turn < Some(times::START)) {
            Some(first) => Next::For(Reason::Turn(first.name.pod.clone())),
            None if stranded => Next::Start(Why::Recover(self.those_who_stay())),
            None => Next::Start(Why::Elect),
        }
    }

    /// The own disk holds nothing, and nobody leads.
    fn with_nothing(&self, wait: &mut Wait) -> Next {
        let now = self.now.at;
        // Who bootstraps alone leads in a moment, and takes up at once who is there by then.
        let bootstraps = |peer: &&Peer| peer.state().is_some_and(|state| state.expecting && state.up);
        if let Some(first) = self.others().find(bootstraps) {
            return Next::Start(Why::Join(first.name.pod.clone()));
        }
        // Servers without a wrapper have elected somebody by then, or never will: they stop to try once this one is among them.
        let plain = Peer::is_plain_and_empty;
        let lowest = !self.others().any(|peer| !plain(peer) && self.is_before_me(peer));
        let empty = self.others().all(|peer| plain(peer) || peer.waits_empty()) && self.elsewhere().next().is_none();
        let all_empty = wait.empty.track(lowest && empty && self.am_wanted(), now);
        if let (Some(lasts), Some(since)) = (all_empty, wait.empty.begun()) {
            let time = if self.others().any(plain) { times::ELECTION } else { times::HURRY };
            let twice = self.others().all(|peer| peer.asked.is_some_and(|asked| asked > since));
            return if twice && lasts >= time { Next::Start(Why::Bootstrap) } else { Next::Moment };
        }
        if wait.unled.track(self.needs_my_vote(), now) >= Some(times::ELECTION) {
            return Next::Start(Why::Vote);
        }
        let lowest = self.others().min_by_key(|peer| ordinal(&peer.name.pod));
        if let Some(lowest) = lowest.filter(|_| empty && !self.others().any(plain)) {
            return Next::For(Reason::Turn(lowest.name.pod.clone()));
        }
        let sights = self.sights(self.others().filter(|peer| !peer.waits_empty()));
        Next::For(Reason::Servers(sights.into_iter().chain(self.elsewhere().map(reason::gone)).collect()))
    }

    /// Those who had the cluster when this server joined it with nothing, and who are no longer wanted.
    fn elsewhere(&self) -> impl Iterator<Item = &Name> {
        self.marker.elsewhere.iter().filter(|pod| !self.peers.contains_key(*pod))
    }

    /// What is seen of these, for people.
    fn sights<'a>(&self, peers: impl Iterator<Item = &'a Peer>) -> Vec<Name> {
        peers.map(|peer| reason::sight(peer, self.me.http_port)).collect()
    }

    /// The other members of the cluster on the own disk whose dkron does not serve.
    pub fn missing_members(&self) -> Vec<Name> {
        let others = self.marker.members.iter().map(|server| &server.id).filter(|id| **id != self.me.node);
        let sight = |id: &Name| match self.peer(id) {
            Some(peer) => peer.dkron().is_none().then(|| reason::sight(peer, self.me.http_port)),
            None => Some(reason::gone(id)),
        };
        others.filter_map(sight).collect()
    }

    /// This server as raft lists it.
    fn myself(&self) -> Server {
        let address = self.own_address().map(|at| at.to_string().into()).unwrap_or_default();
        Server { id: self.me.node.clone(), address, voter: true }
    }

    /// The own disk counts as empty from now on.
    pub fn forget_cluster(&mut self) {
        self.disk = Disk::Empty;
        self.marker.members.clear();
        self.marker.owner.cluster_id = None;
    }
}
