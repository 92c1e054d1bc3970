//! Decides whether to start a job for a run that it has missed. Does no I/O.
//!
//! A job asks for such a *catch-up* with `dkron-ha.io/catch-up`, whose value is its *window*: with `30m`, a run that
//! was due at 12:00 may be started until the *deadline* 12:30. A miss passes three decisions:
//!
//! 1. [`first_outcome`] says whether it waits for catch-up at all.
//! 2. [`CatchUp::decide`] says whether to start the job now. The sidecar then stores a *claim*, so that no other
//!    sidecar starts the job too, and asks dkron to run it.
//! 3. [`Claim::confirm`] says whether that has led to a run.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::activity::Activity;
use super::history::History;
use super::logs::{Dispatch, Logs};
use super::report::{Cause, Doubt, Miss, NodeHistory, Outcome, Trigger};
use super::schedule::Schedule;
use super::trace::{CONNECT_TIMEOUT, Trace, Tracer};
use super::zones::Zones;
use crate::common::config::options::parse_catch_up_seconds;
use crate::dkron::types::{Execution, Job, Tags};

/// A job that its scheduler is going to start within this time is left to the scheduler.
const SCHEDULER_MARGIN: SignedDuration = SignedDuration::from_secs(5);

/// How long a claim may have no execution after dkron must have given up on reaching its node.
const CLAIM_MARGIN: SignedDuration = SignedDuration::from_secs(20);

/// How late a job may start, unless it does not ask for catch-up.
pub type Window = Option<SignedDuration>;

/// A value of `dkron-ha.io/catch-up` that is not a duration within the limit. It counts as off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidWindow;

/// Parses a value of `dkron-ha.io/catch-up`.
///
/// # Errors
/// Fails if the value is invalid.
pub fn parse_window(text: &str) -> Result<Window, InvalidWindow> {
    let seconds = parse_catch_up_seconds(text).ok_or(InvalidWindow)?;
    Ok((seconds > 0).then(|| SignedDuration::from_secs(seconds.into())))
}

/// Returns the window from the job's metadata, or else `default`.
///
/// # Errors
/// Fails if the job's value is invalid.
pub fn window_of(job: &Job, default: Window) -> Result<Window, InvalidWindow> {
    job.catch_up().map_or(Ok(default), parse_window)
}

/// Whether a job asks for catch-up.
pub fn is_requested(job: &Job, default: Window) -> bool {
    matches!(window_of(job, default), Ok(Some(_)))
}

/// The outcome that a newly found miss begins with.
pub fn first_outcome(job: &Job, default: Window, due: Timestamp, now: Timestamp) -> Outcome {
    match window_of(job, default).ok().flatten().map(|window| due + window) {
        None => Outcome::Lost,
        Some(deadline) if deadline < now => Outcome::Expired,
        Some(deadline) => Outcome::Waiting { deadline },
    }
}

/// What to do about a job that is waiting for catch-up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Start,
    Wait,
    /// Wait for dkron's own timer, with this new deadline.
    Extend(Timestamp),
    Finish(Outcome),
}

/// A job that is waiting for catch-up, and what is known about the cluster.
pub struct CatchUp<'a> {
    /// `None` if the job has been deleted.
    pub job: Option<&'a Job>,
    /// The job's latest miss.
    pub miss: &'a Miss,
    pub deadline: Timestamp,
    pub default_window: Window,
    /// Whether a person has asked for the start, so that the job itself need not ask for catch-up.
    pub is_requested: bool,
    pub activity: Activity<'a>,
    /// The leader's tags, which have dkron's version.
    pub dkron: &'a Tags,
    pub nodes: &'a NodeHistory,
    pub logs: &'a Logs,
    pub dispatch_limit: SignedDuration,
    /// When the current scheduler started the timers of the `@every` jobs.
    pub scheduler_start: Option<Timestamp>,
    pub zones: &'a Zones,
    pub now: Timestamp,
}

