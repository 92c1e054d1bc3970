//! Leadership transfer: before a leader stops, it asks a follower to start an election at once.
//!
//! dkron drops the result of any job run that ends while there is no leader, so the election has to be short. Raft
//! servers only vote for a candidate whose log is at least as long as their own. The wrapper therefore reads the length
//! of each server's Raft log. Before the election, the lengths show which follower will win. During the election, they
//! tell a lost election from a slow one, which matters because asking another server to take over during a slow
//! election would depose the winner.
//!
//! The leader's Raft log also shows when the leader is busy, because every dispatch of a job and every job result
//! appends an entry. An append fails if leadership moves at that moment, and dkron 4.0 can then exit with a fatal
//! error. So the transfer waits until the leader's log has stopped growing. It also waits while the leader sleeps before
//! a retry, because only a leader can start one, and the next leader does not know of it.

use std::cmp::Reverse;
use std::net::SocketAddr;
use std::ops::Range;

use super::action::Action;
use super::cluster_view::{ClusterView, Peer, majority, ordinal};
use super::input::LogPosition;
use super::reason::Reason;
use super::{StateMachine, times};
use crate::common::moment::Moment;
use crate::common::protocol::state::Name;

/// The part of each wall-clock second, in milliseconds, in which the wrapper checks whether the leader's Raft log has
/// stopped growing, and may start a leadership transfer. The range avoids the start of the second, because that is when
/// dkron starts jobs.
const TRANSFER_WINDOW: Range<u16> = 300..800;

/// A leadership transfer is given up after this many rounds. In one round, every follower can be asked to take over.
const MAX_ROUNDS: u8 = 3;

/// The progress of a leadership transfer.
#[derive(Debug, Default)]
pub struct Transfer {
    started: Option<Moment>,
    rounds: u8,
    next_round: Moment,
    /// The number of Raft voters when the current round of the leadership transfer began. In one round, each follower
    /// can be asked once to take over.
    voters: usize,
    /// The followers that may take over leadership in the current round of the transfer, the preferred one first.
    followers: Vec<SocketAddr>,
    /// The servers that have not yet been asked to take over leadership in the current round of the transfer.
    targets: Vec<SocketAddr>,
    /// The Raft election that was started by the latest request to a server to take over leadership.
    election: Option<Election>,
    /// The term and last log index of each server, as last read. A server that did not answer is missing.
    logs: Vec<LogPosition>,
    logs_read_at: Moment,
    next_read: Moment,
    pause: Option<Pause>,
    /// Whether this server's Raft port has ever answered a request for its log position. Dkron Pro never answers that
    /// request.
    is_log_readable: bool,
}

/// A period in which the leader's log has not grown: it has ended at `index` in every reading since `since`.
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
    /// Stores each server's Raft term and last log index, as returned for `Action::ReadLogPositions`.
    pub fn record_logs(&mut self, logs: Vec<LogPosition>, now: Moment) {
        self.logs = logs;
        self.logs_read_at = now;
        self.next_read = now + times::LOG_POLL_INTERVAL;
    }

    fn log_position(&self, server: SocketAddr) -> Option<&LogPosition> {
        self.logs.iter().find(|log| log.server == server)
    }

    /// The index of the server's last Raft log entry, or `None` unless it was read within the last `LOG_POLL_INTERVAL`.
    fn fresh_log_index(&self, server: SocketAddr, now: Moment) -> Option<u64> {
        let is_fresh = now.since(self.logs_read_at) < times::LOG_POLL_INTERVAL;
        self.log_position(server).filter(|_| is_fresh).map(|log| log.index)
    }

    /// Records that the leader's Raft log is readable, and since when it has not grown. Does nothing unless the log's
    /// position was read within the last `LOG_POLL_INTERVAL`.
    fn track_leader_log(&mut self, leader: SocketAddr, now: Moment) {
        let Some(index) = self.fresh_log_index(leader, now) else { return };
        self.is_log_readable = true;
        if self.pause.is_none_or(|pause| pause.index != index) {
            self.pause = Some(Pause { index, since: self.logs_read_at });
        }
    }

    /// Whether leadership can be transferred now: a reading from the last `LOG_POLL_INTERVAL` shows that the leader's
    /// Raft log has stopped growing, and that the preferred follower has all of its entries. Call
    /// [`Self::track_leader_log`] first, so that the latest reading is taken into account.
    fn is_good_moment(&self, leader: SocketAddr, now: Moment) -> bool {
        let Some(index) = self.fresh_log_index(leader, now) else { return false };
        let has_paused = self.pause.is_some_and(|pause| self.logs_read_at.since(pause.since) >= times::MIN_LOG_PAUSE);
        let follower_log = self.followers.first().and_then(|follower| self.log_position(*follower));
        has_paused && follower_log.is_some_and(|log| log.index >= index)
    }

    /// Whether `candidate` cannot get a majority, because too many voters have a longer log and would refuse their
    /// vote.
    fn cannot_win(&self, candidate: SocketAddr) -> bool {
        let Some(candidate) = self.log_position(candidate) else { return false };
        let refusals = self.logs.iter().filter(|log| log.index > candidate.index).count();
        self.voters.saturating_sub(refusals) < majority(self.voters)
    }

    /// Whether the election is lost: every server that reported its log position is in the election's term, and too
    /// many of them have a longer log than the candidate.
    ///
    /// The terms must match because a log may still grow while its server is in an earlier term, and a later term
    /// belongs to another election.
    fn is_lost(&self, election: Election) -> bool {
        self.logs.iter().all(|log| log.term == election.term) && self.cannot_win(election.candidate)
    }
}

