//! The graceful shutdown of a server after SIGTERM.
//!
//! The server keeps running until the cluster can spare it (see `quorum`) and no job run needs it any more (see
//! `drain`). It then leaves the cluster, and dkron gets SIGTERM. If no server will remain, `full_stop` takes
//! over instead.
//!
//! Usually the leader removes the server from Raft after the server has left Serf. With two voters the leader could not
//! commit that change alone, so the server asks to be removed before it leaves, as it always does with dkron 3. The
//! leader can undo such an early removal, because it periodically re-adds every server that is alive in Serf. The
//! second sequence of steps below deals with that race:
//!
//! ```text
//! WaitUntilSafe -> Leave -> Terminate
//!
//! WaitUntilSafe -> RemoveFromRaft -> AwaitReconcile -> RemoveFromRaft -> Leave -> VerifyRemoval -> Terminate
//!       ^                                                                              |
//!       +---------------------------------- Restart <--------- re-added ---------------+
//! ```

use std::net::SocketAddr;
use std::time::Duration;

use super::action::{Action, DiskPreparation, Launch};
use super::cluster_view::ClusterView;
use super::full_stop::FullStop;
use super::input::{DispatchedRun, RaftConfiguration, Storage};
use super::liveness::Life;
use super::quorum::LeaveImpact;
use super::reason::{Reason, StartMode};
use super::supervise::DkronProcess;
use super::{Stage, StateMachine, times};
use crate::common::moment::{ConditionTimer, Moment};
use crate::common::protocol::state::{Phase, contains_server};
use crate::wrapper::model::{RequestResult, SIGTERM_EXIT_CODE};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ShutdownStep {
    /// Keep running until the cluster can spare this server, and no job run needs it.
    #[default]
    WaitUntilSafe,
    /// Wait for the leader to remove this server from the Raft configuration.
    RemoveFromRaft,
    /// After this server's first removal from Raft, wait until the leader re-adds it, as the leader does whenever it
    /// reconciles Raft with Serf. A second removal right after that gives this server the most time to leave Serf
    /// before the leader reconciles again.
    AwaitReconcile,
    /// Wait for `/v1/leave` to return.
    Leave,
    /// Read the leader's Raft configuration once, to check that the leader did not re-add this server while it was
    /// leaving Serf.
    VerifyRemoval,
    /// Wait for dkron to exit, and start it again, because the leader re-added this server and may need its vote.
    Restart,
    /// Wait for dkron to exit, and then exit the wrapper.
    Terminate,
}

/// The progress of a graceful shutdown.
#[derive(Debug, Default)]
pub struct Shutdown {
    /// When the wrapper received SIGTERM.
    pub since: Moment,
    step: ShutdownStep,
    step_started: Moment,
    /// This server is not in the leader's Raft configuration: it has been removed, or was never added.
    is_out_of_raft: bool,
    /// The leader has re-added this server to Raft after its first removal. After the next removal, this server
    /// therefore leaves Serf at once.
    has_seen_reconcile: bool,
    /// The leader re-added this server to Raft while it was leaving, so dkron is restarted to repeat the shutdown.
    was_readded: bool,
    /// The leader's address when this server decided to leave the cluster. It is saved because dkron no longer knows
    /// the leader once it has left.
    leader_address: Option<SocketAddr>,
    /// dkron gets SIGTERM at this moment even if it has not finished leaving the cluster.
    leave_deadline: Moment,
    /// Since when there has been no leader.
    leaderless: ConditionTimer,
    /// Since when this server has only been [blocking a new cluster](ClusterView::blocks_bootstrap).
    blocking: ConditionTimer,
    /// Since when dkron's API has not answered.
    api_unreachable: ConditionTimer,
    /// When this server last asked a leader to send it no more runs.
    refused_runs_at: Option<Moment>,
    /// The progress of a shutdown in which no server keeps running. `None` until it is clear that this is such a
    /// shutdown.
    pub full_stop: Option<FullStop>,
}

