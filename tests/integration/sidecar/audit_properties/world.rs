//! A cluster whose jobs are each due once, its API server, and what happens to both.

use std::collections::BTreeSet;

use dkron_ha::common::protocol::run_log::{LineKind, LogLine, NO_JOB, job_key};
use dkron_ha::job_runs::catch_up::RunAnswer;
use dkron_ha::job_runs::report::{Heartbeat, Miss, MissState, SchedulerStart, Stored};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tokio::sync::oneshot;

/// The jobs are due in these seconds. Failures happen until the end of them.
const BUSY_SECONDS: std::ops::Range<i64> = 60..400;

/// By this second every job must have been dealt with.
pub const END: i64 = 750;

const BEGINNING: Timestamp = Timestamp::constant(1_800_000_000, 0);
const TICK: SignedDuration = SignedDuration::from_millis(500);

/// A way in which the model breaks what the auditor relies on. The test must notice it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A former leader believes that it still leads, and its writes never conflict.
    FormerLeaderCanWrite,
    AnswerComesBeforeTheStart,
    /// The node's log lacks its runs, although it claims to be complete.
    LogLacksRuns,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Situation {
    Lost,
    CaughtUp,
    Unconfirmed,
    Unknown,
    ErasedRun,
    UnrecordedRun,
    LateStart,
    AnsweredWithoutStart,
    Conflict,
    WriteAppliedButFailed,
    FormerLeaderRefused,
    ReportOutdated,
}

impl Situation {
    pub const ALL: [Self; 12] = [
        Self::Lost,
        Self::CaughtUp,
        Self::Unconfirmed,
        Self::Unknown,
        Self::ErasedRun,
        Self::UnrecordedRun,
        Self::LateStart,
        Self::AnsweredWithoutStart,
        Self::Conflict,
        Self::WriteAppliedButFailed,
        Self::FormerLeaderRefused,
        Self::ReportOutdated,
    ];
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "these are independent facts")]
pub struct Job {
    pub name: String,
    pub due: Timestamp,
    pub has_catch_up: bool,
    pub executions: Vec<Execution>,
    /// How often the scheduler has started the job.
    pub scheduled_starts: usize,
    /// How often a sidecar has started it.
    pub requested_starts: usize,
    pub is_disabled: bool,
    /// When its owner has made up for its lost run.
    pub run_by_hand_at: Option<Timestamp>,
    /// Whether the stored report has shown its miss as closed.
    pub was_closed: bool,
    /// Whether a sidecar has asked for a start after one of those.
    pub was_started_wrongly: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Execution {
    pub dispatched_at: Timestamp,
    pub stored_at: Timestamp,
    /// The first leader that has the execution.
    pub term: usize,
    pub remains: Remains,
}

/// What dkron still shows of an execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Remains {
    /// The job has been created again, or the leader crashed before it had stored the execution.
    Nothing,
    /// The job's history has been cleared.
    Status,
    /// A job has been deleted whose name is a prefix of this job's.
    Counters,
    Everything,
}

/// A run that the leader is trying to send to its node. It is dropped if leadership changes.
struct Dispatch {
    job: usize,
    began_at: Timestamp,
    ends_at: Timestamp,
    is_requested: bool,
    succeeds: bool,
    answer: Option<oneshot::Sender<RunAnswer>>,
}

pub struct World {
    pub random: fastrand::Rng,
    pub defect: Option<Defect>,
    /// Whether two people keep running `dkron-ha jobs run --missed`.
    pub has_people: bool,
    /// Whether the jobs' owners run, disable and dismiss them. The two people then only act from time to time.
    pub has_owners: bool,
    pub situations: BTreeSet<Situation>,
    pub now: Timestamp,
    pub jobs: Vec<Job>,
    dispatches: Vec<Dispatch>,
    /// Counts the leaders.
    pub term: usize,
    elected_at: Timestamp,
    /// When the current leader's scheduler starts, if it has not yet.
    scheduler_starts_at: Option<Timestamp>,
    pub no_node_until: Timestamp,
    /// The log of the only node, `a`.
    pub node_log: Vec<LogLine>,
    /// The log of each term's leader.
    pub leader_logs: Vec<Vec<LogLine>>,
    pub api_down_until: Timestamp,
    pub config_map: Stored,
    pub version: u64,
    pub heartbeat: Option<Heartbeat>,
}