impl StateMachine {
    /// Advances the leadership transfer while this server is the leader. Returns false once the transfer has been given
    /// up. If `out_of_time` is true, the transfer no longer waits for a good moment or for a better follower.
    pub(super) fn transfer_leadership(&mut self, out_of_time: bool) -> bool {
        let now = self.view.now;
        let transfer = &mut self.dkron.transfer;
        if now.at < transfer.next_round {
            return true;
        }
        let Some(leader) = self.view.local_address().filter(|_| transfer.rounds < MAX_ROUNDS) else { return false };
        transfer.election = None;
        transfer.followers = self.view.transfer_targets(false);
        if transfer.followers.is_empty() {
            // A follower that is still applying its log would start no job, so it only takes over when the time is up.
            transfer.followers = self.view.transfer_targets(true);
            if !transfer.followers.is_empty() && !out_of_time {
                self.set_reason(Reason::WaitingForSuccessor);
                return true;
            }
        }
        let waited = now.at.since(*transfer.started.get_or_insert(now.at));
        if !TRANSFER_WINDOW.contains(&now.subsec_millis) {
            transfer.pause = None;
            return true;
        }
        let timeout = if transfer.is_log_readable { times::LOG_PAUSE_TIMEOUT } else { times::LOG_READ_TIMEOUT };
        transfer.track_leader_log(leader, now.at);
        // A failed job run appends to the log, so a list of the runs from after the last append shows every retry.
        let has_no_retry = transfer.pause.is_some_and(|pause| self.dkron.dispatches.has_no_retry_since(pause.since));
        let is_leader_idle = transfer.is_good_moment(leader, now.at) && has_no_retry;
        if is_leader_idle || waited >= timeout || out_of_time {
            transfer.rounds += 1;
            transfer.voters = self.view.raft.as_ref().map_or(0, |raft| raft.servers.len());
            transfer.targets.clone_from(&transfer.followers);
            self.report_abandoned(self.dkron.dispatches.pending_retries().cloned().collect());
            self.ask_next_target();
        } else {
            self.read_logs(leader);
            self.poll_runs(times::MIN_LOG_PAUSE / 2);
        }
        true
    }

    /// Watches the election that the leadership transfer has started. If the candidate cannot win, this server, the
    /// previous leader, takes leadership back and retries the transfer later.
    ///
    /// Taking leadership back avoids waiting for an election timeout. Another follower could be asked to take over
    /// instead, but if that follower has just restarted, it would replay its log for seconds before it starts dkron's
    /// scheduler.
    pub(super) fn retry_lost_election(&mut self) {
        let view = &self.view;
        let transfer = &mut self.dkron.transfer;
        let Some(election) = transfer.election else { return };
        let has_new_leader = view.local_knows_leader() && !view.is_leader();
        if view.now.at >= transfer.next_round || has_new_leader {
            transfer.election = None;
        } else if transfer.is_lost(election) {
            // A lost election shows that requests to transfer leadership work, and that only the timing was bad. So
            // this attempt does not count towards the limit `MAX_ROUNDS`, unless the transfer has already lasted
            // `LOG_PAUSE_TIMEOUT`.
            if transfer.started.is_some_and(|started| view.now.at.since(started) < times::LOG_PAUSE_TIMEOUT) {
                transfer.rounds = transfer.rounds.saturating_sub(1);
            }
            transfer.targets = view.local_address().into_iter().collect();
            self.ask_next_target();
        } else {
            self.read_logs(election.candidate);
        }
    }

