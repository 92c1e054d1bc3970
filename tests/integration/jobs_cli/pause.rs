//! `dkron-ha jobs pause` and `resume`.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::cluster::{APPLY, Cluster, DIFF, PRUNE, job};

fn jobs() -> Value {
    json!([
        job("after", &json!({"schedule": "@after 2020-01-01T00:00:00Z <P99Y"})),
        job("bill", &json!({"metadata": {"team": "a"}})),
        job("child", &json!({"parent_job": "bill"})),
        job("off", &json!({"disabled": true})),
    ])
}

#[tokio::test]
async fn resume_enables_exactly_what_pause_has_disabled_after_any_interruption() {
    for limit in 0..3 {
        let cluster = Cluster::with_jobs(&jobs()).await;
        let before = cluster.ok(&["export"], "").await;
        for (command, expected) in [("pause", "after -bill -child -off"), ("resume", "after bill child -off")] {
            let writes = cluster.state().writes;
            cluster.state().write_limit = Some(writes + limit);
            assert_eq!(cluster.run(&[command, "--all"], "").await.code, i32::from(limit < 2));
            assert_ne!(cluster.summary(), "after bill -child -off", "the parent would run without its child");
            cluster.state().write_limit = None;
            cluster.ok(&[command, "--all"], "").await;
            assert_eq!(cluster.summary(), expected);
        }
        assert_eq!(cluster.ok(&["export"], "").await, before);
    }
}

#[tokio::test]
async fn a_repeated_pause_keeps_its_reason_and_an_unknown_name_pauses_nothing() {
    let cluster = Cluster::with_jobs(&jobs()).await;
    assert!(cluster.run(&["pause", "bill", "bil"], "").await.stderr.contains("no job is named bil;"));
    assert_eq!(cluster.state().writes, 0);
    cluster.ok(&["pause", "bill", "--reason", "database\u{1b} upgrade"], "").await;
    cluster.ok(&["pause", "bill", "--for", "1d"], "").await;
    let list = cluster.ok(&["list"], "").await;
    assert!(list.contains("Paused: bill, since") && list.contains("upgrade)") && !list.contains('\u{1b}'), "{list}");
    assert!(cluster.run(&["run", "bill"], "").await.stderr.contains("bill is paused"));
}

#[tokio::test]
async fn a_pause_outlasts_apply_and_restore_but_not_a_file_that_disables_the_job() {
    let (cluster, copy) = (Cluster::with_jobs(&jobs()).await, Cluster::with_jobs(&json!([])).await);
    cluster.ok(&["pause", "--all"], "").await;
    let export = cluster.ok(&["export", "-o", "yaml"], "").await;
    copy.ok(&["restore", "-f", "-"], &export).await;
    assert_eq!(copy.summary(), "after -bill -child -off");
    copy.ok(&["resume", "--all"], "").await;
    assert_eq!(copy.ok(&DIFF, &export).await, "", "an export from the pause would disable the jobs again");

    let mut edited = jobs();
    assert_eq!(cluster.ok(&DIFF, edited.to_string()).await, "");
    (edited[1]["retries"], edited[2]["disabled"]) = (json!(1), json!(true));
    cluster.ok(&APPLY, edited.to_string()).await;
    assert_eq!(cluster.summary(), "after -bill -child -off");
    cluster.ok(&["resume", "--all"], "").await;
    assert_eq!(cluster.summary(), "after bill -child -off");
}

#[tokio::test]
async fn a_save_that_dkron_undoes_is_repeated() {
    let cluster = Cluster::with_jobs(&json!([job("a", &json!({}))])).await;
    let edited = job("a", &json!({"retries": 1})).to_string();
    for command in [&APPLY[..], &["pause", "a"]] {
        cluster.state().undone_saves = 100;
        assert_eq!(cluster.run(command, &edited).await.code, 1);
        cluster.state().undone_saves = 2;
        cluster.ok(command, &edited).await;
    }
    assert_eq!((cluster.summary(), cluster.ok(&DIFF, &edited).await), ("-a".into(), String::new()));
}

