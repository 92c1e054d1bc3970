//! Finds the executions whose result was lost, and passes them to the audit. For a job with `concurrency: forbid`, it
//! also closes those whose run has provably ended, and reports the jobs that stay blocked. Of all the
//! unfinished executions that it sees, it reports those that [take too long](long_runs).

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Instant;

use futures_util::FutureExt as _;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::coop::consume_budget;
use tokio::time::{sleep, timeout};

use super::proof::{self, Evidence, FollowUp, Proof, Terminations, Verdict};
use super::scan::{self, Priority};
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::text::{as_argument, list_names};
use crate::dkron::types::{Execution, Job, Member};
use crate::dkron::{DkronError, grpc, if_found};
use crate::job_runs::budget::Budget;
use crate::job_runs::status::{BlockCause, BlockedJob, UnblockRequest};
use crate::job_runs::{Jobs, activity, long_runs};
use crate::sidecar::leader::context::{Context, MONITORING};
use crate::sidecar::leader::job_list::LatestJobs;
use crate::sidecar::stateful_set::Snapshot;

/// The start of the output of every execution that the sidecar closes.
const CLOSED_OUTPUT: &str = "dkron-ha closed this execution because its result was lost";

/// While a server is waiting for a run on a live member, its wrapper is asked about it only once the run is this old.
const LONG_RUN: SignedDuration = SignedDuration::from_secs(60);

/// A job's descendants beyond this number are ignored.
const MAX_DESCENDANTS: usize = 1000;

/// An unfinished execution that the sidecar follows until it is finished or closed.
struct Unfinished {
    execution: Execution,
    is_shell_job: bool,
    /// Whether dkron skips the job because of the execution. If not, it is only reported, and never closed.
    is_blocking: bool,
    /// The job and its descendants.
    family: Vec<Box<str>>,
    /// The result of the previous check.
    verdict: Verdict,
    /// Since when the execution has been neither closed nor seen running.
    stuck_since: Option<Instant>,
    /// Why the execution has not been closed.
    obstacle: Option<Obstacle>,
    /// Whether the execution has been stuck for long enough to report its job as blocked.
    is_overdue: bool,
}

struct Obstacle {
    cause: BlockCause,
    /// The error of the call that failed, if there was one.
    error: String,
}

pub struct Unblocker<'a> {
    context: &'a Context,
    terminations: &'a watch::Sender<Terminations>,
    budget: Budget,
    /// A run that was dispatched later can only lose its result together with its node.
    elected_by: Timestamp,
    /// See [`activity::Unfinished::lost`].
    lost: BTreeMap<String, BTreeSet<Timestamp>>,
    /// When each job's executions were last read.
    last_read: HashMap<Box<str>, Timestamp>,
    /// The jobs with a limit whose executions this leader has read.
    searched: HashSet<Box<str>>,
    /// The unfinished executions, by job name.
    unfinished: BTreeMap<String, Vec<Unfinished>>,
    /// The last request from `dkron-ha jobs unblock` that was carried out.
    handled_request: Option<UnblockRequest>,
}

impl<'a> Unblocker<'a> {
    pub fn new(context: &'a Context, terminations: &'a watch::Sender<Terminations>, elected_by: Timestamp) -> Self {
        Self {
            context,
            terminations,
            budget: Budget::new(scan::BUDGET_SHARE, Timestamp::now()),
            elected_by,
            lost: BTreeMap::new(),
            last_read: HashMap::new(),
            searched: HashSet::new(),
            unfinished: BTreeMap::new(),
            handled_request: None,
        }
    }

    /// Runs forever, and searches each new job list. Sends what it has found to `found`.
    pub async fn run(mut self, latest_jobs: &LatestJobs, found: &watch::Sender<activity::Unfinished>) {
        let timing = self.context.config.timing;
        let mut snapshots = self.context.snapshots.clone();
        let mut searched = Timestamp::MIN;
        let mut list_error = latest_jobs.error.subscribe();
        let mut last_search = Ok(());
        loop {
            let result = self.handle_request().await;
            if let Some(jobs) = latest_jobs.newer_than(searched) {
                last_search = self.search(&jobs).await;
                searched = if last_search.is_ok() { jobs.read_at } else { searched };
            }
            let mut result = list_error.borrow_and_update().clone().map_or(last_search.clone(), Err).and(result);
            if !matches!(result, Err(DkronError::UnknownFormat { .. })) {
                result = result.and(self.follow_up().await);
            }
            let is_idle = self.unfinished.is_empty() && result.is_ok();
            self.report(result.err(), found).await;

            let seen = self.request();
            let has_new_request = |snapshot: &Option<Snapshot>| {
                snapshot.as_ref().is_some_and(|snapshot| snapshot.unblock_request != seen)
            };
            let delay = if seen == self.handled_request { timing.unfinished_poll_interval } else { timing.retry_delay };
            tokio::select! {
                () = sleep(delay), if !is_idle || seen != self.handled_request => {}
                () = snapshots.wait_for(has_new_request).map(drop) => {}
                () = latest_jobs.wait_for_newer(searched), if is_idle => {}
                () = list_error.wait_for(Option::is_some).map(drop), if is_idle => {}
            }
        }
    }

