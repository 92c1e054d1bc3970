//! Supervises a running dkron: tracks its Raft configuration and restarts it after a crash. For faults that dkron
//! cannot fix by itself, the wrapper performs a recovery restart: it stops dkron with SIGTERM and starts it again.

use std::time::Duration;

use super::action::Action;
use super::cluster_view::{ClusterView, Peer};
use super::drain::Dispatches;
use super::liveness::{Life, Liveness};
use super::reason::{Reason, RestartCause, StartMode};
use super::rejoin::Restarts;
use super::replay::Replay;
use super::reset::SnapshotWatch;
use super::stopping_agents::StoppingAgents;
use super::transfer::Transfer;
use super::wait::StartupWait;
use super::{Stage, StateMachine, times};
use crate::common::moment::{ConditionTimer, Moment};
use crate::wrapper::model::{Fault, ProcessChange, Restartable, SIGTERM_EXIT_CODE};

/// The wrapper exits when dkron has crashed this many times within [`times::CRASH_WINDOW`].
const CRASH_LIMIT: usize = 5;

/// The state that belongs to one dkron process, and is reset when dkron is started again.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the process")]
pub struct DkronProcess {
    started_at: Moment,
    pub life: Life,
    /// Checked once for each fault. A script that is busy could look idle in one of many checks.
    pub restartable: Option<Restartable>,
    /// The purpose for which this dkron process was started, such as bootstrapping a cluster. `None` before the wrapper
    /// has started dkron for the first time.
    start_mode: Option<StartMode>,
    /// Whether the HTTP API of this dkron process has answered at least once.
    pub has_served: bool,
    /// Whether this dkron process has known a Raft leader at least once.
    pub has_known_leader: bool,
    /// Whether this dkron process was started without a peer to join, and has not been introduced to one since.
    pub has_started_alone: bool,
    /// Since when this server has been cut off (see the module `rejoin`).
    pub cut_off: ConditionTimer,
    /// The fault for which this dkron process has been sent SIGTERM.
    pub restart_cause: Option<RestartCause>,
    /// Since when the local dkron's `/health` endpoint has been failing.
    unhealthy: ConditionTimer,
    /// Since when the cluster has had no leader while this dkron process dials a member at an outdated address.
    outdated_address: ConditionTimer,
    /// Since when this dkron process has known no Raft leader.
    leaderless: ConditionTimer,
    /// Since when the peers have had a leader while this dkron process has known none.
    not_following: ConditionTimer,
    /// Since when the cluster has had no leader while the local dkron's Raft configuration lists no servers.
    empty_raft: ConditionTimer,
    /// Since when the Raft configuration has listed a server whose pod was removed by a scale-down of the StatefulSet.
    /// Only tracked on the leader.
    pub surplus_server: ConditionTimer,
    /// Since when this server has been announcing to its peers, with `Phase::AboutToRestart`, that it will restart
    /// dkron to fix a fault.
    pub restart_announced: ConditionTimer,
    /// Whether this dkron process has reported that it cannot read its Raft state.
    pub is_state_corrupt: bool,
    pub catch_up: SnapshotWatch,
    pub replay: Replay,
    pub transfer: Transfer,
    pub dispatches: Dispatches,
    pub agents: StoppingAgents,
    pub liveness: Liveness,
}