impl Shutdown {
    /// Whether this server, despite SIGTERM, still takes part in the cluster as usual, because it has not begun to
    /// leave.
    pub fn is_still_participating(&self) -> bool {
        self.step == ShutdownStep::WaitUntilSafe && self.full_stop.as_ref().is_none_or(|full_stop| !full_stop.has_led)
    }
}

impl StateMachine {
    /// The grace period of the pod's deletion if that is known, and otherwise that of its spec.
    pub fn grace_period(&self) -> Duration {
        self.view.grace_period()
    }

    /// Handles SIGTERM. Further signals are ignored.
    pub(super) fn begin_shutdown(&mut self) {
        let now = self.view.now.at;
        match self.stage {
            Stage::Stopping(_) | Stage::Exited => {}
            Stage::Waiting(_) => {
                self.set_reason(Reason::Stopping);
                self.exit(SIGTERM_EXIT_CODE);
            }
            Stage::Running => {
                self.set_reason(Reason::Stopping);
                // If dkron has already been signalled for a restart, it cannot take part in a graceful shutdown, so
                // just wait for it to exit.
                let step = if self.dkron.life == Life::Running {
                    ShutdownStep::WaitUntilSafe
                } else {
                    ShutdownStep::Terminate
                };
                self.stage = Stage::Stopping(Shutdown { since: now, step_started: now, step, ..Shutdown::default() });
                self.actions.push(Action::PollNow);
            }
        }
    }

    /// Does the periodic work of the current `ShutdownStep`, and enforces that step's timeout.
    pub(super) fn advance_shutdown(&mut self) {
        let Stage::Stopping(shutdown) = &mut self.stage else { return };
        let view = &self.view;
        let now = view.now.at;
        let step_elapsed = now.since(shutdown.step_started);
        match shutdown.step {
            ShutdownStep::WaitUntilSafe if view.needs_initial_raft_read(shutdown.since) => {
                self.refresh_raft(times::SHUTDOWN_POLL_INTERVAL);
            }
            ShutdownStep::WaitUntilSafe => self.wait_until_safe(),
            ShutdownStep::RemoveFromRaft if step_elapsed >= times::REQUEST_TIMEOUT => {
                self.enter_step(ShutdownStep::WaitUntilSafe);
            }
            ShutdownStep::RemoveFromRaft => self.explain_wait("the leader to remove this server from Raft"),
            ShutdownStep::Terminate => self.explain_wait("dkron to finish its jobs and exit"),
            ShutdownStep::AwaitReconcile if view.is_voter() => {
                shutdown.has_seen_reconcile = true;
                self.enter_step(ShutdownStep::RemoveFromRaft);
            }
            ShutdownStep::AwaitReconcile if step_elapsed >= times::LEADER_RECONCILE_TIMEOUT => {
                self.enter_step(ShutdownStep::Leave);
            }
            ShutdownStep::AwaitReconcile => self.refresh_raft(times::SHUTDOWN_POLL_INTERVAL),
            ShutdownStep::Leave if now >= shutdown.leave_deadline => {
                self.report_unstarted_children();
                self.terminate_for_exit();
            }
            // While this server leaves the cluster as the leader, keep listing its runs, so that `on_runs_listed` can
            // postpone dkron's SIGTERM while some execute on this server.
            ShutdownStep::Leave if self.dkron.dispatches.is_leading => self.poll_runs(times::RUNS_POLL_INTERVAL),
            // Until dkron exits, it drops the result of any run that it dispatched. So skip the end of its leave.
            ShutdownStep::Leave if self.dkron.dispatches.may_have_runs() && view.has_gossiped_leave() => {
                self.on_leave_returned(true);
            }
            ShutdownStep::VerifyRemoval if step_elapsed >= times::REMOVAL_TIMEOUT => self.terminate_for_exit(),
            _ => {}
        }
    }

