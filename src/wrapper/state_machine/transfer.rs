//! Leadership transfer: before a leader stops, it asks a follower to start an election at once.
//!
//! dkron drops the result of any run that ends while there is no leader, so the election has to be short. Raft servers only
//! vote for a candidate whose log is at least as long as their own. The wrapper therefore reads the length of each log: before
//! the election, to ask a follower that will win, and during it, to tell a lost election from a slow one. Asking another
//! server during a slow election would depose the winner.
//!
//! The leader's log also shows when it is busy. Every dispatch and every result appends an entry. The append fails if leadership
//! moves at that moment, and dkron 4.0 can then exit with a fatal error. So the transfer waits until the log has stopped growing.

use std::net::SocketAddr;
use std::ops::Range;

use super::action::Action;
use super::input::LogPosition;
use super::known::{Known, Peer};
use super::reason::Reason;
use super::{Procedure, times};
use crate::common::moment::{Moment, millis};
use crate::common::protocol::state::Name;

/// The milliseconds of each second in which the wrapper looks for a pause. dkron starts jobs on the full second.
const TRANSFER_WINDOW: Range<u16> = 300..800;

/// The transfer is given up after this many rounds. Each round can ask every follower.
const MAX_ROUNDS: u8 = 3;

/// The progress of a leadership transfer.
#[derive(Debug, Default)]
pub struct Transfer {
    started: Option<Moment>,
    rounds: u8,
    next_round: Moment,
    /// The number of Raft voters when this round began.
    voters: usize,
    /// The followers that may take over in this round, the preferred one first.
    followers: Vec<SocketAddr>,
    /// The servers that this round has not asked yet.
    targets: Vec<SocketAddr>,
    /// The election that the latest request started.
    election: Option<Election>,
    /// The latest log positions. A server that did not answer is missing.
    logs: Vec<LogPosition>,
    logs_read: Moment,
    next_read: Moment,
    pause: Option<Pause>,
    /// Whether this server's Raft port has ever answered. It never does with Dkron Pro.
    readable: bool,
}

/// The leader's log has ended at `index` in every reading since `since`.
#[derive(Clone, Copy, Debug)]
struct Pause {
    index: u64,
    since: Moment,
}

#[derive(Clone, Copy, Debug)]
struct Election {
    candidate: SocketAddr,
    term: u64,
}

impl Transfer {
    /// Records the answer to [`Action::ReadLogs`].
    pub fn logs_read(&mut self, logs: Vec<LogPosition>, now: Moment) {
        (self.logs, self.logs_read, self.next_read) = (logs, now, now + times::LOG_POLL_INTERVAL);
    }

    fn log(&self, server: SocketAddr) -> Option<&LogPosition> {
        self.logs.iter().find(|log| log.server == server)
    }

    /// Updates `pause` and `readable` from the latest reading. Returns whether the leader's log has stopped growing, and the
    /// preferred follower has all of it.
    fn is_good_moment(&mut self, leader: SocketAddr, now: Moment) -> bool {
        let just_read = now.since(self.logs_read) < times::LOG_POLL_INTERVAL;
        let Some(index) = self.log(leader).filter(|_| just_read).map(|log| log.index) else { return false };
        let pause = self.pause.filter(|pause| pause.index == index).unwrap_or(Pause { index, since: self.logs_read });
        (self.pause, self.readable) = (Some(pause), true);
        let follower = self.followers.first().and_then(|follower| self.log(*follower));
        self.logs_read.since(pause.since) >= times::MIN_LOG_PAUSE && follower.is_some_and(|log| log.index >= index)
    }

    /// Whether too many voters have a longer log for `candidate` to win.
    fn cannot_win(&self, candidate: SocketAddr) -> bool {
        let Some(candidate) = self.log(candidate) else { return false };
        let refusals = self.logs.iter().filter(|log| log.index > candidate.index).count();
        self.voters.saturating_sub(refusals) <= self.voters / 2
    }

    /// Whether every server that answered is in the term of this election, and the candidate cannot win it.
    ///
    /// In an earlier term the logs may still grow, and a later term belongs to another election.
    fn is_lost(&self, election: Election) -> bool {
        self.logs.iter().all(|log| log.term == election.term) && self.cannot_win(election.candidate)
    }
}

