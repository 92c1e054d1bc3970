//! Tests the tools of an on-call engineer: `dkron-ha status`, the alerts and the dashboard.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use test_support::pod_client;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::{Cluster, collapse_whitespace};
use crate::images::{self, DKRON};
use crate::json::{array_items, str_or_empty};
use crate::prometheus::{Prometheus, read_monitoring_file, run_rule_tests};
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::check::{INSTALL_EXPIRING_CERTIFICATE, STOP_WEBHOOK};
use super::{IDLE_SCHEDULE, PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds};

/// Runs `dkron-ha status` as a kubectl plugin, and prints its exit code.
const STATUS_SCRIPT: &str = concat!(
    r#"ln -sf "$(command -v dkron-ha)" "$HOME/kubectl-dkron_ha"; "#,
    "set +e; PATH=$PATH:$HOME kubectl dkron_ha status; echo exit $?",
);

/// The alerts that [`alerts_fire`] does not trigger in the cluster. They fire in the unit tests of the rules, and some
/// also in the scenarios of `layers`, `findings::faults` and `job_recovery::audit::stalls`.
const UNIT_TESTED_ALERTS: [&str; 13] = [
    "DkronAgentsNotJoined",
    "DkronJobBlocked",
    "DkronJobsFailing",
    "DkronJobsMisconfigured",
    "DkronRunTooLong",
    "DkronRunsOverlapped",
    "DkronRunsNotChecked",
    "DkronScaledToZero",
    "DkronSchedulerStopped",
    "DkronServersNotScraped",
    "DkronSidecarNotScraped",
    "DkronUnhealthy",
    "DkronVolumeFillingUp",
];

/// `dkron-ha status` must describe a cluster that is waiting to bootstrap, a healthy one, a rollout and a lost quorum,
/// each with the right exit code.
pub fn status_shows_each_state(cluster: &Cluster) -> Result<()> {
    // This quota prevents the third server from being created.
    let quota =
        "{apiVersion: v1, kind: ResourceQuota, metadata: {name: few}, spec: {hard: {persistentvolumeclaims: 2}}}";
    let servers = Servers::apply(cluster, "status", &format!("{quota}\n---\n{PLAIN_MANIFEST}"))?;
    let waiting_reason = "for all servers to be up with empty disks";
    wait_for_status(&servers, &["NO LEADER", "  waiting  ", "  missing  ", waiting_reason, "exit 1"])?;

    // Annotate the StatefulSet, so that Kubernetes retries at once to create the third server, which the deleted quota
    // had blocked.
    servers.run_shell("kubectl delete quota few; kubectl annotate statefulset dkron example.com/try=again")?;
    let headline = "is the leader; 3 of 3 voters are up";
    let agents = "Agents: 2 joined";
    wait_for_status(&servers, &[headline, "persistent  4.", agents, "exit 0"])?;

    // A partition holds the rollout after one pod. Otherwise that state could pass between two calls of `status`.
    set_partition(&servers, 2)?;
    servers.run_kubectl(&["rollout", "restart", "statefulset/dkron"])?;
    wait_for_status(&servers, &["Rollout: 1 of 3 pods are at revision"])?;
    set_partition(&servers, 0)?;
    servers.wait_for_rollout(seconds(240))?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;

    break_quorum(&servers)?;
    let headline = "NO LEADER, so no jobs are scheduled; 1 of 3 voters are up (quorum is 2)";
    wait_for_status(&servers, &[headline, "  electing  ", "exit 1"])
}

fn set_partition(servers: &Servers<'_>, partition: u32) -> Result<()> {
    let patch = json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": partition}}}});
    servers.run_kubectl(&["patch", "statefulset", "dkron", "-p", &patch.to_string()]).map(drop)
}

/// Waits until the output of `dkron-ha status` contains all `expected` strings. No line may exceed 80 columns.
///
/// An expected string also matches if the output wraps it over several lines. To match a cell of the status table and
/// not the same word in a sentence, include two consecutive spaces in the string.
fn wait_for_status(servers: &Servers<'_>, expected: &[&str]) -> Result<()> {
    let mut status = String::new();
    wait_until(&format!("a status that contains {expected:?}"), STARTUP_TIMEOUT, || {
        status = servers.run_shell(STATUS_SCRIPT)?.stdout;
        // A fix is not wrapped, so that its command can be pasted.
        ensure!(
            status.lines().all(|line| line.len() <= 80 || line.starts_with("  fix: ")),
            "a line is wider than 80 columns"
        );
        let unwrapped = collapse_whitespace(&status);
        Ok(expected.iter().all(|part| status.contains(part) || unwrapped.contains(part)).then_some(()))
    })
    .with_context(|| status.clone())?;
    println!("\n{status}");
    Ok(())
}

/// Kills two of the three servers, and prevents them from being recreated.
fn break_quorum(servers: &Servers<'_>) -> Result<()> {
    servers.run_kubectl(&["create", "quota", "none", "--hard=pods=0"])?;
    servers.kill(&["dkron-1", "dkron-2"])
}

pub fn alert_rules(_: &Cluster) -> Result<()> {
    run_rule_tests()
}

