//! The graceful shutdown of a server after SIGTERM.
//!
//! The server keeps running until the cluster can spare it (see `quorum`) and its job runs are safe (see `drain`). It
//! then leaves the cluster, and dkron gets SIGTERM. If no server will remain, `full_stop` takes over instead.
//!
//! Usually the leader removes the server from Raft after the leave. With two voters it could not commit that change,
//! so the server has itself removed first, as it always does with dkron 3. That races with the leader, which
//! periodically re-adds every server that is alive in Serf. The second path below deals with that race:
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

use super::action::{Action, DiskPreparation, Launch, SIGTERM_EXIT_CODE};
use super::cluster_view::ClusterView;
use super::full_stop::FullStop;
use super::input::{Outcome, RaftConfiguration, RunCounts, Storage};
use super::quorum::LeaveImpact;
use super::reason::{Reason, StartMode};
use super::supervise::DkronProcess;
use super::{Stage, StateMachine, times};
use crate::common::moment::{ConditionTimer, Moment};
use crate::common::protocol::state::{Phase, contains_server};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ShutdownStep {
    /// Keep running until the cluster can spare this server, and the runs that it dispatched have ended.
    #[default]
    WaitUntilSafe,
    /// Wait for the leader to remove this server from the Raft configuration.
    RemoveFromRaft,
    /// After the first removal from Raft, wait until the leader re-adds this server, as it does whenever it reconciles
    /// Raft with Serf. A second removal right after that leaves the most time to leave Serf before the leader
    /// reconciles again.
    AwaitReconcile,
    /// Wait for `/v1/leave` to return.
    Leave,
    /// Read the leader's configuration once, to check that it did not re-add this server during the leave.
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
    /// This server is not in the leader's configuration: it has been removed, or was never added.
    is_out_of_raft: bool,
    /// The leader re-added this server after the first removal, so the next removal is the final one.
    has_seen_reconcile: bool,
    /// The leader re-added this server while it was leaving, and dkron is restarted because of that.
    was_readded: bool,
    /// The leader's address when this server decided to leave. After the leave, dkron no longer knows the leader.
    leader_address: Option<SocketAddr>,
    /// dkron gets SIGTERM at this moment even if its leave has not finished.
    leave_deadline: Moment,
    /// Since when there has been no leader.
    leaderless: ConditionTimer,
    /// Since when dkron's API has not answered.
    api_unreachable: ConditionTimer,
    /// Set once it is clear that no server will remain.
    pub full_stop: Option<FullStop>,
}

impl Shutdown {
    /// Whether the server still takes part in the cluster as usual.
    pub fn is_still_participating(&self) -> bool {
        self.step == ShutdownStep::WaitUntilSafe
            && self.full_stop.as_ref().is_none_or(|full_stop| full_stop.leave_requested.is_none())
    }
}