    /// Moves to `step`, and sends the request that the step waits for.
    fn enter_step(&mut self, step: ShutdownStep) {
        let Stage::Stopping(shutdown) = &mut self.stage else { return };
        let now = self.view.now.at;
        shutdown.step = step;
        shutdown.step_started = now;
        match step {
            ShutdownStep::Leave => {
                shutdown.leave_deadline = now + times::REQUEST_TIMEOUT;
                self.set_reason(Reason::Leaving);
                self.actions.push(Action::Leave);
            }
            ShutdownStep::RemoveFromRaft => match self.view.leader_address() {
                Some(address) => {
                    self.actions.push(Action::RemovePeer { leader: address, id: self.view.local.node.clone() });
                }
                None => self.enter_step(ShutdownStep::WaitUntilSafe),
            },
            ShutdownStep::VerifyRemoval => match shutdown.leader_address {
                Some(address) => self.actions.push(Action::ListRaft(address)),
                None => self.terminate_for_exit(),
            },
            ShutdownStep::WaitUntilSafe
            | ShutdownStep::AwaitReconcile
            | ShutdownStep::Restart
            | ShutdownStep::Terminate => {}
        }
    }

    /// How long this server may wait for the cluster's quorum or for job runs, counted from when it began to stop or to
    /// restart dkron. The rest of the grace period is reserved for leaving the cluster.
    pub(super) fn wait_limit(&self) -> Duration {
        let grace_period = self.view.grace_period();
        let limit = grace_period.saturating_sub(times::SHUTDOWN_RESERVE).max(grace_period / 2);
        match &self.stage {
            Stage::Stopping(shutdown) if self.view.was_not_deleted_at(shutdown.since) => {
                limit.min(times::UNKNOWN_DEADLINE_WAIT)
            }
            _ => limit,
        }
    }

    /// Stops dkron without leaving the cluster, because the time is up.
    fn force_stop(&mut self) {
        self.report_unstarted_children();
        self.terminate_without_leave(Reason::StopForced);
    }

    /// Reports `reason` and sends SIGTERM to dkron, skipping the steps that would take this server out of Raft.
    pub(super) fn terminate_without_leave(&mut self, reason: Reason) {
        self.set_reason(reason);
        self.terminate_for_exit();
    }

    /// Sends SIGTERM to dkron. The wrapper exits when dkron does.
    fn terminate_for_exit(&mut self) {
        self.enter_step(ShutdownStep::Terminate);
        self.terminate_dkron();
    }

    /// Once enough is known about the peers, chooses how this server stops: together with all other servers (see
    /// `full_stop`), by force without leaving the cluster, or by leaving the cluster in an orderly way.
    fn wait_until_safe(&mut self) {
        let Stage::Stopping(shutdown) = &mut self.stage else { return };
        let view = &self.view;
        let now = view.now.at;
        let elapsed = now.since(shutdown.since);
        let leaderless_for = shutdown.leaderless.track(view.leader().is_none(), now);
        let peers_are_current = view.has_polled_all_since_sigterm(shutdown.since);
        // Wait briefly for the sidecar to report the StatefulSet's state in `desired.json` again. Only a report from
        // after SIGTERM shows whether this pod is being restarted or removed by a scale-down.
        let desired_wait_is_over =
            view.has_desired_newer_than(shutdown.since) || elapsed >= times::DESIRED_STATE_TIMEOUT;
        let is_deadlocked = shutdown.blocking.track(view.blocks_bootstrap(), now) >= Some(times::DEADLOCK_TIMEOUT);
        if is_deadlocked || (peers_are_current && view.is_full_stop(desired_wait_is_over, leaderless_for)) {
            shutdown.full_stop.get_or_insert_with(|| FullStop::new(now));
        }

        let out_of_time = elapsed + times::EXIT_RESERVE >= view.grace_period();
        if shutdown.full_stop.is_some() {
            return self.advance_full_stop(out_of_time);
        }
        if out_of_time {
            return self.force_stop();
        }
        if let Some(unreachable_for) = shutdown.api_unreachable.track(view.local_dkron.is_none(), now) {
            // While dkron's API does not answer, give dkron time to start or to recover before stopping it. It needs
            // its API to leave the cluster, and if it exits without leaving, Serf keeps its node name reserved.
            if unreachable_for >= times::STARTUP_TIMEOUT {
                self.terminate_without_leave(Reason::CannotLeave);
            }
            return self.explain_wait("dkron's API");
        }

        let is_due = shutdown.refused_runs_at.is_none_or(|at| now.since(at) >= times::PROPAGATION_DELAY);
        if let Some(leader) = view.leader_that_sends_runs().filter(|_| is_due && view.local.has_other_containers) {
            shutdown.refused_runs_at = Some(now);
            self.actions.push(Action::RefuseRuns(leader));
        }
        self.retry_lost_election();
        self.poll_runs(times::RUNS_POLL_INTERVAL);
        // If a peer is unreachable or has no wrapper, wait for the sidecar's next report (`desired.json`) before
        // leaving, because only Kubernetes can tell whether that peer is stopping too.
        let all_wrappers_answer = self.view.peers().all(|peer| peer.state().is_some());
        if peers_are_current && (desired_wait_is_over || all_wrappers_answer) {
            self.leave_if_safe(elapsed);
        } else {
            self.explain_wait("answers from the other servers");
        }
    }

