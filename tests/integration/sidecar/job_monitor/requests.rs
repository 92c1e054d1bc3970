//! The leader's sidecar carries out the requests of `dkron-ha jobs run`.

use dkron_ha::dkron::types;
use dkron_ha::job_runs::overview::response::{AuditStatus, JobsStatus};
use dkron_ha::job_runs::report::{Cause, JobStamp, Miss, Outcome, Report, Stored, Trigger};
use dkron_ha::job_runs::requests::{Action, Answer, Request, Selection};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use test_support::wait::asynchronous::{DEFAULT_TIMEOUT, poll_until, wait_until};

use super::{Fixture, SEVERAL_POLLS, hours_ago};
use crate::fake_dkron::{Scheduler, parse_jobs};
use crate::net::get;

impl Fixture {
    /// Starts after an outage that has cost these jobs a run, and waits until they are reported. The status can show a
    /// miss before the report is stored.
    async fn with_lost_runs(jobs: Vec<Value>) -> Self {
        let (fixture, count) = (Self::after_an_outage().await, jobs.len());
        fixture.dkron().api.jobs = parse_jobs(jobs);
        fixture.dkron().scheduler = Scheduler::Started;
        fixture.wait_for_status(|status| status.audit.as_ref().is_some_and(|audit| audit.lost_jobs == count)).await;
        wait_until("the misses to be stored", || fixture.report().by_job().count() == count).await;
        fixture
    }

    /// Starts with the misses that an earlier leader has stored.
    async fn with_stored(misses: Vec<Miss>, jobs: Vec<Value>) -> Self {
        Self::with_report(Report { misses, ..Report::default() }, jobs).await
    }

    async fn with_report(report: Report, jobs: Vec<Value>) -> Self {
        let fixture = Self::after_an_outage().await;
        let mut report = Report { checked_until: hours_ago(3), ..report };
        let stored = report.encode(Timestamp::now()).expect("a small report").report.map(k8s_openapi::ByteString);
        let keys = json!({ Stored::key("dkron"): stored });
        let config_map = json!({"metadata": {"resourceVersion": "1"}, "binaryData": keys});
        fixture.kubernetes.state().applied.insert(super::CONFIG_MAP.into(), config_map);
        fixture.dkron().api.jobs = parse_jobs(jobs);
        fixture.dkron().scheduler = Scheduler::Started;
        fixture
    }

    fn post(&self, request: &Request) {
        let json = serde_json::to_string(request).expect("a request");
        self.kubernetes.update(|state| state.pods[0]["metadata"]["annotations"][request.annotation()] = json.into());
    }

    /// Returns the final answers, by due time.
    async fn ask(&self, id: u32, action: Action) -> Vec<(String, Answer)> {
        self.post(&Request { id, until: Timestamp::now(), action });
        let find = |status: &JobsStatus| status.audit.as_ref()?.replies.iter().find(|reply| reply.id == id).cloned();
        // Like the command, this limits the time without progress, because a busy machine starts many jobs slowly.
        let mut reply = None;
        loop {
            self.wait_for_status(|status| find(status).is_some_and(|latest| Some(latest) != reply)).await;
            reply = find(&self.status().await);
            if let Some(reply) = reply.take_if(|reply| reply.jobs.iter().all(|job| job.answer.is_final())) {
                return reply.jobs.into_iter().map(|job| (job.job, job.answer)).collect();
            }
        }
    }

    async fn audit(&self) -> AuditStatus {
        self.status().await.audit.expect("the status of the audit")
    }
}

fn due_job(name: &str, hours: i64) -> Value {
    json!({"name": name, "schedule": format!("@at {:.0}", hours_ago(hours))})
}

fn run_missed() -> Action {
    Action::RunMissed { since: hours_ago(24) }
}

fn answers<const N: usize>(answers: [(&str, Answer); N]) -> Vec<(String, Answer)> {
    answers.map(|(job, answer)| (job.to_owned(), answer)).into()
}