impl CatchUp<'_> {
    /// Decides from the job list alone. Returns `None` if the job and its executions have to be read.
    pub fn decide_without_history(&self) -> Option<Decision> {
        let job = self.job.filter(|job| job.last_result() <= Some(self.miss.last_due))?;
        self.find_obstacle(job, &History::default())
    }

    /// Decides with the job's executions. The job is started only if nothing is in the way, and it is not due again.
    pub fn decide(&self, history: &History) -> Decision {
        let Some(job) = self.job else { return Decision::Finish(Outcome::Cancelled) };
        // A later due time will get a run, or replace this miss once the audit has found that it did not.
        let next = Schedule::of(job, self.zones).ok().and_then(|schedule| schedule.next_after(self.miss.last_due));
        let is_due_again = next.is_some_and(|next| next <= self.now + SCHEDULER_MARGIN && job.is_active_at(next));
        self.find_obstacle(job, history).unwrap_or(if is_due_again { Decision::Wait } else { Decision::Start })
    }

    /// Returns why the miss no longer applies to the job, if that is so.
    fn find_objection(&self, job: &Job) -> Option<Outcome> {
        let Miss { stamp, trigger, last_due, cause, .. } = *self.miss;
        // The stamp has the job's schedule as it was when the miss was found.
        if let Some(stamp) = stamp {
            return (job.fingerprint() != stamp.fingerprint).then_some(Outcome::Cancelled);
        }
        // Version 0.3 reported every run without an execution, and up to 0.6 a lost run kept no stamp. Only a fixed
        // due time can be verified afterwards.
        let schedule = Schedule::of(job, self.zones).ok().filter(Schedule::has_fixed_times);
        match schedule.filter(|_| trigger == Trigger::Schedule) {
            None => Some(Doubt::EarlierRelease.into()),
            Some(schedule) if !schedule.includes(last_due) || !job.is_active_at(last_due) => Some(Outcome::Cancelled),
            _ if job.results() > 0 && job.last_result().is_none() => Some(Doubt::HistoryErased.into()),
            _ => (cause == Cause::Unknown).then(|| Doubt::NoCause.into()),
        }
    }

    /// When dkron starts an `@every` job by itself, if that is less than half a period after a catch-up would start.
    fn near_timer(&self, job: &Job) -> Option<Timestamp> {
        let Ok(Schedule::Every(period)) = Schedule::of(job, self.zones) else { return None };
        // dkron's `next` stays in the past until the new scheduler first runs the job. If that is overdue, a save has
        // moved the timer, and it can end at any moment.
        let timer = job.next.filter(|next| *next > self.now).or(self.scheduler_start?.checked_add(period).ok())?;
        (timer.duration_since(self.now) < period / 2 + SCHEDULER_MARGIN + CONNECT_TIMEOUT).then_some(timer)
    }

    /// Returns the decision if anything speaks against a start now. The reasons that end the catch-up come before those
    /// that only delay it. A later run comes first of all, because it has made up for the miss.
    fn find_obstacle(&self, job: &Job, history: &History) -> Option<Decision> {
        let due = self.miss.last_due;
        let dispatched = self.activity.dispatched_of(&job.name);
        let Self { logs, dispatch_limit, scheduler_start, now, .. } = *self;
        let logged = Tracer { logs, dispatch_limit, scheduler_start, now }.since(&job.name, due, history);
        let started_at = find_start(Some(job), history, &logged, due).or(first_start_since(dispatched, due));
        if let Some(outcome) = started_at.map(|at| Outcome::Superseded { at }).or_else(|| self.find_objection(job)) {
            return Some(Decision::Finish(outcome));
        }
        let is_wanted = self.is_requested || is_requested(job, self.default_window);
        if job.is_switched_off() || !job.is_active_at(self.now) || !is_wanted {
            return Some(Decision::Finish(Outcome::Cancelled));
        }
        if self.now > self.deadline {
            return Some(Decision::Finish(Outcome::Expired));
        }
        if let Some(timer) = self.near_timer(job) {
            // If the leader changes again before the timer ends, the job has to be caught up after all.
            let deadline = timer + window_of(job, self.default_window).ok().flatten().unwrap_or_default();
            let is_later = deadline > self.deadline + SCHEDULER_MARGIN && self.nodes.has_node_for(job);
            return Some(if is_later { Decision::Extend(deadline) } else { Decision::Wait });
        }
        let may_overlap =
            job.forbids_overlap() && self.activity.prevents_start(&job.name, &history.own, self.dkron).is_some();
        let is_being_sent = logged.dispatch == Some(Dispatch::InProgress);
        (job.is_paused() || is_being_sent || may_overlap || !self.nodes.has_node_for(job)).then_some(Decision::Wait)
    }
}

/// dkron's answer to the request to run a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunAnswer {
    /// The dispatch is over. dkron gives this answer even if the run has not reached its node.
    Dispatched,
    /// The job is missing, disabled or without a node, or the request has not reached dkron.
    Refused,
}

