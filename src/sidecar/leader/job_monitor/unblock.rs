//! Unblocks the jobs whose last result was lost. Since 4.0.9, dkron skips every run of a job with `concurrency: forbid`
//! while one of its executions is unfinished, so a result that never arrives blocks the job.
//!
//! [`crate::job_runs::unblock`] makes the decisions, and this module makes the requests. Each round of
//! [`Unblocker::run`] does the following:
//!
//! 1. `handle_request` carries out a new `dkron-ha jobs unblock`.
//! 2. `search` looks through a new job list for unfinished executions, and adds them to the [`Watchlist`].
//! 3. `follow_up` asks whether the run behind each of those has ended. With a proof, it *closes* the execution, which
//!    means that it records it as failed.
//! 4. `change_waits` disables a job that dkron would start beside an earlier run, and enables it again afterwards.
//! 5. `report` publishes the jobs that are still blocked.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::FutureExt as _;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::events::EventType;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::coop::consume_budget;
use tokio::time::{sleep, timeout};

use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::text::list_names;
use crate::dkron::types::{Execution, Member, Work};
use crate::dkron::{DkronError, Written, grpc};
use crate::job_definitions::restore_mark::{self, Mark};
use crate::job_runs::Jobs;
use crate::job_runs::activity::Unfinished;
use crate::job_runs::overview::response::{BlockedJob, UnblockRequest};
use crate::job_runs::read_budget::Budget;
use crate::job_runs::unblock::proof::{self, EndEvidence, FollowUp, RunState};
use crate::job_runs::unblock::scan;
use crate::job_runs::unblock::waits::Change;
use crate::job_runs::unblock::watch::{Input, Policy, Step, WatchedRun};
use crate::job_runs::unblock::watchlist::{self, Candidate, Watchlist};
use crate::sidecar::leader::context::{Context, MONITORING};
use crate::sidecar::leader::job_list::LatestJobs;
use crate::sidecar::stateful_set::Snapshot;

/// The start of the output of every execution that the sidecar closes.
const CLOSED_OUTPUT: &str = "dkron-ha closed this execution because its result was lost";

pub struct Unblocker<'a> {
    context: &'a Context,
    /// Limits the share of dkron's time that is spent on listing executions.
    budget: Budget,
    watchlist: Watchlist,
    /// The last request from `dkron-ha jobs unblock` that was carried out.
    handled_request: Option<UnblockRequest>,
}

impl<'a> Unblocker<'a> {
    pub fn new(context: &'a Context, elected_by: Timestamp) -> Self {
        Self {
            context,
            budget: Budget::new(scan::BUDGET_SHARE, Timestamp::now()),
            watchlist: Watchlist::new(elected_by),
            handled_request: None,
        }
    }

    /// Runs forever, and searches each new job list. Sends what it has found to `found`.
    pub async fn run(mut self, latest_jobs: &LatestJobs, found: &watch::Sender<Unfinished>) {
        let timing = self.context.config.timing;
        let mut snapshots = self.context.snapshots.clone();
        let mut searched_list_at = Timestamp::MIN;
        let mut list_error = latest_jobs.error.subscribe();
        let mut last_search = Ok(());
        loop {
            let request_result = self.handle_request().await;
            if let Some(jobs) = latest_jobs.newer_than(searched_list_at) {
                last_search = self.search(&jobs).await;
                // After a failure, the same list is searched again.
                if last_search.is_ok() {
                    searched_list_at = jobs.read_at;
                }
            }
            // Only the first error is reported, in this order: the job list, the search, the request, and the rest.
            let list_result = list_error.borrow_and_update().clone().map_or(Ok(()), Err);
            let mut result = list_result.and(last_search.clone()).and(request_result);
            // No job may be changed on the basis of answers whose format is not understood.
            if !matches!(result, Err(DkronError::UnknownFormat { .. })) {
                result = result.and(self.follow_up().await);
                if let Some(jobs) = latest_jobs.newer_than(Timestamp::MIN) {
                    result = result.and(self.change_waits(&jobs).await);
                }
            }
            let is_idle = self.watchlist.is_empty() && result.is_ok();
            self.report(result.err(), found).await;

            let seen_request = self.request();
            let has_new_request = |snapshot: &Option<Snapshot>| {
                snapshot.as_ref().is_some_and(|snapshot| snapshot.unblock_request != seen_request)
            };
            let delay =
                if seen_request == self.handled_request { timing.unfinished_poll_interval } else { timing.retry_delay };
            // With nothing to follow or retry, only a request, a new job list or an error starts the next round.
            tokio::select! {
                () = sleep(delay), if !is_idle || seen_request != self.handled_request => {}
                () = snapshots.wait_for(has_new_request).map(drop) => {}
                () = latest_jobs.wait_for_newer(searched_list_at), if is_idle => {}
                () = list_error.wait_for(Option::is_some).map(drop), if is_idle => {}
            }
        }
    }