#[tokio::test]
async fn starts_each_lost_job_once_in_the_order_of_the_due_times_and_ends_the_alert() {
    let fixture = Fixture::with_lost_runs(vec![due_job("bill", 1), due_job("export", 2), due_job("off", 1)]).await;
    fixture.dkron().job("off").other_fields.insert("schedule".into(), "@manually".into());
    let expected = |answer| answers([("export", answer), ("bill", answer), ("off", Answer::Rescheduled)]);

    assert_eq!(fixture.ask(1, Action::Plan { since: hours_ago(24) }).await, expected(Answer::WouldStart));
    assert_eq!((fixture.audit().await.lost_jobs, fixture.audit().await.repaired_at), (3, None));
    assert!(fixture.dkron().started.is_empty());

    assert_eq!(fixture.ask(2, run_missed()).await, expected(Answer::Started));
    assert_eq!(fixture.ask(3, run_missed()).await, expected(Answer::AlreadyStarted)[..2]);
    assert_eq!(fixture.dkron().started, ["export", "bill"]);
    let audit = fixture.audit().await;
    assert_eq!((audit.lost_jobs, audit.last_lost_at, audit.repaired_at.is_some()), (0, None, true));
}

#[tokio::test]
async fn leaves_a_child_to_its_parent_and_an_older_run_to_a_longer_period() {
    let mut parent = due_job("parent", 1);
    parent["dependent_jobs"] = json!(["child"]);
    let child = json!({"name": "child", "parent_job": "parent"});
    let stamp = JobStamp::of(&types::Job::from_definition(&child.to_string()).expect("a job"));
    let earlier = Miss::new("child", hours_ago(4), Cause::NodeGone);
    let misses = vec![
        earlier.with_trigger(Trigger::Parent).with_stamp(Some(stamp)).found_at(hours_ago(3)),
        Miss::new("old", hours_ago(30), Cause::NoNode).found_at(hours_ago(0)),
    ];
    let fixture = Fixture::with_stored(misses, vec![parent, child, due_job("old", 30)]).await;
    fixture.wait_for_status(|status| status.audit.as_ref().is_some_and(|audit| audit.lost_jobs == 3)).await;

    let expected = answers([("old", Answer::TooOld), ("child", Answer::LeftToParent), ("parent", Answer::Started)]);
    assert_eq!(fixture.ask(1, run_missed()).await, expected);
    assert_eq!(fixture.ask(2, run_missed()).await[1], expected[1]);
    assert_eq!(fixture.dkron().started, ["parent"]);
    assert_eq!((fixture.audit().await.lost_jobs, fixture.audit().await.repaired_at), (2, None));

    fixture.dkron().job("child").other_fields.insert("last_success".into(), json!(Timestamp::now()));
    fixture.wait_for_status(|status| status.audit.as_ref().is_some_and(|audit| audit.lost_jobs == 1)).await;
}

#[tokio::test]
async fn a_deleted_job_leaves_no_doubt() {
    let fixture = with_unknown_run().await;
    fixture.dkron().api.jobs.remove("bill");
    fixture.wait_for_status(|status| status.count == Some(1)).await;
    assert_eq!(fixture.ask(1, run_missed()).await, answers([("bill", Answer::Deleted)]));
    assert_eq!((fixture.audit().await.unknown_jobs, fixture.audit().await.last_lost_at), (0, None));
}

async fn with_unknown_run() -> Fixture {
    let fixture = Fixture::after_an_outage().await;
    fixture.dkron().run_log = None;
    let restore = |lease: &mut Value| lease["metadata"]["creationTimestamp"] = json!(format!("{:.0}", hours_ago(0)));
    fixture.kubernetes.state().applied.get_mut(super::LEASE).map(restore);
    fixture.dkron().scheduler = Scheduler::Started;
    fixture.wait_for_status(|status| status.audit.as_ref().is_some_and(|audit| audit.unknown_jobs == 1)).await;
    fixture
}

#[tokio::test]
async fn never_starts_an_unknown_run_but_records_that_a_person_has() {
    let fixture = with_unknown_run().await;
    assert_eq!(fixture.ask(1, run_missed()).await, answers([("bill", Answer::InDoubt)]));
    assert_eq!(fixture.audit().await.repaired_at, None);

    fixture.ask(2, Action::Record { job: "bill".into() }).await;
    assert_eq!(fixture.report().misses[0].outcome_text(), "run by hand");
    assert_eq!((fixture.audit().await.unknown_jobs, fixture.audit().await.last_lost_at), (0, None));
    assert!(fixture.dkron().started.is_empty());
}

