//! Brings a job's [mark](JobMark), the audit's stored notes about it, up to date with a new job list.
//!
//! dkron does not record when a job was created, edited, paused or cleared. That only shows in the difference from the
//! [previous round](Previous), so it is noted in the mark until the due times that it affects are decided. For example,
//! a job that is first seen at 12:00:05 gets that time as `known_since`, because it may not have existed at 12:00:00.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::{Audit, JobAudit};
use crate::dkron::types::Job;
use crate::job_runs::report::{Change, Doubt, Gap, JobMark, LateResult, NeverRuns, ResultBeforeGap};
use crate::job_runs::schedule::Schedule;
use crate::job_runs::zones::LOCAL;

/// The first job list of a scheduler is read within this time of its start.
const FIRST_LIST_DELAY: SignedDuration = SignedDuration::from_secs(5);

const DAY: SignedDuration = SignedDuration::from_hours(24);

/// What the previous round knew about a job.
#[derive(Clone, Copy, Debug, Default)]
pub struct Previous {
    pub mark: JobMark,
    /// How the job differs from the previous job list.
    pub change: Option<Change>,
    pub was_disabled: bool,
    /// When a run ended that makes the job due as a child or for a retry, if its result has appeared since.
    pub new_result: Option<Timestamp>,
    /// In a leader's first round, that result may have appeared earlier.
    pub is_first_round: bool,
    pub had_other_tags: bool,
    /// See [`crate::job_runs::report::Miss::tried_until`].
    pub tried_until: Option<Timestamp>,
}