#[tokio::test]
async fn the_sidecar_is_told_of_the_last_save() {
    for undone_saves in [0, 2] {
        let cluster = Cluster::with_jobs(&json!([job("a", &json!({}))])).await;
        for (writes, command) in (1..).zip(["pause", "resume"]) {
            cluster.state().undone_saves = undone_saves;
            cluster.ok(&[command, "a"], "").await;
            assert_eq!(cluster.state().reported_writes, writes, "{command} with {undone_saves} undone saves");
        }
    }
}

#[tokio::test]
async fn the_sidecar_is_told_of_a_resume_that_dkron_rejects_in_part() {
    let cluster = Cluster::with_jobs(&json!([job("accepted", &json!({})), job("refused", &json!({}))])).await;
    cluster.ok(&["pause", "--all"], "").await;
    cluster.state().rejected_text = Some("refused".into());
    assert_eq!(cluster.run(&["resume", "--all"], "").await.code, 1);
    assert_eq!(cluster.summary(), "accepted -refused");
    assert_eq!(cluster.state().reported_writes, 3);
}

#[tokio::test]
async fn a_pause_fails_if_no_scheduler_has_seen_its_last_save() {
    for undone_saves in [0, 2] {
        let cluster = Cluster::with_jobs(&json!([job("a", &json!({}))])).await;
        cluster.state().undone_saves = undone_saves;
        cluster.state().scheduler_stops_at = Some(1);
        let output = cluster.run(&["pause", "a"], "").await;
        assert!(output.code == 1 && output.stderr.contains("the leader has changed"), "{output:?}");
    }
}

#[tokio::test]
async fn a_pause_says_so_if_it_cannot_check_the_backup() {
    for refuses_secrets in [false, true] {
        let cluster = Cluster::with_jobs(&jobs()).await;
        cluster.state().refuses_secrets = refuses_secrets;
        let output = cluster.run(&["pause", "bill"], "").await;
        assert_eq!((output.code, output.stderr.contains("backup")), (0, refuses_secrets), "{output:?}");
    }
}

#[tokio::test]
async fn a_deployment_leaves_the_pause_of_an_incident_alone() {
    let cluster = Cluster::with_jobs(&jobs()).await;
    cluster.ok(&["pause", "bill", "--for=3d", "--reason=it bills twice"], "").await;
    cluster.ok(&["pause", "--all", "--for=10m", "--reason=deployment"], "").await;
    let output = cluster.ok(&["resume", "--all"], "").await;
    assert_eq!(cluster.summary(), "after -bill child -off");
    assert!(output.contains("Still paused: bill") && output.contains("(it bills twice)"), "{output}");
}

#[tokio::test]
async fn a_pause_without_a_reason_neither_shortens_nor_adopts_another() {
    let cluster = Cluster::with_jobs(&json!([paused_by_0_9_0("a", "broken"), job("b", &json!({}))])).await;
    cluster.ok(&["pause", "--all", "--for=3d"], "").await;
    assert!(cluster.ok(&["pause", "--all"], "").await.contains("has the reason \"begun at"));
    cluster.ok(&["resume", "--all"], "").await;
    assert_eq!(cluster.summary(), "-a -b");
    for command in [&["resume", "--all", "--reason="][..], &["pause", "a"], &["resume", "a"]] {
        cluster.ok(command, "").await;
    }
    assert_eq!(cluster.summary(), "-a b");
}