#[tokio::test]
async fn ignores_a_request_that_was_left_behind() {
    let fixture = Fixture::with_lost_runs(vec![due_job("bill", 2)]).await;
    fixture.post(&Request { id: 1, until: hours_ago(1), action: run_missed() });
    fixture.ask(2, Action::Plan { since: hours_ago(24) }).await;
    fixture.wait_for_several_polls().await;
    assert!(fixture.dkron().started.is_empty());
}

#[tokio::test]
async fn remembers_a_run_by_hand_after_the_job_is_recreated() {
    let job = due_job("bill", 2);
    let fixture = Fixture::with_lost_runs(vec![job.clone()]).await;
    fixture.dkron().job("bill").other_fields.insert("last_success".into(), json!(Timestamp::now()));
    fixture.wait_for_status(|_| fixture.report().misses[0].outcome_text() == "ran since").await;
    fixture.dkron().api.jobs = parse_jobs([job]);
    assert_eq!(fixture.ask(1, run_missed()).await, answers([("bill", Answer::RanSince)]));
    assert!(fixture.dkron().started.is_empty());
}

#[tokio::test]
async fn a_job_that_was_recreated_unobserved_is_in_doubt() {
    let job = due_job("bill", 4);
    let stamp = JobStamp { results: 5, ..JobStamp::of(&types::Job::from_definition(&job.to_string()).expect("a job")) };
    let miss = Miss::new("bill", hours_ago(4), Cause::NoNode).with_stamp(Some(stamp)).found_at(hours_ago(3));
    let fixture = Fixture::with_stored(vec![miss], vec![job]).await;
    assert_eq!(fixture.ask(1, run_missed()).await, answers([("bill", Answer::InDoubt)]));
}

#[tokio::test]
async fn a_closed_miss_stays_closed_when_its_job_is_enabled_again() {
    let job = due_job("bill", 2);
    let fixture = Fixture::with_lost_runs(vec![job.clone()]).await;
    fixture.dkron().job("bill").disabled = true;
    assert_eq!(fixture.ask(1, run_missed()).await, answers([("bill", Answer::Disabled)]));
    fixture.dkron().api.jobs = parse_jobs([job]);
    assert_eq!(fixture.ask(2, run_missed()).await, []);
    assert!(fixture.dkron().started.is_empty());
}

#[tokio::test]
async fn does_not_take_an_unconfirmed_catch_up_for_its_own_start() {
    let miss = |job| {
        Miss::new(job, hours_ago(5), Cause::NoNode)
            .with_outcome(Outcome::Unconfirmed { at: hours_ago(4) })
            .found_at(hours_ago(3))
    };
    let job = json!({"name": "ran", "schedule": "@manually", "last_success": hours_ago(1)});
    let fixture = Fixture::with_stored(vec![miss("gone"), miss("ran")], vec![job]).await;
    assert_eq!(fixture.ask(1, run_missed()).await, answers([("gone", Answer::Deleted), ("ran", Answer::RanSince)]));
    assert_eq!(fixture.audit().await.last_lost_at, None);
}

#[tokio::test]
async fn a_dismissed_job_is_left_out() {
    let fixture = Fixture::with_lost_runs(vec![due_job("bill", 1), due_job("night", 2)]).await;
    let dismiss = || Action::Dismiss { jobs: Selection::Named(["night".into(), "typo".into()].into()) };
    assert_eq!(fixture.ask(1, dismiss()).await, answers([("night", Answer::Dismissed)]));
    assert_eq!(fixture.ask(2, dismiss()).await, answers([("night", Answer::AlreadyClosed)]));
    assert_eq!(fixture.ask(3, run_missed()).await, answers([("bill", Answer::Started)]));
    assert_eq!(fixture.dkron().started, ["bill"]);
    assert_eq!(fixture.audit().await.last_lost_at, None);
}

