//! `dkron-ha jobs pause` and `resume`.

use serde_json::{Value, json};

use crate::cluster::{APPLY, Cluster, DIFF, job};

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
async fn a_pause_says_so_if_it_cannot_check_the_backup() {
    for refuses_secrets in [false, true] {
        let cluster = Cluster::with_jobs(&jobs()).await;
        cluster.state().refuses_secrets = refuses_secrets;
        let output = cluster.run(&["pause", "bill"], "").await;
        assert_eq!((output.code, output.stderr.contains("backup")), (0, refuses_secrets), "{output:?}");
    }
}
