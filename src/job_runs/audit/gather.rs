//! Collects the [`Evidence`] about one due time from the job list, the executions, the logs and the stored report. It
//! gives no verdict, but wrong evidence can start a job.
//!
//! [`JobAudit::gather`] picks the log lines about the run, and then fills each part of the evidence with one method of
//! [`RunSources`]. `evidence.rs` says what each fact means.

use std::ops::Range;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::due::{Due, Start};
use super::evidence::{Coverage, Evidence, ExecutionFacts, JobFacts, PauseSign, SchedulerFacts, StartSign, Times};
use super::{Audit, JobAudit};
use crate::common::protocol::run_log::LineKind;
use crate::dkron::types::Execution;
use crate::job_runs::history::History;
use crate::job_runs::logs::{Dispatch, Line};
use crate::job_runs::pause::Pauses;
use crate::job_runs::report::{DISPATCH_DELAY, Doubt, Gap, NeverRuns, Stay, Trigger};
use crate::job_runs::schedule::Schedule;
use crate::job_runs::trace::{CONNECT_TIMEOUT, Trace, Tracer, would_receivers_have_logged};

/// If a new job is due again within this time, a due time before it was first seen is not worth an entry.
const FREQUENT_PERIOD: SignedDuration = SignedDuration::from_mins(10);

/// The audit has read the jobs within this time of a restore.
const RESTORED_LIST_DELAY: SignedDuration = SignedDuration::from_secs(20);

/// At a change of leader, dkron 4.1 records an unfinished execution of this age as failed, and starts no retry.
const STALE_AGE: SignedDuration = SignedDuration::from_hours(4);

/// How much each other job can delay a run, if all are due at once. With 10,000 jobs, a dispatch takes dkron that long.
const DELAY_PER_JOB: SignedDuration = SignedDuration::from_millis(30);

/// A result that is this soon after a due time can be from a run that was started at that time.
const SHORT_RUN: SignedDuration = SignedDuration::from_secs(10);

/// The clock of the command that pauses a job may be this far ahead.
const PAUSE_TOLERANCE: SignedDuration = SignedDuration::from_mins(1);

/// One due time, and the sources that can say something about it.
struct RunSources<'a> {
    audit: &'a Audit<'a>,
    job: &'a JobAudit<'a>,
    due: &'a Due<'a>,
    /// `None` if the executions have not been read.
    history: Option<&'a History>,
    lines: &'a [&'a Line],
    trace: Trace,
    /// See [`JobAudit::turn_of`].
    turn: Timestamp,
    /// See [`SchedulerFacts::was_absent`].
    had_no_scheduler: bool,
    /// Until when a node can have received the run.
    last_arrival: Timestamp,
}

impl JobAudit<'_> {
    /// Collects the evidence about `due`. A run whose start dkron has recorded needs no other facts.
    ///
    /// `lines` are those about the job that belong to no execution. The ones within `span` count for this due time.
    pub(super) fn gather(
        &self,
        due: &Due<'_>,
        span: Range<Timestamp>,
        lines: &[&Line],
        history: Option<&History>,
    ) -> Evidence {
        if due.start == Start::Recorded {
            return Evidence { start: StartSign::Certain, ..Evidence::default() };
        }
        let Audit { logs, dispatch_limit, jobs, .. } = *self.audit;
        let later = lines[lines.partition_point(|line| line.at < span.start)..].iter().copied();
        // dkron never skips a retry, so such a line is about the next scheduled run.
        let is_relevant = |line: &&Line| due.trigger != Trigger::Retry || line.kind != LineKind::Skipped;
        let lines: Vec<_> = later.take_while(|line| line.at < span.end).filter(is_relevant).collect();
        let tracer = Tracer { logs, dispatch_limit, scheduler_start: self.scheduler_start(), now: jobs.read_at };
        let trace = tracer.trace(&lines, span, history);
        let (audit, turn) = (self.audit, self.turn_of(due));
        let mut sources = RunSources {
            audit,
            job: self,
            due,
            history,
            lines: &lines,
            trace,
            turn,
            had_no_scheduler: false,
            last_arrival: turn,
        };
        // These two replace the placeholders above. The methods that compute them need the other fields.
        sources.had_no_scheduler = sources.infer_no_scheduler();
        sources.last_arrival = sources.find_last_arrival();
        let executions = sources.executions();
        Evidence {
            start: sources.start(executions),
            job: sources.job_facts(),
            scheduler: sources.scheduler(),
            trace,
            coverage: sources.coverage(),
            executions,
            obstacle: history.and_then(|history| self.find_obstacle(due, history, trace.was_skipped())),
            times: sources.times(),
        }
    }

    /// The node on which a run in doubt may have started: one that has received it, or else the only one without a
    /// complete log.
    pub(super) fn find_suspected_node(&self, due: &Due<'_>, lines: &[&Line]) -> Option<Box<str>> {
        let Audit { logs, nodes, dispatch_limit, .. } = *self.audit;
        if let Start::Received(at) = due.start {
            return lines.iter().find(|line| line.at == at).map(|line| (*line.node).into());
        }
        let during = due.earliest_dispatch()..(due.at + dispatch_limit).min(self.audit.until).max(due.at);
        let stays = nodes.stays_between(self.job, during.start, during.end);
        let mut unlogged =
            stays.filter(|stay| !logs.would_show(&stay.node, LineKind::Received, &self.job.name, during.clone()));
        let first = unlogged.next()?;
        unlogged.all(|other| other.node == first.node).then(|| (*first.node).into())
    }
}