#[tokio::test]
async fn dismissing_an_unknown_run_ends_its_alert() {
    let fixture = with_unknown_run().await;
    assert_eq!(fixture.ask(1, Action::Dismiss { jobs: Selection::All }).await, answers([("bill", Answer::Dismissed)]));
    assert_eq!(fixture.report().misses[0].outcome_text(), "dismissed");
    assert_eq!((fixture.audit().await.unknown_jobs, fixture.audit().await.last_lost_at), (0, None));
}

/// Starts with a run of `monthly` that was lost three days ago. A report of 0.7.0 has no `alerts_from`.
async fn with_old_loss(alerts_from: Option<Timestamp>) -> Fixture {
    let miss = Miss::new("monthly", hours_ago(72), Cause::NoNode).found_at(hours_ago(72));
    let report = Report { misses: vec![miss], alerts_from, ..Report::default() };
    let fixture = Fixture::with_report(report, vec![due_job("monthly", 72)]).await;
    fixture.wait_for_status(|status| status.audit.is_some()).await;
    fixture
}

async fn wait_for_open_misses(fixture: &Fixture, count: usize) {
    let series = format!("dkron_ha_label_jobs_with_open_misses{{state=\"lost\"}} {count}\n");
    let is_exported = async || get(fixture.sidecar.port, "/metrics").await.body.contains(&series);
    assert!(poll_until(DEFAULT_TIMEOUT, SEVERAL_POLLS / 10, is_exported).await, "{:?}", fixture.audit().await);
}

#[tokio::test]
async fn an_old_loss_alerts_until_it_is_dismissed_and_stays_on_the_dashboard() {
    let fixture = with_old_loss(Some(hours_ago(100))).await;
    wait_for_open_misses(&fixture, 1).await;
    assert_eq!(fixture.audit().await.lost_jobs, 1);
    assert_eq!(fixture.ask(1, run_missed()).await, answers([("monthly", Answer::TooOld)]));
    fixture.ask(2, Action::Dismiss { jobs: Selection::All }).await;
    wait_for_open_misses(&fixture, 0).await;
    let audit = fixture.audit().await;
    assert_eq!((audit.lost_jobs, audit.last_lost_run), (0, Some(fixture.report().misses[0].last_due)));
}

#[tokio::test]
async fn a_later_run_ends_the_alert_about_an_old_loss() {
    let fixture = with_old_loss(Some(hours_ago(100))).await;
    wait_for_open_misses(&fixture, 1).await;
    fixture.dkron().job("monthly").other_fields.insert("last_success".into(), json!(Timestamp::now()));
    wait_for_open_misses(&fixture, 0).await;
}

#[tokio::test]
async fn an_upgrade_does_not_alert_about_an_old_loss() {
    let fixture = with_old_loss(None).await;
    let audit = fixture.audit().await;
    assert_eq!((audit.open_lost_jobs, audit.lost_jobs, audit.last_lost_run.is_some()), (0, 0, true));
}

#[tokio::test]
async fn a_dismissal_waits_for_a_run_that_is_due_but_undecided() {
    let fixture = Fixture::start(parse_jobs([]), json!([])).await;
    fixture.hold_back_a_miss().await;
    fixture.post(&Request { id: 1, until: Timestamp::now(), action: Action::Dismiss { jobs: Selection::All } });
    let has_answers = |status: &JobsStatus, expected: Answer| {
        let mut replies = status.audit.iter().flat_map(|audit| &audit.replies);
        replies.any(|reply| reply.jobs.iter().map(|job| job.answer).eq([expected]))
    };
    fixture.wait_for_status(|status| has_answers(status, Answer::Pending)).await;
    fixture.dkron().api.jobs.clear();
    fixture.wait_for_status(|status| has_answers(status, Answer::Dismissed)).await;
}

