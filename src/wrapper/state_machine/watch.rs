//! What is done while dkron runs: its raft configuration is read and written down, and what it does not mend itself is mended.

use std::time::Duration;

use super::action::Action;
use super::drain::Dispatches;
use super::liveness::Liveness;
use super::reason::{self, Cure, Reason, Why};
use super::transfer::Transfer;
use super::wait::Wait;
use super::{Known, Procedure, Stage, times};
use crate::common::moment::{Moment, Since};

/// So many deaths within [`times::DEATHS`] are too many.
const MOST_DEATHS: usize = 5;

/// A dkron process.
#[derive(Debug, Default)]
pub struct Child {
    /// When it was started.
    since: Moment,
    /// Why.
    why: Option<Why>,
    /// It has served.
    pub served: bool,
    /// It has named a leader.
    pub led: bool,
    /// The others do not show it.
    pub unseen: Since,
    /// A plugin has exited.
    unhealthy: Since,
    /// Raft finds no majority, and never will.
    stranded: Since,
    /// Nobody leads.
    unled: Since,
    /// Nobody leads, and its raft has nothing.
    empty: Since,
    /// Raft lists somebody who is gone for good.
    pub surplus: Since,
    /// The others are told that it is about to be restarted.
    pub goes: Since,
    /// The transfer of its leadership.
    pub transfer: Transfer,
    /// The runs that it dispatched as the leader.
    pub dispatches: Dispatches,
    /// Its liveness probes.
    pub liveness: Liveness,
}

impl Child {
    /// One that is started.
    pub fn new(since: Moment, why: Why) -> Self {
        Self { since, why: Some(why), ..Self::default() }
    }

    /// It bootstraps the cluster, and has not heard of a leader since.
    pub fn bootstraps(&self) -> bool {
        self.why == Some(Why::Bootstrap) && !self.led
    }
}

impl Procedure {
    /// Looks after a dkron that runs.
    pub(super) fn watch(&mut self) {
        if self.known.own.is_none() {
            if self.child.served {
                self.because(Reason::Unreachable);
            }
            return;
        }
        if !std::mem::replace(&mut self.child.served, true) {
            self.note(Reason::Serves(self.known.now.at.since(self.child.since)));
        }
        self.child.led |= self.known.hears_leader();
        let settled = self.known.follows() && self.known.is_raft_settled();
        self.read_raft(if settled { times::READ_CALM } else { times::READ });
        self.remove_surplus();
        let standing = self.child.standing(&self.known);
        let cure = self.child.cure(&self.known, self.restarted);
        // Of the servers that need a restart, only an unhealthy one is still a working member that can forward results.
        if cure == Some(Cure::Unhealthy) {
            self.retry_lost_election();
            if !self.drain(self.child.goes.lasts(self.known.now.at).unwrap_or_default()) {
                return;
            }
        }
        self.because(standing);
        if let Some(cure) = cure {
            if cure == Cure::Empty {
                self.known.forget_cluster();
            }
            self.restarted = Some(self.known.now.at);
            self.because(Reason::Cured(cure));
            self.end();
        }
    }

    /// Ends dkron, whatever comes after that.
    pub(super) fn end(&mut self) {
        self.ending = Some(self.known.now.at);
        self.out.push(Action::Term);
    }

    /// dkron has ended, by itself or because it was told to.
    pub(super) fn ended(&mut self, code: u8) {
        let now = self.known.now.at;
        let told = self.ending.take().is_some();
        (self.known.own, self.known.raft) = (None, None);
        self.out.push(Action::EndPlugins);
        if matches!(self.stage, Stage::Stopping(_)) {
            return self.ended_while_stopping(code);
        }
        let mut wait = Wait::new(Some(now));
        if !told {
            self.deaths.retain(|death| now.since(*death) < times::DEATHS);
            self.deaths.push(now);
            if self.deaths.len() >= MOST_DEATHS {
                self.because(Reason::DiesAlways(code));
                return self.exit(code);
            }
            let pause = Duration::from_secs(self.deaths.len() as u64 * 2 - 2);
            self.because(Reason::Died(code, pause));
            wait.pause = Some(now + pause);
        }
        self.stage = Stage::Waiting(wait);
    }
}

impl Child {
    /// How the server stands to the leader.
    fn standing(&mut self, known: &Known) -> Reason {
        let unled = self.unled.track(!known.hears_leader(), known.now.at);
        match known.leader().map(|leader| leader.name.clone()) {
            Some(leader) if unled >= Some(times::UNLED) => Reason::NoLeader(vec![reason::elsewhere(&leader)]),
            Some(leader) if unled.is_some() => Reason::Apart(leader),
            Some(leader) if known.is_voter() => Reason::Follows(leader),
            Some(leader) => Reason::Unlisted(leader),
            None if unled >= Some(times::UNLED) => Reason::NoLeader(known.missing_members()),
            None => Reason::Unled,
        }
    }

    /// What dkron does not mend itself, and a restart does.
    fn cure(&mut self, known: &Known, restarted: Option<Moment>) -> Option<Cure> {
        let now = known.now.at;
        // Who votes with nothing waits for the others to win. Where another one leads, that takes this server up within a minute.
        let votes = self.why == Some(Why::Vote) && known.serving().any(|(peer, _)| peer.holds());
        let has_nothing = known.raft.as_ref().is_some_and(|raft| !raft.of_leader && raft.servers.is_empty());
        let empty = self.empty.track(has_nothing && !votes && known.leader().is_none(), now);
        if empty >= Some(times::ELECTION) {
            return Some(Cure::Empty);
        }
        let stranded = self.stranded.track(known.leader().is_none() && known.is_stranded(), now);
        if stranded >= Some(if known.is_three() { times::ELECTION } else { times::UNLED }) {
            return Some(Cure::Stranded);
        }
        self.cure_in_turn(known, restarted)
    }

    /// A restart is a stop: it is told before, comes one at a time, and may not cost the others their majority.
    fn cure_in_turn(&mut self, known: &Known, restarted: Option<Moment>) -> Option<Cure> {
        let now = known.now.at;
        let unseen = self.unseen.track(known.is_unseen(), now);
        let unhealthy = self.unhealthy.track(known.own.as_ref().is_some_and(|own| own.unhealthy), now);
        if restarted.is_some_and(|restarted| now.since(restarted) < times::AGAIN) || known.name_taken().is_some() {
            return None;
        }
        // Whoever is looked to, or whose raft hears a leader, comes last: the restart of the others may have helped.
        let follows = known.raft.as_ref().is_some_and(|raft| raft.follows);
        let patience = if follows || known.is_looked_to() { times::UNSEEN * 2 } else { times::UNSEEN };
        let cure = match (unseen, unhealthy) {
            (Some(unseen), _) if unseen >= patience => Some(Cure::Unseen),
            (_, Some(unhealthy)) if unhealthy >= times::UNHEALTHY => Some(Cure::Unhealthy),
            _ => None,
        };
        // Whom nobody sees costs nobody anything.
        let harmless = !known.is_another_restarted() && (!known.is_seen() || known.most_serve());
        let goes = self.goes.track(cure.is_some() && harmless, now);
        cure.filter(|_| goes >= Some(times::NEWS))
    }
}