/// In a healthy cluster, every dashboard query must return data and no alert may be active. Each alert must then fire
/// when its condition is caused, in the cluster or in the unit tests of the rules.
pub fn alerts_fire(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "alerts", PLAIN_MANIFEST)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let prometheus = Prometheus::start(cluster, &servers.namespace)?;
    let dashboard = read_monitoring_file("dkron-ha.json")?;
    wait_until("all eight targets to be up, with no active alert", STARTUP_TIMEOUT, || {
        Ok((prometheus.query("up == 1").unwrap_or_default().len() >= 8 && prometheus.alerts(".+")?.is_empty())
            .then_some(()))
    })?;
    let fired = trigger_each_alert(&servers, &prometheus);
    cluster.reinstall(images::DKRON_HA)?;
    let fired = fired?;
    let rules = read_monitoring_file("rules.yaml")?;
    let defined: BTreeSet<_> =
        array_items(&rules["spec"]["groups"][0]["rules"]).map(|rule| str_or_empty(&rule["alert"])).collect();
    let covered: BTreeSet<_> = fired.iter().copied().chain(UNIT_TESTED_ALERTS).collect();
    Row::new(cluster, "a real Prometheus", "each panel has data; alerts are inactive at first, and fire when triggered")
        .measure("panels", array_items(&dashboard["panels"]).count())
        .measure("alerts", fired.len())
        .check(covered == defined, "rules.yaml has an alert that this scenario does not trigger")
        .finish()
}

fn wait_for_each_panel(servers: &Servers<'_>, prometheus: &Prometheus) -> Result<()> {
    let dashboard = read_monitoring_file("dkron-ha.json")?;
    let targets = array_items(&dashboard["panels"]).flat_map(|panel| array_items(&panel["targets"]));
    for query in targets.map(|target| str_or_empty(&target["expr"])) {
        wait_until(&format!("data for the query {query}"), STARTUP_TIMEOUT, || {
            // The dashboard's webhook panels only have data while the webhook receives admission requests.
            servers.kubectl.run(&["run", "review", "--image", DKRON, "--dry-run=server", "--", "agent"], None)?;
            Ok(prometheus.query(query).unwrap_or_default().pop())
        })?;
    }
    Ok(())
}

/// Causes the condition of each alert except [`UNIT_TESTED_ALERTS`], waits for the alert to fire, and returns the
/// alerts' names. This leaves the dkron-ha installation broken.
fn trigger_each_alert(servers: &Servers<'_>, prometheus: &Prometheus) -> Result<BTreeSet<&'static str>> {
    let mut fired = BTreeSet::new();
    let mut wait_for_alert = |alert: &'static str| {
        fired.insert(alert);
        wait_until(&format!("{alert} to fire"), STARTUP_TIMEOUT, || Ok(prometheus.alerts("firing")?.take(alert)))
    };
    let corrupt_backup = "kubectl patch secret dkron-ha-jobs -p 'stringData: {dkron_record.json: damaged}'";
    servers.run_shell(&format!("{corrupt_backup}; kubectl run other --image {DKRON} -- agent --server"))?;
    servers.create_tick_job("news")?;
    wait_for_alert("DkronJobsNotCopied")?;
    pod_client::jobs::create(servers.leader_address()?, "gpu", IDLE_SCHEDULE, "true", &json!({"gpu": "yes"}))?;
    wait_for_alert("DkronJobsWithoutNode")?;

    // The pod `other` has bootstrapped a separate dkron cluster, and is its leader. Label it as a server of the cluster
    // `dkron`, so that this cluster appears to have two leaders.
    servers.run_kubectl(&["label", "--overwrite", "pod", "other", "dkron-ha.io/server-of=dkron"])?;
    wait_for_alert("DkronTwoLeaders")?;
    servers.kill(&["other"])?;

    // Freeze every dkron before killing it, so that the job `news` misses runs however fast the next election is.
    let pids = ["dkron-0", "dkron-1", "dkron-2"].map(|pod| servers.find_process(pod, "--bind-addr"));
    let pids = pids.into_iter().collect::<Result<Vec<_>>>()?.join(" ");
    servers.run_shell(&format!("kill -STOP {pids}; sleep 5; kill -KILL {pids}"))?;
    wait_for_alert("DkronDied")?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    wait_for_alert("DkronRunsMissed")?;
    // One panel has no data until a run has been lost.
    wait_for_each_panel(servers, prometheus)?;

    // The quota keeps the two additional servers from being created.
    servers.run_shell("kubectl create quota no-growth --hard=pods=0; kubectl scale statefulset dkron --replicas=5")?;
    wait_for_alert("DkronTooFewVoters")?;

    break_quorum(servers)?;
    for alert in ["DkronNoLeader", "DkronVoterMissing", "DkronServerNotReady"] {
        wait_for_alert(alert)?;
    }

    servers.run_shell(STOP_WEBHOOK)?;
    wait_for_alert("DkronHaWebhookDown")?;
    servers.run_shell(INSTALL_EXPIRING_CERTIFICATE)?;
    wait_for_alert("DkronHaCertificateExpires")?;
    Ok(fired)
}