    /// Reads the executions of the jobs that are most likely to have an unfinished one, as far as the budget allows.
    async fn search(&mut self, jobs: &Jobs) -> Result<(), DkronError> {
        self.watchlist.begin_search(jobs);
        let mut blocks_on_lost_results = false;
        let mut dispatched = BTreeMap::<_, Vec<_>>::new();
        if watchlist::needs_dispatched(jobs) {
            blocks_on_lost_results = match &jobs.nodes {
                Some(nodes) => nodes.leader.release().blocks_on_lost_results(),
                None => self.context.dkron().own_tags().await?.release().blocks_on_lost_results(),
            };
            for execution in self.context.dkron().dispatched_executions().await? {
                dispatched.entry(execution.job_name.clone()).or_default().push(execution);
            }
        }
        let (mut queue, now) = (Vec::new(), Timestamp::now());
        for job in jobs.all().iter().filter(|job| watchlist::is_searched(job)) {
            consume_budget().await;
            let executions = dispatched.remove(&*job.name).unwrap_or_default();
            let is_blocking = job.can_be_blocked() && blocks_on_lost_results;
            queue.extend(self.watchlist.consider(job, jobs, executions, is_blocking, now));
        }
        queue.sort_by_key(Candidate::rank);
        let mut result = Ok(());
        for candidate in queue {
            let read_at = Timestamp::now();
            if !self.budget.is_available(read_at) {
                break;
            }
            let stored = self.read_executions(&candidate.job.name, candidate.job.forbids_overlap()).await;
            self.budget.charge(Timestamp::now().duration_since(read_at));
            match stored {
                Ok(runs) => self.watchlist.record_read(&candidate, jobs, &runs, read_at),
                // The other jobs are still read, and the first error is returned.
                Err(error) => result = result.and(Err(error)),
            }
        }
        let found = self.watchlist.long_runs(jobs);
        self.context.show(|status| status.long_runs = found);
        result
    }

    /// Only for a `forbid` job does it matter which executions dkron has given up.
    async fn read_executions(&self, job: &str, forbids_overlap: bool) -> Result<Vec<Execution>, DkronError> {
        let dkron = self.context.dkron();
        if forbids_overlap { dkron.executions_with_causes(job).await } else { dkron.executions_or_empty(job).await }
    }

    /// Reads the run's execution again, and returns whether the node's result is still missing.
    async fn lacks_result(&self, run: &mut WatchedRun) -> Result<bool, DkronError> {
        let stored = self.read_executions(&run.execution.job_name, run.is_blocking).await?;
        let Some(execution) = stored.into_iter().find(|execution| execution.is_same(&run.execution)) else {
            // Erasing an execution does not end its run.
            return Ok(run.is_waited_for());
        };
        run.execution = execution;
        Ok(run.execution.lacks_result())
    }

    /// Disables the jobs that have to wait for a run, and enables those that no longer have to.
    async fn change_waits(&mut self, jobs: &Jobs) -> Result<(), DkronError> {
        let mut needed = self.watchlist.jobs_to_mark(jobs, Timestamp::now());
        // A leader without dkron-ha would leave a marked job disabled for ever.
        if self.context.snapshots.borrow().as_ref().is_some_and(|snapshot| snapshot.may_get_plain_leader) {
            needed.clear();
        }
        let mut result = Ok(());
        for (job, change) in self.watchlist.waits.changes(&needed) {
            match self.change_wait(&job, change).await {
                Ok(()) => self.watchlist.waits.record_change(job, change, Timestamp::now()),
                Err(error) => result = Err(error),
            }
        }
        result
    }

    async fn change_wait(&self, job: &str, change: Change) -> Result<(), DkronError> {
        let (mark, action) = match change {
            Change::Begin => (Some(Mark::AwaitingResult), "disable"),
            Change::End => (None, "enable"),
            Change::AskAllNodes => (Some(Mark::AwaitingRun), "change"),
        };
        let failed =
            |cause: &str| DkronError::Failed(format!("failed to {action} the job {}: {cause}", list_names([job])));
        // dkron would forward the write to the next leader, whose scheduler ignores what is saved before it starts.
        self.context.confirm_leadership().await?;
        let Some(current) = self.context.dkron().job_json(job).await? else { return Ok(()) };
        let Some(changed) =
            restore_mark::set_wait(&current, mark).map_err(|_| failed("it has an unexpected format"))?
        else {
            return Ok(());
        };
        let written = self.context.dkron().write_job(changed).await.map_err(|error| failed(&error.to_string()))?;
        if written != Written::Accepted {
            return Err(failed("dkron has rejected it"));
        }
        tracing::info!(job, ?change, "changed the job's wait for an earlier run");
        if change == Change::Begin {
            let note = format!(
                "disabled {} until its earlier run has ended, because dkron would start the next one beside it",
                list_names([job])
            );
            self.context.publish_event(EventType::Normal, MONITORING, "JobWaiting", &note).await;
        }
        Ok(())
    }

