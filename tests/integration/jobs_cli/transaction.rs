//! An apply that meets a rejection, a failure, a restore or a run in progress.

use serde_json::{Value, json};

use crate::cluster::{APPLY, Cluster, DIFF, PRUNE, file_of, job};

/// The job `name` with a child, and a report.
fn family(name: &str, report: &Value) -> String {
    json!([job(name, &json!({})), job("mail", &json!({"parent_job": name})), job("report", report)]).to_string()
}

async fn start() -> Cluster {
    let cluster = Cluster::with_jobs(&json!([])).await;
    cluster.ok(&PRUNE, family("charge", &json!({}))).await;
    cluster
}

#[tokio::test]
async fn a_job_that_only_dkron_rejects_leaves_all_jobs_as_they_were() {
    let cluster = start().await;
    cluster.ok(&["pause", "mail"], "").await;
    let before = cluster.ok(&["export"], "").await;
    cluster.state().rejected_text = Some("unheard-of".into());
    let mut file: Value = serde_json::from_str(&family("bill", &json!({"owner": "unheard-of"}))).expect("JSON");
    file[1]["disabled"] = true.into();
    let error = cluster.fails(&PRUNE, file.to_string()).await;
    assert!(error.contains("report was rejected") && error.contains("the changes were undone"), "{error}");
    assert_eq!(cluster.ok(&["export"], "").await, before);
}

#[tokio::test]
async fn other_files_undo_or_finish_an_apply_that_has_failed_at_any_write() {
    let play = async |limit| {
        let cluster = Cluster::with_jobs(&json!([])).await;
        cluster.ok(&PRUNE, file_of(&["a1", "a2"])).await;
        let writes = cluster.state().writes;
        cluster.state().write_limit = Some(writes + limit);
        cluster.fails(&PRUNE, file_of(&["b1", "b2"])).await;
        let export: Vec<Value> = serde_json::from_str(&cluster.ok(&["export"], "").await).expect("JSON");
        assert!(export.iter().all(|job| job["disabled"] == true || limit == 0), "{limit}: {export:?}");
        cluster.state().write_limit = None;
        cluster.ok(&APPLY, file_of(&["other"])).await;
        cluster.summary()
    };
    let (old, new) = ("a1 a2 other", "b1 b2 other");
    assert_eq!(futures_util::future::join_all((0..5).map(play)).await, [old, old, new, new, new]);
}

#[tokio::test]
async fn a_reverted_commit_leaves_no_job_but_one_that_a_person_has_created() {
    let cluster = start().await;
    let writes = cluster.state().writes;
    cluster.state().write_limit = Some(writes);
    cluster.fails(&APPLY, file_of(&["by-hand"])).await;
    assert!(cluster.state().api.save(serde_json::from_value(job("by-hand", &json!({}))).expect("a job")));
    cluster.state().write_limit = Some(writes + 1);
    cluster.fails(&APPLY, json!([job("purge", &json!({})), job("report", &json!({"retries": 1}))]).to_string()).await;
    cluster.state().write_limit = None;
    assert!(cluster.run(&DIFF, family("charge", &json!({}))).await.stdout.contains("-name: purge"));
    cluster.ok(&PRUNE, family("charge", &json!({}))).await;
    assert_eq!(cluster.summary(), "by-hand charge mail report");
}

#[tokio::test]
async fn no_job_is_created_unless_the_record_can_be_written() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    cluster.state().objects.over_quota = Some("configmaps");
    assert!(cluster.fails(&APPLY, file_of(&["a"])).await.contains("nothing was changed"));
    assert_eq!(cluster.summary(), "");
}

#[tokio::test]
async fn a_command_waits_for_the_automatic_restore() {
    let cluster = start().await;
    cluster.ok(&["pause", "report"], "").await;
    let jobs = std::mem::take(&mut cluster.state().api.jobs);
    cluster.state().backup = Some(jobs.clone());
    cluster.state().is_restore_pending = true;
    let requests = cluster.state().requests;
    let restore = async {
        cluster.wait_until(|state| state.requests > requests + 20 || !state.api.jobs.is_empty()).await;
        assert_eq!(cluster.summary(), "");
        let mut state = cluster.state();
        (state.api.jobs, state.backup, state.is_restore_pending) = (jobs, None, false);
    };
    tokio::join!(cluster.ok(&PRUNE, file_of(&["report"])), restore);
    assert_eq!(cluster.summary(), "-report");
}