impl World {
    pub fn new(seed: u64, defect: Option<Defect>) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let job = |number: usize| Job {
            name: format!("job-{number}"),
            due: BEGINNING + SignedDuration::from_secs(random.i64(BUSY_SECONDS)),
            has_catch_up: !number.is_multiple_of(3),
            executions: Vec::new(),
            scheduled_starts: 0,
            requested_starts: 0,
            is_disabled: false,
            run_by_hand_at: None,
            was_closed: false,
            was_started_wrongly: false,
        };
        Self {
            jobs: (0..24).map(job).collect(),
            random,
            defect,
            has_people: false,
            has_owners: false,
            situations: BTreeSet::new(),
            now: BEGINNING,
            dispatches: Vec::new(),
            term: 0,
            elected_at: BEGINNING,
            scheduler_starts_at: Some(BEGINNING),
            no_node_until: BEGINNING,
            node_log: Vec::new(),
            leader_logs: vec![Vec::new()],
            api_down_until: BEGINNING,
            config_map: Stored::default(),
            version: 0,
            heartbeat: None,
        }
    }

    pub fn second(&self) -> i64 {
        self.now.duration_since(BEGINNING).as_secs()
    }

    /// Whether a failure with a probability of one in `odds` happens now.
    pub fn fails(&mut self, odds: u32) -> bool {
        BUSY_SECONDS.contains(&self.second()) && self.random.u32(..odds) == 0
    }

    pub fn in_seconds(&mut self, seconds: std::ops::Range<i64>) -> Timestamp {
        self.now + SignedDuration::from_secs(self.random.i64(seconds))
    }

    pub fn is_scheduling(&self) -> bool {
        self.scheduler_starts_at.is_none()
    }

    /// Lets half a second pass. Returns how a scheduler has started, if one has.
    pub fn advance(&mut self) -> Option<SchedulerStart> {
        self.now += TICK;
        if self.fails(120) {
            self.change_leader();
        }
        if self.fails(300) {
            self.no_node_until = self.in_seconds(5..40);
        }
        if self.fails(300) {
            self.api_down_until = self.in_seconds(5..60);
        }
        if self.fails(6) {
            self.erase_history();
        }
        if self.has_owners && self.random.u32(..8) == 0 {
            self.act_as_an_owner();
        }
        // Another cluster in the namespace writes its own keys.
        self.version += u64::from(self.fails(10));

        let now = self.now;
        for job in 0..self.jobs.len() {
            if self.jobs[job].due == now && self.is_scheduling() {
                self.dispatch(job, None);
            }
        }
        self.finish_dispatches();
        self.scheduler_starts_at.take_if(|start| *start <= now)?;
        self.log(LineKind::SchedulerStarting, None);
        Some(SchedulerStart {
            elected_by: self.elected_at,
            idle_at: Some(now - TICK),
            started_by: now,
            is_history_lost: false,
        })
    }

    /// The old leader's container is gone, with its log.
    fn change_leader(&mut self) {
        self.term += 1;
        self.leader_logs.push(Vec::new());
        self.dispatches.clear();
        self.elected_at = self.in_seconds(0..4);
        self.scheduler_starts_at = Some(self.in_seconds(4..20));
    }

    fn log(&mut self, kind: LineKind, job: Option<usize>) {
        let job = job.map_or(NO_JOB, |job| job_key(&self.jobs[job].name));
        let log = if kind == LineKind::Received { &mut self.node_log } else { &mut self.leader_logs[self.term] };
        if kind != LineKind::Received || self.defect != Some(Defect::LogLacksRuns) {
            log.push(LogLine { at: self.now.as_microsecond(), kind, job });
        }
    }

    /// An owner looks at the list, and may run a lost job by hand, or disable or enable it.
    fn act_as_an_owner(&mut self) {
        let report = self.config_map.decode().expect("a valid report");
        let state = |job: &Job| report.listed(&job.name).next().map(Miss::state);
        for job in &mut self.jobs {
            job.was_closed |= state(job) == Some(MissState::Closed);
        }
        let (index, can_run) =
            (self.random.usize(..self.jobs.len()), self.is_scheduling() && self.now >= self.no_node_until);
        let job = &mut self.jobs[index];
        let is_lost = state(job) == Some(MissState::Lost);
        if job.is_disabled || (is_lost && self.random.u32(..3) == 0) {
            job.is_disabled = !job.is_disabled;
        } else if is_lost && can_run && job.run_by_hand_at.is_none() {
            job.run_by_hand_at = Some(self.now);
            let remains = if self.random.bool() { Remains::Nothing } else { Remains::Everything };
            job.executions.push(Execution { dispatched_at: self.now, stored_at: self.now, term: self.term, remains });
            self.log(LineKind::Sent, Some(index));
            self.log(LineKind::Received, Some(index));
        }
    }

    fn erase_history(&mut self) {
        let remains = [Remains::Nothing, Remains::Status, Remains::Counters][self.random.usize(..3)];
        let job = self.random.usize(..self.jobs.len());
        for execution in &mut self.jobs[job].executions {
            execution.remains = execution.remains.min(remains);
            self.situations.insert(Situation::ErasedRun);
        }
    }

    /// Begins to send a run to its node, for the scheduler or for a request whose `answer` is awaited.
    pub fn dispatch(&mut self, job: usize, mut answer: Option<oneshot::Sender<RunAnswer>>) {
        let is_requested = answer.is_some();
        let has_node = self.now >= self.no_node_until;
        let succeeds = has_node && !self.fails(4);
        let ends_at = match (has_node, succeeds) {
            (true, false) => self.in_seconds(47..48),
            (true, true) if self.fails(4) => self.in_seconds(1..48),
            _ => self.now,
        };
        if has_node || !is_requested {
            self.log(if has_node { LineKind::Sent } else { LineKind::NoNode }, Some(job));
        }
        if self.defect == Some(Defect::AnswerComesBeforeTheStart) {
            answer.take().map(|answer| answer.send(RunAnswer::Dispatched));
            self.log(LineKind::Failed, Some(job));
        }
        let answer = answer.filter(|_| !self.fails(5));
        self.dispatches.push(Dispatch { job, began_at: self.now, ends_at, is_requested, succeeds, answer });
    }

    fn finish_dispatches(&mut self) {
        let now = self.now;
        let ended: Vec<_> = self.dispatches.extract_if(.., |dispatch| dispatch.ends_at <= now).collect();
        for dispatch in ended {
            let has_failed = !dispatch.succeeds && now > dispatch.began_at;
            let is_cut_off = dispatch.succeeds && self.fails(25);
            if has_failed {
                self.log(LineKind::Failed, Some(dispatch.job));
            } else if dispatch.succeeds {
                self.log(LineKind::Received, Some(dispatch.job));
                let remains = if is_cut_off { Remains::Nothing } else { Remains::Everything };
                let job = &mut self.jobs[dispatch.job];
                job.executions.push(Execution {
                    dispatched_at: dispatch.began_at,
                    stored_at: now,
                    term: self.term,
                    remains,
                });
                *if dispatch.is_requested { &mut job.requested_starts } else { &mut job.scheduled_starts } += 1;
                self.situations.extend((now > dispatch.began_at + TICK * 60).then_some(Situation::LateStart));
            }
            if is_cut_off {
                self.situations.insert(Situation::UnrecordedRun);
                return self.change_leader();
            }
            let result = if has_failed || dispatch.succeeds { RunAnswer::Dispatched } else { RunAnswer::Refused };
            if dispatch.answer.is_some_and(|answer| answer.send(result).is_ok()) && !dispatch.succeeds {
                self.situations.insert(Situation::AnsweredWithoutStart);
            }
        }
    }
}
