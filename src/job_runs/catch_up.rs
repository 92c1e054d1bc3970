//! Decides whether to start a job for a run that it has missed. Does no I/O.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::audit::Unfinished;
use super::history::History;
use super::report::{Doubt, Miss, NodeHistory, Outcome, Trigger};
use super::rule::{self, Evidence, Verdict};
use super::schedule::Schedule;
use super::zones::Zones;
use crate::common::config::options::parse_catch_up_seconds;
use crate::dkron::types::{Execution, Job};

/// A job that its scheduler is going to start within this time is left to the scheduler.
const SCHEDULER_MARGIN: SignedDuration = SignedDuration::from_secs(5);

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
    job.catch_up.as_deref().map_or(Ok(default), parse_window)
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Start,
    Wait,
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
    /// The executions in dkron's `/v1/busy`.
    pub dispatched: &'a [Execution],
    pub unfinished: &'a Unfinished,
    pub nodes: &'a NodeHistory,
    pub zones: &'a Zones,
    pub now: Timestamp,
}

impl CatchUp<'_> {
    /// Decides without the job's executions, which are expensive to read. Returns `None` if they are needed.
    pub fn decide_without_history(&self) -> Option<Decision> {
        let has_later_result = self.job.is_some_and(|job| job.last_result() > Some(self.miss.last_due));
        self.find_obstacle(None).filter(|_| !has_later_result)
    }

    pub fn decide(&self, history: &History) -> Decision {
        // A later due time will get a run, or replace this miss once the audit has found that it did not.
        let is_due_again = |job: &Job| {
            let next = Schedule::of(job, self.zones).ok().and_then(|schedule| schedule.next_after(self.miss.last_due));
            next.is_some_and(|next| next <= self.now + SCHEDULER_MARGIN && job.is_active_at(next))
        };
        let decision = if self.job.is_some_and(is_due_again) { Decision::Wait } else { Decision::Start };
        self.find_obstacle(Some(history)).unwrap_or(decision)
    }

    /// What has become of the audit's evidence since it found the miss.
    fn evidence(&self, job: &Job, history: Option<&History>, has_run: bool) -> Evidence {
        let Miss { stamp, trigger, last_due, cause, .. } = *self.miss;
        let doubt = history.filter(|history| has_lost_results(self.miss, job, history)).map(|_| Doubt::HistoryErased);
        let evidence = Evidence { was_due: true, is_pending: false, cause, has_run, doubt, is_same_job: true };
        if let Some(stamp) = stamp {
            return Evidence { is_same_job: job.fingerprint() == stamp.fingerprint, ..evidence };
        }
        // An earlier release did not apply the rule. Only a fixed due time can be verified afterwards.
        match Schedule::of(job, self.zones) {
            Ok(schedule) if trigger == Trigger::Schedule && schedule.has_fixed_times() => {
                Evidence { is_same_job: schedule.includes(last_due) && job.is_active_at(last_due), ..evidence }
            }
            _ => Evidence { doubt: Some(Doubt::EarlierRelease), ..evidence },
        }
    }

    fn find_obstacle(&self, history: Option<&History>) -> Option<Decision> {
        let Some(job) = self.job else { return Some(Decision::Finish(Outcome::Cancelled)) };
        let due = self.miss.last_due;
        let executions = history.map_or(&[][..], |history| &history.own);
        let dispatched = || self.dispatched.iter().filter(|execution| *execution.job_name == *job.name);
        let erased_run = || history?.erased_results(job).find(|end| *end >= due);
        let ran_at = first_start_since(executions.iter().chain(dispatched()), due).or_else(erased_run);
        match rule::judge(self.evidence(job, history, ran_at.is_some())) {
            Verdict::NotMissed => return Some(Decision::Finish(Outcome::Superseded { at: ran_at.unwrap_or(due) })),
            Verdict::Undecided => return Some(Decision::Wait),
            Verdict::Obsolete => return Some(Decision::Finish(Outcome::Cancelled)),
            Verdict::Unknown(doubt) => return Some(Decision::Finish(doubt.into())),
            Verdict::Missed => {}
        }
        if job.disabled || !job.is_active_at(self.now) || !is_requested(job, self.default_window) {
            return Some(Decision::Finish(Outcome::Cancelled));
        }
        if self.now > self.deadline {
            return Some(Decision::Finish(Outcome::Expired));
        }
        // dkron's own route ignores `concurrency: forbid`. Before dkron 4.0.9 nothing closes a lost execution, so only
        // the latest run counts.
        let latest = executions.iter().map(|execution| execution.group).max();
        let may_be_running = dispatched().next().is_some()
            || [&self.unfinished.running, &self.unfinished.blocked].iter().any(|jobs| jobs.contains(&*job.name))
            || executions.iter().any(|execution| Some(execution.group) == latest && execution.ended_at().is_none());
        ((job.forbids_overlap() && may_be_running) || !self.nodes.has_node_for(job)).then_some(Decision::Wait)
    }
}

