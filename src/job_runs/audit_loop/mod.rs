//! Runs the audit and the catch-up for one scheduler: reads from dkron what the decisions need, and keeps the stored
//! report up to date.
//!
//! The leader's sidecar [opens](Auditor::open) one [`Auditor`], and then calls [`Auditor::step`] again and again. A
//! step reads the nodes and their logs, checks the jobs if their list is new, stores the report, and only then starts
//! jobs. The *mark* is the time up to which all runs are checked.
//!
//! A step may fail or be cancelled at any point. The stored report holds everything that the next leader needs in order
//! to continue, and is only replaced if no other sidecar has changed it. All I/O goes through [`Environment`], so that
//! tests can interleave it with failures.
//!
//! | module | purpose |
//! | --- | --- |
//! | `read_logs` | reads what the nodes have logged about runs, and leaves it for the next leader |
//! | `round` | checks every job of a new job list |
//! | `later_runs` | records that a job has run since its miss |
//! | `starts` | claims, starts and confirms catch-ups |
//! | `requests` | selects the jobs that `dkron-ha jobs run --missed` starts |
//! | `events` | what still has to be announced in Events |

mod events;
mod later_runs;
mod read_logs;
mod requests;
mod round;
mod starts;

use std::net::IpAddr;
use std::time::Duration;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tokio::sync::oneshot;

pub use events::News;

use super::Jobs;
use super::activity::Unfinished;
use super::catch_up::{RunAnswer, Window};
use super::logs::Logs;
use super::overview::response::AuditStatus;
use super::read_budget::Budget;
use super::report::{ALERT_PERIOD, Heartbeat, Miss, MissState, Progress, Report, SchedulerStart, Stored, Transition};
use super::requests::{Reply, Request};
use crate::common::protocol::run_log::{RunLog, RunLogQuery};
use crate::dkron::types::{Nodes, Tags};
use crate::dkron::{Dkron, DkronError, DkronTransport};
use read_logs::Scope;

/// The share of the time that dkron may spend on listing executions for the audit.
const BUDGET_SHARE: f64 = 0.015;

/// The members are read from this long before a due time, so that no node that can receive the run is overlooked.
const NODE_LOOKAHEAD: SignedDuration = SignedDuration::from_secs(10);

/// The leader's access to its dkron, to the ConfigMap and to the time.
pub trait Environment: DkronTransport {
    /// Reads this cluster's keys.
    fn read_report(&self) -> impl Future<Output = Result<Versioned, AuditError>> + Send;

    /// Replaces this cluster's keys. Fails if the ConfigMap no longer has that version.
    fn write_report(&self, report: Versioned) -> impl Future<Output = Result<(), AuditError>> + Send;

    /// Fails unless this server is still the leader, with a running scheduler.
    fn confirm_leadership(&self) -> impl Future<Output = Result<(), DkronError>> + Send;

    /// Asks the wrapper at this address.
    fn read_run_log(&self, ip: IpAddr, query: RunLogQuery) -> impl Future<Output = LogAnswer> + Send;

    /// Asks dkron in the background to run a job. The receiver gets a message once it is certain that dkron will not
    /// start the run later: it has answered, or has never received the request.
    ///
    /// The requests are sent in order. The next one waits for this one's answer, but for at most `head_start`.
    fn request_run(&self, job: &str, head_start: Duration) -> oneshot::Receiver<RunAnswer>;

    fn namespace(&self) -> &str;

    fn now(&self) -> Timestamp;
}

pub enum LogAnswer {
    Page(RunLog),
    /// The node has no wrapper, or one without a record.
    Absent,
    /// The wrapper may answer later.
    Silent,
}

