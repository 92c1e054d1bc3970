//! Collects the evidence about a due time that has no execution, for the [rule](crate::job_runs::rule).

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::JobAudit;
use super::cause::Obstacle;
use super::due::Due;
use crate::dkron::types::Execution;
use crate::job_runs::history::History;
use crate::job_runs::report::{Cause, Doubt, NeverRuns, Trigger};
use crate::job_runs::rule::Evidence;
use crate::job_runs::schedule::Schedule;

/// If a new job is due again within this time, a due time before it was first seen is not worth an entry.
const FREQUENT_PERIOD: SignedDuration = SignedDuration::from_mins(10);

/// How long a due time stays undecided until the search for blocked jobs has examined the job's unfinished execution.
const MAX_PROOF_DELAY: SignedDuration = SignedDuration::from_secs(90);

/// At a change of leader, dkron 4.1 records an unfinished execution of this age as failed, and starts no retry.
const STALE_AGE: SignedDuration = SignedDuration::from_hours(4);

/// How long a due time stays undecided because the job's executions have not been read.
const MAX_READ_DELAY: SignedDuration = SignedDuration::from_mins(10);

impl JobAudit<'_> {
    /// `history` is `None` if the job's executions have not been read.
    pub(super) fn collect_evidence(&self, due: &Due<'_>, history: Option<&History>) -> Evidence {
        let obstacle = history.and_then(|history| self.find_obstacle(due, history));
        let cause = self.find_cause(due, history, obstacle);
        let is_plain = || self.is_silent_since(due.at) && (self.idle_gap(due).is_some() || self.is_certain(due, cause));
        let is_unread = history.is_none() && !is_plain();
        let unread_since = if due.trigger == Trigger::Schedule { due.at } else { self.checked_until() };
        let age = |time| self.audit.now.duration_since(self.scheduler_start().into_iter().fold(time, Timestamp::max));
        let is_pending = self.may_still_start(due)
            || (obstacle == Some(Obstacle::Unexamined) && age(due.at) < MAX_PROOF_DELAY)
            || (is_unread && age(unread_since) < MAX_READ_DELAY);
        let is_excused = obstacle == Some(Obstacle::RunInProgress) || self.may_predate_job(due);
        let lost_records = self.find_lost_records(due);
        let has_run = match history {
            None => is_unread && self.job.last_result() > Some(due.at),
            Some(history) => cause == Cause::Unknown && self.has_run_without_record(due, history),
        };
        Evidence {
            was_due: !is_excused && (cause != Cause::Unknown || lost_records.is_some() || self.was_expected(due)),
            is_pending: is_pending && !is_excused,
            cause,
            has_run: has_run && lost_records.is_none(),
            doubt: lost_records.or(is_unread.then_some(Doubt::HistoryNotRead)).or(self.find_doubt(due, cause, history)),
            // A job with another schedule gets a new mark.
            is_same_job: true,
        }
    }

    /// Whether the job was probably created or enabled after the due time.
    fn may_predate_job(&self, due: &Due<'_>) -> bool {
        let is_frequent = || self.schedule.next_after(due.at).is_some_and(|next| next < due.at + FREQUENT_PERIOD);
        let is_too_late = self.mark.never_runs == Some(NeverRuns::CreatedTooLate);
        self.is_before_first_seen(due) && (due.trigger == Trigger::Parent || is_too_late || is_frequent())
    }

    /// A retry follows from an execution, so its job existed.
    fn is_before_first_seen(&self, due: &Due<'_>) -> bool {
        Some(due.at) <= self.mark.known_since && due.trigger != Trigger::Retry
    }

    /// Whether there is reason to think that a healthy dkron meant to run the job. Saving an `@every` job restarts its
    /// period, so that dkron makes no attempt.
    fn was_expected(&self, due: &Due<'_>) -> bool {
        let was_saved_again = self.period().is_some() && self.attempted_at(due).is_none();
        !was_saved_again && !self.is_before_first_seen(due) && self.mark.doubt_at(due.at) != Some(Doubt::DkronDisagrees)
    }

    /// Whether a run that nothing prevented has left a sign, although its execution may have been erased.
    fn has_run_without_record(&self, due: &Due<'_>, history: &History) -> bool {
        let has_later_result = self.is_erased(due, Some(history)) && self.job.last_result() > Some(due.at);
        has_later_result || (!history.reaches_back_to(due.at) && self.was_sent(due))
    }

    /// Whether dkron has moved `next` past this very due time, while this leader was watching the job's nodes.
    fn was_sent(&self, due: &Due<'_>) -> bool {
        let following = self.schedule.next_after(due.at);
        let has_moved_on = match self.schedule {
            // The `next` of a one-off job only changes if the job is created again after its time.
            Schedule::Once(_) => self.job.next.is_none(),
            _ => self.job.next > Some(due.at) && following > Some(self.audit.jobs.read_at),
        };
        due.trigger == Trigger::Schedule
            && has_moved_on
            && self.audit.nodes.was_watching_at(due.at)
            && self.mark.doubt_at(due.at) != Some(Doubt::TagsChanged)
    }

    /// Whether executions of the job have been erased, and that may have happened after the due time.
    fn is_erased(&self, due: &Due<'_>, history: Option<&History>) -> bool {
        self.mark.doubt_at(due.at) == Some(Doubt::HistoryErased)
            || history.is_some_and(|history| history.is_erased_since(due.at, self.job))
    }

    /// Finds a reason for which the whole cluster has forgotten what happened at the due time.
    fn find_lost_records(&self, due: &Due<'_>) -> Option<Doubt> {
        // An `@every` job is due because of the start before it, which may be a forgotten one.
        let depends_on = self.period().filter(|_| due.trigger == Trigger::Schedule).unwrap_or_default();
        if self.audit.restored_at.is_some_and(|time| due.at.duration_since(time) <= depends_on) {
            return Some(Doubt::Restored);
        }
        self.audit.gaps.iter().any(|gap| gap.is_history_lost && due.at <= gap.stopped_by).then_some(Doubt::DisksLost)
    }

    fn find_doubt(&self, due: &Due<'_>, cause: Cause, history: Option<&History>) -> Option<Doubt> {
        let may_be_stale = |failed: &Execution| due.at.duration_since(failed.started_at) >= STALE_AGE;
        match (due.trigger, self.mark.doubt_at(due.at)) {
            (Trigger::Parent, _) if self.is_in_progress(due) => Some(Doubt::ParentStuck),
            (Trigger::Retry, _) if due.after.is_some_and(may_be_stale) => Some(Doubt::MayBeStale),
            _ if self.is_before_first_seen(due) => Some(Doubt::JobWasNew),
            (_, doubt @ Some(Doubt::DkronDisagrees | Doubt::Other)) => doubt,
            (_, doubt @ Some(Doubt::TagsChanged)) if cause != Cause::NoScheduler || !self.is_certain(due, cause) => {
                doubt
            }
            _ => (self.is_erased(due, history) && !self.is_certain(due, cause)).then_some(Doubt::HistoryErased),
        }
    }
}