#[tokio::test]
async fn a_large_plan_reads_no_job_by_itself_and_sees_the_latest_changes() {
    let fixture =
        Fixture::with_lost_runs((100..220).map(|number| due_job(&format!("job-{number}"), 1)).collect()).await;
    fixture.dkron().failing_paths = vec!["/v1/jobs/job-100", "/v1/jobs/job-100/executions"];
    fixture.dkron().job("job-101").disabled = true;
    let plan = fixture.ask(1, Action::Plan { since: hours_ago(24) }).await;
    assert_eq!(plan[..2], answers([("job-100", Answer::WouldStart), ("job-101", Answer::Disabled)]));
    assert_eq!(plan.iter().filter(|(_, answer)| *answer == Answer::WouldStart).count(), 119);

    fixture.dkron().failing_paths.clear();
    fixture.ask(2, run_missed()).await;
    let started = fixture.dkron().started.clone();
    assert!(started.len() == 119 && started.is_sorted_by(|a, b| a < b), "{started:?}");
}

#[tokio::test]
async fn a_request_for_named_jobs_starts_no_other() {
    let fixture = Fixture::with_lost_runs(vec![due_job("bill", 1), due_job("export", 2)]).await;
    let named = Action::Named { since: hours_ago(24), jobs: ["bill".into()].into(), is_plan: false };
    assert_eq!(fixture.ask(1, named).await, answers([("bill", Answer::Started)]));
    assert_eq!(fixture.dkron().started, ["bill"]);
}

#[tokio::test]
async fn a_run_in_a_pause_waits_for_a_person_and_only_a_one_off_job_alerts_afterwards() {
    let fixture = Fixture::after_an_outage().await;
    let pause = json!({"since": hours_ago(4), "until": hours_ago(-1)}).to_string();
    let metadata = json!({"dkron-ha.io/pause": pause, "dkron-ha.io/catch-up": "1d"});
    let daily = hours_ago(1).strftime("%S %M %H * * *").to_string();
    let jobs = [due_job("once", 2), json!({"name": "daily", "schedule": daily, "timezone": "UTC"})].map(|mut job| {
        (job["disabled"], job["metadata"]) = (true.into(), metadata.clone());
        job
    });
    fixture.dkron().api.jobs = parse_jobs(jobs);
    fixture.dkron().scheduler = Scheduler::Started;
    wait_until("both misses", || fixture.report().misses.iter().filter(|it| it.cause == Cause::Paused).count() == 2)
        .await;
    assert_eq!(fixture.ask(1, run_missed()).await, answers([("once", Answer::Paused), ("daily", Answer::Paused)]));
    assert!(fixture.audit().await.last_lost_at.is_none() && fixture.notes("RunsMissed").is_empty());

    // The sidecar removes the pause of a job that a user has enabled through dkron.
    fixture.dkron().api.jobs.values_mut().for_each(|job| job.disabled = false);
    wait_until("the end of the pause", || !format!("{:?}", fixture.dkron().api.jobs).contains("dkron-ha.io/pause"))
        .await;
    wait_until("the alert", || fixture.report().listed("once").all(|miss| miss.lost_at().is_some())).await;
    assert!(
        fixture.report().listed("daily").all(|miss| miss.lost_at().is_none()) && fixture.dkron().started.is_empty()
    );
    assert_eq!(fixture.ask(2, run_missed()).await, answers([("once", Answer::Started), ("daily", Answer::Started)]));
}

#[tokio::test]
async fn without_the_runs_in_progress_only_a_child_or_a_forbid_job_is_left_out() {
    let (mut forbid, child) = (due_job("forbid", 2), json!({"name": "child", "parent_job": "off"}));
    forbid["concurrency"] = "forbid".into();
    let jobs = vec![forbid, child, due_job("plain", 1), json!({"name": "off", "dependent_jobs": ["child"]})];
    let miss = |(index, hours): (usize, i64)| {
        let job = types::Job::from_definition(&jobs[index].to_string()).expect("a job");
        Miss::new(&job.name, hours_ago(hours), Cause::NoNode).with_stamp(Some(JobStamp::of(&job)))
    };
    let report = Report { misses: [(1, 6), (0, 5), (2, 4)].map(miss).into(), ..Report::default() };
    let fixture = Fixture::with_report(report, jobs).await;
    wait_until("the audit", || fixture.report().misses.len() == 5).await;
    fixture.dkron().failing_paths = vec!["/v1/busy"];
    let expected = [("child", Answer::Unchecked), ("forbid", Answer::Unchecked), ("plain", Answer::Started)];
    assert_eq!(fixture.ask(1, run_missed()).await, answers(expected));
}