#[derive(Clone, Debug, Default)]
pub struct Versioned {
    /// The ConfigMap's `resourceVersion`, or `None` if it does not exist.
    pub version: Option<String>,
    pub data: Stored,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuditError {
    #[error(transparent)]
    Dkron(#[from] DkronError),
    /// A request to the API server failed, but may succeed when it is retried.
    #[error("{0}")]
    Unavailable(String),
    /// The report cannot be stored, for example because of a quota.
    #[error("{0}")]
    Refused(String),
    /// The auditor must be opened again.
    #[error("the stored report was changed or deleted by someone else")]
    Outdated,
}

/// What the rest of the sidecar knows at the time of a step.
pub struct Observed<'a> {
    /// The latest job list, if there is one at the moment.
    pub jobs: Option<&'a Jobs>,
    pub unfinished: Unfinished,
    /// See [`super::audit::dispatch_limit`].
    pub dispatch_limit: SignedDuration,
    pub default_window: Window,
    /// Whether this server is about to stop, so that it could not see a catch-up through.
    pub is_terminating: bool,
    /// The valid requests on this server's pod.
    pub requests: Vec<Request>,
}

/// The state of the audit and the catch-up under one scheduler.
pub struct Auditor {
    report: Report,
    /// Whether `report` differs from the stored one in more than its mark.
    is_changed: bool,
    /// The stored report as it was last read or written.
    stored: Option<Vec<u8>>,
    /// The report of the last write that failed. Only its response may have been lost.
    attempted: Option<Vec<u8>>,
    /// The mark up to which the stored report is complete.
    stored_mark: Option<Timestamp>,
    /// The leader's tags, which have dkron's version.
    dkron: Tags,
    logs: Logs,
    budget: Budget,
    rounds: round::Rounds,
    later_runs: later_runs::LaterRuns,
    starts: starts::Starts,
    examined: requests::Examined,
    arrivals: requests::Arrivals,
    /// The replies as of the last step whose findings were stored.
    replies: Vec<Reply>,
    /// The first request of this step that has failed without ending it.
    failure: Option<DkronError>,
    pub news: News,
}

impl Auditor {
    /// Reads the stored report, and adds the gap since `heartbeat`.
    ///
    /// # Errors
    /// Fails if the ConfigMap cannot be read.
    pub async fn open(
        env: &impl Environment,
        start: SchedulerStart,
        heartbeat: Option<&Heartbeat>,
    ) -> Result<Self, AuditError> {
        let stored = env.read_report().await?.data;
        let only_report = || Stored { gap_log: None, ..stored.clone() }.decode();
        let only_gap_log = || Stored { report: None, ..stored.clone() }.decode();
        let mut report = stored.decode().unwrap_or_else(|error| {
            tracing::warn!(%error, "the stored list of missed runs is damaged; continuing with what can be read");
            only_report().or_else(|_| only_gap_log()).unwrap_or_default()
        });
        report.resume(start, heartbeat);
        let latest_result = heartbeat.and_then(|heartbeat| heartbeat.progress.latest_result);
        Ok(Self {
            stored_mark: stored.report.is_some().then_some(report.checked_until),
            budget: Budget::new(BUDGET_SHARE, env.now()),
            rounds: round::Rounds::new(start.started_by, latest_result),
            logs: Logs::inherit(std::mem::take(&mut report.lines)),
            report,
            is_changed: true,
            stored: stored.report,
            attempted: None,
            dkron: Tags::default(),
            later_runs: later_runs::LaterRuns::default(),
            starts: starts::Starts::default(),
            examined: requests::Examined::new(),
            arrivals: requests::Arrivals::new(),
            replies: Vec::new(),
            failure: None,
            news: News::default(),
        })
    }

    /// Checks the jobs if their list is new, stores the findings, and goes on with the catch-ups.
    ///
    /// # Errors
    /// Fails if a request fails. Findings that could not be stored are kept for the next step.
    pub async fn step(&mut self, env: &impl Environment, observed: &Observed<'_>) -> Result<(), AuditError> {
        self.failure = None;
        let audited = self.audit(env, observed).await;
        self.accept_requests(&observed.requests, env.now());
        self.store(env).await?;
        audited?;
        self.catch_up(env, observed).await?;
        // Without a job list, the requests have not been examined.
        if observed.jobs.is_some() && self.rounds.has_begun {
            self.replies =
                observed.requests.iter().map(|request| self.public_reply(request, observed, env.now())).collect();
        }
        self.failure.take().map_or(Ok(()), |error| Err(error.into()))
    }