    /// Reads the executions of the jobs that are most likely to have an unfinished one, as far as the budget allows.
    async fn search(&mut self, all_jobs: &Jobs) -> Result<(), DkronError> {
        let is_enabled = |name: &str| all_jobs.get(name).is_some_and(|job| !job.disabled);
        self.last_read.retain(|name, _| is_enabled(name));
        self.searched.retain(|name| is_enabled(name));
        self.unfinished.retain(|name, _| is_enabled(name));
        let members = all_jobs.nodes.iter().flat_map(|nodes| &nodes.local);
        let gone: BTreeSet<_> = members.filter(|member| !member.is_alive()).map(|member| &member.name).collect();
        let is_followed = |job: &Job| job.can_be_blocked() || (!job.disabled && long_runs::has_limit(job));
        let mut blocks_on_lost_results = false;
        // A job that a server is waiting for needs no search: `/v1/busy` already shows its execution.
        let mut dispatched = BTreeMap::<_, Vec<_>>::new();
        if all_jobs.all().iter().any(is_followed) || !gone.is_empty() {
            blocks_on_lost_results = match &all_jobs.nodes {
                Some(nodes) => nodes.leader.blocks_on_lost_results(),
                None => self.context.dkron().own_tags().await?.blocks_on_lost_results(),
            };
            for execution in self.context.dkron().dispatched_executions().await? {
                dispatched.entry(execution.job_name.clone()).or_default().push(execution);
            }
        }
        let mut queue = Vec::new();
        for job in all_jobs.all().iter().filter(|job| !job.disabled) {
            consume_budget().await;
            let last_read = self.last_read.get(&job.name).copied();
            let is_blocking = job.can_be_blocked() && blocks_on_lost_results;
            let mut executions = dispatched.remove(&*job.name).unwrap_or_default();
            executions.retain(|execution| is_followed(job) || gone.contains(&execution.node_name));
            let priority = self.prioritize(job, all_jobs, executions, is_blocking);
            queue.extend(priority.map(|priority| Candidate { is_blocking, priority, last_read, job }));
        }
        queue.sort_by_key(|candidate| {
            (!candidate.is_blocking, !is_followed(candidate.job), candidate.priority, candidate.last_read)
        });
        for Candidate { job, is_blocking, .. } in queue {
            let read_at = Timestamp::now();
            if !self.budget.is_available(read_at) {
                break;
            }
            let mut executions = self.read_unfinished(&job.name).await?;
            self.budget.charge(Timestamp::now().duration_since(read_at));
            self.searched.extend(long_runs::has_limit(job).then(|| job.name.clone()));
            let is_inherited = |run: &Execution| run.dispatched_at() < self.elected_by && !self.is_lost(run);
            let is_timed =
                |run: &Execution| long_runs::has_limit(job) && self.followed(job).any(|other| other.is_same(run));
            executions.retain(|run| is_blocking || is_inherited(run) || is_timed(run));
            if executions.is_empty() || (is_blocking && self.unfinished.contains_key(&*job.name)) {
                self.last_read.insert(job.name.clone(), read_at);
            }
            self.track(job, all_jobs, executions, is_blocking);
        }
        let found = long_runs::find(all_jobs, self.unfinished.values().flatten().map(|entry| &entry.execution));
        self.context.show(|status| status.long_runs = found);
        Ok(())
    }