impl StateMachine {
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
                let step =
                    if self.signalled_at.is_some() { ShutdownStep::Terminate } else { ShutdownStep::WaitUntilSafe };
                self.stage = Stage::Stopping(Shutdown { since: now, step_started: now, step, ..Shutdown::default() });
                self.actions.push(Action::PollNow);
            }
        }
    }

    /// Does the periodic work of the current step, and enforces its timeout.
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
            ShutdownStep::AwaitReconcile if view.is_voter() => {
                shutdown.has_seen_reconcile = true;
                self.enter_step(ShutdownStep::RemoveFromRaft);
            }
            ShutdownStep::AwaitReconcile if step_elapsed >= times::LEADER_RECONCILE_TIMEOUT => {
                self.enter_step(ShutdownStep::Leave);
            }
            ShutdownStep::AwaitReconcile => self.refresh_raft(times::SHUTDOWN_POLL_INTERVAL),
            ShutdownStep::Leave if now >= shutdown.leave_deadline => self.terminate_for_exit(),
            // While this server leaves as the leader, keep polling `/v1/busy`, so that `on_runs_counted` can extend the
            // leave's deadline while job runs execute here.
            ShutdownStep::Leave if self.dkron.dispatches.is_leading => drop(self.poll_runs()),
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

    /// Once enough is known about the peers, chooses how to stop: as part of a full stop in which no server remains, by
    /// force without leaving the cluster, or with an orderly leave.
    fn wait_until_safe(&mut self) {
        let Stage::Stopping(shutdown) = &mut self.stage else { return };
        let view = &self.view;
        let now = view.now.at;
        let elapsed = now.since(shutdown.since);
        let leaderless_for = shutdown.leaderless.track(view.leader().is_none(), now);
        let peers_are_current = view.has_polled_all_since_sigterm(shutdown.since);
        // Only a `desired.json` from after SIGTERM shows whether this is a restart or a scale-down.
        let desired_wait_is_over =
            view.has_desired_newer_than(shutdown.since) || elapsed >= times::DESIRED_STATE_TIMEOUT;
        if peers_are_current && view.is_full_stop(desired_wait_is_over, leaderless_for) {
            shutdown.full_stop.get_or_insert_with(|| FullStop::new(now));
        }

        let out_of_time = elapsed + times::EXIT_RESERVE >= view.grace_period();
        if shutdown.full_stop.is_some() {
            return self.advance_full_stop(out_of_time);
        }
        if out_of_time {
            return self.terminate_without_leave(Reason::StopForced);
        }
        if let Some(unreachable_for) = shutdown.api_unreachable.track(view.local_dkron.is_none(), now) {
            // While dkron's API does not answer, give dkron time to start or to recover. If it exits without leaving
            // the cluster, Serf keeps its node name reserved.
            if unreachable_for >= times::STARTUP_TIMEOUT {
                self.terminate_without_leave(Reason::CannotLeave);
            }
            return;
        }

        self.retry_lost_election();
        // If a peer is unreachable or has no wrapper, wait for `desired.json`, because only Kubernetes can tell whether
        // that peer is stopping too.
        let all_wrappers_answer = self.view.peers().all(|peer| peer.state().is_some());
        if peers_are_current && (desired_wait_is_over || all_wrappers_answer) {
            self.leave_if_safe(elapsed);
        }
    }

    /// Begins to leave once the cluster can spare this server, and `drain` has transferred leadership and waited for
    /// the job runs that this server dispatched.
    ///
    /// `elapsed` is the time since SIGTERM. The quorum is checked on every call, because a drain can take minutes.
    fn leave_if_safe(&mut self, elapsed: Duration) {
        let Stage::Stopping(shutdown) = &self.stage else { return };
        let impact = self.view.leave_impact(shutdown.was_readded);
        match impact {
            LeaveImpact::Unknown => return self.refresh_raft(times::RAFT_POLL_INTERVAL),
            LeaveImpact::BreaksQuorum { .. } if elapsed >= self.view.shutdown_wait_limit() => {
                return self.terminate_without_leave(Reason::StopForced);
            }
            LeaveImpact::BreaksQuorum { remaining, required } => {
                // The wait for quorum (DKHA-304) is not reported at once, because a peer that has just restarted will
                // count towards the quorum in a moment.
                if elapsed >= times::PROPAGATION_DELAY {
                    self.set_reason(Reason::WaitingForQuorum { remaining, required });
                }
                // Removing a server that was scaled away can lower the quorum enough for this one to leave.
                self.remove_surplus_server();
                return self.refresh_raft(times::RAFT_POLL_INTERVAL);
            }
            LeaveImpact::SafeAfterRemoval | LeaveImpact::Safe => {}
        }
        if !self.drain(elapsed) {
            return;
        }

        let Stage::Stopping(shutdown) = &mut self.stage else { return };
        let view = &self.view;
        // The leader can change the configuration at any moment, so the final decision needs a brand-new reading.
        if view.raft.as_ref().is_none_or(|raft| view.now.at.since(raft.read_at) > times::SHUTDOWN_POLL_INTERVAL) {
            return self.refresh_raft(times::SHUTDOWN_POLL_INTERVAL);
        }
        shutdown.is_out_of_raft = !view.is_voter();
        shutdown.has_seen_reconcile = false;
        shutdown.was_readded = false;
        shutdown.leader_address = view.leader_address();
        // Skip the removal from Raft in two cases. A leader with other gRPC service names cannot be asked for it. And
        // if this server is the leader, removing itself can leave the cluster unable to elect another one.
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

    /// Handles the response of `/v1/busy`.
    pub(super) fn on_runs_counted(&mut self, runs: Outcome<RunCounts>) {
        // Postpone SIGTERM while job runs may execute on this server. A dkron that leaves as the leader keeps Raft
        // running until its runs end. SIGTERM would stop Raft early, and dkron would still wait for its local runs, but
        // drop their results.
        let may_have_local_runs = !runs.as_ref().is_ok_and(|runs| runs.local == 0);
        if let Stage::Stopping(shutdown) = &mut self.stage
            && may_have_local_runs
        {
            let latest_allowed = shutdown.since + self.view.grace_period().saturating_sub(times::EXIT_RESERVE);
            let extended = latest_allowed.min(self.view.now.at + times::IDLE_LEAVE_TIMEOUT);
            shutdown.leave_deadline = shutdown.leave_deadline.max(extended);
        }
        self.dkron.dispatches.record_runs(runs);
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

    /// Whether the next Raft configuration that arrives is for [`Self::finish_removal_check`].
    pub(super) fn is_verifying_removal(&self) -> bool {
        matches!(&self.stage, Stage::Stopping(shutdown) if shutdown.step == ShutdownStep::VerifyRemoval)
    }

    /// Repeats the shutdown with a new dkron process if the leader lists this server again. If the leader does not, or
    /// its configuration could not be read, dkron is stopped for good.
    pub(super) fn finish_removal_check(&mut self, response: &Outcome<RaftConfiguration>) {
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
    /// A server may have joined, or a leader may have been elected, since the last reading. If this server later comes
    /// back alone, its marker file must name the other members and record whether its log has every committed entry.
    fn needs_initial_raft_read(&self, sigterm_at: Moment) -> bool {
        let is_outdated = !self.members_confirmed || (self.local_knows_leader() && !self.is_voter());
        is_outdated && self.local_dkron.is_some() && self.now.at.since(sigterm_at) < times::PROPAGATION_DELAY
    }

    /// Whether every peer has been polled recently, and late enough to show whether it received SIGTERM too.
    ///
    /// Pods that are deleted together get the signal at slightly different times, so the poll that begins right after
    /// SIGTERM is too early.
    fn has_polled_all_since_sigterm(&self, sigterm_at: Moment) -> bool {
        let now = self.now.at;
        self.peers().all(|peer| {
            let Some(polled_at) = peer.polled_at else { return false };
            let is_recent = now.since(polled_at) < times::PROPAGATION_DELAY;
            let is_late_enough = polled_at >= sigterm_at + times::FAST_POLL_INTERVAL
                || now.since(sigterm_at) >= times::PROPAGATION_DELAY;
            is_recent && is_late_enough
        })
    }

    /// Whether there is no working cluster to preserve, so that this server should stop and remain a voter.
    ///
    /// That is always so if the StatefulSet is scaled to zero or is being deleted. Otherwise this server must be one
    /// that Kubernetes will recreate, and either all peers are stopping too, or there is no leader and this server's
    /// disk will survive.
    fn is_full_stop(&self, desired_wait_is_over: bool, leaderless_for: Option<Duration>) -> bool {
        if self.is_no_server_desired() {
            return true;
        }
        let will_be_recreated = desired_wait_is_over && self.is_local_desired();
        // A peer that has announced a restart of its dkron to fix a fault does not count as stopping. Its pod is not
        // terminating, and it will be back shortly.
        let all_peers_stop =
            self.peers().all(|peer| self.is_stopping(peer) && peer.phase() != Some(Phase::AboutToRestart));
        let election_is_hopeless =
            leaderless_for.is_some_and(|elapsed| !self.has_serving_peer() || elapsed >= times::ELECTION_WAIT_TIMEOUT);
        let keeps_disk = self.local.storage == Storage::Persistent;
        will_be_recreated && (all_peers_stop || (election_is_hopeless && keeps_disk))
    }
}
