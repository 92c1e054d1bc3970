//! The rule that decides whether a run was missed.
//!
//! A run is missed if it was due, if there was no scheduler or dkron gave up on it, and if neither an execution nor a
//! node's log shows a start. Whatever cannot be established is unknown, because a run that is repeated does more harm
//! than one that is reported.
//!
//! For example, the leader crashes while it sends three runs to an agent. The first has an execution, so it has
//! started. The second has none, but the agent has logged that it received it: it has probably started, and is unknown
//! unless its result arrives. The agent's log lacks the third, so that run was missed.

use std::ops::Range;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::dispatch_limit::CONNECT_TIMEOUT;
use super::due::{Due, Start};
use super::overlap::Obstacle;
use super::{Audit, JobAudit};
use crate::common::protocol::run_log::LineKind;
use crate::dkron::types::Execution;
use crate::job_runs::history::History;
use crate::job_runs::logs::{Dispatch, Line};
use crate::job_runs::report::{Cause, DISPATCH_DELAY, Doubt, Gap, NeverRuns, ResultBeforeGap, Stay, Trigger};

/// If a new job is due again within this time, a due time before it was first seen is not worth an entry.
const FREQUENT_PERIOD: SignedDuration = SignedDuration::from_mins(10);

/// A job that was first seen at most this long after a due time was changed at about that time.
const EDIT_DISTANCE: SignedDuration = SignedDuration::from_secs(60);

/// How long a new leader waits for the result of a run that an earlier one has sent, or for proof that it has ended.
const RESULT_TIMEOUT: SignedDuration = SignedDuration::from_secs(90);

/// How long the sidecar keeps asking a node that does not answer, even if the run is long overdue.
const ANSWER_TIMEOUT: SignedDuration = SignedDuration::from_secs(15);

/// How long Serf may go on listing a dead node as alive.
const FAILURE_DETECTION: SignedDuration = SignedDuration::from_secs(30);

/// How long a due time stays undecided because the job's executions have not been read.
const READ_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// How much each other job can delay a run, if all are due at once. With 10,000 jobs, a dispatch takes dkron that long.
const DELAY_PER_JOB: SignedDuration = SignedDuration::from_millis(30);

/// At a change of leader, dkron 4.1 records an unfinished execution of this age as failed, and starts no retry.
const STALE_AGE: SignedDuration = SignedDuration::from_hours(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Started,
    /// dkron was right not to start the run.
    NotDue,
    /// A save has restarted the period of an `@every` job.
    Postponed,
    Undecided,
    Unknown(Cause, Doubt),
    /// Only this verdict allows a catch-up.
    Missed(Cause),
}

impl Verdict {
    /// The fault that has kept the run from starting, or may have.
    pub fn fault(self) -> Option<Cause> {
        match self {
            Self::Missed(cause) => Some(cause),
            Self::Unknown(cause, doubt) if cause != Cause::Unknown && !Doubt::FROM_EDITS.contains(&doubt) => {
                Some(cause)
            }
            _ => None,
        }
    }
}

/// One due time, and everything that was observed about it.
pub(super) struct Run<'a> {
    pub job: &'a JobAudit<'a>,
    pub due: &'a Due<'a>,
    /// `None` if the executions have not been read.
    pub history: Option<&'a History>,
    /// The time in which an attempt to start the job belongs to this due time.
    pub span: Range<Timestamp>,
    /// The lines about the job in that time, except those of its executions.
    pub lines: &'a [&'a Line],
    pub obstacle: Option<Obstacle>,
}

pub(super) fn judge(run: &Run<'_>) -> Verdict {
    if run.has_started() {
        return Verdict::Started;
    }
    if run.was_rightly_skipped() {
        return Verdict::NotDue;
    }
    if run.may_still_start() || run.awaits_evidence() {
        return Verdict::Undecided;
    }
    let cause = run.find_cause();
    if run.has_started_without_a_trace(cause) {
        return Verdict::Started;
    }
    if let Some(verdict) = run.find_edit(cause) {
        return verdict;
    }
    run.find_doubt(cause).map_or(Verdict::Missed(cause), |doubt| Verdict::Unknown(cause, doubt))
}