impl StateMachine {
    /// Checks a running dkron to which the wrapper has not sent SIGTERM, and begins a restart if dkron has a fault that
    /// it cannot fix by itself.
    pub(super) fn supervise(&mut self) {
        let now = self.view.now.at;
        if self.view.local_dkron.is_none() {
            if self.dkron.has_served && !self.dkron.liveness.is_hung() {
                self.set_reason(Reason::ApiUnreachable);
            }
            return;
        }
        if !self.dkron.has_served {
            self.dkron.has_served = true;
            self.actions.push(Action::LinkConfig);
            self.log(Reason::ApiUp(now.since(self.dkron.started_at)));
        }
        let has_lost_contact = self.dkron.leaderless.elapsed(now) >= Some(times::CONTACT_LOSS_TIME);
        self.dkron.catch_up.observe(!self.dkron.has_known_leader || has_lost_contact, now);
        self.dkron.has_known_leader |= self.view.local_knows_leader();

        let is_stable = self.view.is_active_voter() && self.view.is_raft_in_sync_with_serf();
        self.refresh_raft(if is_stable { times::SLOW_RAFT_POLL_INTERVAL } else { times::RAFT_POLL_INTERVAL });
        self.remove_surplus_server();
        self.track_log_replay();
        self.join_missed_peer();

        if self.active_voter.elapsed(now) >= Some(times::UNSEEN_TIMEOUT) && self.view.cut_off().is_none() {
            self.restarts.rejoin_attempts = 0;
        }
        let mut reason = self.dkron.track_membership(&self.view, &self.restarts);
        let fault = self.dkron.find_fault(&self.view, &self.restarts);
        let mut remedy = None;
        match (fault, self.dkron.restartable) {
            (None, _) => self.dkron.restartable = None,
            // Being cut off is an inference. A dkron that has never known a leader has nothing that contradicts it.
            (Some(RestartCause::UnseenByPeers), _) if self.dkron.has_known_leader && self.view.are_peers_unseen() => {
                reason = Reason::Fault(Fault::AllCutOff);
            }
            (Some(_), None) => self.actions.push(Action::CheckRestart),
            (Some(_), Some(Restartable::Yes)) => remedy = fault,
            (Some(cause), Some(_)) => reason = Reason::Fault(Fault::NeedsRestart(cause.fault())),
        }
        let restart_cause = self.dkron.coordinate_restart(remedy, &self.view, &self.restarts);
        // If dkron is still a working member of the cluster, first transfer leadership and wait for the results of the
        // job runs that it dispatched. With any other fault, it could not forward those results.
        if matches!(restart_cause, Some(RestartCause::Unhealthy | RestartCause::MergedSnapshot)) {
            self.retry_lost_election();
            if !self.drain(self.dkron.restart_announced.elapsed(now).unwrap_or_default()) {
                return;
            }
        }
        self.set_reason(reason);
        if let Some(cause) = restart_cause {
            if cause == RestartCause::EmptyRaft {
                self.view.forget_raft_state();
            }
            self.restarts.record(cause, now);
            self.dkron.restart_cause = restart_cause;
            self.set_reason(Reason::Restarting(cause));
            self.terminate_dkron();
        }
    }

    /// Sends SIGTERM to dkron. When dkron exits, the wrapper starts it again, unless the wrapper is shutting down by
    /// then (`Stage::Stopping`).
    pub(super) fn terminate_dkron(&mut self) {
        if self.dkron.life == Life::Running {
            self.dkron.life = Life::Terminated(self.view.now.at);
        }
        self.actions.push(Action::Terminate);
    }

    pub(super) fn on_process_change(&mut self, change: ProcessChange) {
        let now = self.view.now.at;
        let has_crashed = matches!(self.dkron.life, Life::Running | Life::Gone { has_crashed: true, .. });
        self.dkron.life = Life::Gone { since: now, has_crashed };
        self.view.local_dkron = None;
        match change {
            ProcessChange::Gone => {}
            ProcessChange::Exited(code) => self.prepare_next_start(Some(code), has_crashed),
            ProcessChange::Held => self.prepare_next_start(None, has_crashed),
            // A remedy needs current join addresses or a prepared disk. It has shown that there is no application.
            ProcessChange::Replaced if self.dkron.restart_cause.is_some() => {
                self.set_reason(Reason::ReplacedUnprepared);
                self.exit(1);
            }
            ProcessChange::Replaced => {
                self.actions.extend(has_crashed.then_some(Action::Log(Reason::CrashedUnderCommand)));
                self.set_reason(Reason::DiscoveringPeers);
                self.dkron = DkronProcess::new(now, StartMode::Elect);
                self.view.raft = None;
            }
        }
    }

