//! `dkron-ha jobs apply`, `diff` and `export`.

use std::collections::BTreeMap;

use fastrand::Rng;
use serde_json::{Value, json};

use crate::cluster::{APPLY, Cluster, DIFF, PRUNE, file_of, job};

#[tokio::test]
async fn applying_an_export_saves_nothing_in_either_format() {
    let texts =
        ["", "null", "~", "no", "0644", "1.10", "* x", "a: b #c", " x ", "a\nb\n\n", "\t\u{1b}\r\n", "ü😀", "<<"];
    let odd: BTreeMap<_, _> = texts.map(|text| (text, text)).into();
    let cluster = Cluster::with_jobs(&json!([
        job("odd", &json!({"metadata": odd, "concurrency": "", "processors": {"log": {}}, "success_count": 3})),
        job("b", &json!({"parent_job": "odd", "schedule": "", "disabled": true})),
        job("a", &json!({"parent_job": "odd", "expires_at": "2030-01-01T00:00:00Z"})),
        {"name": "123", "schedule": "@manually"},
    ]))
    .await;
    for format in ["json", "yaml"] {
        let export = cluster.ok(&["export", "-o", format], "").await;
        assert_eq!(cluster.ok(&DIFF, &export).await, "", "{export}");
        assert_eq!(cluster.ok(&PRUNE, &export).await, "0 changed, 4 unchanged\n");
        let copy = Cluster::with_jobs(&json!([])).await;
        copy.ok(&["restore", "-f", "-"], &export).await;
        assert_eq!(copy.ok(&DIFF, &export).await, "");
        assert_eq!(copy.state().api.jobs["odd"].dependent_jobs, Some(vec!["b".into(), "a".into()]));
    }
    assert_eq!(cluster.state().writes, 0);
}

#[tokio::test]
async fn diff_and_dry_run_show_what_apply_then_does() {
    let cluster = Cluster::with_jobs(&json!([job("same", &json!({})), job("foreign", &json!({}))])).await;
    cluster.ok(&APPLY, file_of(&["same", "old", "edited"])).await;
    let file =
        json!([job("same", &json!({})), job("new", &json!({})), job("edited", &json!({"retries": 2}))]).to_string();
    let writes = cluster.state().writes;
    let diff = cluster.run(&DIFF, &file).await;
    let lines = ["--- live/edited", "+retries: 2", "+name: new", "-name: old"];
    assert!(diff.code == 1 && lines.iter().all(|line| diff.stdout.contains(line)), "{diff:?}");
    let plan = cluster.ok(&[&PRUNE[..], &["--dry-run"]].concat(), &file).await;
    assert_eq!(cluster.state().writes, writes);

    let output = cluster.ok(&PRUNE, &file).await;
    assert_eq!(output, "edited updated\nnew created\nold deleted\n3 changed, 1 unchanged\n");
    assert_eq!(plan, output.replace('\n', " (dry run)\n"));
    assert_eq!(cluster.summary(), "edited foreign new same");
    assert_eq!(cluster.run(&DIFF, "name: [").await.code, 2);
}

#[tokio::test]
async fn prune_refuses_an_empty_input_and_erases_no_other_history() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    let child = job("report-1", &json!({"parent_job": "base"}));
    cluster.ok(&APPLY, json!([job("base", &json!({})), child, job("report-12", &json!({}))]).to_string()).await;
    assert!(cluster.run(&PRUNE, "\n").await.stderr.contains("the file is empty"));
    for empty in ["[]", "# nothing\n---\n"] {
        assert!(cluster.run(&PRUNE, empty).await.stderr.contains("the input has no job"), "{empty:?}");
    }
    assert!(cluster.ok(&PRUNE, file_of(&["report-12"])).await.contains("erase the executions of report-12"));
    assert_eq!(cluster.summary(), "-base -report-1 report-12");
    cluster.ok(&DIFF, file_of(&["report-12"])).await;
    cluster.ok(&PRUNE, file_of(&["other"])).await;
    assert_eq!(cluster.summary(), "other");
}