impl Procedure {
    /// Advances the transfer while this server leads. Returns false once it has been given up.
    pub(super) fn transfer_leadership(&mut self) -> bool {
        let (now, transfer) = (self.known.now, &mut self.child.transfer);
        if now.at < transfer.next_round {
            return true;
        }
        let Some(own) = self.known.own_address().filter(|_| transfer.rounds < MAX_ROUNDS) else { return false };
        transfer.election = None;
        transfer.followers = self.known.transfer_targets();
        let waited = now.at.since(*transfer.started.get_or_insert(now.at));
        if !TRANSFER_WINDOW.contains(&now.in_second) {
            transfer.pause = None;
            return true;
        }
        let timeout = if transfer.readable { times::LOG_PAUSE_TIMEOUT } else { times::LOG_READ_TIMEOUT };
        if transfer.is_good_moment(own, now.at) || waited >= timeout {
            transfer.rounds += 1;
            transfer.voters = self.known.raft.as_ref().map_or(0, |raft| raft.servers.len());
            transfer.targets.clone_from(&transfer.followers);
            self.ask_next_target();
        } else {
            self.read_logs(own);
        }
        true
    }

    /// Watches the election. If the candidate cannot win, this server takes leadership back and tries again in the next round.
    ///
    /// That saves an election timeout. Another follower might win too, but if it has just restarted, it would replay its log for
    /// seconds before it starts the scheduler.
    pub(super) fn retry_lost_election(&mut self) {
        let (known, transfer) = (&self.known, &mut self.child.transfer);
        let Some(election) = transfer.election else { return };
        if known.now.at >= transfer.next_round || known.hears_leader() && !known.leads() {
            transfer.election = None;
        } else if transfer.is_lost(election) {
            // The transfer works, and only the moment was bad. While there is time, the round does not count.
            if transfer.started.is_some_and(|started| known.now.at.since(started) < times::LOG_PAUSE_TIMEOUT) {
                transfer.rounds = transfer.rounds.saturating_sub(1);
            }
            transfer.targets = known.own_address().into_iter().collect();
            self.ask_next_target();
        } else {
            self.read_logs(election.candidate);
        }
    }

    /// The target did not accept the request, so there is no election to wait for.
    pub(super) fn transfer_rejected(&mut self, error: Name) {
        self.note(Reason::Failed("handing over", error));
        let transfer = &mut self.child.transfer;
        transfer.election = None;
        transfer.next_round = self.known.now.at + times::HURRY;
        if self.known.leads() {
            self.ask_next_target();
        }
    }

    /// Polls the logs of the followers and of this server, one request at a time.
    ///
    /// The servers are read one after another while their logs grow. `last` is read last, so that it never looks shorter than it is.
    fn read_logs(&mut self, last: SocketAddr) {
        let (now, transfer) = (self.known.now.at, &mut self.child.transfer);
        if now >= transfer.next_read {
            transfer.next_read = now + times::HAND_OVER;
            let servers = transfer.followers.iter().copied().chain(self.known.own_address());
            self.out.push(Action::ReadLogs(servers.filter(|server| *server != last).chain([last]).collect()));
        }
    }

    /// Asks the first target that has answered and can win, or else the first one.
    fn ask_next_target(&mut self) {
        let (now, transfer) = (self.known.now.at, &mut self.child.transfer);
        let is_unlikely = |target: &SocketAddr| transfer.log(*target).is_none() || transfer.cannot_win(*target);
        let best = transfer.targets.iter().copied().min_by_key(is_unlikely);
        let Some(target) = best else { return };
        transfer.targets.retain(|other| *other != target);
        transfer.election =
            transfer.log(target).map(|log| Election { candidate: target, term: log.term.saturating_add(1) });
        transfer.next_round = now + times::HAND_OVER;
        self.because(Reason::HandingOver(target));
        self.out.push(Action::HandOver(target));
    }
}

impl Known {
    /// The Raft addresses of the followers that may take over, the preferred one first.
    ///
    /// A terminating server comes last, and a server that has just joined may still be replaying its log. Among the others the
    /// lowest ordinal comes first, because a rolling update replaces it last.
    fn transfer_targets(&self) -> Vec<SocketAddr> {
        let settling = |peer: &Peer| {
            millis(times::SETTLING_TIME).saturating_sub(peer.state().and_then(|state| state.voter_for).unwrap_or(0))
        };
        let mut followers: Vec<&Peer> = self.staying().collect();
        followers.sort_by_key(|peer| (self.goes(peer), settling(peer), super::known::ordinal(&peer.name.pod)));
        followers.iter().filter_map(|peer| Some(SocketAddr::new(peer.seen.as_ref()?.ip, self.me.rpc_port))).collect()
    }
}