    /// Checks each unfinished execution, and closes those whose run has ended.
    async fn follow_up(&mut self) -> Result<(), DkronError> {
        if self.watchlist.is_empty() {
            return Ok(());
        }
        let dispatched = self.context.dkron().dispatched_executions().await?;
        let members = self.context.dkron().members().await?;
        let mut check = Check { dispatched, members, silent: BTreeMap::new() };
        let mut unblocked = BTreeMap::<_, BTreeSet<_>>::new();
        for mut run in self.watchlist.take_runs() {
            let state = self.assess(&mut run, &mut check).await;
            let step = self.carry_out(&mut run, state).await;
            if matches!(step, Step::Close(_) | Step::ReportLost) {
                self.watchlist.record_lost(&run.execution);
            }
            if let Step::Close(proof) = step {
                unblocked.entry(proof.text()).or_default().insert(run.execution.job_name);
            } else if step == Step::Keep || (step == Step::ReportLost && run.is_blocking) {
                self.watchlist.keep(run);
            }
        }
        if !unblocked.is_empty() {
            let proofs = unblocked.keys().copied().collect::<Vec<_>>().join(", or ");
            let jobs = unblocked.values().flatten().map(String::as_str);
            self.announce_unblocked(&list_names(jobs), &format!("its run had ended ({proofs})")).await;
        }
        Ok(())
    }

    /// Makes the requests that the run's steps ask for. Returns the last step, which is `Close` only if that has succeeded.
    async fn carry_out(&self, run: &mut WatchedRun, state: RunState) -> Step {
        let mut input = Input::Assessed(state);
        loop {
            let policy =
                Policy { is_manual: self.is_manual(), blocked_delay: self.context.config.timing.blocked_delay };
            let step = run.advance(input, policy, Timestamp::now());
            input = match step {
                Step::Read => match self.lacks_result(run).await {
                    Ok(true) => Input::StillUnfinished,
                    Ok(false) => Input::Finished,
                    Err(error) => Input::ReadFailed(error.to_string()),
                },
                Step::Recheck => match self.lacks_result(run).await {
                    Ok(true) => Input::StillWithoutResult,
                    Ok(false) => Input::Finished,
                    Err(_) => Input::RecheckFailed,
                },
                Step::Close(proof) => match self.close(&run.execution, proof.text()).await {
                    Ok(()) => return step,
                    Err(error) => Input::CloseFailed(error),
                },
                Step::Keep | Step::Forget | Step::ReportLost => return step,
            };
        }
    }

    /// Gathers the evidence of whether the run has ended, and judges it.
    async fn assess(&self, run: &mut WatchedRun, check: &mut Check) -> RunState {
        let (execution, now) = (&run.execution, Timestamp::now());
        let is_dispatched = check.dispatched.iter().any(|other| other.is_same(execution));
        let member = check.members.iter().find(|member| member.name == execution.node_name);
        let mut activity = None;
        if let Some(member) = member
            && let Some(ip) = member.addr
            && proof::needs_wrapper(execution, is_dispatched, member, now)
            && !check.silent.contains_key(&member.name)
        {
            activity = self.context.run_activity(ip, &execution.job_name).await;
            if activity.is_none() {
                let is_listening = member.has_left() && self.is_listening(member).await;
                check.silent.insert(member.name.clone(), Silent { is_listening });
            }
        }
        let family = check.dispatched.iter().filter(|other| run.family.iter().any(|job| **job == other.job_name));
        let evidence = EndEvidence {
            is_shell_job: run.work == Work::Shell,
            is_dispatched,
            follow_up: FollowUp::of(execution, family, now),
            member,
            activity: activity.as_ref(),
            is_listening: check.silent.get(&execution.node_name).is_some_and(|node| node.is_listening),
            namespace: &self.context.config.namespace,
            terminations: &self.context.pods.terminations.borrow(),
        };
        let state = proof::assess(execution, &evidence);
        run.was_seen |=
            state == RunState::Running && proof::is_seen(execution, &evidence, run.next_run.dispatched_at());
        tracing::debug!(
            job = execution.job_name, execution = execution.id(), ?state, is_dispatched, follow_up = ?evidence.follow_up, ?activity,
            "assessed an unfinished execution"
        );
        state
    }

