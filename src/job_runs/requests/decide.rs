//! Decides what a request of `dkron-ha jobs run --missed` or `jobs dismiss` does about each job.
//!
//! A *request* is what such a command asks of the sidecar. A *miss* is an entry of the sidecar's stored report: runs of
//! one job that were due and have no execution. *Catch-up* is the late start that a job can get without a command.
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
            // A miss is "made up unaided" if the job has started since, with no alert and no command. No command
            // has to answer for such a miss.
            let relevant = || misses.iter().filter(|miss| miss.first_due <= until && !miss.was_made_up_unaided());
            let is_in_range = relevant().any(|miss| miss.last_due >= since);
            // A run can be older than `since`, and still be the reason for the alert.
            let is_alerting = relevant().any(|miss| miss.lost_at() >= Some(since) || report.is_open(miss));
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
        self.find_overriding_answer(request).or(examined).or_else(|| self.answer_unexamined(report))
    }

    /// The answer that holds whatever an examination has found, because a start has happened, is under way, or is not
    /// allowed.
    fn find_overriding_answer(&self, request: u32) -> Option<Answer> {
        // A request starts a job only once, even if the job loses another run in the meantime.
        if let Some(answer) = self.find_start_by(request) {
            return Some(answer);
        }
        if !self.is_in_range {
            return Some(Answer::TooOld);
        }
        // A miss has a deadline while a start for it is awaited or under way.
        if let Some(unfinished) = self.misses.iter().find(|miss| miss.outcome().deadline().is_some()) {
            let is_for_command = unfinished.request().is_some();
            return Some(if is_for_command { Answer::Starting } else { Answer::LeftToCatchUp });
        }
        self.latest.was_run_by_hand().then_some(Answer::AlreadyStarted)
    }

    /// The answer if `request` itself has started the job, or may have.
    fn find_start_by(&self, request: u32) -> Option<Answer> {
        let mut own_misses = self.misses.iter().rev().filter(|miss| miss.request() == Some(request));
        own_misses.find_map(|miss| match miss.outcome() {
            Outcome::CaughtUp { .. } => Some(Answer::Started),
            Outcome::Unconfirmed { .. } if miss.state() == MissState::InDoubt => Some(Answer::Unconfirmed),
            _ => None,
        })
    }

    /// The answer for a job that the request has not examined. `None` if its misses were all closed without a run.
    fn answer_unexamined(&self, report: &Report) -> Option<Answer> {
        let is_lost = matches!(self.latest.state(), MissState::Lost | MissState::LeftToDkron);
        if is_lost && !report.may_lack_runs_after(self.latest.last_due) {
            return Some(Answer::Pending);
        }
        let has_open_doubt =
            self.misses.iter().any(|miss| miss.state() == MissState::InDoubt && miss.lost_at().is_some());
        if self.latest.has_run_since() && !has_open_doubt {
            return Some(Answer::RanSince);
        }
        if self.misses.iter().all(|miss| miss.state() == MissState::Closed) {
            return None;
        }
        Some(Answer::InDoubt)
    }
}