    /// Goes back to waiting until dkron can be started, unless the wrapper is shutting down, dkron has failed to start, or
    /// it has crashed `CRASH_LIMIT` times within `times::CRASH_WINDOW`.
    ///
    /// `code` is `None` if the command is still running. It may be an application, so no crash then ends the container.
    fn prepare_next_start(&mut self, code: Option<u8>, has_crashed: bool) {
        let now = self.view.now.at;
        // dkron's API answers before Raft has opened its files, and applying the log is still a part of the start.
        let had_started =
            if self.dkron.has_known_leader { !self.dkron.replay.is_waiting() } else { self.view.raft.is_some() };
        self.view.raft = None;
        if matches!(self.stage, Stage::Stopping(_)) {
            return self.on_dkron_exited_during_shutdown(code.unwrap_or(SIGTERM_EXIT_CODE));
        }
        let mut wait = StartupWait {
            since: Some(now),
            is_state_corrupt: self.dkron.is_state_corrupt,
            // The leader only adds a server again that it sees in Serf.
            has_restart_failed: self.dkron.restart_cause == Some(RestartCause::NotFollowing)
                && self.restarts.rejoin_attempts > 1,
            ..StartupWait::default()
        };
        if has_crashed {
            self.crashes.retain(|crash| now.since(*crash) < times::CRASH_WINDOW);
            let earlier_crashes = self.crashes.len() as u64;
            self.crashes.push(now);
            // Each attempt joins Serf, and attracts runs that it loses. So leave the next one to the kubelet and its
            // back-off, unless discarding the Raft state will cure the fault.
            let has_cure = wait.is_state_corrupt && earlier_crashes == 0 && self.view.has_quorum_elsewhere();
            if let Some(code) = code.filter(|_| !had_started && !has_cure) {
                self.set_reason(Reason::StartFailed(code));
                return self.exit(code);
            }
            if let Some(code) = code.filter(|_| self.crashes.len() >= CRASH_LIMIT) {
                self.set_reason(Reason::CrashLooping(code));
                return self.exit(code);
            }
            let backoff = Duration::from_secs(2 * earlier_crashes);
            self.set_reason(code.map_or(Reason::CrashedUnderCommand, |code| Reason::Crashed { code, backoff }));
            wait.backoff_until = Some(now + backoff);
        }
        self.stage = Stage::Waiting(wait);
    }
}

impl DkronProcess {
    pub fn new(started_at: Moment, start_mode: StartMode) -> Self {
        Self { started_at, start_mode: Some(start_mode), ..Self::default() }
    }

    /// Whether this dkron process was started to bootstrap a cluster, and has not known a leader yet.
    pub fn is_bootstrapping(&self) -> bool {
        self.start_mode == Some(StartMode::Bootstrap) && !self.has_known_leader
    }

    /// Updates the timer of how long dkron has known no leader. Returns the `Reason` (status message) that says whether
    /// there is a leader, whether this server follows it, and whether this server is a voter.
    fn track_membership(&mut self, view: &ClusterView, restarts: &Restarts) -> Reason {
        let leaderless_for = self.leaderless.track(!view.local_knows_leader(), view.now.at);
        let is_overdue = leaderless_for >= Some(times::LEADERLESS_TIMEOUT);
        let not_following_for =
            self.not_following.track(leaderless_for.is_some() && view.leader().is_some(), view.now.at);
        let limit = if restarts.rejoin_attempts > 0 { times::ELECTION_WAIT_TIMEOUT } else { times::LEADERLESS_TIMEOUT };
        match view.leader().map(|leader| leader.name.clone()) {
            Some(leader) if not_following_for >= Some(limit) => Reason::StillNotFollowing(leader),
            Some(leader) if leaderless_for.is_some() => Reason::NotFollowingLeader(leader),
            Some(_) if view.is_voter() && self.replay.is_waiting() => Reason::ApplyingLog,
            Some(leader) if view.is_voter() => Reason::ActiveVoter(leader),
            Some(leader) => Reason::NotInRaft(leader),
            None => match view.scale_up_for_quorum() {
                Some(scale_up) if leaderless_for >= Some(times::ELECTION_WAIT_TIMEOUT) => {
                    Reason::ScaledBelowQuorum(scale_up)
                }
                _ if is_overdue => Reason::NoLeader(view.describe_missing_members()),
                _ => Reason::WaitingForElection,
            },
        }
    }

