//! What somebody sees who is called at night: alerts, the dashboard, and `dkron-ha status`.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use dkron_ha::cli::check::{each, text};

use crate::figures::Row;
use crate::images::{self, DKRON};
use crate::installed::Cluster;
use crate::kubernetes::wait::wait_until;
use crate::prometheus::{Prometheus, shipped};
use crate::servers::Servers;

use super::check::{NO_WEBHOOK, SHORT_CERTIFICATE};
use super::{FORMED_WITHIN, PLAIN, seconds};

/// A server that waits, all well, a roll, and no quorum.
pub fn status(cluster: &Cluster) -> Result<()> {
    let quota =
        "{apiVersion: v1, kind: ResourceQuota, metadata: {name: few}, spec: {hard: {persistentvolumeclaims: 2}}}";
    let servers = Servers::apply(cluster, "status", &format!("{quota}\n---\n{PLAIN}"))?;
    shows(&servers, &["NO LEADER", "  waiting  ", "  missing  ", "until all servers are there and empty", "exit 1"])?;
    servers.type_in("kubectl delete quota few; kubectl annotate statefulset dkron example.com/try=again")?;
    let agents = if cluster.parts.real { "Agents: 2 joined" } else { "Agents: 0 joined" };
    shows(&servers, &["leads; 3 of 3 voters answer", "persistent  4.", agents, "Rollout: all have", "exit 0"])?;
    servers.run(&["rollout", "restart", "statefulset/dkron"])?;
    shows(&servers, &["Rollout: 1 of 3 have"])?;
    servers.until_rolled_out(seconds(240))?;
    servers.until_whole(3, FORMED_WITHIN)?;
    lose_the_quorum(&servers)?;
    shows(&servers, &["NO LEADER, so no job runs; 1 of 3 voters answer, a quorum is 2", "  electing  ", "exit 1"])
}

/// As the plugin of kubectl.
fn shows(servers: &Servers<'_>, parts: &[&str]) -> Result<()> {
    let typed = r#"ln -sf "$(command -v dkron-ha)" "$HOME/kubectl-dkron_ha"; set +e; PATH=$PATH:$HOME kubectl dkron_ha status; echo exit $?"#;
    let mut table = String::new();
    wait_until(&format!("a status with {parts:?}"), FORMED_WITHIN, || {
        table = servers.type_in(typed)?.stdout;
        ensure!(table.lines().all(|line| line.len() <= 80), "too wide");
        Ok(parts.iter().all(|part| table.contains(part)).then_some(()))
    })
    .with_context(|| table.clone())?;
    println!("\n{table}");
    Ok(())
}

fn lose_the_quorum(servers: &Servers<'_>) -> Result<()> {
    servers.run(&["create", "quota", "none", "--hard=pods=0"])?;
    servers.kill(&["dkron-1", "dkron-2"])
}

/// Each alert is silent in a good cluster, and fires when its thing is broken.
pub fn alerts(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "alerts", PLAIN)?;
    servers.until_whole(3, FORMED_WITHIN)?;
    let prometheus = Prometheus::start(cluster, &servers.namespace)?;
    let dashboard = shipped("dkron-ha.json")?;
    for query in
        each(&dashboard["panels"]).flat_map(|panel| each(&panel["targets"])).map(|target| text(&target["expr"]))
    {
        wait_until(&format!("data of {query}"), FORMED_WITHIN, || {
            servers.kubectl.run(&["run", "review", "--image", DKRON, "--dry-run=server", "--", "agent"], None)?;
            Ok(prometheus.query(query).unwrap_or_default().pop())
        })?;
    }
    wait_until("all eight targets, and no alert", FORMED_WITHIN, || {
        Ok((prometheus.query("up == 1")?.len() >= 8 && prometheus.alerts(".+")?.is_empty()).then_some(()))
    })?;
    let fired = break_all(&servers, &prometheus);
    cluster.install_anew(images::DKRON_HA)?;
    let (fired, rules) = (fired?, shipped("rules.yaml")?);
    let all: BTreeSet<_> = each(&rules["spec"]["groups"][0]["rules"]).map(|rule| text(&rule["alert"])).collect();
    Row::new(cluster, "a real Prometheus", "each panel has data; each alert is silent, and then fires")
        .shows("panels", each(&dashboard["panels"]).count())
        .shows("alerts", fired.len())
        .claim(fired == all, "an alert was not tried")
        .finish()
}

fn break_all(servers: &Servers<'_>, prometheus: &Prometheus) -> Result<BTreeSet<&'static str>> {
    let mut fired = BTreeSet::new();
    let mut fires = |alert: &'static str| {
        fired.insert(alert);
        wait_until(alert, FORMED_WITHIN, || Ok(prometheus.alerts("firing")?.take(alert)))
    };
    let damage = "kubectl patch secret dkron-ha-jobs -p 'stringData: {dkron_record.json: damaged}'";
    servers.type_in(&format!("{damage}; kubectl run other --image {DKRON} -- agent --server"))?;
    servers.job_each_second("news")?;
    fires("DkronJobsNotCopied")?;
    // It has bootstrapped a cluster of its own.
    servers.run(&["label", "--overwrite", "pod", "other", "dkron-ha.io/server-of=dkron"])?;
    fires("DkronTwoLeaders")?;
    servers.kill(&["other"])?;
    servers.type_in(&format!("kill -KILL {}", servers.process("dkron-0", "--bind-addr")?))?;
    fires("DkronDied")?;
    servers.until_whole(3, FORMED_WITHIN)?;
    lose_the_quorum(servers)?;
    ["DkronNoLeader", "DkronVoterMissing", "DkronServerNotReady"]
        .into_iter()
        .try_for_each(|alert| fires(alert).map(drop))?;
    servers.type_in(NO_WEBHOOK)?;
    fires("DkronHaWebhookDown")?;
    servers.type_in(SHORT_CERTIFICATE)?;
    fires("DkronHaCertificateExpires")?;
    Ok(fired)
}
