//! Decides what a request of `dkron-ha jobs run --missed` or `jobs dismiss` does about each job.
//!
//! For a run request, there are two stages:
//!
//! 1. [`JobMisses::answer`] answers from the stored report alone, and [`settle`] closes the misses that need no start.
//!    The answer is `Pending` if the job has certainly lost its latest run.
//! 2. The sidecar reads such a job again, and [`Examination::rule`] says whether to start it, or why not.
//!
//! Both give a [`Ruling`]: the answer for the command, and the change to the job's misses.

use k8s_openapi::jiff::Timestamp;

use super::{Answer, Caution, JobAnswer, LIFETIME, Reply};
use crate::dkron::types::Job;
use crate::job_runs::Jobs;
use crate::job_runs::activity::Activity;
use crate::job_runs::catch_up::{self, Decision, Window};
use crate::job_runs::report::{Cause, Miss, MissState, Outcome, Report, Transition, Trigger};

/// The misses of one job, as a request sees them.
pub struct JobMisses<'a> {
    /// Not empty.
    misses: &'a [Miss],
    pub latest: &'a Miss,
    /// Whether a miss was due in the time that the request covers. If not, the job is only listed because of its alert.
    is_in_range: bool,
}

impl<'a> JobMisses<'a> {
    /// Lists the jobs that a request has to answer for, in the order of their due times.
    pub fn list(report: &'a Report, since: Timestamp, until: Timestamp) -> Vec<Self> {
        let of_job = |misses: &'a [Miss]| {
            let open = || misses.iter().filter(|miss| miss.first_due <= until && !miss.was_made_up_unaided());
            let is_in_range = open().any(|miss| miss.last_due >= since);
            // A run can be older than `since`, and still be the reason for the alert.
            let is_alerting = open().any(|miss| miss.lost_at() >= Some(since) || report.is_open(miss));
            let latest = misses.iter().max_by_key(|miss| (miss.last_due, miss.outcome().is_in_doubt()))?;
            (is_in_range || is_alerting).then_some(Self { misses, latest, is_in_range })
        };
        let mut all: Vec<_> = report.by_job().filter_map(of_job).collect();
        all.sort_by_key(|job| (job.latest.last_due, job.latest.trigger == Trigger::Parent));
        all
    }

    /// Answers from the report. `examined` is what this request has found out about the job. Returns `None` if another
    /// command has closed all of its misses without a run.
    pub fn answer(&self, report: &Report, request: u32, examined: Option<Answer>) -> Option<Answer> {
        let latest = self.latest;
        // A request starts a job only once, even if the job loses another run in the meantime.
        let own_start = self.misses.iter().rev().filter(|miss| miss.request() == Some(request)).find_map(|miss| {
            match miss.outcome() {
                Outcome::CaughtUp { .. } => Some(Answer::Started),
                Outcome::Unconfirmed { .. } if miss.state() == MissState::InDoubt => Some(Answer::Unconfirmed),
                _ => None,
            }
        });
        let unfinished = self.misses.iter().find(|miss| miss.outcome().deadline().is_some());
        let has_open_doubt =
            self.misses.iter().any(|miss| miss.state() == MissState::InDoubt && miss.lost_at().is_some());
        // The first five answers hold whatever an examination has found, because a start has happened, is under way, or
        // is not allowed. For the others, `examined` takes precedence.
        let answer = match latest.state() {
            _ if own_start.is_some() => return own_start,
            _ if !self.is_in_range => return Some(Answer::TooOld),
            _ if unfinished.is_some_and(|miss| miss.request().is_some()) => return Some(Answer::Starting),
            _ if unfinished.is_some() => return Some(Answer::LeftToCatchUp),
            _ if latest.was_run_by_hand() => return Some(Answer::AlreadyStarted),
            MissState::Lost | MissState::LeftToDkron if !report.may_lack_runs_after(latest.last_due) => Answer::Pending,
            _ if latest.has_run_since() && !has_open_doubt => Answer::RanSince,
            _ if self.misses.iter().all(|miss| miss.state() == MissState::Closed) => return examined,
            _ => Answer::InDoubt,
        };
        examined.or(Some(answer))
    }
}

/// The answer to a dismissal of one job's `misses`, once it has been applied. `None` if it has found none open.
pub fn answer_dismissal(misses: &[Miss], request: u32, until: Timestamp) -> Option<Answer> {
    let mut covered = misses.iter().filter(|miss| miss.first_due <= until);
    if covered.clone().any(|miss| miss.state() != MissState::Closed) {
        // A claim has to end first.
        return Some(Answer::Starting);
    }
    covered.any(|miss| miss.request() == Some(request)).then_some(Answer::Dismissed)
}