/// A catch-up that a sidecar has claimed, and what has been observed since.
pub struct Claim<'a> {
    pub name: &'a str,
    pub at: Timestamp,
    pub answer: Option<RunAnswer>,
    /// `None` if the job has been deleted.
    pub job: Option<&'a Job>,
    pub history: &'a History,
    pub logs: &'a Logs,
    /// Whether every node that can have received the run has a complete log, from the claim to dkron's answer.
    pub are_logs_complete: bool,
    pub dispatch_limit: SignedDuration,
    pub now: Timestamp,
}

/// What has become of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// It is too early to say.
    Open,
    /// dkron has not started the job, and will not.
    Withdraw,
    Finish(Outcome),
}

impl Claim<'_> {
    /// An execution or a result confirms the claim, and so does a logged arrival once dkron has answered `Dispatched`.
    /// It is withdrawn only if dkron has answered, and the run has provably not arrived. With neither, it ends as
    /// unconfirmed after a timeout, and the job is not started again.
    pub fn confirm(&self) -> Confirmation {
        let Self { at, answer, history, logs, dispatch_limit, now, .. } = *self;
        let logged = Tracer { logs, dispatch_limit, scheduler_start: None, now }.since(self.name, at, history);
        let has_result = self.job.is_some_and(|job| history.erased_results(job).any(|end| end >= at));
        let has_arrived = logged.received_at.is_some() || logged.dispatch == Some(Dispatch::Delivered);
        let has_run = has_result || (has_arrived && answer == Some(RunAnswer::Dispatched));
        let has_failed = match answer {
            Some(RunAnswer::Dispatched) => {
                logged.unreachable_at.is_some() || (logged.has_failed() && self.are_logs_complete)
            }
            Some(RunAnswer::Refused) => logged.sent_at.is_none(),
            None => false,
        };
        match first_start_since(history.own.iter(), at).or(has_run.then_some(at)) {
            Some(at) => Confirmation::Finish(Outcome::CaughtUp { at }),
            None if has_failed && logged.received_at.is_none() => Confirmation::Withdraw,
            None if now > at + dispatch_limit + CLAIM_MARGIN => Confirmation::Finish(Outcome::Unconfirmed { at }),
            None => Confirmation::Open,
        }
    }
}

/// When the job has started at or after `time`, according to its executions, its results or the logs.
pub fn find_start(job: Option<&Job>, history: &History, logged: &Trace, time: Timestamp) -> Option<Timestamp> {
    first_start_since(history.own.iter(), time)
        .or(job.and_then(|job| history.erased_results(job).find(|end| *end >= time)))
        .or(logged.received_at)
        .or(logged.sent_at.filter(|_| logged.dispatch == Some(Dispatch::Delivered)))
}

