//! Several teams, and several commands at once.

use futures_util::future::join_all;
use serde_json::json;

use crate::cluster::{APPLY, Cluster, PRUNE, file_of, job};

fn with<'a>(command: &[&'a str], flags: &[&'a str]) -> Vec<&'a str> {
    [command, flags].concat()
}

#[tokio::test]
async fn a_prune_of_another_teams_jobs_needs_a_flag_and_leaves_an_event() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    cluster.ok(&PRUNE[..4], file_of(&["a", "b"])).await;
    assert!(cluster.fails(&PRUNE[..4], file_of(&["c", "d"])).await.contains("deletes 2 of the 2 jobs"));
    cluster.ok(&APPLY, file_of(&["c", "d", "e"])).await;
    assert!(cluster.fails(&PRUNE[..4], file_of(&["c", "d", "e"])).await.contains("pass --yes"));
    assert_eq!(cluster.summary(), "a b c d e");
    for _ in 0..2 {
        cluster.ok(&PRUNE, file_of(&["c", "d", "e"])).await;
    }
    cluster.ok(&PRUNE[..4], file_of(&["c", "d"])).await;
    let state = cluster.state();
    let mut events: Vec<_> = state.objects.of_kind("events").iter().filter_map(|it| it["message"].as_str()).collect();
    events.sort_unstable();
    assert_eq!(
        events,
        ["created a, b", "created c, d, e", "deleted a, b", "deleted e"].map(|it| format!("owner default: {it}"))
    );
}

#[tokio::test]
async fn an_owner_changes_and_selects_only_its_own_jobs() {
    let cluster = Cluster::with_jobs(&json!([job("by-hand", &json!({}))])).await;
    let [red, blue] = ["--owner=red", "--owner=blue"].map(|owner| with(&PRUNE, &[owner]));
    cluster.ok(&red, file_of(&["a", "b"])).await;
    cluster.ok(&blue, file_of(&["c"])).await;
    assert!(cluster.fails(&blue, file_of(&["b", "d"])).await.contains("job b: it belongs to the owner red"));
    assert_eq!(cluster.summary(), "a b by-hand c");

    cluster.ok(&with(&blue, &["--take-over"]), file_of(&["b"])).await;
    assert_eq!(cluster.ok(&red, file_of(&["a"])).await, "0 changed, 1 unchanged\n");
    let export = cluster.ok(&["export", "--owner=blue"], "").await;
    assert_eq!(cluster.ok(&blue, export).await, "0 changed, 1 unchanged\n");
    assert_eq!(cluster.ok(&["list", "--owner=red"], "").await.lines().count(), 2);
    cluster.ok(&["pause", "--owner=red"], "").await;
    assert_eq!(cluster.summary(), "-a b by-hand");
    assert!(cluster.fails(&["pause", "--owner=rde"], "").await.contains("the owners are: blue, red"));
}

#[tokio::test]
async fn the_default_owner_inherits_the_list_of_0_9_0() {
    let cluster = Cluster::with_jobs(&json!(["a", "b", "c", "d", "e"].map(|name| job(name, &json!({}))))).await;
    let data = json!({"dkron.json": r#"{"jobs":["a","b","d","e"],"ephemeral":{}}"#});
    let record = json!({"metadata": {"resourceVersion": "0"}, "data": data});
    cluster.state().objects.stored.insert("configmaps/dkron-ha-applied-jobs".into(), record);
    assert!(cluster.fails(&PRUNE[..4], file_of(&["a", "b"])).await.contains("pass --yes"));
    cluster.ok(&PRUNE, file_of(&["a"])).await;
    assert_eq!(cluster.summary(), "a c");
}

#[tokio::test]
async fn parallel_applies_forget_no_job() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    join_all(["a", "b", "c", "d", "e", "f"].map(|name| cluster.ok(&APPLY, file_of(&[name])))).await;
    cluster.ok(&PRUNE, file_of(&["stays"])).await;
    assert_eq!(cluster.summary(), "stays");
    assert!(cluster.state().objects.of_kind("leases").is_empty());
}

#[tokio::test]
async fn a_command_names_the_holder_of_the_lock_and_takes_it_once_that_is_dead() {
    let cluster = Cluster::with_jobs(&json!([job("a", &json!({}))])).await;
    let metadata = json!({"name": "dkron-ha-jobs-lock-dkron", "uid": "0", "resourceVersion": "0"});
    let lease = json!({"metadata": metadata, "spec": {"holderIdentity": "the\u{1b} pipeline"}});
    cluster.state().objects.stored.insert("leases/dkron-ha-jobs-lock-dkron".into(), lease);
    cluster.ok(&["diff", "-f", "-"], file_of(&["a"])).await;
    let output = cluster.run(&["pause", "a"], "").await;
    assert!(output.stderr.contains(" pipeline\n") && !output.stderr.contains('\u{1b}'), "{output:?}");
    assert_eq!(cluster.summary(), "-a");
}

#[tokio::test]
async fn a_command_that_has_lost_its_lock_stops() {
    let cluster = Cluster::with_jobs(&json!([])).await;
    cluster.ok(&PRUNE, file_of(&["old"])).await;
    cluster.state().running = Some("old");
    let take_lock = async {
        cluster.wait_until(|state| state.api.jobs["old"].disabled).await;
        cluster.state().objects.stored.retain(|key, _| !key.starts_with("leases"));
    };
    let (error, ()) = tokio::join!(cluster.fails(&PRUNE, file_of(&["new"])), take_lock);
    assert!(error.contains("could not renew the Lease"), "{error}");
}