/// Each case is a list of commands, and the jobs after each of them.
#[tokio::test]
async fn a_job_runs_again_only_when_all_of_its_pauses_have_ended() {
    let deploy = "pause --all --reason=deploy";
    let cases: [&[(&str, &str)]; 10] = [
        &[
            ("pause a --for=3d", "-a b"),
            (deploy, "-a -b"),
            ("resume --all", "-a b"),
            ("resume --all", "-a b"),
            ("resume a", "a b"),
        ],
        &[
            (deploy, "-a -b"),
            ("pause a", "-a -b"),
            ("resume a", "-a -b"),
            ("resume a", "-a -b"),
            ("resume --all", "a b"),
        ],
        &[
            ("pause --all --reason=incident", "-a -b"),
            (deploy, "-a -b"),
            ("resume --all", "-a -b"),
            ("resume --all", "-a -b"),
            ("pause --all", "-a -b"),
            ("resume --all", "-a -b"),
            ("resume --all --reason=incident", "a b"),
        ],
        &[
            (deploy, "-a -b"),
            ("pause --owner=default", "-a -b"),
            ("resume --owner=default", "-a -b"),
            ("resume --owner=default", "-a -b"),
        ],
        &[("pause a --reason=deploy", "-a b"), (deploy, "-a -b"), ("resume --all --reason=deploy", "-a b")],
        &[
            ("pause a", "-a b"),
            (deploy, "-a -b"),
            ("resume --all --reason=deploy", "-a b"),
            ("resume --all --reason=deploy", "-a b"),
        ],
        &[
            ("pause --all", "-a -b"),
            (deploy, "-a -b"),
            ("resume --all --reason=deploy", "-a -b"),
            ("resume --all", "a b"),
        ],
        &[("pause a", "-a b"), ("pause b", "-a -b"), ("resume --all", "a b")],
        &[(deploy, "-a -b"), ("resume a", "a -b"), ("pause --all", "-a -b"), ("resume --all", "a b")],
        &[("pause a --reason=x", "-a b"), ("pause b --reason=y", "-a -b"), ("resume a b", "a b")],
    ];
    let play = async |case: &[(&str, &str)]| {
        let cluster = Cluster::with_jobs(&json!([job("b", &json!({}))])).await;
        cluster.ok(&APPLY, job("a", &json!({})).to_string()).await;
        for (command, expected) in case {
            let output = cluster.ok(&command.split(' ').collect::<Vec<_>>(), "").await;
            assert_eq!(cluster.summary(), *expected, "{command} in {case:?}");
            let is_still_paused = command.starts_with("resume") && expected.starts_with('-');
            assert_eq!(output.contains("Still paused: a"), is_still_paused, "{command} in {case:?}: {output}");
        }
    };
    futures_util::future::join_all(cases.map(play)).await;
}

fn paused_by_0_9_0(name: &str, reason: &str) -> Value {
    let since = Timestamp::now() - SignedDuration::from_hours(3);
    let pause = json!({"until": Timestamp::now(), "reason": reason, "since": since}).to_string();
    job(name, &json!({"schedule": "@hourly", "disabled": true, "metadata": {"dkron-ha.io/pause": pause}}))
}

#[tokio::test]
async fn resume_counts_the_due_runs_of_a_pause_of_0_9_0_and_never_guesses_between_two() {
    let cluster = Cluster::with_jobs(&json!([paused_by_0_9_0("a", "x"), paused_by_0_9_0("b", "y")])).await;
    assert!(cluster.fails(&["resume", "--all"], "").await.contains("no pause was begun with"));
    assert!(cluster.fails(&["resume", "a", "--reason=z"], "").await.contains("no pause was begun with"));
    let output = cluster.ok(&["resume", "a"], "").await;
    assert!(output.contains("Due in the pause: 3 runs of 1 job.") && output.contains("run --missed a -n"), "{output}");
    cluster.ok(&["resume", "--all"], "").await;
    assert_eq!(cluster.summary(), "a b");
}

#[tokio::test]
async fn a_pause_of_all_jobs_by_0_9_0_can_be_extended() {
    let cluster = Cluster::with_jobs(&json!([paused_by_0_9_0("a", "x"), paused_by_0_9_0("b", "x")])).await;
    cluster.ok(&["pause", "--all"], "").await;
    cluster.ok(&["resume", "--all"], "").await;
    assert_eq!(cluster.summary(), "a b");
}

#[tokio::test]
async fn an_apply_starts_no_job_in_a_pause() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    let file =
        |name, is_off: bool| json!([job(name, &json!({"displayname": name})), job("b", &json!({"disabled": is_off}))]);
    cluster.ok(&PRUNE, file("a", true).to_string()).await;
    cluster.ok(&["pause", "a"], "").await;
    cluster.ok(&PRUNE, file("renamed", true).to_string()).await;
    cluster.ok(&["pause", "--all"], "").await;
    cluster.ok(&APPLY, file("new", false).to_string()).await;
    assert_eq!(
        (cluster.summary(), cluster.ok(&DIFF[..3], file("new", false).to_string()).await),
        ("-b -new -renamed".into(), String::new())
    );
    cluster.ok(&["resume", "--all"], "").await;
    assert_eq!(cluster.summary(), "b new -renamed");
}