    /// Updates the timers of dkron's faults, and returns one that has lasted so long that dkron needs a restart.
    fn find_fault(&mut self, view: &ClusterView, restarts: &Restarts) -> Option<RestartCause> {
        let now = view.now.at;
        // An empty Raft configuration is a fault that requires a restart of dkron, with two exceptions. First, it is
        // expected on a server that was started with an empty log to vote in an election, as long as a peer with Raft
        // state is serving and can still win that election. Second, it is harmless if there is a leader, because the
        // leader adds this server to Raft within a minute.
        let is_voting = self.start_mode == Some(StartMode::Vote) && view.serving_peers().any(Peer::has_raft_state);
        let is_raft_empty = view.raft.as_ref().is_some_and(|raft| !raft.from_leader && raft.servers.is_empty());
        let is_leaderless = view.leader().is_none();
        let empty_for = self.empty_raft.track(is_raft_empty && !is_voting && is_leaderless, now);
        if empty_for >= Some(times::ELECTION_WAIT_TIMEOUT) {
            return Some(RestartCause::EmptyRaft);
        }

        let outdated_for = self.outdated_address.track(is_leaderless && view.dials_outdated_address(), now);
        if outdated_for >= Some(times::ELECTION_WAIT_TIMEOUT) {
            return Some(RestartCause::OutdatedAddress);
        }

        let cut_off = view.cut_off();
        let cut_off_for = self.cut_off.track(cut_off.is_some(), now);
        let unhealthy_for = self.unhealthy.track(view.local_dkron.as_ref().is_some_and(|dkron| dkron.unhealthy), now);
        if view.name_conflict().is_some() {
            return None;
        }

        // A server that its peers do not see in Serf restarts dkron after `UNSEEN_TIMEOUT`. It waits longer in
        // two cases: its Raft still follows a leader, or it is the server in whose Serf member list the peers look for
        // themselves (the leader, or else the serving server with the lowest ordinal). In both cases the fault may lie
        // with the peers, so they get time to fix it by restarting first.
        let has_raft_leader = view.raft.as_ref().is_some_and(|raft| raft.has_raft_leader);
        let timeout = match cut_off {
            Some(RestartCause::NotFollowing) if restarts.rejoin_attempts > 0 => times::STILL_NOT_FOLLOWING_TIMEOUT,
            Some(RestartCause::NotFollowing) => times::NOT_FOLLOWING_TIMEOUT,
            _ if has_raft_leader || view.is_reference_server() => times::LONG_UNSEEN_TIMEOUT,
            _ => times::UNSEEN_TIMEOUT,
        };
        if cut_off_for >= Some(timeout) {
            cut_off
        } else if unhealthy_for >= Some(times::UNHEALTHY_TIMEOUT) {
            Some(RestartCause::Unhealthy)
        } else if view.marker.has_merged_snapshot && view.local_knows_leader() && view.keeps_quorum_during_restart() {
            Some(RestartCause::MergedSnapshot)
        } else {
            None
        }
    }

    /// Returns `cause` once it is this server's turn to restart dkron for it.
    ///
    /// A restart takes a voter away for a while, so it is only allowed if the quorum survives, and on one server at a
    /// time. A server announces its restart to the peers first, so that two servers that decide to restart at the same
    /// moment notice each other. The faults that only matter without a leader need no such coordination.
    fn coordinate_restart(
        &mut self,
        cause: Option<RestartCause>,
        view: &ClusterView,
        restarts: &Restarts,
    ) -> Option<RestartCause> {
        if matches!(cause, Some(RestartCause::EmptyRaft | RestartCause::OutdatedAddress)) {
            return cause;
        }
        let now = view.now.at;
        let cause = cause.filter(|cause| restarts.allows(*cause, now));

        // A server that no peer sees in Serf is assumed to contribute nothing to the quorum, so its restart cannot
        // break the quorum. One that does not follow the leader has checked the leader's configuration, because its own
        // may be outdated.
        let keeps_quorum = cause == Some(RestartCause::NotFollowing)
            || !view.is_seen_by_any_peer()
            || view.keeps_quorum_during_restart();
        let is_safe = keeps_quorum && !view.is_peer_restart_ahead();
        let announced_for = self.restart_announced.track(cause.is_some() && is_safe, now);
        cause.filter(|_| announced_for >= Some(times::PROPAGATION_DELAY))
    }
}