#[tokio::test]
async fn a_finished_one_off_job_is_created_again_only_with_a_new_schedule() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    let file = |schedule| {
        let once = |name, schedule| job(name, &json!({"ephemeral": true, "schedule": schedule}));
        json!([
            once("cron", schedule),
            once("future", "@at 2999-01-01T00:00:00Z"),
            once("past", "@at 2020-01-01T00:00:00Z")
        ])
    };
    cluster.ok(&PRUNE, file("@hourly").to_string()).await;
    assert_eq!(cluster.summary(), "cron future");
    cluster.state().api.jobs.clear();
    for _ in 0..2 {
        cluster.ok(&PRUNE, file("@hourly").to_string()).await;
        assert_eq!(cluster.summary(), "future");
    }
    cluster.ok(&PRUNE, file("@weekly").to_string()).await;
    assert_eq!(cluster.summary(), "cron future");
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_nothing_differs_after_random_edits_however_often_apply_is_interrupted() {
    let (mut random, cluster) = (Rng::with_seed(1), Cluster::with_jobs(&json!([])).await);
    let mut interruptions = 0;
    for _ in 0..15 {
        let mut jobs = Vec::<Value>::new();
        let mut names = ["a", "b", "c", "d", "e", "f", "g"];
        random.shuffle(&mut names);
        for name in &names[..random.usize(1..7)] {
            let parent = random.choice(&jobs).filter(|_| random.bool()).map(|job| job["name"].clone());
            jobs.push(job(
                name,
                &json!({"parent_job": parent, "disabled": random.u8(..4) == 0, "retries": random.u8(..2)}),
            ));
        }
        let file = json!(jobs).to_string();
        let writes = cluster.state().writes;
        cluster.state().write_limit = Some(writes + random.usize(..8));
        if cluster.run(&PRUNE, &file).await.code != 0 {
            interruptions += 1;
            assert_eq!(cluster.run(&DIFF, &file).await.code, 1, "{file}");
        }
        cluster.state().write_limit = None;
        cluster.ok(&PRUNE, &file).await;
        assert_eq!(cluster.ok(&DIFF, &file).await, "");
        assert_eq!(cluster.state().api.jobs.len(), jobs.len(), "{file}: {}", cluster.summary());
    }
    assert!(interruptions > 3);
}

#[tokio::test]
async fn prune_refuses_to_skip_a_subdirectory() {
    let (cluster, top) = (Cluster::with_jobs(&json!([])).await, tempfile::tempdir().expect("a directory"));
    let inner = top.path().join("team/billing");
    std::fs::create_dir_all(&inner).expect("a directory");
    std::fs::write(top.path().join("a.json"), file_of(&["a"])).expect("a file");
    std::fs::write(inner.join("b.json"), file_of(&["b"])).expect("a file");
    let [top, inner] = [top.path(), &inner].map(|path| path.to_str().expect("text"));
    cluster.ok(&["apply", "--prune", "-f", top, "-f", inner], "").await;
    assert!(cluster.run(&["apply", "--prune", "-f", top], "").await.stderr.contains(&format!("add `-f {inner}`")));
    assert_eq!(cluster.summary(), "a b");
}

#[tokio::test]
async fn prune_refuses_a_linked_folder_and_any_input_without_a_job() {
    let (cluster, top) = (Cluster::with_jobs(&json!([])).await, tempfile::tempdir().expect("a directory"));
    let path = |name: &str| top.path().join(name).to_str().expect("text").to_owned();
    let write = |name: &str, text: &str| std::fs::write(path(name), text).expect("a file");
    let link = |target: &str, name: &str| std::os::unix::fs::symlink(target, path(name)).expect("a link");
    for name in ["live", "common", "empty"] {
        std::fs::create_dir(path(name)).expect("a directory");
    }
    write("live/a.json", &file_of(&["a"]));
    write("common/b.json", &file_of(&["b"]));
    link("../common", "live/common");
    link("..", "common/up");
    let [live, common, empty] = ["live", "common", "empty"].map(path);
    let both = ["apply", "--prune", "--yes", "-f", &live, "-f", &common];
    cluster.ok(&both, "").await;
    assert!(cluster.fails(&both[..5], "").await.contains("subdirectories are not read"));
    assert!(cluster.fails(&[&both[..], &["-f", &empty]].concat(), "").await.contains("has no file of jobs"));
    write("common/b.json", "[]");
    assert!(cluster.fails(&both, "").await.contains("b.json: the input has no job"));
    std::fs::rename(path("common/b.json"), path("live/b.JSON")).expect("a move");
    assert!(cluster.fails(&both[..5], "").await.contains("in lower case"));
    std::fs::remove_file(path("live/b.JSON")).expect("a removal");
    link("gone", "live/b.json");
    assert!(cluster.fails(&both[..5], "").await.contains("cannot follow the link"));
    assert_eq!(cluster.summary(), "a b");
}