    /// Follows the job's `dispatched` executions, and returns why its stored ones should be read, if they should.
    fn prioritize(
        &mut self,
        job: &Job,
        jobs: &Jobs,
        dispatched: Vec<Execution>,
        is_blocking: bool,
    ) -> Option<Priority> {
        let last_read = self.last_read.get(&job.name).copied();
        // A job that may overlap can be busy, and have newer results, while a run of an earlier leader hangs.
        let may_hide_a_run = long_runs::has_limit(job) && !job.can_be_blocked();
        let inherited = self.followed(job).filter(|run| may_hide_a_run && run.dispatched_at() < self.elected_by);
        let inherited: Vec<_> =
            inherited.filter(|run| !dispatched.iter().any(|busy| busy.is_same(run))).cloned().collect();
        if may_hide_a_run && (!inherited.is_empty() || !self.searched.contains(&job.name)) {
            self.track(job, jobs, [dispatched, inherited].concat(), false);
            Some(Priority::ResultMissing)
        } else if !dispatched.is_empty() {
            self.track(job, jobs, dispatched, job.can_be_blocked());
            // Once the run has left `/v1/busy`, the job is a suspect until it has a newer result.
            self.last_read.remove(&job.name);
            None
        } else if self.unfinished.contains_key(&*job.name) {
            Some(Priority::ResultMissing)
        } else if is_blocking || last_read.is_none() {
            scan::priority(job, last_read, Timestamp::now(), &jobs.zones)
        } else {
            None
        }
    }

    fn followed(&self, job: &Job) -> impl Iterator<Item = &Execution> {
        self.unfinished.get(&*job.name).into_iter().flatten().map(|entry| &entry.execution)
    }

    fn is_lost(&self, execution: &Execution) -> bool {
        self.lost.get(&execution.job_name).is_some_and(|times| times.contains(&execution.dispatched_at()))
    }

    async fn read_unfinished(&self, job: &str) -> Result<Vec<Execution>, DkronError> {
        let executions = if_found(self.context.dkron().executions(job).await)?;
        Ok(executions.into_iter().flatten().filter(|execution| execution.ended_at().is_none()).collect())
    }

    /// Replaces the job's unfinished executions, and keeps what is known about those that were already followed.
    fn track(&mut self, job: &Job, jobs: &Jobs, executions: Vec<Execution>, is_blocking: bool) {
        let mut known = self.unfinished.remove(&*job.name).unwrap_or_default();
        let is_shell_job = &*job.executor == "shell";
        let follow = |execution: Execution| match known.iter().position(|other| other.execution.is_same(&execution)) {
            Some(index) => Unfinished { is_blocking, ..known.swap_remove(index) },
            None => Unfinished {
                execution,
                is_shell_job,
                is_blocking,
                family: jobs
                    .descendants(&job.name, MAX_DESCENDANTS)
                    .into_iter()
                    .chain([job])
                    .map(|job| job.name.clone())
                    .collect(),
                verdict: Verdict::Dispatched,
                stuck_since: None,
                obstacle: None,
                is_overdue: false,
            },
        };
        if !executions.is_empty() {
            self.unfinished.insert(job.name.to_string(), executions.into_iter().map(follow).collect());
        }
    }

    /// Checks each unfinished execution, and closes those whose run has ended.
    async fn follow_up(&mut self) -> Result<(), DkronError> {
        if self.unfinished.is_empty() {
            return Ok(());
        }
        let dispatched = self.context.dkron().dispatched_executions().await?;
        let members = self.context.dkron().members().await?;
        let mut check = Check { dispatched, members, silent: BTreeMap::new() };
        let mut unblocked = Vec::new();
        for (job, entries) in std::mem::take(&mut self.unfinished) {
            let mut remaining = Vec::new();
            for mut entry in entries {
                let progress = self.advance(&mut entry, &mut check).await;
                let is_given_up = entry.is_overdue || matches!(progress, Progress::Closed | Progress::Lost);
                // A stuck notification follows a result that has been stored.
                if is_given_up
                    && !self.is_lost(&entry.execution)
                    && (progress == Progress::Closed || self.is_unfinished(&entry.execution).await == Ok(true))
                {
                    self.lost.entry(job.clone()).or_default().insert(entry.execution.dispatched_at());
                }
                match progress {
                    Progress::Open if entry.is_blocking || !entry.is_overdue => remaining.push(entry),
                    Progress::Closed => unblocked.push(job.clone()),
                    _ => {}
                }
            }
            if !remaining.is_empty() {
                self.unfinished.insert(job, remaining);
            }
        }
        unblocked.dedup();
        if !unblocked.is_empty() {
            self.announce_unblocked(&unblocked, "its run had ended").await;
        }
        Ok(())
    }

