//! Applies the planner's steps to a model of dkron: for random edits of a family of jobs, and for files as people edit
//! them. `DKRON_HA_CASES` and `DKRON_HA_SEED` select the random cases.

use std::collections::BTreeMap;
use std::sync::Mutex;

use axum::body::Body;
use axum::http::{Method, Response};
use dkron_ha::common::job_error::JobError;
use dkron_ha::dkron::{DkronError, DkronTransport};
use dkron_ha::job_backup::restore::{self, Created, Target};
use dkron_ha::job_definitions::apply::{Distance, Progress, Writer};
use dkron_ha::job_definitions::plan::{self, Goal, Origin, Plan, Scope};
use dkron_ha::job_definitions::restore_mark::Mark;
use dkron_ha::job_definitions::source::JobSource;
use dkron_ha::job_runs::earlier_runs::{ForbidJob, Obstacles};
use fastrand::Rng;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use test_support::cases;
use test_support::job_api::{Job, JobApi};

use crate::backup_properties::lock;

#[derive(Default)]
struct Cluster {
    api: Mutex<JobApi>,
    /// The number of requests that succeed before one fails.
    requests_left: Mutex<Option<usize>>,
    requests: Mutex<usize>,
}

impl DkronTransport for Cluster {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, DkronError> {
        // Let concurrent sequences interleave.
        tokio::task::yield_now().await;
        *lock(&self.requests) += 1;
        if let Some(left) = &mut *lock(&self.requests_left) {
            *left = left.checked_sub(1).ok_or_else(|| DkronError::Failed("the connection broke".into()))?;
        }
        Ok(lock(&self.api).handle(&method, path, &json))
    }
}

impl Target for Cluster {
    async fn find_earlier_runs(&self, _: &[ForbidJob<'_>]) -> Obstacles {
        Obstacles::new()
    }
}

fn now() -> Timestamp {
    "2027-01-01T00:00:00Z".parse().expect("a time")
}

fn exactly() -> Goal {
    Goal { scope: Scope::Exact, origin: Origin::File { now: now() }, mark: Mark::Manual }
}

fn file(jobs: &Value) -> JobSource {
    JobSource::from_json(jobs.to_string().into()).expect("a job list")
}

impl Cluster {
    async fn make_exactly(&self, wanted: &JobSource, distance: Distance) -> Result<(), JobError> {
        let writer = Writer { dkron: self, distance, progress: &Progress::default() };
        let existing = restore::list(self).await?;
        let plan = plan::changes(&wanted.jobs, &existing.jobs, exactly());
        assert_eq!(plan.rejected, []);
        assert_eq!(writer.apply(&plan.saves, wanted).await?.rejected, []);
        assert_eq!(writer.apply(&plan.deletions, &existing).await?.rejected, []);
        restore::enable(&writer, &restore::list(self).await?, |mark, _| mark == Mark::Manual).await.map(drop)
    }

    /// Does what `dkron-ha jobs restore --missing` does.
    async fn restore(&self, jobs: &Value) -> Created {
        let writer = Writer { dkron: self, distance: Distance::Remote, progress: &Progress::default() };
        let existing = restore::list(self).await.expect("a listing");
        let result = restore::restore_manually(&writer, &file(jobs), existing, Origin::File { now: now() }).await;
        result.expect("a restore").created.expect("a first pass")
    }

    fn job(&self, name: &str) -> Job {
        lock(&self.api).jobs[name].clone()
    }