    /// Begins to leave once the cluster can spare this server, and `drain` has transferred leadership and waited for
    /// the job runs that need this server.
    ///
    /// `elapsed` is the time since SIGTERM. The quorum is checked on every call, because a drain can take minutes.
    fn leave_if_safe(&mut self, elapsed: Duration) {
        let Stage::Stopping(shutdown) = &self.stage else { return };
        let impact = self.view.leave_impact(shutdown.was_readded);
        match impact {
            LeaveImpact::Unknown => {
                self.explain_wait("the Raft configuration");
                return self.refresh_raft(times::RAFT_POLL_INTERVAL);
            }
            LeaveImpact::BreaksQuorum { .. } if elapsed >= self.wait_limit() => return self.force_stop(),
            LeaveImpact::BreaksQuorum { remaining, required } => {
                // Do not report at once that the shutdown is delayed to preserve quorum (DKHA-304), because a peer that
                // has just restarted will count towards the quorum in a moment.
                if elapsed >= times::PROPAGATION_DELAY {
                    self.set_reason(Reason::WaitingForQuorum { remaining, required });
                }
                // If Raft still lists a server that a scale-down has deleted, remove it. That can lower the quorum
                // enough for this server to leave.
                self.remove_surplus_server();
                return self.refresh_raft(times::RAFT_POLL_INTERVAL);
            }
            // The servers that return stop together, and so stay voters, once the others have left.
            _ if self.view.is_local_desired()
                && self.view.are_all_peers_stopping()
                && self.view.has_serving_surplus_peer() =>
            {
                return self.explain_wait("the servers that are scaled away to leave");
            }
            LeaveImpact::SafeAfterRemoval | LeaveImpact::Safe => {}
        }
        if !self.drain(elapsed) {
            return self.explain_wait("a pause between job runs");
        }

        let Stage::Stopping(shutdown) = &mut self.stage else { return };
        let view = &self.view;
        // Read the Raft configuration again right before the final decision to leave, because the leader can change it
        // at any moment.
        if view.raft.as_ref().is_none_or(|raft| view.now.at.since(raft.read_at) > times::SHUTDOWN_POLL_INTERVAL) {
            return self.refresh_raft(times::SHUTDOWN_POLL_INTERVAL);
        }
        shutdown.is_out_of_raft = !view.is_voter();
        shutdown.has_seen_reconcile = false;
        shutdown.was_readded = false;
        shutdown.leader_address = view.leader_address();
        // In two cases this server leaves without first asking to be removed from Raft. One is a leader whose dkron
        // version uses other gRPC service names, which cannot be asked. The other is that this server is the leader,
        // because removing itself can leave the cluster unable to elect another one.
        let can_request_removal = !view.is_leader_incompatible() && !view.is_leader();
        if view.is_leader() {
            self.log(Reason::TransferFailed);
        }
        if impact == LeaveImpact::SafeAfterRemoval && can_request_removal {
            self.enter_step(ShutdownStep::RemoveFromRaft);
        } else {
            self.enter_step(ShutdownStep::Leave);
        }
    }