    /// Handles a server that did not accept the request to take over leadership. There is no election to wait for, so
    /// the next follower is asked to take over at once.
    pub(super) fn on_transfer_rejected(&mut self, error: Name) {
        self.log(Reason::RequestFailed { operation: "requesting a leadership transfer", error });
        let transfer = &mut self.dkron.transfer;
        transfer.election = None;
        transfer.next_round = self.view.now.at + times::FAST_POLL_INTERVAL;
        if self.view.is_leader() {
            self.ask_next_target();
        }
    }

    /// Requests the Raft log positions of the followers and of this server, unless the previous request is still in
    /// flight or was answered too recently.
    ///
    /// The servers are read one after another while their logs may still grow, so a log that is read early can look
    /// shorter than the others. The server `last` is read last, so that this never happens to its log.
    fn read_logs(&mut self, last: SocketAddr) {
        let now = self.view.now.at;
        let transfer = &mut self.dkron.transfer;
        if now >= transfer.next_read {
            transfer.next_read = now + times::TRANSFER_ROUND_TIMEOUT;
            let servers = transfer.followers.iter().copied().chain(self.view.local_address());
            self.actions
                .push(Action::ReadLogPositions(servers.filter(|server| *server != last).chain([last]).collect()));
        }
    }

    /// Asks a server that has not been asked yet (one of `targets`) to take over leadership. Chooses the first whose
    /// log position is known and that can win the election, or the first of all if there is no such server.
    fn ask_next_target(&mut self) {
        let now = self.view.now.at;
        let transfer = &mut self.dkron.transfer;
        let is_unlikely =
            |target: &SocketAddr| transfer.log_position(*target).is_none() || transfer.cannot_win(*target);
        let best = transfer.targets.iter().copied().min_by_key(is_unlikely);
        let Some(target) = best else { return };
        transfer.targets.retain(|other| *other != target);
        transfer.election =
            transfer.log_position(target).map(|log| Election { candidate: target, term: log.term.saturating_add(1) });
        transfer.next_round = now + times::TRANSFER_ROUND_TIMEOUT;
        self.set_reason(Reason::TransferringLeadership(target));
        self.actions.push(Action::TransferLeadership(target));
    }
}

impl ClusterView {
    /// The Raft addresses of the followers that may take over leadership, the preferred one first. Followers that are
    /// still applying their log are listed only if `are_replaying` is true, and all others only if it is false.
    ///
    /// The order of preference is, most important first:
    ///
    /// 1. The follower is not known to be unable to dispatch runs.
    /// 2. It is not terminating.
    /// 3. It has a higher ordinal than this server, and is known to have applied its log. A rolling update replaces the
    ///    pods from the highest ordinal down, so it will not stop that follower again.
    /// 4. It has applied its log or, if its wrapper cannot tell, has had the most time to do so.
    /// 5. It has the lowest ordinal.
    fn transfer_targets(&self, are_replaying: bool) -> Vec<SocketAddr> {
        let log_applied = |peer: &Peer| peer.state().and_then(|state| state.log_applied);
        let is_replaced = |peer: &Peer| !self.has_lower_ordinal(peer) && log_applied(peer) == Some(true);
        let replay_time = |peer: &Peer| match log_applied(peer) {
            Some(true) => Some(u64::MAX),
            _ => peer.state().and_then(|state| state.voter_for),
        };
        let mut followers: Vec<&Peer> =
            self.remaining_voters().filter(|peer| (log_applied(peer) == Some(false)) == are_replaying).collect();
        followers.sort_by_key(|peer| {
            let is_blocked = peer.state().is_some_and(|state| state.can_dispatch == Some(false));
            (
                is_blocked,
                self.is_stopping(peer),
                !is_replaced(peer),
                Reverse(replay_time(peer)),
                ordinal(&peer.name.pod),
            )
        });
        followers.iter().filter_map(|peer| self.current_address(peer.node())).collect()
    }
}