    async fn advance(&self, entry: &mut Unfinished, check: &mut Check) -> Progress {
        let verdict = self.assess(entry, check).await;
        let previous = std::mem::replace(&mut entry.verdict, verdict);
        let obstacle = |cause| Some(Obstacle { cause, error: String::new() });
        entry.obstacle = match verdict {
            // dkron will record the result. If it loses the result instead, a later search finds the execution again.
            Verdict::Dispatched => return Progress::LeftToDkron,
            Verdict::Running => None,
            Verdict::Unproven(cause) => obstacle(cause),
            // Act only on the second observation. A single one can miss a process that is just handing over to its
            // child, or come just before the real result.
            Verdict::Ended(_) if verdict != previous => entry.obstacle.take(),
            Verdict::Ended(_) if !entry.is_blocking => return Progress::Lost,
            Verdict::Ended(_) if self.is_manual() => obstacle(BlockCause::Manual),
            Verdict::Ended(proof) => match self.close_if_unfinished(&entry.execution, proof).await {
                Ok(progress) => return progress,
                Err(error) => Some(Obstacle { cause: BlockCause::CloseFailed, error }),
            },
        };
        entry.stuck_since = entry.obstacle.as_ref().map(|_| entry.stuck_since.unwrap_or_else(Instant::now));
        let delay = self.context.config.timing.blocked_delay;
        let is_overdue = entry.stuck_since.is_some_and(|since| since.elapsed() >= delay);
        // The real result may have arrived since the last search.
        let is_stored_as_unfinished = verdict != Verdict::Unproven(BlockCause::NotificationStuck);
        if is_overdue
            && !entry.is_overdue
            && is_stored_as_unfinished
            && self.is_unfinished(&entry.execution).await == Ok(false)
        {
            return Progress::LeftToDkron;
        }
        entry.is_overdue = is_overdue;
        Progress::Open
    }

    async fn is_unfinished(&self, execution: &Execution) -> Result<bool, DkronError> {
        Ok(self.read_unfinished(&execution.job_name).await?.iter().any(|other| other.is_same(execution)))
    }

    async fn assess(&self, entry: &Unfinished, check: &mut Check) -> Verdict {
        let execution = &entry.execution;
        let is_dispatched = check.dispatched.iter().any(|other| other.is_same(execution));
        let member = check.members.iter().find(|member| member.name == execution.node_name);
        let has_left = member.is_some_and(Member::has_left);
        let is_old = Timestamp::now().duration_since(execution.started_at) >= LONG_RUN;
        let mut activity = None;
        if let Some(member) = member
            && let Some(ip) = member.addr
            && (!is_dispatched || is_old || has_left)
            && !check.silent.contains_key(&member.name)
        {
            activity = self.context.run_activity(ip, &execution.job_name).await;
            if activity.is_none() {
                check
                    .silent
                    .insert(member.name.clone(), Silent { is_listening: has_left && self.is_listening(member).await });
            }
        }
        let family = check.dispatched.iter().filter(|other| entry.family.iter().any(|job| **job == other.job_name));
        let evidence = Evidence {
            is_shell_job: entry.is_shell_job,
            is_dispatched,
            follow_up: FollowUp::of(execution, family, Timestamp::now()),
            member,
            activity: activity.as_ref(),
            is_listening: check.silent.get(&execution.node_name).is_some_and(|node| node.is_listening),
            namespace: &self.context.config.namespace,
            terminations: &self.terminations.borrow(),
        };
        proof::assess(execution, &evidence)
    }

    /// Asks the port to which the servers send runs, because no network policy can close that one to them.
    async fn is_listening(&self, member: &Member) -> bool {
        let Some(address) = member.tags.rpc_address() else { return false };
        matches!(timeout(self.context.config.timing.api_timeout, TcpStream::connect(address)).await, Ok(Ok(_)))
    }