    /// Handles the list of the runs that this server has dispatched.
    pub(super) fn on_runs_listed(&mut self, runs: RequestResult<Vec<DispatchedRun>>) {
        // Postpone SIGTERM while job runs may execute on this server. A dkron that leaves as the leader keeps Raft
        // running until its runs end. SIGTERM would stop Raft early, and dkron would still wait for its local runs, but
        // drop their results.
        let may_have_local_runs = !runs.as_ref().is_ok_and(|runs| runs.iter().all(|run| !run.is_local));
        if let Stage::Stopping(shutdown) = &mut self.stage
            && may_have_local_runs
        {
            let latest_allowed = shutdown.since + self.view.grace_period().saturating_sub(times::EXIT_RESERVE);
            let extended = latest_allowed.min(self.view.now.at + times::IDLE_LEAVE_TIMEOUT);
            shutdown.leave_deadline = shutdown.leave_deadline.max(extended);
        }
        self.dkron.dispatches.record_runs(runs, self.view.now.at);
    }

    /// Handles the leader's response to the request to remove this server from Raft.
    pub(super) fn on_removed_during_shutdown(&mut self, succeeded: bool) {
        let Stage::Stopping(shutdown) = &mut self.stage else { return };
        if shutdown.step != ShutdownStep::RemoveFromRaft {
            return;
        }
        if !succeeded {
            return self.enter_step(ShutdownStep::WaitUntilSafe);
        }
        shutdown.is_out_of_raft = true;
        let next_step = if shutdown.has_seen_reconcile { ShutdownStep::Leave } else { ShutdownStep::AwaitReconcile };
        self.enter_step(next_step);
    }

    /// Handles the response of `/v1/leave`.
    pub(super) fn on_leave_returned(&mut self, succeeded: bool) {
        let Stage::Stopping(shutdown) = &mut self.stage else { return };
        let full_stop_request = shutdown.full_stop.as_ref().and_then(|full_stop| full_stop.leave_requested);
        let requested = full_stop_request.unwrap_or(shutdown.step_started);
        // Ignore a failure that is probably a timeout. The `/v1/leave` request times out while a leader waits for long
        // job runs, but dkron goes on leaving.
        if !succeeded && self.view.now.at.since(requested) >= times::REQUEST_TIMEOUT {
            return;
        }
        if let Some(full_stop) = &mut shutdown.full_stop {
            full_stop.leave_finished = true;
        } else if shutdown.step == ShutdownStep::Leave {
            if shutdown.is_out_of_raft {
                self.enter_step(ShutdownStep::VerifyRemoval);
            } else {
                self.terminate_for_exit();
            }
        }
    }

    /// Whether the shutdown is checking that the leader has not re-added this server to Raft. If so, the next Raft
    /// configuration that arrives goes to [`Self::finish_removal_check`].
    pub(super) fn is_verifying_removal(&self) -> bool {
        matches!(&self.stage, Stage::Stopping(shutdown) if shutdown.step == ShutdownStep::VerifyRemoval)
    }

    /// Handles the leader's Raft configuration, read after this server has left the cluster. If it lists this server
    /// again, the shutdown is repeated with a new dkron process. If it does not, or could not be read, dkron is stopped
    /// for good.
    pub(super) fn finish_removal_check(&mut self, response: &RequestResult<RaftConfiguration>) {
        let Stage::Stopping(shutdown) = &mut self.stage else { return };
        shutdown.was_readded =
            response.as_ref().is_ok_and(|raft| contains_server(&raft.servers, &self.view.local.node));
        if shutdown.was_readded {
            self.set_reason(Reason::ReaddedWhileLeaving);
            self.enter_step(ShutdownStep::Restart);
            self.terminate_dkron();
        } else {
            self.terminate_for_exit();
        }
    }

