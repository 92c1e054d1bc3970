//! Leadership transfer: before a leader stops, it asks a follower to start an election at once.

use std::net::IpAddr;
use std::ops::Range;

use super::action::Action;
use super::known::Peer;
use super::moment::Moment;
use super::reason::Reason;
use super::state::Name;
use super::{Procedure, times};

/// The milliseconds of each second in which a transfer may start. dkron starts jobs on the full second.
const TRANSFER_WINDOW: Range<u16> = 600..800;

/// The transfer is given up after this many rounds. Each round can ask every follower.
const MAX_ROUNDS: u8 = 3;

/// The progress of a leadership transfer.
#[derive(Debug, Default)]
pub struct Transfer {
    /// The servers that this round has not asked yet, the best one last.
    targets: Vec<IpAddr>,
    /// When the latest request was sent.
    requested: Option<Moment>,
    next_round: Moment,
    rounds: u8,
}

impl Transfer {
    /// Whether the election that the latest request started may still be running.
    pub fn is_pending(&self, now: Moment) -> bool {
        self.requested.is_some_and(|requested| now.since(requested) < times::HAND_OVER)
    }
}

impl Procedure {
    /// Advances the transfer while this server leads. Returns false once it has been given up.
    pub(super) fn transfer_leadership(&mut self) -> bool {
        let (known, transfer) = (&self.known, &mut self.child.transfer);
        if known.now.at < transfer.next_round {
            return true;
        }
        if transfer.rounds >= MAX_ROUNDS {
            return false;
        }
        if TRANSFER_WINDOW.contains(&known.now.in_second) {
            // Prefer a server that is not terminating, and then the longest-serving voter, whose log is least likely to lag.
            let mut followers: Vec<&Peer> = known.staying().collect();
            followers.sort_by_key(|peer| (!known.goes(peer), peer.state().and_then(|state| state.voter_for)));
            let followers = followers.iter().filter_map(|peer| Some(peer.seen.as_ref()?.ip));
            // If every follower loses, this server stands again. It has every entry, and leads until the next round.
            transfer.targets = known.me.ip.into_iter().chain(followers).collect();
            transfer.rounds += 1;
            self.ask_next_target();
        }
        true
    }

    /// A target that lacks the last log entry loses its election. Asking the next one saves an election timeout.
    pub(super) fn retry_lost_election(&mut self) {
        let known = &self.known;
        let is_lost = |requested: Moment| {
            let mut reachable = known.others().filter(|peer| peer.seen.is_some());
            known.now.at.since(requested) >= times::MISSED
                && reachable.all(|peer| peer.asked >= Some(requested + times::OWN))
        };
        let transfer = &self.child.transfer;
        if known.leader().is_none() && transfer.is_pending(known.now.at) && transfer.requested.is_some_and(is_lost) {
            self.ask_next_target();
        }
    }

    /// The target did not accept the request, so there is no election to wait for.
    pub(super) fn transfer_rejected(&mut self, error: Name) {
        self.note(Reason::Failed("handing over", error));
        let transfer = &mut self.child.transfer;
        transfer.next_round = self.known.now.at + times::HURRY;
        if self.known.leads() && transfer.targets.last().copied() != self.known.me.ip {
            self.ask_next_target();
        }
    }

    fn ask_next_target(&mut self) {
        let (now, transfer) = (self.known.now.at, &mut self.child.transfer);
        let Some(ip) = transfer.targets.pop() else { return };
        transfer.requested = Some(now);
        transfer.next_round = now + times::HAND_OVER;
        let target = (ip, self.known.me.rpc_port).into();
        self.because(Reason::HandingOver(target));
        self.out.push(Action::HandOver(target));
    }
}