/// When the first of these executions started that was dispatched at or after `time`, or is a retry that began then.
fn first_start_since<'a>(executions: impl Iterator<Item = &'a Execution>, time: Timestamp) -> Option<Timestamp> {
    let start = |run: &Execution| if run.attempt > 1 { run.started_at } else { run.dispatched_at() };
    executions.filter(|execution| execution.has_started()).map(start).filter(|start| *start >= time).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::protocol::run_log::LineKind::{Failed, Received, Sent, Unreachable};
    use crate::job_runs::activity::Unfinished;
    use crate::job_runs::report::JobStamp;
    use crate::job_runs::test_data::{Logged, at, catch_up, finished, job, logs, nodes, running};

    const HALF_AN_HOUR: Window = Some(SignedDuration::from_mins(30));

    /// Decides at `now` about a run that was due at second 3600.
    fn decide(job: Option<&Job>, executions: &[Execution], now: i64) -> Decision {
        decide_about(&miss_of(job), job, executions, now)
    }

    fn miss_of(job: Option<&Job>) -> Miss {
        Miss::new("job", at(3600), Cause::NoNode).with_stamp(job.map(JobStamp::of))
    }

    fn decide_about(miss: &Miss, job: Option<&Job>, executions: &[Execution], now: i64) -> Decision {
        decide_with_logs(miss, job, executions, &[], now)
    }

    /// The scheduler has started at second 3000.
    fn decide_with_logs(
        miss: &Miss,
        job: Option<&Job>,
        executions: &[Execution],
        lines: &[Logged],
        now: i64,
    ) -> Decision {
        let catch_up = CatchUp {
            job,
            miss,
            deadline: at(5400),
            default_window: HALF_AN_HOUR,
            is_requested: false,
            activity: Activity { dispatched: Some(&[]), unfinished: &Unfinished::default() },
            dkron: &Tags([("version".into(), "4.0.8".into())].into()),
            nodes: &nodes(&[(0, "a")]),
            logs: &logs("as", lines),
            dispatch_limit: SignedDuration::from_secs(55),
            scheduler_start: Some(at(3000)),
            zones: &Zones::UTC,
            now: at(now),
        };
        catch_up.decide(&History { own: executions.to_vec(), ..History::default() })
    }

    #[test]
    fn a_new_schedule_cancels_a_catch_up_and_corrected_tags_do_not() {
        let mistyped: Job =
            Job::from_definition(r#"{"name": "job", "schedule": "@daily", "tags": {"a": "b"}}"#).unwrap();
        let decide = |job| decide_about(&miss_of(Some(&mistyped)), Some(&job), &[], 3700);
        assert_eq!(decide(job("@daily")), Decision::Start);
        assert_eq!(decide(job("0 0 1,13 * * *")), Decision::Finish(Outcome::Cancelled));
    }

    #[test]
    fn a_job_that_was_created_again_is_started_unless_something_shows_a_run() {
        let daily = |success_count, last_success| Job { success_count, last_success, ..job("0 0 1 * * *") };
        let miss = miss_of(Some(&daily(5, Some(at(0)))));
        let decide = |job, lines| decide_with_logs(&miss, Some(&job), &[], lines, 3700);
        assert_eq!(decide(daily(0, None), &[(3600, Sent), (3647, Failed)]), Decision::Start);
        assert_eq!(decide(daily(0, None), &[(3690, Sent)]), Decision::Wait);
        for (job, lines) in [(daily(6, Some(at(3650))), &[][..]), (daily(0, None), &[(3650, Received)])] {
            assert!(matches!(decide(job, lines), Decision::Finish(Outcome::Superseded { .. })));
        }
    }

    #[test]
    fn a_dispatch_that_its_node_has_refused_is_no_run() {
        let daily = job("0 0 1 * * *");
        let refused = [Execution { node_name: String::new(), success: false, ..finished(3620, 0) }];
        let decide =
            |executions| decide_with_logs(&miss_of(Some(&daily)), Some(&daily), executions, &[(3620, Sent)], 3700);
        assert_eq!(decide(&refused), Decision::Start);
        assert!(matches!(decide(&[]), Decision::Finish(Outcome::Superseded { .. })));
    }

    #[test]
    fn an_every_job_is_left_to_a_timer_that_ends_within_half_a_period() {
        let every = |period: &str| job(&format!("@every {period}"));
        assert_eq!(decide(Some(&every("1600s")), &[], 3700), Decision::Start);
        assert_eq!(decide(Some(&every("600s")), &[], 3700), Decision::Wait, "a save has moved the timer");
        assert_eq!(decide(Some(&every("1400s")), &[], 3700), Decision::Extend(at(4400 + 1800)));
        assert_eq!(
            decide(Some(&Job { next: Some(at(3720)), ..every("1600s") }), &[], 3700),
            Decision::Extend(at(5520))
        );
    }

    #[test]
    fn a_miss_of_an_earlier_release_is_started_only_if_it_can_be_verified() {
        let decide = |miss, job| decide_about(&miss, Some(&job), &[], 3700);
        let (old, daily) = (|| miss_of(None), || job("0 0 1 * * *"));
        let unknown = |doubt: Doubt| Decision::Finish(doubt.into());
        assert_eq!(decide(old(), daily()), Decision::Start);
        assert_eq!(decide(old(), job("0 0 2 * * *")), Decision::Finish(Outcome::Cancelled));
        assert_eq!(decide(Miss::new("job", at(3600), Cause::Unknown), daily()), unknown(Doubt::NoCause));
        assert_eq!(decide(old(), Job { has_status: true, ..daily() }), unknown(Doubt::HistoryErased));
        assert_eq!(decide(old(), job("@every 1h")), unknown(Doubt::EarlierRelease));
        assert_eq!(decide(old().with_trigger(Trigger::Retry), daily()), unknown(Doubt::EarlierRelease));
    }

    #[test]
    fn a_claim_is_withdrawn_only_if_dkron_says_that_it_has_not_started_the_job() {
        let confirm = |answer, lines, now| {
            let (history, logs, dispatch_limit) =
                (&History::default(), &logs("as", lines), SignedDuration::from_secs(55));
            Claim {
                name: "job",
                at: at(0),
                answer,
                job: None,
                history,
                logs,
                are_logs_complete: false,
                dispatch_limit,
                now: at(now),
            }
            .confirm()
        };
        let (dispatched, caught_up) =
            (Some(RunAnswer::Dispatched), Confirmation::Finish(Outcome::CaughtUp { at: at(0) }));
        assert_eq!(
            confirm(Some(RunAnswer::Refused), &[], 5),
            Confirmation::Withdraw,
            "the job was deleted just before"
        );
        assert_eq!(confirm(dispatched, &[(0, Sent), (47, Unreachable), (47, Failed)], 50), Confirmation::Withdraw);
        assert_eq!(confirm(dispatched, &[(0, Sent), (0, Received), (1, Failed)], 5), caught_up);
        assert_eq!([5, 60].map(|now| confirm(dispatched, &[(0, Sent)], now)), [Confirmation::Open, caught_up]);
        for (answer, lines) in
            [(dispatched, &[][..]), (dispatched, &[(0, Sent), (47, Failed)]), (None, &[(0, Sent), (47, Unreachable)])]
        {
            assert_eq!(confirm(answer, lines, 80), Confirmation::Finish(Outcome::Unconfirmed { at: at(0) }));
        }
    }

    #[test]
    fn a_job_overrides_the_default_and_an_invalid_value_counts_as_off() {
        let with = |value: &str| Job { metadata: catch_up(value), ..job("@daily") };
        let outcome = |job: &Job, default| first_outcome(job, default, at(0), at(100));
        assert_eq!(outcome(&job("@daily"), None), Outcome::Lost);
        assert_eq!(outcome(&job("@daily"), HALF_AN_HOUR), Outcome::Waiting { deadline: at(1800) });
        assert_eq!(outcome(&with("1h30s"), None), Outcome::Waiting { deadline: at(3630) });
        assert_eq!(outcome(&with("90s"), HALF_AN_HOUR), Outcome::Expired);
        assert_eq!(outcome(&with("0"), HALF_AN_HOUR), Outcome::Lost);
        let minutes = |text| parse_window(text).unwrap().map(|window| window.as_mins());
        assert_eq!(
            ["1d", "30 min", "1h30m", "1.5h", "0s"].map(minutes),
            [Some(1440), Some(30), Some(90), Some(90), None]
        );
        for invalid in ["", "30", "m", "-5m", "500ms", "1 month", "31d", "721h", "99999999999999999999s", "３m"] {
            assert_eq!(window_of(&with(invalid), HALF_AN_HOUR), Err(InvalidWindow), "{invalid}");
            assert_eq!(outcome(&with(invalid), HALF_AN_HOUR), Outcome::Lost);
        }
    }

    #[test]
    fn starts_a_job_until_the_deadline_unless_it_has_started_since() {
        let daily = job("0 0 1 * * *");
        assert_eq!(decide(Some(&daily), &[finished(0, 4000)], 5400), Decision::Start);
        assert_eq!(decide(Some(&daily), &[], 5401), Decision::Finish(Outcome::Expired));
        let manual = finished(3700, 1);
        let superseded = Decision::Finish(Outcome::Superseded { at: manual.dispatched_at() });
        assert_eq!(decide(Some(&daily), &[manual], 6000), superseded);
    }

    #[test]
    fn never_starts_a_job_that_is_deleted_disabled_inactive_or_opted_out() {
        let daily = || job("0 0 1 * * *");
        let jobs = [
            Job { disabled: true, ..daily() },
            Job { expires_at: Some(at(3650)), ..daily() },
            Job { starts_at: Some(at(9000)), ..daily() },
            Job { metadata: catch_up("0"), ..daily() },
        ];
        for job in jobs.iter().map(Some).chain([None]) {
            assert_eq!(decide(job, &[], 3700), Decision::Finish(Outcome::Cancelled), "{job:?}");
        }
    }

    #[test]
    fn waits_for_a_node_for_an_unfinished_forbid_run_and_for_a_later_due_time() {
        let forbid = Job { concurrency: "forbid".into(), ..job("0 0 1 * * *") };
        assert_eq!(decide(Some(&forbid), &[running(0)], 3700), Decision::Wait);
        assert_eq!(decide(Some(&forbid), &[running(0), finished(60, 1)], 3700), Decision::Start);
        let retry = Execution { attempt: 2, started_at: at(20), ..finished(0, 10) };
        assert_eq!(decide(Some(&forbid), &[finished(0, 10), retry], 3700), Decision::Wait);

        let elsewhere = Job::from_definition(r#"{"schedule": "@daily", "tags": {"gpu": "yes:1"}}"#).unwrap();
        assert_eq!(decide(Some(&elsewhere), &[], 3700), Decision::Wait);
        let minutely = job("@minutely");
        assert_eq!([3650, 3656].map(|now| decide(Some(&minutely), &[], now)), [Decision::Start, Decision::Wait]);
    }
}
