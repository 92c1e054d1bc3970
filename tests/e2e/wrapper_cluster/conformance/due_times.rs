//! Checks the cases in which a job is due at other times than its schedule's text suggests.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use libtest_mimic::Failed;
use serde_json::{Value, json};

use super::Check;
use super::http_api::start_single_server;
use super::job_updates::{job, run, update};
use super::jobs::{create_job, executions, next_run, stored_job};
use super::node::{Node, TestEnv, poll, seconds};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("honours starts_at and expires_at of any year", 4..=4, honours_start_and_expiry),
    Check::new("sets next to a future starts_at when the schedule changes", 4..=4, sets_next_to_the_start),
    Check::new("takes the range of a tilde from its position between single spaces", 4..=4, replaces_tildes),
    Check::new("restarts an @every period on each save, without moving next", 4..=4, restarts_a_period),
    Check::new("keeps next after an @at run, and never runs a late @at job", 4..=4, runs_at_most_on_time),
    Check::new("runs an @after job once if it is late, and twice if it is on time", 4..=4, runs_after),
];

const EPOCH: &str = "1970-01-01T00:00:00Z";
const LAST_SECOND: &str = "9999-12-31T23:59:59Z";

fn wait_for_successes(node: &Node, name: &str, count: u64) -> Result<(), Failed> {
    let has_succeeded = || (stored_job(node, name).ok()?["success_count"].as_u64()? >= count).then_some(());
    Ok(poll(seconds(30), has_succeeded).ok_or_else(|| format!("the job {name} did not succeed {count} times"))?)
}

/// Waits until the scheduler has had the chance to start the jobs that are due now.
fn wait_for_scheduler_ticks(node: &Node) -> Result<(), Failed> {
    create_job(node, &job("clock", &json!({"schedule": "* * * * * *"})))?;
    wait_for_successes(node, "clock", 2)
}

/// Creates a job whose `schedule` names a time in the near future, and returns the job's name and that time. On a busy
/// machine the time can pass before the job is saved, so each further attempt allows more time.
fn create_due_soon(node: &Node, schedule: impl Fn(Timestamp) -> String) -> Result<(String, Timestamp), Failed> {
    for lead in [2, 8, 24] {
        let name = format!("in-{lead}");
        let due = Timestamp::from_second(Timestamp::now().as_second() + lead)?;
        create_job(node, &job(&name, &json!({"schedule": schedule(due)})))?;
        if Timestamp::now() + SignedDuration::from_millis(500) < due {
            return Ok((name, due));
        }
    }
    Err("no job was saved before its time".into())
}

fn honours_start_and_expiry(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    create_job(&node, &job("parent", &json!({})))?;
    let periods = [
        ("expired", None, Some(EPOCH)),
        ("early", Some(LAST_SECOND), None),
        ("active", Some(EPOCH), Some(LAST_SECOND)),
    ];
    for (name, start, end) in periods {
        create_job(&node, &job(name, &json!({"schedule": "* * * * * *", "starts_at": start, "expires_at": end})))?;
        let fields = json!({"parent_job": "parent", "starts_at": start, "expires_at": end});
        create_job(&node, &job(&format!("child-{name}"), &fields))?;
    }
    run(&node, "parent");
    wait_for_successes(&node, "active", 2)?;
    let count = |name| executions(&node, name).len();
    assert_eq!(["expired", "early", "child-expired", "child-early", "child-active"].map(count), [0, 0, 0, 0, 1]);
    // A manual run ignores both dates.
    for name in ["expired", "early"] {
        run(&node, name);
        assert_eq!(count(name), 1, "{name}");
    }
    Ok(())
}

fn sets_next_to_the_start(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let next = || stored_job(&node, "job").map(|job| job["next"].clone());
    create_job(&node, &job("job", &json!({"schedule": "@at 2090-01-01T00:00:00Z", "starts_at": EPOCH})))?;
    assert_eq!(next()?, "2090-01-01T00:00:00Z");
    update(&node, "job", "starts_at", json!(LAST_SECOND))?;
    assert_eq!(next()?, "2090-01-01T00:00:00Z");
    update(&node, "job", "schedule", json!("@daily"))?;
    assert_eq!(next()?, LAST_SECOND);
    create_job(&node, &job("job", &json!({"schedule": "@hourly", "starts_at": "2090-01-02T03:04:05.5+02:00"})))?;
    assert_eq!(next()?, "2090-01-02T01:04:05.5Z");
    Ok(())
}

fn replaces_tildes(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    // The characters of this name add up to 530, which gives minute 50, hour 2, day 27 and month 3.
    let save = |schedule: &str| create_job(&node, &job("tilde", &json!({"schedule": schedule, "disabled": true})));
    for (schedule, expected) in [
        ("~ ~ ~ ~ ~ *", "-03-27T02:50:50Z"),
        ("CRON_TZ=UTC 0 0 ~ * * *", "T02:00:00Z"),
        ("0 ~ 0 * * *", "T00:50:00Z"),
        ("0  ~ 0 * * *", "T00:02:00Z"),
    ] {
        save(schedule)?;
        let next = next_run(&node, "tilde")?.ok_or("the job has no next run")?;
        assert!(next.to_string().ends_with(expected), "{schedule:?}: {next}");
    }
    assert!(save("0 0  ~ * * *").is_err(), "the hour is 27");
    Ok(())
}

fn restarts_a_period(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let period = SignedDuration::from_hours(1);
    let definition = job("job", &json!({"schedule": "@every 1h"}));
    create_job(&node, &definition)?;
    let first_next = next_run(&node, "job")?;
    wait_for_scheduler_ticks(&node)?;
    let before = Timestamp::from_second(Timestamp::now().as_second())?;
    create_job(&node, &definition)?;
    assert_eq!(next_run(&node, "job")?, first_next);
    // A manual run stores the time at which the scheduler will run the job.
    run(&node, "job");
    let next = next_run(&node, "job")?;
    assert!(next > first_next && next >= Some(before + period), "{next:?} after {first_next:?}");
    Ok(())
}

fn runs_at_most_on_time(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let just_passed = Timestamp::from_second(Timestamp::now().as_second())?;
    create_job(&node, &job("late", &json!({"schedule": format!("@at {just_passed}")})))?;
    let (name, due) = create_due_soon(&node, |due| format!("@at {due}"))?;
    wait_for_successes(&node, &name, 1)?;
    assert_eq!(next_run(&node, &name)?, Some(due));
    assert_eq!(stored_job(&node, "late")?["next"], "0001-01-01T00:00:00Z");
    assert_eq!(executions(&node, "late"), Vec::<Value>::new());
    Ok(())
}

fn runs_after(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let an_hour_ago = Timestamp::from_second(Timestamp::now().as_second() - 3600)?;
    let create = |name, grace_period: &str| {
        create_job(&node, &job(name, &json!({"schedule": format!("@after {an_hour_ago} <{grace_period}")})))
    };
    if !subject.has_features_of_4_1() {
        assert!(create("late", "PT2H").is_err());
        return Ok(());
    }
    create("late", "P1DT2H")?;
    create("too-late", "PT30M")?;
    let (on_time, _) = create_due_soon(&node, |due| format!("@after {due} <PT1H"))?;
    wait_for_successes(&node, "late", 1)?;
    wait_for_successes(&node, &on_time, 2)?;
    wait_for_scheduler_ticks(&node)?;
    assert_eq!(["too-late", "late", &on_time].map(|name| executions(&node, name).len()), [0, 1, 2]);
    Ok(())
}