/// One method for each part of the evidence.
impl RunSources<'_> {
    fn start(&self, executions: ExecutionFacts) -> StartSign {
        let Start::Received(at) = self.due.start else { return StartSign::None };
        // A node starts no command if its connection to the leader breaks just after it has received the run.
        let may_be_cut_off = self.trace.was_refused || self.next_gap().is_some_and(|gap| gap.start < at);
        if may_be_cut_off && !executions.has_erased_result { StartSign::Possible } else { StartSign::Certain }
    }

    fn job_facts(&self) -> JobFacts {
        let JobAudit { job, mark, schedule, .. } = self.job;
        let Due { at, trigger, after, .. } = *self.due;
        let period = self.job.period().filter(|_| self.is_scheduled());
        // No job can be created or enabled without a leader.
        let has_existed =
            trigger == Trigger::Retry || self.was_attempted() || (mark.predates_gap && self.had_no_scheduler);
        let first_seen = mark.known_since.filter(|since| at <= *since && !has_existed);
        // A job in the first list after the loss of the disks has probably come from the backup.
        let may_be_from_backup =
            self.gap().is_some_and(|gap| gap.is_history_lost && first_seen < Some(gap.end + RESTORED_LIST_DELAY));
        let is_frequent =
            || !may_be_from_backup && schedule.next_after(at).is_some_and(|next| next < at + FREQUENT_PERIOD);
        let is_too_late = mark.never_runs == Some(NeverRuns::CreatedTooLate);
        let is_stale = |failed: &Execution| at.duration_since(failed.started_at) >= STALE_AGE;
        let is_disagreement = |doubt: &Doubt| matches!(doubt, Doubt::DkronDisagrees | Doubt::Other);
        JobFacts {
            forbids_overlap: job.forbids_overlap(),
            pause: self.pause_sign(),
            is_held: job.is_held(),
            is_periodic: period.is_some(),
            first_seen_after: first_seen.map(|since| since.duration_since(at)),
            is_too_new: first_seen.is_some() && (trigger == Trigger::Parent || is_too_late || is_frequent()),
            disagreement: mark.doubt_at(at).filter(|doubt| is_disagreement(doubt) && !self.was_attempted()),
            may_lack_timer: mark.may_lack_timer_at == Some(at),
            next: job.next.filter(|_| self.is_scheduled()),
            is_next_unmoved: self.committed_next().is_some_and(|next| next <= at),
            may_follow_old_result: mark.late_result.is_some_and(|late| late.may_be_old && late.due_at == at),
            may_follow_stale_attempt: trigger == Trigger::Retry && after.is_some_and(is_stale),
            // An `@every` job is due because of the start before it, which may be a forgotten one.
            is_restored: self
                .audit
                .restored_at
                .is_some_and(|time| at.duration_since(time) <= period.unwrap_or_default()),
        }
    }

    fn pause_sign(&self) -> PauseSign {
        let JobAudit { job, mark, .. } = self.job;
        let at = self.due.at;
        // `delay` is the time from the due time to the start of the job's current pause.
        match Pauses::of(job).map(|pauses| pauses.since().duration_since(at)) {
            Some(delay) if !delay.is_positive() => PauseSign::Certain,
            Some(delay) if delay < PAUSE_TOLERANCE => PauseSign::Possible,
            _ if mark.resumed_by >= Some(at) => PauseSign::Possible,
            _ => PauseSign::None,
        }
    }

    fn scheduler(&self) -> SchedulerFacts {
        let Audit { logs, nodes, dispatch_limit, .. } = *self.audit;
        let Due { at, trigger, after, .. } = *self.due;
        let is_soon_after = |line: &Line| (at..at + dispatch_limit).contains(&line.at);
        let has_lost_node = |failed: &Execution| nodes.was_without(&failed.node_name, self.turn);
        let is_failure = |line: &Line| line.kind == LineKind::Failed && line.at >= self.due.earliest_dispatch();
        let has_failed = |parent: &Execution| logs.about(&parent.job_name).iter().any(is_failure);
        let has_failed_attempt = |parent: &Execution| {
            self.history.iter().flat_map(|history| &history.parent).any(|run| run.group == parent.group && !run.success)
        };
        SchedulerFacts {
            is_in_gap: self.gap().is_some(),
            was_absent: self.had_no_scheduler,
            was_stop_seen: self.gap().is_some_and(|gap| gap.was_stop_seen),
            was_replaced: self.next_gap().is_some(),
            has_later_timer: self.restarted_timer().is_some(),
            left_overlap_unchecked: self.job.job.forbids_overlap()
                && trigger != Trigger::Retry
                && logs.unnamed(LineKind::OverlapUnchecked).any(is_soon_after),
            lost_a_server: nodes.has_lost_a_server(at - dispatch_limit..at + dispatch_limit),
            lost_retry_node: trigger == Trigger::Retry && after.is_some_and(has_lost_node),
            failed_after_parent: trigger == Trigger::Parent && after.is_some_and(has_failed),
            was_parent_retried: trigger == Trigger::Parent && after.is_some_and(has_failed_attempt),
            could_not_connect: self.could_not_connect(),
            is_busy_with_parent: trigger == Trigger::Parent && self.job.is_in_progress(self.due),
            may_still_send: self.trace.dispatch == Some(Dispatch::InProgress)
                || (trigger == Trigger::Parent && self.job.is_waiting_for_relatives(self.due))
                // The job list is part of the evidence, so it has to be newer than any start too.
                || Some(self.audit.jobs.read_at) < self.last_chance(),
        }
    }

    fn coverage(&self) -> Coverage {
        let Audit { logs, nodes, jobs, dispatch_limit, .. } = *self.audit;
        let (job, from, to) = (self.job.job, self.due.earliest_dispatch(), self.last_arrival);
        // These are the logs of the job's nodes that are still to be read up to the end of that time.
        let silent = || {
            let logs = nodes.stays_between(job, from, to).map(|stay| logs.node(&stay.node));
            logs.filter(|log| !log.is_some_and(|log| log.is_absent || log.reaches(to)))
        };
        let servers = || nodes.servers_between(from, to);
        let would_log_dispatch = |node: &str| logs.would_show(node, LineKind::Sent, &job.name, from..to);
        let has_answered = |stay: &Stay| logs.node(&stay.node).is_some_and(|log| log.reaches(to));
        let senders = if self.is_only_sender() {
            would_log_dispatch(&logs.leader)
        } else {
            nodes.knows(from) && servers().next().is_some() && servers().all(|stay| would_log_dispatch(&stay.node))
        };
        // A former leader keeps trying to deliver a run until its dispatch limit has passed.
        let may_be_retrying =
            !self.is_only_sender() && self.next_gap().is_some_and(|gap| jobs.read_at < gap.end + dispatch_limit);
        Coverage {
            leader: self.leader_would_have_logged(),
            senders,
            receivers: self.would_receivers_have_logged(from),
            has_silent_node: silent().next().is_some(),
            silent_since: silent().filter_map(|log| log?.silent_since).max(),
            has_silent_sender: may_be_retrying && !servers().all(has_answered),
        }
    }

    fn executions(&self) -> ExecutionFacts {
        let JobAudit { job, mark, .. } = self.job;
        let at = self.due.at;
        // A result under a later scheduler says nothing about this run.
        let before_gap = mark.before_gap.filter(|result| self.next_gap().is_some_and(|gap| gap.end == result.gap_end));
        let has_erased_result = before_gap.map_or(job.last_result(), |result| result.ended_at) > Some(at)
            && self.history.is_none_or(|history| history.is_erased_since(at, job));
        let reach_back = self.history.is_some_and(|history| history.reaches_back_to(at));
        // Clearing a job's history removes its last result, but its status still counts as one.
        let was_cleared = job.results() > 0 && job.last_result().is_none() && !reach_back;
        let lacks_dispatched = self.audit.dispatched.is_none();
        // No other run can hold up a scheduled run of a job that may overlap, so that needs no `/v1/busy`.
        let is_independent = self.is_scheduled() && !job.forbids_overlap();
        let list_shows_no_run =
            !lacks_dispatched && (self.was_never_sent() || job.is_paused()) && self.job.is_silent_since(at);
        ExecutionFacts {
            are_known: (self.history.is_some() && (is_independent || !lacks_dispatched)) || list_shows_no_run,
            has_read_failed: lacks_dispatched || self.audit.has_read_failed,
            are_read: self.history.is_some(),
            were_lost: self.audit.gaps.iter().any(|gap| gap.is_history_lost && at <= gap.stopped_by),
            reach_back,
            has_erased_result,
            is_result_before_gap: before_gap.is_some(),
            may_be_erased: has_erased_result || was_cleared || mark.doubt_at(at) == Some(Doubt::HistoryErased),
        }
    }

    fn times(&self) -> Times {
        let Audit { now, dispatch_limit, .. } = *self.audit;
        Times {
            due: self.due.at,
            now,
            round_end: self.audit.until,
            resumed_at: self.next_gap().map(|gap| gap.end),
            scheduler_start: self.job.scheduler_start(),
            unread_since: if self.is_scheduled() { self.due.at } else { self.job.checked_until() },
            dispatch_limit,
        }
    }
}