    fn names(&self) -> Vec<String> {
        lock(&self.api).jobs.keys().cloned().collect()
    }
}

/// Creates, edits, deletes or moves one job. Like a person, it leaves the lists of dependents as they are.
fn edit(jobs: &mut BTreeMap<String, Job>, random: &mut Rng) {
    let name = format!("job-{}", random.u8(..10));
    let other = random.choice(jobs.keys()).cloned().unwrap_or_default();
    let mut lineage = std::iter::successors(Some(&other), |name| jobs.get(*name).map(|job| &job.parent_job));
    let parent = if random.u8(..4) == 0 || lineage.any(|ancestor| *ancestor == name) { String::new() } else { other };
    let action = random.u8(..5);
    match jobs.get_mut(&name) {
        None => {
            let other_fields = [("concurrency".into(), "allow".into())].into();
            jobs.insert(name.clone(), Job { name, parent_job: parent, other_fields, ..Job::default() });
        }
        Some(job) if action == 0 => job.disabled ^= true,
        Some(job) if action == 1 => drop(job.other_fields.insert("owner".into(), random.u8(..).to_string().into())),
        Some(job) if action < 4 => job.parent_job = parent,
        Some(_) => {
            let grandparent = jobs.remove(&name).expect("a job").parent_job;
            jobs.values_mut()
                .filter(|job| job.parent_job == name)
                .for_each(|job| job.parent_job.clone_from(&grandparent));
        }
    }
}

#[tokio::test]
async fn a_plan_gives_exactly_the_wanted_jobs_however_often_it_is_interrupted() {
    let mut interruptions = 0;
    for seed in cases::seeds(60) {
        let (mut random, cluster) = (Rng::with_seed(seed), Cluster::default());
        lock(&cluster.api).replaces_dependents = random.bool();
        for _ in 0..5 {
            let mut jobs = lock(&cluster.api).jobs.clone();
            (0..random.u8(1..12)).for_each(|_| edit(&mut jobs, &mut random));
            let mut shuffled: Vec<_> = jobs.values().collect();
            random.shuffle(&mut shuffled);
            let wanted = file(&json!(shuffled));
            loop {
                *lock(&cluster.requests_left) = random.bool().then(|| random.usize(..20));
                let distance = if random.bool() { Distance::Local } else { Distance::Remote };
                match cluster.make_exactly(&wanted, distance).await {
                    Ok(()) => break,
                    Err(error) => assert!(error.detail.contains("the connection broke"), "seed {seed}: {error}"),
                }
                interruptions += 1;
            }
            *lock(&cluster.requests_left) = None;

            assert!(cluster.names().iter().eq(jobs.keys()), "seed {seed}");
            for (name, job) in &jobs {
                let children = jobs.values().filter(|child| child.parent_job == *name).map(|child| child.name.clone());
                let mut actual = cluster.job(name);
                actual.dependent_jobs.get_or_insert_default().sort();
                assert_eq!(actual, Job { dependent_jobs: Some(children.collect()), ..job.clone() }, "seed {seed}");
            }
            let listed = restore::list(&cluster).await.expect("a listing");
            assert_eq!(plan::changes(&wanted.jobs, &listed.jobs, exactly()), Plan::default(), "seed {seed}");
        }
    }
    assert!(interruptions > 0);
}

#[tokio::test]
async fn only_parent_job_defines_the_family_of_a_file_and_the_stored_list_sorts_the_siblings() {
    let cluster = Cluster::default();
    let created = cluster
        .restore(&json!([
            {"name": "added", "parent_job": "invoice"},
            {"name": "archive", "parent_job": "invoice"},
            {"name": "charge", "parent_job": "new"},
            {"name": "invoice", "dkron_ha_dependent_jobs": ["mail", "deleted", "charge", "archive"]},
            {"name": "mail", "parent_job": "invoice"},
            {"name": "new"},
        ]))
        .await;
    assert_eq!(cluster.job("invoice").dependent_jobs.expect("children"), ["mail", "archive", "added"]);
    assert_eq!(cluster.job("new").dependent_jobs.expect("children"), ["charge"]);
    assert_eq!(created.not_children, ["charge"]);
}

#[test]
fn a_backup_keeps_a_dependent_that_dkron_really_ran_but_not_a_deleted_one() {
    let backup = file(&json!([{"name": "a", "dkron_ha_dependent_jobs": ["deleted", "b"]}, {"name": "b"}]));
    let plan = plan::changes(&backup.jobs, &[], Goal { origin: Origin::Dkron, ..exactly() });
    assert_eq!(*plan.saves[0][0].dependents, ["b"]);
}

#[tokio::test]
async fn a_job_that_is_disabled_with_a_capital_stays_disabled() {
    let cluster = Cluster::default();
    cluster.restore(&json!([{"Name": "charge", "Disabled": true}, {"NAME": "mail", "Parent_Job": "charge"}])).await;
    assert!(cluster.job("charge").disabled && cluster.job("charge").metadata.is_none());
    assert_eq!(cluster.job("mail").parent_job, "charge");
}

#[tokio::test]
async fn a_one_off_job_whose_time_has_passed_is_not_created_again() {
    let at = |name, year, ephemeral| json!({"name": name, "schedule": format!("@at {year}-06-01T00:00:00Z"), "ephemeral": ephemeral});
    let cluster = Cluster::default();
    let created =
        cluster.restore(&json!([at("ran", 2026, true), at("due", 2027, true), at("stays", 2026, false)])).await;
    assert_eq!(created.finished, ["ran"]);
    assert_eq!(cluster.names(), ["due", "stays"]);
    assert!(!cluster.job("due").disabled);
}

#[tokio::test]
async fn a_job_that_cannot_be_restored_is_named_with_its_cause_and_holds_up_no_other() {
    let cluster = Cluster::default();
    let created = cluster
        .restore(&json!([
            {"name": "a", "parent_job": "b"},
            {"name": "b", "parent_job": "a"},
            {"name": "good"},
            {"name": "orphan", "parent_job": "typed"},
            {"name": "typed", "executor_config": {"password": 12345}},
        ]))
        .await;
    let expected = "typed: its field executor_config.password has the wrong type; orphan: its parent typed cannot be saved; \
                    a, b: its parents form a cycle";
    assert_eq!(created.applied.rejection().expect("a problem").detail, expected);
    assert_eq!(cluster.names(), ["good"]);
    assert!(!cluster.job("good").disabled);
}

#[tokio::test]
async fn a_large_restore_takes_few_requests_and_a_repeated_one_only_the_listing() {
    let job = |number| json!({"name": format!("job-{number}"), "parent_job": if number > 950 { "job-0" } else { "" }});
    let (cluster, jobs) = (Cluster::default(), (0..1000).map(job).collect());
    assert_eq!(cluster.restore(&jobs).await.applied.count, 1000);
    assert!(std::mem::take(&mut *lock(&cluster.requests)) < 50);
    assert_eq!(cluster.restore(&jobs).await.applied.count, 0);
    assert_eq!(*lock(&cluster.requests), 1);
}

#[tokio::test]
async fn discarding_deletes_only_the_held_jobs_that_no_other_job_needs() {
    let held = |name, parent, mark| json!({"name": name, "parent_job": parent, "disabled": true, "metadata": {"dkron-ha.io/restore": mark}});
    let cluster = Cluster::default();
    let new_child = json!({"name": "new", "parent_job": "needed"});
    cluster
        .restore(&json!([
            held("a", "", "held"),
            held("b", "a", "held-disabled"),
            held("needed", "", "held"),
            new_child
        ]))
        .await;
    let writer = Writer { dkron: &cluster, distance: Distance::Remote, progress: &Progress::default() };
    let applied = restore::delete(&writer, &restore::list(&cluster).await.expect("a listing"), |job| {
        job.mark.is_some_and(Mark::is_held)
    })
    .await
    .expect("deletions");
    assert_eq!(cluster.names(), ["needed", "new"]);
    assert_eq!(
        applied.rejection().expect("a problem").detail,
        "needed: new runs after it, and has to be deleted first"
    );
}