/// The checks, in the order in which [`judge`] applies them.
impl Run<'_> {
    /// A node starts the command for a run that it has received, unless the connection to the leader has just broken.
    fn has_started(&self) -> bool {
        let Start::Received(at) = self.due.start else { return self.due.start == Start::Recorded };
        let may_have_lost_leader = self.audit().gaps.iter().any(|gap| self.due.at <= gap.end && gap.start < at);
        !(may_have_lost_leader || self.was_refused()) || self.has_erased_result()
    }

    fn was_rightly_skipped(&self) -> bool {
        let JobAudit { schedule, mark, .. } = self.job;
        let is_frequent = || schedule.next_after(self.due.at).is_some_and(|next| next < self.due.at + FREQUENT_PERIOD);
        let is_too_late = mark.never_runs == Some(NeverRuns::CreatedTooLate);
        self.obstacle == Some(Obstacle::RunInProgress)
            || (self.was_skipped() && self.obstacle.is_none() && self.history.is_some())
            || (self.may_predate_job() && (self.due.trigger == Trigger::Parent || is_too_late || is_frequent()))
    }

    fn may_still_start(&self) -> bool {
        let Audit { jobs, dispatch_limit, .. } = *self.audit();
        // The job list is part of the evidence, so it has to be newer than any start too.
        let is_within = |time: Timestamp, delay| jobs.read_at < time + delay;
        // A failure can be that of an earlier run of the job, so it does not end the wait.
        let is_being_sent = |sent: &Line| match self.dispatch(sent) {
            Dispatch::Failed => is_within(sent.at, dispatch_limit),
            other => other == Dispatch::InProgress,
        };
        if self.lines_of(LineKind::Sent).any(is_being_sent)
            || (self.due.trigger == Trigger::Parent && self.job.is_waiting_for_relatives(self.due))
        {
            return true;
        }
        let turn = self.job.turn_of(self.due);
        if self.was_never_sent() || self.was_skipped() || self.has_line(LineKind::Sent) {
            false
        } else if let Some(timer) = self.restarted_timer() {
            // If the restarted period ends soon, that run counts as a late one.
            timer < turn + dispatch_limit && is_within(timer, dispatch_limit)
        } else if Some(turn) <= self.job.scheduler_start() {
            // Before it sends the run of a `forbid` job, a scheduler may be waiting for a dead server.
            is_within(turn, CONNECT_TIMEOUT + DISPATCH_DELAY)
        } else {
            // Only a write to Raft comes before the line about a scheduled run, unless the job forbids overlapping runs.
            let is_prompt = self.due.trigger == Trigger::Schedule && !self.job.job.forbids_overlap();
            let limit = if is_prompt && self.was_passed_over() { CONNECT_TIMEOUT } else { dispatch_limit };
            is_within(turn, limit + DELAY_PER_JOB * i32::try_from(jobs.all().len()).unwrap_or(i32::MAX))
        }
    }

    fn awaits_evidence(&self) -> bool {
        let Audit { now, logs, dispatch_limit, .. } = *self.audit();
        let age = |time| now.duration_since(self.job.scheduler_start().into_iter().fold(time, Timestamp::max));
        let unread_since = if self.due.trigger == Trigger::Schedule { self.due.at } else { self.job.checked_until() };
        let lacks_result = self.due.start != Start::None || self.obstacle == Some(Obstacle::Unexamined);
        let is_silent =
            |stay: &Stay| !logs.node(&stay.node).is_some_and(|log| log.is_absent || log.reaches(self.end()));
        let may_answer = |stay: &Stay| {
            let silent_since = logs.node(&stay.node).and_then(|log| log.silent_since);
            now < self.due.at + dispatch_limit || silent_since.is_some_and(|since| now < since + ANSWER_TIMEOUT)
        };
        let may_have_been_sent = !self.was_never_sent() || self.idle_gap().is_some_and(|gap| !gap.was_stop_seen);
        (lacks_result && age(self.due.at) < RESULT_TIMEOUT)
            || (self.is_unread() && age(unread_since) < READ_TIMEOUT)
            || (may_have_been_sent && self.possible_nodes().any(|stay| is_silent(stay) && may_answer(stay)))
    }

    fn find_cause(&self) -> Cause {
        let Audit { logs, nodes, dispatch_limit, .. } = *self.audit();
        let Due { at, trigger, after, .. } = *self.due;
        let is_soon_after = |line: &Line| (at..at + dispatch_limit).contains(&line.at);
        let was_overlap_unchecked = self.job.job.forbids_overlap()
            && trigger != Trigger::Retry
            && logs.unnamed(LineKind::OverlapUnchecked).any(is_soon_after);
        // dkron sends a retry only to the node of the failed attempt.
        let has_lost_node = |failed: &Execution| nodes.was_without(&failed.node_name, at + self.due.backoff());
        let has_aborted = |parent: &Execution| {
            let is_failure = |line: &Line| line.kind == LineKind::Failed && line.at >= self.due.earliest_dispatch();
            logs.about(&parent.job_name).iter().any(is_failure)
        };
        match (trigger, after) {
            _ if self.has_line(LineKind::NoNode) => Cause::NoNode,
            _ if self.has_dispatch(Dispatch::Delivered) => Cause::Unknown,
            _ if self.gap().is_some() || self.has_line(LineKind::NotCommitted) => Cause::NoScheduler,
            _ if self.obstacle.is_some() => Cause::Blocked,
            _ if self.has_dispatch(Dispatch::Failed) || self.was_refused() => Cause::NodeGone,
            (Trigger::Retry, Some(failed)) if has_lost_node(failed) => Cause::NodeGone,
            _ if self.restarted_timer().is_some() => Cause::PeriodRestarted,
            // A run waits in the leader's memory until it is sent, so it is lost if that scheduler stops.
            _ if Some(at) <= self.job.scheduler_start() => Cause::NoScheduler,
            _ if was_overlap_unchecked => Cause::NodeGone,
            (Trigger::Parent, Some(parent)) if has_aborted(parent) => Cause::FollowUpFailed,
            _ => Cause::Unknown,
        }
    }

    /// Whether the scheduler was at work after the due time, and both the execution and the node's log may be gone.
    fn has_started_without_a_trace(&self, cause: Cause) -> bool {
        let was_delivered = self.has_dispatch(Dispatch::Delivered) && !self.has_older_execution();
        let has_outlived_run =
            cause == Cause::NoScheduler && self.result_before_gap().is_some() && !self.was_attempted();
        let was_unhindered = cause == Cause::Unknown || has_outlived_run;
        was_unhindered && (was_delivered || self.has_erased_result()) && !self.are_logs_complete()
    }

    /// Finds a change of the job that explains why dkron made no attempt.
    fn find_edit(&self, cause: Cause) -> Option<Verdict> {
        let JobAudit { job, mark, .. } = self.job;
        let is_periodic = self.job.period().is_some() && self.due.trigger == Trigger::Schedule;
        if self.may_predate_job() && self.gap().is_none() {
            Some(Verdict::NotDue)
        } else if cause != Cause::Unknown || self.was_attempted() || mark.may_lack_timer_at == Some(self.due.at) {
            None
        } else if is_periodic && (self.was_passed_over() || job.next.is_some_and(|next| next <= self.due.at)) {
            Some(Verdict::Postponed)
        } else {
            (mark.doubt_at(self.due.at) == Some(Doubt::DkronDisagrees)).then_some(Verdict::NotDue)
        }
    }

    fn find_doubt(&self, cause: Cause) -> Option<Doubt> {
        let JobAudit { job, mark, audit, .. } = self.job;
        let Due { at, trigger, after, start, .. } = *self.due;
        // An `@every` job is due because of the start before it, which may be a forgotten one.
        let depends_on = self.job.period().filter(|_| trigger == Trigger::Schedule).unwrap_or_default();
        let has_lost_disks = audit.gaps.iter().any(|gap| gap.is_history_lost && at <= gap.stopped_by);
        let is_unsent = || !self.has_line(LineKind::Sent) && self.leader_would_have_logged(LineKind::Sent);
        let is_disproved =
            || start == Start::None && (self.was_never_sent() || is_unsent() || self.are_logs_complete());
        // dkron's `next` moves on with every attempt, so an older one means that it has ignored the job before.
        let is_ignored = trigger == Trigger::Schedule && job.next.is_some_and(|next| next < at);
        let may_be_edited = !is_ignored && mark.may_lack_timer_at != Some(at);
        let may_be_stale = |failed: &Execution| at.duration_since(failed.started_at) >= STALE_AGE;
        Some(match (trigger, mark.doubt_at(at)) {
            _ if audit.restored_at.is_some_and(|time| at.duration_since(time) <= depends_on) => Doubt::Restored,
            // Without the executions, nothing shows that a `forbid` job was still running.
            _ if has_lost_disks && ((job.forbids_overlap() && self.gap().is_none()) || !is_disproved()) => {
                Doubt::DisksLost
            }
            _ if start != Start::None => Doubt::ResultLost,
            _ if self.is_unread() => Doubt::HistoryNotRead,
            (Trigger::Parent, _) if self.job.is_in_progress(self.due) => Doubt::ParentStuck,
            (Trigger::Retry, _) if after.is_some_and(may_be_stale) => Doubt::MayBeStale,
            _ if self.may_predate_job() && mark.known_since <= Some(at + EDIT_DISTANCE) => Doubt::JobWasNew,
            _ if self.may_predate_job() => Doubt::JobNotSeen,
            (_, Some(doubt @ (Doubt::DkronDisagrees | Doubt::Other))) if !self.was_attempted() => doubt,
            _ if cause == Cause::Unknown && self.was_passed_over() && may_be_edited => Doubt::NotAttempted,
            _ if cause == Cause::Unknown => Doubt::NoCause,
            _ if self.may_have_lost_execution(cause) && !is_disproved() => Doubt::HistoryErased,
            _ => return None,
        })
    }
}