#[tokio::test]
async fn the_files_enable_their_held_jobs_unless_those_are_paused() {
    let held = |name, mark| job(name, &json!({"disabled": true, "metadata": {"dkron-ha.io/restore": mark}}));
    let jobs = json!([held("a", "held"), held("b", "held-disabled"), held("c", "held"), held("foreign", "held")]);
    let (cluster, file) = (Cluster::with_jobs(&jobs).await, file_of(&["a", "b", "c"]));
    cluster.ok(&["pause", "c"], "").await;
    assert_eq!(cluster.run(&DIFF, &file).await.code, 1);
    cluster.ok(&PRUNE, &file).await;
    assert_eq!((cluster.summary(), cluster.ok(&DIFF, &file).await), ("a b -c -foreign".into(), String::new()));
    cluster.ok(&["resume", "c"], "").await;
    assert_eq!(cluster.summary(), "a b c -foreign");
}

#[tokio::test]
async fn a_discard_only_disables_a_job_whose_deletion_would_erase_the_history_of_another() {
    let held = |name| job(name, &json!({"disabled": true, "metadata": {"dkron-ha.io/restore": "held"}}));
    let cluster = Cluster::with_jobs(&json!([held("mail"), held("report-1"), job("report-12", &json!({}))])).await;
    cluster.ok(&["restore", "--discard"], "").await;
    cluster.ok(&["restore", "--enable"], "").await;
    assert_eq!(cluster.summary(), "-report-1 report-12");
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_a_renamed_job_waits_for_the_run_of_its_old_name_and_of_its_child() {
    let (cluster, renamed) = (start().await, family("bill", &json!({})));
    for running in ["charge", "mail"] {
        cluster.state().running = Some(running);
        let error = cluster.fails(&[&PRUNE[..], &["--timeout=1s"]].concat(), &renamed).await;
        assert!(error.contains(&format!("{running} may still be running")), "{error}");
        assert_eq!(cluster.summary(), "charge mail report");
    }
    let end_run = async {
        cluster.wait_until(|state| state.api.jobs["charge"].disabled).await;
        let requests = cluster.state().requests;
        cluster.wait_until(|state| state.requests > requests + 12).await;
        assert_eq!(cluster.summary(), "-charge mail report");
        cluster.state().running = None;
    };
    tokio::join!(cluster.ok(&PRUNE, &renamed), end_run);
    assert_eq!(cluster.summary(), "bill mail report");
}

#[tokio::test]
async fn an_undo_repeats_no_run_and_claims_no_later_job() {
    let after =
        |retries: u8| job("after", &json!({"schedule": "@after 2020-01-01T00:00:00Z <P99Y", "retries": retries}));
    let cluster = Cluster::with_jobs(&json!([after(0)])).await;
    cluster.state().rejected_text = Some("unheard-of".into());
    let error =
        cluster.fails(&APPLY, json!([after(1), job("unheard-of", &json!({})), job("x", &json!({}))]).to_string()).await;
    assert!(error.contains("after: keeps its new definition"), "{error}");
    assert!(cluster.state().api.save(serde_json::from_value(job("x", &json!({"disabled": true}))).expect("a job")));
    cluster.ok(&PRUNE, after(1).to_string()).await;
    assert_eq!(cluster.summary(), "after -x");
}

#[tokio::test]
async fn a_wait_that_fails_keeps_only_the_running_job_from_starting_and_names_it() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    let often = |name| job(name, &json!({"schedule": "* * * * * *", "concurrency": "forbid"}));
    cluster.ok(&PRUNE, json!([often("busy"), often("idle")]).to_string()).await;
    cluster.state().running = Some("busy");
    let error = cluster.fails(&[&PRUNE[..], &["--timeout=2s"]].concat(), file_of(&["new"])).await;
    assert!(error.contains("\nbusy: was due while"), "{error}");
    assert_eq!(cluster.summary(), "busy idle");
}

#[tokio::test]
async fn a_new_job_that_was_due_during_the_prune_is_named() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    cluster.ok(&PRUNE, file_of(&["old"])).await;
    let output = cluster.run(&PRUNE, job("fresh", &json!({"schedule": "* * * * * *"})).to_string()).await;
    assert!(output.code == 0 && output.stderr.contains("fresh: was due while"), "{output:?}");
}