/// What has become of a catch-up that was claimed at the time `at`, if dkron has no execution of it. Returns `None` if
/// the job's counters show no run either.
pub fn outcome_without_execution(miss: &Miss, at: Timestamp, job: Option<&Job>, history: &History) -> Option<Outcome> {
    if job.is_some_and(|job| history.erased_results(job).any(|end| end >= at)) {
        return Some(Outcome::CaughtUp { at });
    }
    job.is_none_or(|job| has_lost_results(miss, job, history)).then_some(Outcome::Unconfirmed { at })
}

/// Whether the job has been cleared since the miss was found, or has gained a result whose execution is gone.
fn has_lost_results(miss: &Miss, job: &Job, history: &History) -> bool {
    let known = miss.stamp.map_or(0, |stamp| stamp.results);
    job.results() < known || (job.results() > known && history.is_erased_since(miss.last_due, job))
}

/// When the first of these executions started that was dispatched at or after `time`, or is a retry that began then.
pub fn first_start_since<'a>(executions: impl Iterator<Item = &'a Execution>, time: Timestamp) -> Option<Timestamp> {
    let start = |run: &Execution| if run.attempt > 1 { run.started_at } else { run.dispatched_at() };
    executions.filter(|execution| execution.has_started()).map(start).filter(|start| *start >= time).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_runs::report::{Cause, JobStamp};
    use crate::job_runs::test_data::{at, finished, job, nodes, running};

    const HALF_AN_HOUR: Window = Some(SignedDuration::from_mins(30));

    /// Decides at `now` about a run that was due at second 3600.
    fn decide(job: Option<&Job>, executions: &[Execution], now: i64) -> Decision {
        decide_about(&miss_of(job), job, executions, now)
    }

    fn miss_of(job: Option<&Job>) -> Miss {
        Miss { stamp: job.map(JobStamp::of), ..Miss::new("job", at(3600), Cause::NoNode) }
    }

    fn decide_about(miss: &Miss, job: Option<&Job>, executions: &[Execution], now: i64) -> Decision {
        let catch_up = CatchUp {
            job,
            miss,
            deadline: at(5400),
            default_window: HALF_AN_HOUR,
            dispatched: &[],
            unfinished: &Unfinished::default(),
            nodes: &nodes(&[(0, "a")]),
            zones: &Zones::UTC,
            now: at(now),
        };
        catch_up.decide(&History { own: executions.to_vec(), ..History::default() })
    }

    #[test]
    fn a_new_schedule_cancels_a_catch_up_and_corrected_tags_do_not() {
        let mistyped: Job =
            serde_json::from_str(r#"{"name": "job", "schedule": "@daily", "tags": {"a": "b"}}"#).unwrap();
        let decide = |job| decide_about(&miss_of(Some(&mistyped)), Some(&job), &[], 3700);
        assert_eq!(decide(job("@daily")), Decision::Start);
        assert_eq!(decide(job("0 0 1,13 * * *")), Decision::Finish(Outcome::Cancelled));
    }

    #[test]
    fn a_job_whose_history_was_erased_while_it_waited_is_not_started() {
        let daily = |success_count, last_success| Job { success_count, last_success, ..job("0 0 1 * * *") };
        let decide = |job| decide_about(&miss_of(Some(&daily(5, Some(at(0))))), Some(&job), &[], 3700);
        assert_eq!(decide(daily(5, Some(at(0)))), Decision::Start);
        assert_eq!(decide(daily(6, Some(at(3650)))), Decision::Finish(Outcome::Superseded { at: at(3650) }));
        assert_eq!(decide(daily(0, None)), Decision::Finish(Doubt::HistoryErased.into()));
    }

    #[test]
    fn a_miss_of_an_earlier_release_is_started_only_if_it_can_be_verified() {
        let decide = |miss, job| decide_about(&miss, Some(&job), &[], 3700);
        let (old, daily) = (|| miss_of(None), || job("0 0 1 * * *"));
        let unknown = |doubt: Doubt| Decision::Finish(doubt.into());
        assert_eq!(decide(old(), daily()), Decision::Start);
        assert_eq!(decide(old(), job("0 0 2 * * *")), Decision::Finish(Outcome::Cancelled));
        assert_eq!(decide(Miss { cause: Cause::Unknown, ..old() }, daily()), unknown(Doubt::NoCause));
        assert_eq!(decide(old(), Job { has_status: true, ..daily() }), unknown(Doubt::HistoryErased));
        assert_eq!(decide(old(), job("@every 1h")), unknown(Doubt::EarlierRelease));
        assert_eq!(decide(Miss { trigger: Trigger::Retry, ..old() }, daily()), unknown(Doubt::EarlierRelease));
    }

    #[test]
    fn a_claim_is_withdrawn_only_if_the_counters_confirm_that_nothing_ran() {
        let daily = || job("0 0 1 * * *");
        let at = at(3700);
        let outcome = |job| outcome_without_execution(&miss_of(Some(&daily())), at, Some(&job), &History::default());
        assert_eq!(outcome(daily()), None);
        assert_eq!(
            outcome(Job { success_count: 1, last_success: Some(at), ..daily() }),
            Some(Outcome::CaughtUp { at })
        );
        assert_eq!(outcome(Job { has_status: true, ..daily() }), Some(Outcome::Unconfirmed { at }));
    }

    #[test]
    fn a_job_overrides_the_default_and_an_invalid_value_counts_as_off() {
        let with = |value: &str| Job { catch_up: Some(value.into()), ..job("@daily") };
        let outcome = |job: &Job, default| first_outcome(job, default, at(0), at(100));
        assert_eq!(outcome(&job("@daily"), None), Outcome::Lost);
        assert_eq!(outcome(&job("@daily"), HALF_AN_HOUR), Outcome::Waiting { deadline: at(1800) });
        assert_eq!(outcome(&with("1h30s"), None), Outcome::Waiting { deadline: at(3630) });
        assert_eq!(outcome(&with("90s"), HALF_AN_HOUR), Outcome::Expired);
        assert_eq!(outcome(&with("0"), HALF_AN_HOUR), Outcome::Lost);
        for invalid in ["", "30", "m", "-5m", "1.5h", "30 m", "1d", "721h", "99999999999999999999s", "３m"] {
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
            Job { catch_up: Some("0".into()), ..daily() },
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

        let elsewhere: Job = serde_json::from_str(r#"{"schedule": "@daily", "tags": {"gpu": "yes:1"}}"#).unwrap();
        assert_eq!(decide(Some(&elsewhere), &[], 3700), Decision::Wait);
        let minutely = job("@minutely");
        assert_eq!([3650, 3656].map(|now| decide(Some(&minutely), &[], now)), [Decision::Start, Decision::Wait]);
    }
}