    /// Whether the node still accepts connections. This tries the port to which the servers send runs, because no
    /// network policy can close that one to them.
    async fn is_listening(&self, member: &Member) -> bool {
        let Some(address) = member.tags.rpc_address() else { return false };
        matches!(timeout(self.context.config.timing.api_timeout, TcpStream::connect(address)).await, Ok(Ok(_)))
    }

    /// Records the execution as failed, with `reason` in its output.
    async fn close(&self, execution: &Execution, reason: &str) -> Result<(), String> {
        let tags = self.context.dkron().own_tags().await.map_err(|error| error.to_string())?;
        let address = tags.rpc_address().ok_or("dkron does not report the address of its gRPC API")?;
        // dkron 4.0.9 exits if it gets the call after it has lost leadership, which a terminating leader is about to.
        if self.context.is_terminating() || !self.context.is_leader().await {
            return Err("this server is stopping or is no longer the leader".into());
        }
        let output = format!("{CLOSED_OUTPUT}: {reason}. Whether the run succeeded is unknown.");
        grpc::close_execution(address, execution, &output).await.map_err(|error| error.to_string())?;
        self.context.metrics.record_unblock();
        tracing::info!(job = execution.job_name, execution = execution.id(), reason, "closed a lost execution");
        Ok(())
    }

    /// Carries out a new request from `dkron-ha jobs unblock`.
    async fn handle_request(&mut self) -> Result<(), DkronError> {
        let request = self.request();
        if let Some(UnblockRequest { job, executions }) = request.as_ref().filter(|_| request != self.handled_request) {
            let mut requested = self.read_executions(job, true).await?;
            requested.retain(|execution| execution.lacks_result() && executions.contains(&execution.id()));
            self.watchlist.end_waits(job, executions);
            for execution in &requested {
                if let Err(cause) = self.close(execution, "an operator ran `dkron-ha jobs unblock`").await {
                    self.handled_request.clone_from(&request);
                    tracing::warn!(?job, cause, "failed to unblock the job on request");
                    return Ok(());
                }
            }
            if !requested.is_empty() {
                for execution in &requested {
                    self.watchlist.record_lost(execution);
                }
                self.watchlist.forget(job, executions);
                self.announce_unblocked(&list_names([&**job]), "an operator asked for it").await;
            }
        }
        self.handled_request = request;
        Ok(())
    }

    fn request(&self) -> Option<UnblockRequest> {
        self.context.snapshots.borrow().as_ref()?.unblock_request.clone()
    }

    /// Whether the sidecar must leave executions open. That includes the time before it has read its pod.
    fn is_manual(&self) -> bool {
        !self.context.snapshots.borrow().as_ref().is_some_and(|snapshot| snapshot.unblocks_jobs)
    }

    async fn announce_unblocked(&self, jobs: &str, reason: &str) {
        let note = format!(
            "unblocked {jobs}: an execution whose result was lost, and which prevented the next run, is now recorded \
             as failed, because {reason}; check whether that run did its work"
        );
        self.context.warn(MONITORING, "JobUnblocked", &note).await;
    }

    /// Publishes the blocked jobs in the status, and in an Event if any has not been reported recently.
    async fn report(&self, error: Option<DkronError>, found: &watch::Sender<Unfinished>) {
        let namespace = &self.context.config.namespace;
        let blocked = self.watchlist.blocked_jobs(namespace);
        let unfinished = self.watchlist.summarize(&blocked);
        self.context.show(|status| {
            status.blocked.clone_from(&blocked);
            status.awaited_runs = self.watchlist.awaited_runs();
            status.overlaps = self.watchlist.waits.recent_overlaps(Timestamp::now());
            status.running = unfinished.running.iter().cloned().collect();
            status.blocked_error = error.as_ref().map(DkronError::to_monitoring_error);
        });
        found.send_replace(unfinished);

        let key = |job: &BlockedJob| format!("{}/{}", job.job, job.started_at);
        let due: Vec<_> = blocked.iter().filter(|job| !self.context.has_warned(&key(job))).collect();
        let detail = match due[..] {
            [] => return,
            [job] => format!("{}: {}", list_names([&*job.job]), job.detail),
            _ => format!(
                "{}; run `dkron-ha status -n {namespace}` for the causes",
                list_names(due.iter().map(|job| &*job.job))
            ),
        };
        let keys: Vec<_> = due.into_iter().map(key).collect();
        let note = JobError::new(diagnostics::JOB_BLOCKED, detail).to_string();
        self.context.warn_once(&keys, MONITORING, "JobBlocked", &note).await;
    }
}

/// What one round of checks has read from dkron and the wrappers.
struct Check {
    dispatched: Vec<Execution>,
    members: Vec<Member>,
    /// The nodes whose wrapper did not answer. They are not asked again in this round.
    silent: BTreeMap<String, Silent>,
}

struct Silent {
    /// See [`EndEvidence::is_listening`].
    is_listening: bool,
}