/// What a request answers for a job. Unless it is a plan, it also applies the transition.
#[derive(Debug, PartialEq, Eq)]
pub struct Ruling {
    pub answer: Answer,
    pub transition: Option<Transition>,
}

/// Rules on a job for which the report alone gives `answer`. A job in doubt is never started, but nothing is left to
/// decide if it is gone.
pub fn settle(answer: Answer, job: Option<&Job>, request: u32, now: Timestamp) -> Option<Ruling> {
    let ruling = |answer, transition| Some(Ruling { answer, transition: Some(transition) });
    match (answer, job) {
        (Answer::RanSince, _) => {
            ruling(answer, Transition::SetAside { request, outcome: Outcome::Superseded { at: now } })
        }
        (Answer::InDoubt, None) => ruling(Answer::Deleted, Transition::Abandon { request }),
        (Answer::InDoubt, Some(job)) if job.is_switched_off() => {
            ruling(Answer::Disabled, Transition::Abandon { request })
        }
        _ => None,
    }
}

/// What is known about a job whose latest miss is lost.
pub struct Examination<'a> {
    pub miss: &'a Miss,
    pub job: Option<&'a Job>,
    /// What the rules of catch-up say.
    pub decision: Decision,
    /// See [`will_parent_start`].
    pub is_left_to_parent: bool,
    pub has_node: bool,
    /// Whether dkron has listed the runs in progress.
    pub knows_runs: bool,
}

impl Examination<'_> {
    /// The answer `WouldStart` allows a start. Returns `None` if the job must be examined again later.
    pub fn rule(self, request: u32) -> Option<Ruling> {
        let Self { miss, job, decision, .. } = self;
        let answer = match (&decision, job) {
            // First come the reasons for which the miss no longer applies to the job.
            (_, None) => Answer::Deleted,
            (Decision::Finish(Outcome::Superseded { .. }), _) => Answer::RanSince,
            (Decision::Finish(Outcome::Cancelled), Some(job)) if job.is_switched_off() => Answer::Disabled,
            // Without a stamp, a due time that is not in the schedule does not prove that the schedule has changed.
            (Decision::Finish(Outcome::Cancelled), _)
                if miss.stamp.is_some() || *miss.outcome() == Outcome::Cancelled =>
            {
                Answer::Rescheduled
            }
            (Decision::Finish(Outcome::Expired), _) => return None,
            (Decision::Finish(_), _) => Answer::InDoubt,
            // The audit has yet to decide whether the erased history can have held a run.
            _ if miss.stamp.is_some_and(|stamp| stamp.is_erased_from(job)) => return None,
            // These rule a start out for now, even if the rules of catch-up would allow one.
            (_, Some(job)) if job.is_paused() => Answer::Paused,
            (_, Some(job)) if !self.knows_runs && (job.forbids_overlap() || !job.parent_job.is_empty()) => {
                Answer::Unchecked
            }
            _ if self.is_left_to_parent => Answer::LeftToParent,
            (Decision::Start, _) => Answer::WouldStart,
            // Catch-up would wait, so the answer says for what.
            _ if !self.has_node => Answer::NoNode,
            _ => Answer::Busy,
        };
        // A busy `forbid` job may only be finishing a run from before the miss.
        let is_about_to_run =
            answer == Answer::LeftToParent || (answer == Answer::Busy && !job.is_some_and(Job::forbids_overlap));
        let transition = match decision {
            Decision::Finish(outcome) if answer != Answer::InDoubt => Some(Transition::SetAside { request, outcome }),
            // This transition fires the alert until dkron has run the job.
            _ => (is_about_to_run && miss.cause != Cause::Paused).then_some(Transition::LeaveToDkron { request }),
        };
        Some(Ruling { answer, transition })
    }
}

/// Whether an ancestor's run is going to start the job, if it succeeds. `None` until that can be told.
pub fn will_parent_start(
    miss: &Miss,
    reply: &Reply,
    report: &Report,
    jobs: &Jobs,
    activity: Activity<'_>,
    now: Timestamp,
) -> Option<bool> {
    let starters = jobs.starters_of(&miss.job);
    if starters.is_empty() {
        return Some(false);
    }
    let is_ancestor = |other: &str| starters.contains(&other);
    let ancestors = || reply.jobs.iter().filter(|other| is_ancestor(&other.job));
    // After a change of leader, a run that is still going is not among the dispatched ones.
    let may_be_running = |other: &Miss| match *other.outcome() {
        Outcome::CaughtUp { at } | Outcome::Superseded { at } | Outcome::Unconfirmed { at }
            if at > miss.last_due && is_ancestor(&other.job) =>
        {
            // A job without any result may have had its history cleared since, so that wait needs an end.
            let is_unfinished = |end: Option<Timestamp>| end.map_or(now < at + LIFETIME, |end| end < at);
            jobs.get(&other.job).is_some_and(|ancestor| is_unfinished(ancestor.last_result()))
        }
        _ => false,
    };
    let are_ancestors_decided = ancestors().all(|other| other.answer.is_final());
    are_ancestors_decided.then(|| {
        let will_start_ancestor =
            ancestors().any(|JobAnswer { answer, .. }| matches!(answer, Answer::WouldStart | Answer::LeftToCatchUp));
        will_start_ancestor
            || report.misses.iter().any(may_be_running)
            || starters.iter().any(|ancestor| activity.is_busy(ancestor))
    })
}