    async fn close_if_unfinished(&self, execution: &Execution, proof: Proof) -> Result<Progress, String> {
        if !self.is_unfinished(execution).await.map_err(|error| error.to_string())? {
            return Ok(Progress::LeftToDkron);
        }
        self.close(execution, proof.text()).await.map(|()| Progress::Closed)
    }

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
        tracing::info!(job = ?execution.job_name, execution = ?execution.id(), reason, "closed a lost execution");
        Ok(())
    }

    /// Carries out a new request from `dkron-ha jobs unblock`.
    async fn handle_request(&mut self) -> Result<(), DkronError> {
        let request = self.request();
        if let Some(UnblockRequest { job, executions }) = request.as_ref().filter(|_| request != self.handled_request) {
            let mut requested = self.read_unfinished(job).await?;
            requested.retain(|execution| executions.contains(&execution.id()));
            for execution in &requested {
                if let Err(cause) = self.close(execution, "an operator ran `dkron-ha jobs unblock`").await {
                    self.handled_request.clone_from(&request);
                    tracing::warn!(?job, cause, "failed to unblock the job on request");
                    return Ok(());
                }
            }
            if !requested.is_empty() {
                self.lost.entry(job.clone()).or_default().extend(requested.iter().map(Execution::dispatched_at));
                self.unfinished.remove(job);
                self.announce_unblocked(std::slice::from_ref(job), "an operator asked for it").await;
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

    async fn announce_unblocked(&self, jobs: &[String], reason: &str) {
        let note = format!(
            "unblocked {}: an execution whose result was lost is now recorded as failed, because {reason}; \
             check whether that run did its work",
            list_names(jobs.iter().map(String::as_str))
        );
        self.context.warn(MONITORING, "JobUnblocked", &note).await;
    }

    /// Publishes the blocked jobs in the status, and in an Event if any has not been reported recently.
    async fn report(&self, error: Option<DkronError>, found: &watch::Sender<activity::Unfinished>) {
        let entries = || self.unfinished.values().flatten();
        // dkron takes a running retry for finished, so its lost result blocks the job only while a server waits for it.
        let is_overdue = |entry: &&Unfinished| {
            let is_dispatched =
                matches!(entry.verdict, Verdict::Unproven(BlockCause::StillDispatched | BlockCause::NotificationStuck));
            entry.is_blocking && entry.is_overdue && (entry.execution.finished_at.is_none() || is_dispatched)
        };
        let namespace = &self.context.config.namespace;
        let overdue = self.unfinished.values().filter_map(|entries| entries.iter().find(is_overdue));
        let blocked: Vec<_> = overdue.filter_map(|entry| entry.to_blocked_job(namespace)).collect();
        let running = entries().filter(|entry| entry.verdict == Verdict::Running);
        let running: BTreeSet<_> = running.map(|entry| entry.execution.job_name.clone()).collect();
        self.context.show(|status| {
            status.blocked.clone_from(&blocked);
            status.running = running.iter().cloned().collect();
            status.blocked_error = error.as_ref().map(DkronError::to_monitoring_error);
        });
        found.send_modify(|found| {
            found.running = running;
            found.lost.clone_from(&self.lost);
            found.blocked = blocked.iter().map(|job| job.job.clone()).collect();
        });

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

struct Candidate<'a> {
    is_blocking: bool,
    priority: Priority,
    last_read: Option<Timestamp>,
    job: &'a Job,
}

/// What one round of checks has read from dkron and the wrappers.
struct Check {
    dispatched: Vec<Execution>,
    members: Vec<Member>,
    /// The nodes whose wrapper did not answer. They are not asked again in this round.
    silent: BTreeMap<String, Silent>,
}

struct Silent {
    /// See [`Evidence::is_listening`].
    is_listening: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Open,
    /// dkron has recorded the run's real result, or is waiting for it.
    LeftToDkron,
    /// The run has ended, and its execution blocks nothing.
    Lost,
    Closed,
}

impl Unfinished {
    fn to_blocked_job(&self, namespace: &str) -> Option<BlockedJob> {
        let Execution { job_name, node_name: node, started_at, .. } = &self.execution;
        let Obstacle { cause, error } = self.obstacle.as_ref()?;
        let unblock = format!("run `dkron-ha jobs unblock {} -n {namespace}`", as_argument(job_name));
        let verify = format!("make sure that the run has ended, then {unblock}");
        let detail = match cause {
            BlockCause::NodeUnreachable => format!("the wrapper of {node} cannot be asked about the run; {verify}"),
            BlockCause::PodReplaced => {
                format!("{node} was replaced, and Kubernetes did not confirm that its old container stopped; {verify}")
            }
            BlockCause::StillDispatched => format!(
                "{node} has failed, vanished or restarted, but a server is still waiting for its result; make sure that the run has ended, \
                 then restart the server that was the leader when the run started"
            ),
            BlockCause::NotificationStuck => "the run has ended, but dkron is waiting without a timeout for the answer to a \
                 notification (--webhook-endpoint, --pre-webhook-endpoint or mail); restart that endpoint so that it closes \
                 the connection, or restart the servers"
                .into(),
            BlockCause::Ambiguous => format!("a leftover process or socket on {node} may belong to the run; {verify}"),
            BlockCause::UnsupportedVersion | BlockCause::Other => {
                format!("with the dkron version on {node}, only shell jobs can be observed; {verify}")
            }
            BlockCause::Manual => format!("the run has ended, but automatic unblocking is off; {unblock}"),
            BlockCause::CloseFailed => format!(
                "the run has ended, but its execution cannot be closed ({error}); see `dkron-ha explain {}`",
                diagnostics::JOB_BLOCKED
            ),
        };
        Some(BlockedJob { job: job_name.clone(), node: node.clone(), started_at: *started_at, cause: *cause, detail })
    }
}