/// What the observations say about the run.
impl Run<'_> {
    fn audit(&self) -> &Audit<'_> {
        self.job.audit
    }

    /// Until when a node can have received the run.
    fn end(&self) -> Timestamp {
        let sent = self.lines_of(LineKind::Sent).map(|line| line.at).fold(self.job.turn_of(self.due), Timestamp::max);
        self.audit().jobs.read_at.min(sent + self.audit().dispatch_limit)
    }

    fn gap(&self) -> Option<&Gap> {
        self.audit().gaps.iter().find(|gap| gap.contains(self.due.at))
    }

    fn idle_gap(&self) -> Option<&Gap> {
        self.gap().filter(|gap| self.due.trigger == Trigger::Schedule && gap.was_idle_at(self.due.at))
    }

    /// When the current scheduler first starts an `@every` job, if that is after this due time.
    fn restarted_timer(&self) -> Option<Timestamp> {
        let gap =
            self.audit().gaps.iter().rfind(|gap| self.due.trigger == Trigger::Schedule && gap.end < self.due.at)?;
        let timer = gap.idle_at.unwrap_or(gap.end).checked_add(self.job.period()?).ok()?;
        (timer > self.due.at).then_some(timer)
    }

    fn lines_of(&self, kind: LineKind) -> impl Iterator<Item = &Line> {
        self.lines.iter().copied().filter(move |line| line.kind == kind)
    }

    fn has_line(&self, kind: LineKind) -> bool {
        self.lines_of(kind).next().is_some()
    }

    /// A former leader that was frozen logs no failure, so its dispatches get time until the next leader is at work.
    fn dispatch(&self, sent: &Line) -> Dispatch {
        let Audit { logs, jobs, dispatch_limit, .. } = *self.audit();
        let deadline = self.job.scheduler_start().into_iter().fold(sent.at, Timestamp::max) + dispatch_limit;
        // dkron logs no failure for a run that it has recorded as refused.
        if self.was_refused() { Dispatch::Failed } else { logs.dispatch(sent, deadline, jobs.read_at) }
    }

    fn has_dispatch(&self, state: Dispatch) -> bool {
        self.lines_of(LineKind::Sent).any(|sent| self.dispatch(sent) == state)
    }

    /// dkron never skips a retry, so such a line is about the next scheduled run.
    fn was_skipped(&self) -> bool {
        self.due.trigger != Trigger::Retry && self.has_line(LineKind::Skipped)
    }

    /// A failure or an arrival alone is no attempt, because it can belong to another run.
    fn was_attempted(&self) -> bool {
        self.due.start != Start::None
            || self.lines.iter().any(|line| !matches!(line.kind, LineKind::Failed | LineKind::Received))
    }

    fn was_never_sent(&self) -> bool {
        !self.has_line(LineKind::Sent)
            && (self.has_line(LineKind::NoNode) || self.has_line(LineKind::NotCommitted) || self.idle_gap().is_some())
    }

    fn was_passed_over(&self) -> bool {
        !self.was_attempted() && self.leader_would_have_logged(LineKind::SchedulerStarting)
    }

    /// Whether this leader was in charge of the run, and its log is complete and known to have lines of this kind.
    fn leader_would_have_logged(&self, kind: LineKind) -> bool {
        let logs = self.audit().logs;
        let began_at = self.due.after.map_or(self.due.at, Execution::dispatched_at);
        let log = logs.node(&logs.leader).filter(|_| self.job.scheduler_start() < Some(began_at));
        log.is_some_and(|log| log.covers(kind, self.due.at, self.end()))
    }

    fn was_refused(&self) -> bool {
        self.history.is_some_and(|history| history.has_refusal(self.span.clone()))
    }

    /// The nodes to which dkron may have sent the run.
    fn possible_nodes(&self) -> impl Iterator<Item = &Stay> {
        self.audit().nodes.stays_between(self.job.job, self.due.at, self.end())
    }

    /// Whether every node that can have received the run would have said so.
    fn are_logs_complete(&self) -> bool {
        let Audit { logs, nodes, .. } = *self.audit();
        let is_complete = |stay: &Stay| {
            let from = self.due.earliest_dispatch().max(stay.first_seen);
            logs.node(&stay.node).is_some_and(|log| log.covers(LineKind::Received, from, self.end()))
        };
        nodes.knows(self.due.at) && self.possible_nodes().all(is_complete)
    }

    /// Whether the verdict depends on executions that have not been read.
    fn is_unread(&self) -> bool {
        self.history.is_none() && !(self.job.is_silent_since(self.due.at) && self.was_never_sent())
    }

    /// If so, no execution has been erased since the due time.
    fn has_older_execution(&self) -> bool {
        self.history.is_some_and(|history| history.reaches_back_to(self.due.at))
    }

    /// The job's last result under the scheduler that was in charge of this run. A later scheduler's says nothing about it.
    fn result_before_gap(&self) -> Option<ResultBeforeGap> {
        let next_gap = self.audit().gaps.iter().find(|gap| self.due.at <= gap.end)?;
        self.job.mark.before_gap.filter(|result| result.gap_end == next_gap.end)
    }

    /// Whether the job has had a result that can be this run's, and whose execution is gone.
    fn has_erased_result(&self) -> bool {
        let job = self.job.job;
        self.result_before_gap().map_or(job.last_result(), |result| result.ended_at) > Some(self.due.at)
            && self.history.is_none_or(|history| history.is_erased_since(self.due.at, job))
    }

    /// Whether the job looks as it would if the run had started, and its execution had been erased.
    fn may_have_lost_execution(&self, cause: Cause) -> bool {
        let JobAudit { job, mark, .. } = self.job;
        let was_cleared = job.results() > 0 && job.last_result().is_none();
        // A job that was deleted and created again looks as if it had never run. That is the likelier explanation if the
        // job deletes itself, or if neither the scheduler nor one of the job's nodes had failed when the run was due.
        let was_unhindered = self.due.trigger == Trigger::Schedule
            && self.gap().is_none()
            && !self.possible_nodes().any(|stay| stay.has_failed_by(self.due.at + FAILURE_DETECTION));
        let may_be_recreated = cause == Cause::NoScheduler && (job.ephemeral || was_unhindered);
        self.has_erased_result()
            || mark.doubt_at(self.due.at) == Some(Doubt::HistoryErased)
            || (!self.has_older_execution() && (was_cleared || may_be_recreated))
    }

    /// Whether the job may have been created or enabled after the due time. That cannot happen without a leader.
    fn may_predate_job(&self) -> bool {
        let mark = &self.job.mark;
        Some(self.due.at) <= mark.known_since
            && self.due.trigger != Trigger::Retry
            && !self.was_attempted()
            && !(mark.predates_gap && self.idle_gap().is_some())
    }
}