/// Why the job's owner may not want a start now for the run that was due at `due`.
pub fn find_caution(job: &Job, default: Window, due: Timestamp, now: Timestamp) -> Option<Caution> {
    match catch_up::window_of(job, default).ok()? {
        None => job.catch_up().map(|_| Caution::OptedOut),
        Some(window) => (now.duration_since(due) > window).then_some(Caution::PastDeadline),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_runs::report::{Doubt, JobStamp};
    use crate::job_runs::test_data::{at, catch_up, job};

    #[test]
    fn each_decision_gives_an_answer_and_leaves_the_miss_in_a_state() {
        let daily = || Job { success_count: 2, last_success: Some(at(0)), ..job("@daily") };
        let cancelled = || Decision::Finish(Outcome::Cancelled);
        let table = [
            (None, cancelled(), Some(Answer::Deleted), MissState::Closed),
            (Some(Job { disabled: true, ..daily() }), cancelled(), Some(Answer::Disabled), MissState::Closed),
            (Some(daily()), cancelled(), Some(Answer::Rescheduled), MissState::Closed),
            (
                Some(daily()),
                Decision::Finish(Outcome::Superseded { at: at(20) }),
                Some(Answer::RanSince),
                MissState::Closed,
            ),
            (Some(daily()), Decision::Finish(Doubt::NoCause.into()), Some(Answer::InDoubt), MissState::Lost),
            (Some(daily()), Decision::Start, Some(Answer::WouldStart), MissState::Lost),
            (Some(daily()), Decision::Wait, Some(Answer::Busy), MissState::LeftToDkron),
            (
                Some(Job { concurrency: "forbid".into(), ..daily() }),
                Decision::Wait,
                Some(Answer::Busy),
                MissState::Lost,
            ),
            (Some(job("@daily")), Decision::Start, None, MissState::Lost),
        ];
        for (job, decision, answer, state) in table {
            let mut miss = Miss::new("job", at(10), Cause::NoNode).with_stamp(Some(JobStamp::of(&daily())));
            let ruling = Examination {
                miss: &miss,
                job: job.as_ref(),
                decision,
                is_left_to_parent: false,
                has_node: true,
                knows_runs: true,
            }
            .rule(1);
            assert_eq!(ruling.as_ref().map(|ruling| ruling.answer), answer);
            ruling.and_then(|ruling| ruling.transition).map(|transition| miss.apply(&transition, at(30)));
            assert_eq!(miss.state(), state, "{answer:?}");
        }
    }

    #[test]
    fn a_child_does_not_wait_for_ever_for_a_parent_whose_history_was_cleared() {
        let (parent, child) =
            (Job { name: "parent".into(), ..job("@daily") }, Job { parent_job: "parent".into(), ..job("") });
        let (jobs, miss) = (Jobs::new(vec![parent, child], at(0)), Miss::new("job", at(10), Cause::NoNode));
        let ran = Miss::new("parent", at(5), Cause::NoNode).with_outcome(Outcome::Superseded { at: at(20) });
        let report = Report { misses: vec![ran], ..Report::default() };
        let activity =
            Activity { dispatched: Some(&[]), unfinished: &crate::job_runs::activity::Unfinished::default() };
        let will_start = |now| will_parent_start(&miss, &Reply::default(), &report, &jobs, activity, at(now));
        assert_eq!([60, 1000].map(will_start), [Some(true), Some(false)]);
    }

    #[test]
    fn only_a_job_that_has_a_setting_against_a_late_run_is_marked() {
        let caution = |value| find_caution(&Job { metadata: catch_up(value), ..job("@daily") }, None, at(0), at(100));
        assert_eq!(["0", "1m", "2m"].map(caution), [Some(Caution::OptedOut), Some(Caution::PastDeadline), None]);
        assert_eq!(find_caution(&job("@daily"), None, at(0), at(100)), None);
    }
}