    /// Exits the wrapper with dkron's exit code, unless dkron was stopped in order to repeat the shutdown.
    pub(super) fn on_dkron_exited_during_shutdown(&mut self, code: u8) {
        if !matches!(&self.stage, Stage::Stopping(shutdown) if shutdown.step == ShutdownStep::Restart) {
            return self.exit(code);
        }
        self.dkron = DkronProcess::new(self.view.now.at, StartMode::Elect);
        self.actions.push(Action::Start(Launch {
            join: self.view.join_addresses(),
            bootstrap_expect: None,
            disk: DiskPreparation::Keep,
        }));
        self.enter_step(ShutdownStep::WaitUntilSafe);
    }
}

impl ClusterView {
    /// Whether a shutdown that has just begun should read the Raft configuration before it decides anything.
    ///
    /// A server may have joined, or a leader may have been elected, since the configuration was last read. The marker
    /// file (`dkron-ha.json`) must name the other members, in case this server is later started alone.
    fn needs_initial_raft_read(&self, sigterm_at: Moment) -> bool {
        let is_outdated = self.raft.is_none() || (self.local_knows_leader() && !self.is_voter());
        is_outdated && self.local_dkron.is_some() && self.now.at.since(sigterm_at) < times::PROPAGATION_DELAY
    }

    /// Whether every peer has been polled late enough to show whether it received SIGTERM too, and the answers are recent.
    ///
    /// Pods that are deleted together get the signal at slightly different times, so the poll that begins right after
    /// SIGTERM is too early.
    fn has_polled_all_since_sigterm(&self, sigterm_at: Moment) -> bool {
        let now = self.now.at;
        self.peers().all(|peer| {
            let Some(polled_at) = peer.polled_at else { return false };
            // Nothing relies on a peer that does not answer, and its polls are the slow ones.
            let is_recent = !peer.is_reachable() || now.since(peer.poll_ended_at) < times::PROPAGATION_DELAY;
            let is_late_enough = polled_at >= sigterm_at + times::FAST_POLL_INTERVAL
                || (polled_at >= sigterm_at && now.since(sigterm_at) >= times::PROPAGATION_DELAY);
            is_recent && is_late_enough
        })
    }

    fn are_all_peers_stopping(&self) -> bool {
        // A peer that has announced a restart of its dkron to fix a fault does not count as stopping. Its pod is not
        // terminating, and it will be back shortly. A peer with this server's node name can never take over.
        self.peers()
            .filter(|peer| !self.is_namesake(peer))
            .all(|peer| self.is_stopping(peer) && peer.phase() != Some(Phase::AboutToRestart))
    }

    fn has_serving_surplus_peer(&self) -> bool {
        self.serving_peers().any(|peer| !self.is_desired(&peer.name.pod))
    }

    /// Whether there is no working cluster to preserve, so that this server should stop without being removed from the
    /// Raft configuration.
    ///
    /// That is always so if the StatefulSet is scaled to zero or is being deleted. Otherwise this server must be one
    /// that Kubernetes will recreate, and either all peers are stopping too, or there is no leader and this server's
    /// disk will survive.
    fn is_full_stop(&self, desired_wait_is_over: bool, leaderless_for: Option<Duration>) -> bool {
        if self.is_no_server_desired() {
            return true;
        }
        let will_be_recreated = desired_wait_is_over && self.is_local_desired();
        let election_is_hopeless =
            leaderless_for.is_some_and(|elapsed| !self.has_serving_peer() || elapsed >= times::ELECTION_WAIT_TIMEOUT);
        let keeps_disk = self.local.storage == Storage::Persistent;
        // A server that is being scaled away needs this one's vote to leave Raft. If it stayed a voter, the smaller
        // StatefulSet could lack a quorum.
        let is_shrinking = !election_is_hopeless && self.has_serving_surplus_peer();
        will_be_recreated && ((self.are_all_peers_stopping() && !is_shrinking) || (election_is_hopeless && keeps_disk))
    }
}
