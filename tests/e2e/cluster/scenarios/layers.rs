//! Takes away each layer in turn, while a job is due and a real Prometheus is watching. `docs/monitoring.md` has the
//! table that this scenario follows.

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use serde_json::json;
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::{pause, wait_until};
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::images;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::prometheus::{Prometheus, Setup};
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::check::STOP_WEBHOOK;
use super::job_recovery::send_signal;
use super::job_runs::start_agents;
use super::jobs::wait_for_leader;
use super::{IDLE_SCHEDULE, STARTUP_TIMEOUT, seconds};

const NO_LEADER: &str = "ALERTS{alertname='DkronNoLeader', alertstate='firing'}";

/// With the rules' real durations, nothing fires for an installation, a rollout or a change of leader.
pub fn ordinary_operations_fire_nothing(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "quiet", "")?;
    let setup = Setup { has_real_durations: true, ..Setup::default() };
    let prometheus = Prometheus::start_with(cluster, &servers.namespace, setup)?;
    servers.kubectl.apply(MANIFEST_WITH_VOLUMES, &[])?.ok()?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    jobs::create(wait_for_leader(&servers)?, "bill", IDLE_SCHEDULE, "true", &json!({}))?;
    // A younger cluster could not fire `DkronNoLeader` at all.
    prometheus.wait_for("up{job='dkron-ha-wrapper'} offset 2m")?;
    servers.run_kubectl(&["rollout", "restart", "statefulset/dkron"])?;
    servers.wait_for_rollout(seconds(400))?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    servers.replace(&servers.leader()?, &[], STARTUP_TIMEOUT)?;
    servers.run_kubectl(&["delete", "namespace", &servers.namespace, "--wait=false"])?;
    prometheus.wait_for("absent(last_over_time(up{job='dkron-ha-wrapper'}[70s]))")?;
    let fired = prometheus.query("count_over_time(ALERTS{alertstate='firing'}[1h])")?;
    Row::new(cluster, "an installation, a rollout, a change of leader and a deletion", "no alert fires")
        .check(fired.is_empty(), &format!("these have fired: {fired:?}"))
        .finish()
}

pub fn each_loss_fires_an_alert(cluster: &Cluster) -> Result<()> {
    let result = take_away_each_layer(cluster);
    cluster.reinstall(images::DKRON_HA)?;
    result
}

fn take_away_each_layer(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "layers", MANIFEST_WITH_VOLUMES)?;
    let namespace = &servers.namespace;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    start_agents(&servers, 1)?;
    jobs::create(wait_for_leader(&servers)?, "bill", "*/5 * * * * *", "true", &json!({"worker": "cron:1"}))?;
    let prometheus = Prometheus::start(cluster, namespace)?;
    let without_scrape = Prometheus::start_with(cluster, namespace, Setup { omits_servers: true, ..Setup::default() })?;
    let wait_for_alert = |prometheus: &Prometheus, name: &str, namespace: &str| {
        prometheus.wait_for(&format!("ALERTS{{alertname='{name}', alertstate='firing', namespace='{namespace}'}}"))
    };
    let wait_for_a_run = || {
        let now = unix_time().as_secs();
        prometheus.wait_for(&format!("dkron_ha_label_job_last_success_timestamp_seconds > {now}"))
    };
    wait_for_a_run()?;
    let at_first = prometheus.alerts("firing")?;
    wait_for_alert(&without_scrape, "DkronServersNotScraped", "dkron-ha")?;

    servers.run_kubectl(&["scale", "deployment/dkron-agent", "--replicas=0"])?;
    wait_for_alert(&prometheus, "DkronJobsWithoutNode", namespace)?;
    wait_for_alert(&prometheus, "DkronRunsMissed", namespace)?;
    servers.run_kubectl(&["scale", "deployment/dkron-agent", "--replicas=1"])?;
    wait_for_a_run()?;
    prometheus.wait_for("sum(dkron_ha_label_jobs_with_open_misses) == 0")?;

    let sidecars = ["dkron-0", "dkron-1", "dkron-2"].map(|pod| servers.find_process(pod, "ha-sidecar\0label"));
    let sidecars = sidecars.into_iter().collect::<Result<Vec<_>>>()?;
    sidecars.iter().try_for_each(|pid| send_signal(pid, Signal::SIGSTOP))?;
    let alerted = wait_for_alert(&prometheus, "DkronSidecarNotScraped", namespace);
    sidecars.iter().try_for_each(|pid| send_signal(pid, Signal::SIGCONT))?;
    alerted?;
    wait_for_a_run()?;

    servers.run_kubectl(&["create", "quota", "none", "--hard=pods=0"])?;
    servers.kill(&["dkron-1", "dkron-2"])?;
    wait_for_alert(&prometheus, "DkronNoLeader", namespace)?;
    let firing_since = unix_time();

    servers.kill(&["dkron-0"])?;
    wait_for_alert(&without_scrape, "DkronNoLeader", namespace)?;
    wait_until("the Event NoServerRunning", seconds(300), || {
        let events = servers.run_kubectl(&["get", "events", "--field-selector=reason=NoServerRunning"])?.stdout;
        Ok(events.contains("has not created its pods").then_some(()))
    })?;
    replace_controller(cluster, &prometheus)?;
    let range = unix_time().saturating_sub(firing_since).as_secs();
    let pauses = prometheus.query(&format!("count_over_time(absent({NO_LEADER})[{range}s:1s])"))?;
    let pages =
        prometheus.query(&format!("count_over_time(ALERTS{{severity='critical', alertstate='firing'}}[{range}s])"))?;

    servers.run_shell(STOP_WEBHOOK)?;
    wait_for_alert(&prometheus, "DkronHaWebhookDown", "dkron-ha")?;
    Row::new(cluster, "each layer is taken away while a job is due", "each loss fires its alert; one outage pages once")
        .check(at_first.is_empty(), &format!("a healthy cluster has fired {at_first:?}"))
        .check(pauses.is_empty(), "DkronNoLeader paused during the outage")
        .check(pages.len() == 1, &format!("the outage paged more than once: {pages:?}"))
        .finish()
}

/// Deletes the webhook's pod that runs the controller, and waits until another reports the outage.
fn replace_controller(cluster: &Cluster, prometheus: &Prometheus) -> Result<()> {
    let series = prometheus.query("dkron_ha_cluster_without_servers")?;
    ensure!(series.len() == 1, "expected one series, but found {series:?}");
    let pod = series[0]["metric"]["pod"].as_str().unwrap_or_default();
    cluster.kubectl().run(&["delete", "pod", pod, "-n=dkron-ha", "--wait=false"], None)?.ok()?;
    prometheus.wait_for(&format!("dkron_ha_cluster_without_servers{{pod!='{pod}'}}"))?;
    // The rules must have been evaluated since.
    pause(seconds(3))
}