/// What several parts have in common.
impl RunSources<'_> {
    fn is_scheduled(&self) -> bool {
        self.due.trigger == Trigger::Schedule
    }

    fn was_attempted(&self) -> bool {
        self.due.start != Start::None || self.trace.shows_attempt()
    }

    fn was_never_sent(&self) -> bool {
        self.trace.sent_at.is_none() && (self.trace.was_dropped() || self.had_no_scheduler)
    }

    /// The gap that contains the due time, or else the first one after it.
    fn next_gap(&self) -> Option<&Gap> {
        self.audit.gaps.iter().find(|gap| self.due.at <= gap.end)
    }

    /// The gap that contains the due time.
    fn gap(&self) -> Option<&Gap> {
        self.next_gap().filter(|gap| gap.contains(self.due.at))
    }

    /// Whether no scheduler was running at the due time. A gap alone does not show that, because its ends are only the
    /// times at which the two schedulers were seen.
    fn infer_no_scheduler(&self) -> bool {
        let at = self.due.at;
        // The wrapper knows when dkron has started, even if neither its log nor a poll shows the start of the
        // scheduler.
        let was_down =
            |gap: &Gap| gap.idle_at.is_none() && gap.stopped_by < at && self.has_leader_restarted(at..gap.end);
        self.is_scheduled()
            && self.gap().is_some_and(|gap| (gap.was_idle_at(at) || was_down(gap)) && !self.shows_a_scheduler(gap))
    }

    fn has_leader_restarted(&self, during: Range<Timestamp>) -> bool {
        let logs = self.audit.logs;
        logs.unnamed(LineKind::Exited).any(|line| *line.node == *logs.leader && during.contains(&line.at))
    }

    /// Whether the job list suggests that a scheduler was at work in the gap. It writes no heartbeat while the API
    /// server is down, or in its first seconds.
    fn shows_a_scheduler(&self, gap: &Gap) -> bool {
        let Audit { jobs, logs, .. } = *self.audit;
        let at = self.due.at;
        // Only a leader stores results. One whose scheduler was seen to stop goes on doing so until it exits.
        let has_result = |elected_by: Timestamp| jobs.has_result_during(at..elected_by.min(at + SHORT_RUN));
        // A restart of dkron moves `next` too.
        let has_kept_running = || {
            logs.would_show(&logs.leader, LineKind::Exited, &self.job.job.name, gap.start..gap.end)
                && !self.has_leader_restarted(gap.start..Timestamp::MAX)
        };
        let has_moved_on = |next| at < next && has_kept_running() && self.job.schedule.next_after(at) == Some(next);
        (!gap.was_stop_seen && gap.elected_by.is_some_and(has_result))
            || self.committed_next().is_some_and(has_moved_on)
    }

    /// The job's field `next`, if every attempt at the run moves it on. That of a one-off job never moves.
    fn committed_next(&self) -> Option<Timestamp> {
        self.job
            .job
            .next
            .filter(|_| self.is_scheduled() && matches!(self.job.schedule, Schedule::Cron { .. } | Schedule::Every(_)))
    }

    /// Whether the job's nodes have complete logs from `from` on. After a change of its tags, it is not known which
    /// nodes those were.
    fn would_receivers_have_logged(&self, from: Timestamp) -> bool {
        self.job.mark.retagged_at < Some(self.due.earliest_dispatch())
            && would_receivers_have_logged(self.audit.logs, self.audit.nodes, self.job.job, from..self.last_arrival)
    }

    /// Whether no earlier leader can have sent the run.
    fn is_only_sender(&self) -> bool {
        let began_at = self.due.after.map_or(self.due.at, Execution::dispatched_at);
        self.audit.gaps.last().is_none_or(|gap| gap.idle_at.unwrap_or(gap.end) < began_at)
    }

    /// Whether the sender never got a connection to the run's node: either it has logged that it gave up, or the nodes'
    /// logs show no arrival since its last failure.
    ///
    /// A failed connection only counts while its server was the leader. Afterwards it may follow an attempt that has
    /// started the run, and that could not be recorded.
    fn could_not_connect(&self) -> bool {
        let Audit { logs, gaps, .. } = *self.audit;
        let mut dispatches = self.lines.iter().filter(|line| line.kind == LineKind::Sent);
        let Some(sent) = dispatches.next().filter(|_| !self.trace.was_refused) else { return false };
        let led_until = gaps
            .iter()
            .find(|gap| sent.at <= gap.end && !self.is_only_sender())
            .map_or(Timestamp::MAX, |gap| gap.start);
        // If the leader stopped before it gave up, its last attempt is open. But Serf has usually found the node dead
        // by then.
        let last_failure =
            logs.after(sent, LineKind::Redialing).take_while(|line| line.at < led_until.min(self.last_arrival)).last();
        let is_unreceived_since = |line: &Line| {
            self.would_receivers_have_logged(line.at) && logs.after(sent, LineKind::Doubtful).next().is_none()
        };
        self.trace.unreachable_at.is_some_and(|time| time < led_until)
            || (dispatches.next().is_none() && last_failure.is_some_and(is_unreceived_since))
    }

    /// When a new scheduler first starts an `@every` job, if that is after this due time.
    fn restarted_timer(&self) -> Option<Timestamp> {
        let gap = self.audit.gaps.iter().rfind(|gap| self.is_scheduled() && gap.end < self.due.at)?;
        let timer = gap.idle_at.unwrap_or(gap.end).checked_add(self.job.period()?).ok()?;
        (timer > self.due.at).then_some(timer)
    }

    /// Until when dkron's own timeouts allow it to start the run. `None` if it has no reason to.
    fn last_chance(&self) -> Option<Timestamp> {
        let limit = self.audit.dispatch_limit;
        if self.trace.shows_attempt() || self.had_no_scheduler {
            // A failure can be that of an earlier run of the job, so it does not end the dispatch.
            self.trace.sent_at.filter(|_| self.trace.has_failed()).map(|time| time + limit)
        } else if let Some(timer) = self.restarted_timer() {
            // If the restarted period ends soon, that run counts as a late one.
            (timer < self.turn + limit).then(|| timer + limit)
        } else if Some(self.turn) <= self.job.scheduler_start() {
            // Before it sends the run of a `forbid` job, a scheduler may be waiting for a dead server.
            Some(self.turn + CONNECT_TIMEOUT + DISPATCH_DELAY)
        } else {
            // Only a write to Raft comes before the line about a scheduled run, unless the job forbids overlapping
            // runs.
            let is_prompt = self.is_scheduled() && !self.job.job.forbids_overlap() && !self.was_attempted();
            let queue = DELAY_PER_JOB * i32::try_from(self.audit.jobs.all().len()).unwrap_or(i32::MAX);
            Some(self.turn + queue + if is_prompt && self.leader_would_have_logged() { CONNECT_TIMEOUT } else { limit })
        }
    }

    /// Until when a node can have received the run: the dispatch limit after the latest possible dispatch, but no later
    /// than the read of the job list.
    fn find_last_arrival(&self) -> Timestamp {
        // The logs may lack the dispatch, so its time can be as late as the end of that scheduler, or as the job's
        // timer.
        let unlogged = || self.next_gap().map(|gap| gap.stopped_by).max(self.restarted_timer());
        let sent = self.trace.sent_at.or_else(unlogged).into_iter().fold(self.turn, Timestamp::max);
        self.audit.jobs.read_at.min(sent + self.audit.dispatch_limit)
    }

    /// Whether this leader's scheduler was in charge of the run from the beginning, and its log is complete.
    fn leader_would_have_logged(&self) -> bool {
        let logs = self.audit.logs;
        self.job.scheduler_start() < Some(self.due.after.map_or(self.due.at, Execution::dispatched_at))
            && logs.would_show(
                &logs.leader,
                LineKind::SchedulerStarting,
                &self.job.job.name,
                self.due.at..self.last_arrival,
            )
    }
}