impl JobAudit<'_> {
    /// Notes in the mark what has happened to the job since the `previous` round.
    pub(super) fn mark_changes(&mut self, previous: &Previous) {
        let Audit { now, gaps, checked_until, .. } = *self.audit;
        // The loss of the disks resets every counter, and its gap already says which runs it may have hidden.
        let has_lost_disks = || gaps.iter().any(|gap| gap.is_history_lost && checked_until <= gap.stopped_by);
        match previous.change {
            Some(Change::New) => self.mark = self.first_mark(previous.was_disabled),
            Some(Change::LostResults) if !has_lost_disks() => self.mark.add_doubt(Doubt::HistoryErased, now),
            _ => {}
        }
        self.mark_pause();
        if previous.had_other_tags {
            self.mark.retagged_at = Some(now);
        }
        self.mark_late_result(previous);
        self.mark_result_before_gap();
        if let Some(next) = self.next_that_skips_a_run() {
            self.mark.add_doubt(Doubt::DkronDisagrees, next);
        }
    }

    /// Notes whether the job is paused, and when the end of its pause was seen.
    fn mark_pause(&mut self) {
        let now = self.audit.now;
        let was_paused = self.mark.is_paused;
        self.mark.is_paused = self.job.is_paused();
        if was_paused && !self.job.is_paused() {
            self.mark.resumed_by = Some(now);
            // Enabling a job restarts its period.
            self.mark.period_start = self.period().map(|_| now);
        }
    }

    /// Notes a new result whose time the audit has already passed. Its child or retry is due just after the mark.
    fn mark_late_result(&mut self, previous: &Previous) {
        let due_at = self.checked_until() + SignedDuration::from_nanos(1);
        let late = previous.new_result.filter(|end| *end < due_at).map(|ended_at| LateResult {
            ended_at,
            due_at,
            may_be_old: previous.is_first_round,
        });
        self.mark.late_result = self.mark.late_result.or(late);
    }

    /// Notes the last result that the job had at the end of an unchecked gap, before its next run overwrites that.
    fn mark_result_before_gap(&mut self) {
        let ended_at = self.job.last_result();
        let gap = self.audit.gaps.last().filter(|gap| self.checked_until() < gap.end && ended_at <= Some(gap.end));
        self.mark.before_gap = self.mark.before_gap.or(gap.map(|gap| ResultBeforeGap { ended_at, gap_end: gap.end }));
    }

    /// The mark of a job that has been created, enabled or rescheduled since the last round.
    fn first_mark(&self, was_disabled: bool) -> JobMark {
        let Audit { now, jobs, gaps, checked_until, .. } = *self.audit;
        // After the loss of the disks, the job may be an older version from the backup.
        let is_first_list = |gap: &Gap| checked_until < gap.stopped_by && jobs.read_at < gap.end + FIRST_LIST_DELAY;
        let predates_gap = gaps.last().is_some_and(|gap| is_first_list(gap) && !gap.is_history_lost);
        let period_start = self.period().map(|_| now);
        let gap = gaps.last().filter(|gap| checked_until < gap.end && self.schedule.has_fixed_times());
        let may_lack_timer_at = gap.and_then(|gap| self.schedule.next_after(self.job.active_after(gap.end)));
        let as_existing_job = JobMark { may_lack_timer_at, ..JobMark::default() };
        let as_new_job = JobMark { known_since: Some(now), predates_gap, period_start, ..as_existing_job };
        let Schedule::Once(time) = self.schedule else { return as_new_job };
        // dkron gives a one-off job its time as `next` only if that is still ahead. A replay of the log resets it.
        let has_no_run = time <= now && self.job.results() == 0;
        let was_saved_late = self.job.next.is_none() || was_disabled || time <= checked_until;
        if has_no_run && was_saved_late && !self.may_have_been_due_before(time) {
            JobMark { never_runs: Some(NeverRuns::CreatedTooLate), ..as_new_job }
        } else if self.job.next == Some(time) && !was_disabled {
            as_existing_job
        } else {
            as_new_job
        }
    }

    /// Whether a job that an earlier leader did not get to see may have been due under that leader, or without one.
    fn may_have_been_due_before(&self, time: Timestamp) -> bool {
        self.audit.checked_until < time && Some(time) <= self.scheduler_start()
    }

    /// dkron's `next`, if it is reliable and skips one of the schedule's due times. dkron does that on some days on
    /// which the clocks go forward. A `next` that skips more than a day is left over from an earlier definition of the
    /// job, because dkron never moves it back.
    fn next_that_skips_a_run(&self) -> Option<Timestamp> {
        let Schedule::Cron { .. } = self.schedule else { return None };
        let Job { name, schedule, timezone, starts_at, next, .. } = self.job;
        let Audit { jobs, now, .. } = self.audit;
        let next = next.filter(|next| Some(*next) > self.next_due)?;
        let expected = self.schedule.next_after(starts_at.map_or(*now, |start| start.max(*now)))?;
        let may_ignore_zone = || {
            let in_local_zone = Schedule::parse(name, schedule, LOCAL, &jobs.zones);
            !timezone.is_empty() && in_local_zone.is_ok_and(|schedule| schedule.includes(next))
        };
        let skips_one_day = || Some(next) <= self.schedule.next_after(expected.checked_add(DAY).unwrap_or(expected));
        (next > expected && skips_one_day() && !may_ignore_zone()).then_some(next)
    }

    /// Why dkron does not get to start the job, if that is so. `postponed` is the latest due time that a save has
    /// moved.
    pub(super) fn find_never_runs(&self, postponed: Option<Timestamp>, has_started: bool) -> Option<NeverRuns> {
        let is_a_period_overdue = |time: Timestamp| {
            self.job.next.zip(self.period()).is_some_and(|(next, period)| time.duration_since(next) >= period)
        };
        let known = self.mark.never_runs;
        let was_starved = known == Some(NeverRuns::SavedTooOften) && is_a_period_overdue(self.audit.until);
        if !self.job.parent_job.is_empty() && self.audit.jobs.starts_after_parent(self.job) == 0 {
            Some(NeverRuns::NotListed)
        } else if was_starved || postponed.is_some_and(is_a_period_overdue) {
            Some(NeverRuns::SavedTooOften)
        } else {
            // A one-off job keeps `CreatedTooLate` until it has run, for example by hand.
            let mut dispatched = self.audit.dispatched.into_iter().flatten().chain(self.audit.dispatched_before);
            let has_run = has_started || self.job.results() > 0;
            known.filter(|reason| {
                *reason == NeverRuns::CreatedTooLate
                    && !has_run
                    && dispatched.all(|run| *run.job_name != *self.job.name)
            })
        }
    }
}