/// The answer to a dismissal of one job's `misses`, once it has been applied. `None` if it has found none open.
pub fn answer_dismissal(misses: &[Miss], request: u32, until: Timestamp) -> Option<Answer> {
    let mut covered = misses.iter().filter(|miss| miss.first_due <= until);
    if covered.clone().any(|miss| miss.state() != MissState::Closed) {
        // Before a sidecar starts a job, it *claims* the miss in the report, so that no other sidecar starts it too. A
        // dismissal cannot close the miss until that attempt has ended.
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
    /// Says whether to start the job, and how its misses change. Only the answer `WouldStart` allows a start. Returns
    /// `None` if the job must be examined again later.
    pub fn rule(self, request: u32) -> Option<Ruling> {
        let answer = self.choose_answer()?;
        let transition = self.choose_transition(answer, request);
        Some(Ruling { answer, transition })
    }

    fn choose_answer(&self) -> Option<Answer> {
        let Some(job) = self.job else { return Some(Answer::Deleted) };
        if let Decision::Finish(outcome) = &self.decision {
            return self.explain_finish(job, outcome);
        }
        // The *stamp* records the job's schedule and its number of results from when the miss was found. If results
        // have vanished since, the job's history was erased, and with it any trace of a later run. The sidecar's
        // regular check for missed runs (the *audit*) has yet to decide whether there can have been such a run.
        if self.miss.stamp.is_some_and(|stamp| stamp.is_erased_from(Some(job))) {
            return None;
        }
        Some(self.start_or_wait(job))
    }

    /// The answer if the rules of catch-up give up on the miss with `outcome`, so that the job is not started.
    fn explain_finish(&self, job: &Job, outcome: &Outcome) -> Option<Answer> {
        // A due time that is not in the job's schedule only proves a change if the miss has recorded the earlier
        // schedule in its stamp, or has been cancelled before.
        let can_prove_change = self.miss.stamp.is_some() || *self.miss.outcome() == Outcome::Cancelled;
        match outcome {
            Outcome::Superseded { .. } => Some(Answer::RanSince),
            Outcome::Cancelled if job.is_switched_off() => Some(Answer::Disabled),
            Outcome::Cancelled if can_prove_change => Some(Answer::Rescheduled),
            Outcome::Expired => None,
            _ => Some(Answer::InDoubt),
        }
    }

    /// The answer for a job that still needs its run: `WouldStart`, or what keeps it from being started now.
    fn start_or_wait(&self, job: &Job) -> Answer {
        // The first three checks rule a start out, even if the rules of catch-up would allow one.
        if job.is_paused() {
            return Answer::Paused;
        }
        let depends_on_other_runs = job.forbids_overlap() || !job.parent_job.is_empty();
        if depends_on_other_runs && !self.knows_runs {
            return Answer::Unchecked;
        }
        if self.is_left_to_parent {
            return Answer::LeftToParent;
        }
        if self.decision == Decision::Start {
            return Answer::WouldStart;
        }
        // Catch-up would wait, so the answer says for what.
        if self.has_node { Answer::Busy } else { Answer::NoNode }
    }

    /// The change to the job's misses that goes with `answer`.
    fn choose_transition(self, answer: Answer, request: u32) -> Option<Transition> {
        // A busy `forbid` job may only be finishing a run from before the miss.
        let is_about_to_run =
            answer == Answer::LeftToParent || (answer == Answer::Busy && !self.job.is_some_and(Job::forbids_overlap));
        match self.decision {
            Decision::Finish(outcome) if answer != Answer::InDoubt => Some(Transition::SetAside { request, outcome }),
            // This transition fires the alert until dkron has run the job.
            _ if is_about_to_run && self.miss.cause != Cause::Paused => Some(Transition::LeaveToDkron { request }),
            _ => None,
        }
    }
}

/// Whether an ancestor's run is going to start the job, if it succeeds. dkron runs a child after each success of its
/// parent, so the request must not start the child as well. `None` until the ancestors have their final answers.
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
    if !ancestors().all(|other| other.answer.is_final()) {
        return None;
    }
    let will_start_ancestor =
        ancestors().any(|JobAnswer { answer, .. }| matches!(answer, Answer::WouldStart | Answer::LeftToCatchUp));
    if will_start_ancestor {
        return Some(true);
    }
    // After a change of leader, `activity` lacks the runs that are still going, so the report is asked too.
    let mut misses_of_ancestors = report.misses.iter().filter(|other| is_ancestor(&other.job));
    if misses_of_ancestors.any(|other| may_still_be_running(other, miss.last_due, jobs, now)) {
        return Some(true);
    }
    Some(starters.iter().any(|ancestor| activity.is_busy(ancestor)))
}

/// Whether `miss` records a start of its job, certain or not, that is later than `after` and has no result yet.
fn may_still_be_running(miss: &Miss, after: Timestamp, jobs: &Jobs, now: Timestamp) -> bool {
    let (Outcome::CaughtUp { at } | Outcome::Superseded { at } | Outcome::Unconfirmed { at }) = *miss.outcome() else {
        return false;
    };
    if at <= after {
        return false;
    }
    let Some(job) = jobs.get(&miss.job) else { return false };
    match job.last_result() {
        Some(ended_at) => ended_at < at,
        // A job without any result may have had its history cleared since, so that wait needs an end.
        None => now < at + LIFETIME,
    }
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