    /// Lets the step go on after a read that only some jobs need. It still fails at its end.
    fn tolerate<V>(&mut self, read: Result<V, DkronError>) -> Result<Option<V>, DkronError> {
        match read {
            Err(error @ (DkronError::Status { .. } | DkronError::Failed(_))) => {
                self.failure.get_or_insert(error);
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    /// Reads the nodes and the logs if they are needed, and brings the report in memory up to date. Starts no job.
    async fn audit(&mut self, env: &impl Environment, observed: &Observed<'_>) -> Result<(), DkronError> {
        let new_list = observed.jobs.filter(|jobs| jobs.read_at > self.rounds.last_list);
        if let Some(Jobs { nodes: Some(nodes), read_at, .. }) = new_list {
            self.record_nodes(nodes, *read_at);
        }
        let is_due_within = |delay| self.rounds.next_due.is_some_and(|due| due <= env.now() + delay);
        let (is_run_near, is_run_due) = (is_due_within(NODE_LOOKAHEAD), is_due_within(SignedDuration::ZERO));
        let may_start_jobs =
            !observed.requests.is_empty() || self.report.misses.iter().any(|miss| miss.outcome().deadline().is_some());
        let lacks_nodes = new_list.is_some_and(|jobs| jobs.nodes.is_none() || !self.rounds.has_begun);
        if is_run_near || may_start_jobs || lacks_nodes {
            let nodes = Dkron(env).nodes().await?;
            self.record_nodes(&nodes, env.now());
        }
        // A node takes its log with it when it leaves, so the logs are read between two job lists too.
        let reads_all_logs =
            is_run_due || may_start_jobs || !self.rounds.has_begun || self.logs.unrecognized().count() > 0;
        if reads_all_logs {
            self.read_logs(env, observed.dispatch_limit, Scope::AllNodes).await;
        } else if new_list.is_some() {
            // dkron may have given up on a run that the audit does not expect.
            self.read_logs(env, observed.dispatch_limit, Scope::Leader).await;
        }
        self.report_lost_results(observed, env.now());
        if let Some(jobs) = new_list {
            self.check_jobs(env, jobs, observed, reads_all_logs).await?;
        }
        match observed.jobs.filter(|_| self.rounds.has_begun) {
            Some(jobs) => self.follow_later_runs(env, jobs, observed.dispatch_limit).await,
            None => Ok(()),
        }
    }

    /// Applies `transition` to the job's misses. Returns whether any has changed.
    fn change(&mut self, job: &str, transition: &Transition, now: Timestamp) -> bool {
        let is_changed = self.report.apply(job, transition, now);
        self.is_changed |= is_changed;
        is_changed
    }

    fn record_nodes(&mut self, nodes: &Nodes, at: Timestamp) {
        self.dkron.clone_from(&nodes.leader);
        self.is_changed |= self.report.nodes.record(&nodes.local, at);
    }

    /// Reads the stored report. Fails if someone else has changed it.
    async fn read_own_report(&self, env: &impl Environment) -> Result<Versioned, AuditError> {
        let current = env.read_report().await?;
        let report = &current.data.report;
        let is_own = *report == self.stored || (report.is_some() && *report == self.attempted);
        if is_own { Ok(current) } else { Err(AuditError::Outdated) }
    }

    /// Writes the report if it has changed.
    async fn store(&mut self, env: &impl Environment) -> Result<(), AuditError> {
        if self.is_changed {
            let Versioned { version, data } = self.read_own_report(env).await?;
            self.stored = data.report;
            // Confirm leadership after reading the ConfigMap. A successor has then either not written yet, or it makes
            // this write fail. So a former leader, whose executions are outdated, cannot report or claim a run.
            env.confirm_leadership().await?;
            let data = self.report.encode(env.now()).map_err(|error| AuditError::Refused(error.to_string()))?;
            self.attempted.clone_from(&data.report);
            env.write_report(Versioned { version, data }).await?;
            self.stored = self.attempted.take();
            self.is_changed = false;
        }
        self.stored_mark = Some(self.report.checked_until);
        Ok(())
    }

    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Whether the stored report has all findings.
    pub fn is_stored(&self) -> bool {
        !self.is_changed
    }

    /// What the next heartbeat tells a later leader about the audit.
    pub fn progress(&self) -> Progress {
        Progress { checked_until: self.stored_mark, latest_result: self.rounds.latest_result }
    }

    /// Whether the next step should follow soon, because catch-ups are being started.
    pub fn is_catching_up(&self) -> bool {
        self.starts.has_backlog || self.open_answers() > 0
    }

    /// The number of jobs for which a command is waiting.
    pub fn open_answers(&self) -> usize {
        self.replies.iter().flat_map(|reply| &reply.jobs).filter(|job| !job.answer.is_final()).count()
    }

    /// Sums up the report for `dkron-ha status` and the metrics.
    pub fn status(&self, now: Timestamp) -> AuditStatus {
        let last_lost_at = self.report.misses.iter().filter_map(Miss::lost_at).max();
        let repaired_at = self.report.misses.iter().filter_map(|miss| Some(miss.repair()?.at)).max();
        let has_alerted = |miss: &&Miss| miss.lost_at().is_some() || miss.repair().is_some();
        let mut status = AuditStatus {
            checked_since: self.report.checked_since,
            checked_until: self.report.checked_until,
            undecided_jobs: self.report.marks.values().filter(|mark| mark.checked_until.is_some()).count(),
            unrecognized_logs: self.logs.unrecognized().map(str::to_owned).collect(),
            last_lost_at,
            last_lost_run: self.report.misses.iter().filter(has_alerted).map(|miss| miss.last_due).max(),
            oldest_open_run: self.report.oldest_open_run(),
            scheduler_started_at: self.scheduler_start(),
            repaired_at: repaired_at.filter(|_| last_lost_at.is_none_or(|at| now.duration_since(at) >= ALERT_PERIOD)),
            replies: self.replies.clone(),
            unchecked_jobs: self.rounds.unchecked_jobs.clone(),
            invalid_catch_up: self.rounds.invalid_catch_up.clone(),
            undelivered: self.starts.undelivered().map(str::to_owned).collect(),
            ..AuditStatus::default()
        };
        for (job, reason) in self.report.marks.iter().filter_map(|(job, mark)| Some((job, mark.never_runs?))) {
            status.never_run.entry(reason).or_default().push(job.clone());
        }
        for misses in self.report.by_job() {
            self.count_job(&mut status, misses, now);
        }
        status
    }

    /// Adds the job with these `misses` to each of the counters in `status` that applies to it.
    fn count_job(&self, status: &mut AuditStatus, misses: &[Miss], now: Timestamp) {
        let shown = || misses.iter().filter(|miss| self.report.is_shown(miss, now));
        let unknown = || shown().filter(|miss| miss.is_unknown() && miss.state() != MissState::Closed);
        let open = || misses.iter().filter(|miss| self.report.is_open(miss));
        if shown().any(|miss| miss.lost_at().is_some() && !miss.is_unknown()) {
            status.lost_jobs += 1;
        }
        if unknown().next().is_some() {
            status.unknown_jobs += 1;
            if unknown().all(|miss| miss.outcome().follows_an_edit()) {
                status.edited_jobs += 1;
            }
        }
        if open().any(|miss| !miss.outcome().is_in_doubt()) {
            status.open_lost_jobs += 1;
        }
        if open().any(|miss| miss.outcome().is_in_doubt()) {
            status.open_unknown_jobs += 1;
        }
        if misses.iter().any(|miss| miss.outcome().deadline().is_some()) {
            status.waiting_jobs += 1;
        }
    }
}
