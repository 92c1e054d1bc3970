//! When the end of a cluster's servers is recorded.

use super::*;
use crate::common::k8s::backup_heartbeat::ServersStopped;
use crate::common::names::env;
use crate::controller::test_data::{NOW, seconds_ago, timestamp};

/// Each of the `states` is that of a server's dkron container. The times are in seconds ago, and so is the result.
fn recorded_stop(states: &[Value], recorded: Option<i64>, last_running: Option<i64>) -> Option<i64> {
    Some(NOW - new_record(states, recorded, last_running)?.at.as_second())
}

fn new_record(states: &[Value], recorded: Option<i64>, last_running: Option<i64>) -> Option<ServersStopped> {
    let mut observed = namespace_with_mixed_servers(true);
    let mut server = observed.pods.remove(0);
    observed.sets[0].spec.as_mut().unwrap().replicas = Some(2);
    server.spec =
        from_json(json!({"containers": [{"name": "dkron", "env": [{"name": env::ROLE, "value": "server"}]}]}));
    for state in states {
        let status =
            json!({"name": "dkron", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
        observed.pods.push(Pod { status: from_json(json!({"containerStatuses": [status]})), ..server.clone() });
    }
    let heartbeat = json!({"checkedAt": seconds_ago(900), "expiresAt": seconds_ago(865)});
    let record = recorded.map(|ago| json!({"at": seconds_ago(ago), "noticedAt": seconds_ago(ago)}).to_string());
    let annotations = json!({"backup.dkron-ha.io/dkron": heartbeat.to_string(), "stopped.dkron-ha.io/dkron": record.unwrap_or_default()});
    observed.leases.push(from_json(json!({"metadata": {"annotations": annotations}})));
    observed.last_running.extend(last_running.map(|ago| ("dkron".to_owned(), timestamp(NOW - ago))));
    observed.now = timestamp(NOW);
    let patch = plan(&observed).lease_patch?;
    ServersStopped::from_lease(&from_json(patch["metadata"].clone()), "dkron")
}

fn exited(ago: i64) -> Value {
    json!({"terminated": {"exitCode": 137, "finishedAt": seconds_ago(ago)}})
}

#[test]
fn records_when_the_last_server_has_ended() {
    assert_eq!(recorded_stop(&[exited(880), json!({"running": {}})], None, None), None);
    assert_eq!(recorded_stop(&[exited(880), exited(870)], None, None), Some(870));
    assert_eq!(recorded_stop(&[exited(880)], None, None), Some(0), "the missing pod may have run until now");
    assert_eq!(recorded_stop(&[], None, None), Some(0));
}

#[test]
fn records_each_outage_once() {
    assert_eq!(recorded_stop(&[], Some(880), None), None);
    assert_eq!(recorded_stop(&[], Some(880), Some(890)), None);
    assert_eq!(recorded_stop(&[], Some(950), None), Some(0), "the backup has had a heartbeat since");
    let again = new_record(&[], Some(880), Some(10)).unwrap();
    assert_eq!((again.at, again.ran_again_for.as_secs()), (timestamp(NOW - 880), 880), "a server has run since");
}

#[test]
fn a_reboot_does_not_hide_that_a_server_was_seen_running() {
    let rebooted = json!({"terminated": {"exitCode": 255, "reason": "Unknown", "startedAt": seconds_ago(5000)}});
    let servers = [rebooted.clone(), rebooted];
    assert_eq!(recorded_stop(&servers, None, Some(10)), Some(70));
    assert_eq!(recorded_stop(&servers, None, None), Some(5000));
}

#[test]
fn records_that_servers_run_again_until_they_renew_the_heartbeat() {
    let running = [json!({"running": {"startedAt": seconds_ago(5)}})];
    assert_eq!(new_record(&running, Some(880), None).unwrap().resumed_at, Some(timestamp(NOW - 5)));
    assert_eq!(new_record(&running, Some(950), None), None);
}