#[tokio::test]
async fn diff_shows_only_the_changed_fields_and_hides_what_may_be_a_password() {
    let call = |url: &str, timeout: &str| {
        let config = json!({"command": null, "url": url, "timeout": timeout, "headers": "Authorization: hunter2"});
        job("call", &json!({"executor": "http", "executor_config": config}))
    };
    let cluster = Cluster::with_jobs(&json!([call("https://a/?key=old", "5")])).await;
    let file = call("https://a/?key=new", "9").to_string();
    let expected = "--- live/call\n+++ files/call\n-executor_config.timeout: 5\n+executor_config.timeout: 9\n\
        -executor_config.url: (hidden)\n+executor_config.url: (hidden)\n";
    assert_eq!(cluster.run(&DIFF, &file).await.stdout, expected);
    let shown = cluster.run(&[&DIFF[..], &["--show-secrets"]].concat(), &file).await.stdout;
    assert!(shown.contains("+executor_config.url: https://a/?key=new") && !shown.contains("hunter2"), "{shown}");
}

#[tokio::test]
async fn a_prune_that_the_backup_lacks_warns_and_gives_up_the_name() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    cluster.ok(&APPLY, file_of(&["kept", "old"])).await;
    let backup = cluster.state().api.jobs.clone();
    cluster.state().backup = Some(backup.clone());
    cluster.state().is_backup_failing = true;
    let prune = cluster.run(&PRUNE, file_of(&["kept"])).await;
    assert!(prune.stderr.contains("could bring the deleted jobs back"), "{prune:?}");
    assert_eq!(cluster.summary(), "kept");

    // Someone else creates a job of that name.
    cluster.state().api.jobs = backup;
    cluster.ok(&PRUNE, file_of(&["kept"])).await;
    assert_eq!(cluster.summary(), "kept old");
}

#[tokio::test]
async fn a_team_is_told_when_it_adopts_a_job_and_when_its_prune_needs_consent() {
    let cluster = Cluster::with_jobs(&json!([job("legacy", &json!({}))])).await;
    let as_team = async |command: &[&str], names: &[&str]| {
        cluster.run(&[command, &["--owner", "reports"]].concat(), file_of(names)).await.stderr
    };
    for (command, is_told) in [(&DIFF[..], true), (&APPLY, true), (&APPLY, false)] {
        let notes = as_team(command, &["legacy", "new"]).await;
        assert_eq!(notes.contains("legacy: exists without an owner, and passes to reports"), is_told, "{notes}");
    }
    let notes = as_team(&DIFF, &["other"]).await;
    assert!(notes.contains("needs --yes"), "{notes}");
}

#[tokio::test]
async fn a_closed_output_neither_ends_nor_fails_a_command() {
    let cluster = Cluster::with_jobs(&json!([job("old", &json!({}))])).await;
    let export = cluster.run_with_closed_output(&["export"], "").await;
    assert_eq!((export.code, &*export.stderr), (0, ""));
    let apply = cluster.run_with_closed_output(&APPLY, job("new", &json!({})).to_string()).await;
    assert_eq!((apply.code, &*cluster.summary()), (0, "new old"), "{apply:?}");
    let diff = cluster.run_with_closed_output(&DIFF, job("other", &json!({})).to_string()).await;
    assert_eq!(diff.code, 1, "{diff:?}");
}

#[tokio::test]
async fn a_closed_output_does_not_hide_a_failed_validation() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    let orphan = job("child", &json!({"parent_job": "absent"})).to_string();
    let validate = cluster.run_with_closed_output(&["validate", "--strict", "-f", "-"], orphan).await;
    assert!(validate.code == 1 && validate.stderr.contains("absent"), "{validate:?}");
}
