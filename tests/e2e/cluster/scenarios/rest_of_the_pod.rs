//! Runs pods that have more than dkron in them, with and without injection, and compares what their owner sees.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_support::pod_client::jobs::{self, EACH_SECOND};
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::images::DKRON;
use crate::ledger::Ledger;
use crate::report::RowExt as _;
use crate::servers::{Server, Servers, is_leader};

use super::job_recovery::run_cli;
use super::job_runs::AGENTS_MANIFEST;
use super::{STARTUP_TIMEOUT, seconds};

/// A manifest that works without injection too.
struct Manifest {
    replicas: usize,
    dkron: Value,
    other_container: Option<Value>,
    pod: Value,
}

impl Manifest {
    fn single(dkron: Value) -> Self {
        Self { replicas: 1, dkron, other_container: None, pod: json!({}) }
    }

    fn beside(self, script: &str) -> Self {
        Self {
            other_container: Some(json!({"name": "other", "image": DKRON, "command": ["sh", "-c", script]})),
            ..self
        }
    }

    fn render(&self) -> String {
        let expect = format!("--bootstrap-expect={}", self.replicas);
        let mut dkron = json!({
            "name": "dkron", "image": DKRON, "volumeMounts": [{"name": "ledger", "mountPath": "/ledger"}],
            "args": ["agent", "--server", expect, "--retry-join=dkron-0.dkron", "--retry-interval=1s"],
            "env": [{"name": "OWN_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
        });
        json_patch::merge(&mut dkron, &self.dkron);
        let ledger =
            json!({"name": "ledger", "hostPath": {"path": "/run/tier/ledgers/billing", "type": "DirectoryOrCreate"}});
        let containers: Vec<_> = [dkron].into_iter().chain(self.other_container.clone()).collect();
        let mut spec = json!({"containers": containers, "volumes": [ledger]});
        json_patch::merge(&mut spec, &self.pod);
        let labels = json!({"app": "dkron"});
        // The nodes have no image but dkron's for the other container.
        let metadata = json!({"labels": labels, "annotations": {"dkron-ha.io/container": "dkron"}});
        let set = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "dkron"},
            "spec": {
                "replicas": self.replicas, "serviceName": "dkron", "podManagementPolicy": "Parallel",
                "selector": {"matchLabels": labels}, "template": {"metadata": metadata, "spec": spec},
            },
        });
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "dkron"},
            "spec": {"clusterIP": "None", "publishNotReadyAddresses": true, "selector": labels},
        });
        format!("{service}\n---\n{set}")
    }
}

fn wait_for_leader(servers: &Servers<'_>) -> Result<Server> {
    wait_until("a leader", STARTUP_TIMEOUT, || {
        Ok(servers.list()?.into_iter().find(|server| !server.is_terminating && server.address.is_some_and(is_leader)))
    })
}

/// Returns what `observe` sees without injection, and with it. It gets the leader.
fn observe_both<T>(
    cluster: &Cluster,
    manifest: &Manifest,
    observe: impl Fn(&Servers<'_>, &Server) -> Result<T>,
) -> Result<[T; 2]> {
    let plain = Servers::apply_uninjected(cluster, "pod-plain", &manifest.render())?;
    let injected = Servers::apply(cluster, "pod", &manifest.render())?;
    let plain_result = observe(&plain, &wait_for_leader(&plain)?).context("without injection")?;
    let leader = wait_for_leader(&injected)?;
    ensure!(leader.is_injected(), "the pod is not injected");
    Ok([plain_result, observe(&injected, &leader)?])
}

fn exec(servers: &Servers<'_>, pod: &Server, container: &str, script: &str) -> Result<String> {
    Ok(servers.run_kubectl(&["exec", &pod.name, "-c", container, "--", "sh", "-c", script])?.stdout)
}

fn delete_and_wait(servers: &Servers<'_>, pod: &Server) -> Result<()> {
    servers.delete(pod, &[])?;
    wait_until("the pod to be gone", seconds(100), || Ok((!servers.pod_uids()?.contains(&pod.uid)).then_some(())))
}

pub fn container_that_ignores_sigterm(cluster: &Cluster) -> Result<()> {
    let manifest = Manifest::single(json!({})).beside("exec busybox tail -F /dev/null");
    let [plain, injected] = observe_both(cluster, &manifest, |servers, leader| {
        let deleted_at = Instant::now();
        delete_and_wait(servers, leader).map(|()| deleted_at.elapsed())
    })?;
    Row::new(cluster, "the stop of a server beside `tail -F`", "as long as with plain dkron")
        .measure_time("plain dkron", plain)
        .measure_time("injected", injected)
        .check(injected < plain + seconds(15), "the pod's replacement was delayed")
        .finish()
}

/// The leader has to wait for a run on an agent, and its proxy has exited by then.
pub fn proxy_that_exits_first(cluster: &Cluster) -> Result<()> {
    let proxy = "trap 'exit 0' TERM; busybox httpd -f -p 127.0.0.1:5432 -h /etc & wait";
    let pod = json!({"terminationGracePeriodSeconds": 300});
    let manifest = Manifest { replicas: 3, pod, ..Manifest::single(json!({})) }.beside(proxy);
    let [plain, injected] = observe_both(cluster, &manifest, |servers, leader| {
        let (address, ledger) = (leader.address.context("no address")?, Ledger::for_namespace(&servers.namespace));
        servers.apply_more(AGENTS_MANIFEST)?;
        servers.wait_for_members_at(address, 5, STARTUP_TIMEOUT)?;
        let result = "$(wget -qO/dev/null http://127.0.0.1:5432/hosts && echo good || echo failed)";
        let command = format!("echo $(date +%s) {result} >> /ledger/runs");
        jobs::create(address, "tick", EACH_SECOND, &command, &json!({"server": "true:1"}))?;
        jobs::create(address, "long", &jobs::in_two_seconds()?, "sleep 45", &json!({"worker": "cron:1"}))?;
        let wait_for_runs =
            |count| wait_until("runs", seconds(200), || Ok(ledger.runs().ok().filter(|runs| runs.len() >= count)));
        wait_for_runs(6)?;
        servers.delete(leader, &[])?;
        Ok(wait_for_runs(46)?.iter().filter(|run| run.source == "failed").count())
    })?;
    Row::new(cluster, "the leader stops beside a proxy that its jobs need", "at most 3 of 40 runs fail")
        .measure("failed with plain dkron", plain)
        .measure("failed with injection", injected)
        .check(injected <= plain.max(3), "the stopping server has kept taking runs")
        .finish()
}

pub fn hook_that_works_and_leaves(cluster: &Cluster) -> Result<()> {
    let leave = "dkron leave --rpc-addr $OWN_IP:6868";
    let hook = format!("echo 1 before >> /ledger/runs && {leave} && echo 2 after >> /ledger/runs");
    let manifest = Manifest::single(json!({"lifecycle": {"preStop": {"exec": {"command": ["sh", "-c", hook]}}}}));
    let [plain, injected] = observe_both(cluster, &manifest, |servers, leader| {
        delete_and_wait(servers, leader)?;
        Ok(Ledger::for_namespace(&servers.namespace).runs()?.into_iter().map(|run| run.source).collect::<Vec<_>>())
    })?;
    ensure!(plain == ["before", "after"] && injected == plain, "the hook wrote {plain:?}, and injected {injected:?}");
    Ok(())
}

pub fn wildcard_address(cluster: &Cluster) -> Result<()> {
    let addresses = ["--bind-addr=0.0.0.0:8946", "--advertise-addr=$(OWN_IP):8946"];
    let manifest =
        Manifest::single(json!({"args": ([&["agent", "--server", "--bootstrap-expect=1"][..], &addresses].concat())}));
    observe_both(cluster, &manifest, |servers, leader| {
        let peers = exec(servers, leader, "dkron", "dkron raft list-peers --rpc-addr=127.0.0.1:6868")?;
        ensure!(peers.contains("dkron-0"), "dkron does not answer on the loopback address: {peers}");
        Ok(())
    })
    .map(drop)
}

pub fn search_for_dkrons_process(cluster: &Cluster) -> Result<()> {
    let pod = json!({"shareProcessNamespace": true, "terminationGracePeriodSeconds": 5});
    let manifest = Manifest { pod, ..Manifest::single(json!({})) }.beside("exec sleep 9999");
    // Implementations of `pgrep` match the kernel's name for a process, or its first argument.
    let list = r"for p in /proc/[0-9]*; do echo $(cat $p/comm) $(tr '\0' '\n' < $p/cmdline | head -1); done; true";
    let [plain, injected] = observe_both(cluster, &manifest, |servers, leader| {
        let names = exec(servers, leader, "other", list)?;
        Ok(names.lines().filter(|line| line.contains("dkron")).map(str::to_owned).collect::<Vec<_>>())
    })?;
    let is_plain = |line: &String| plain.iter().any(|other| other.split(' ').next() == line.split(' ').next());
    ensure!(!injected.is_empty() && injected.iter().all(is_plain), "found {injected:?} instead of {plain:?}");
    Ok(())
}

pub fn probe_that_selects_the_leader(cluster: &Cluster) -> Result<()> {
    let probe = json!({"httpGet": {"path": "/v1/isleader", "port": 8080}, "periodSeconds": 1});
    let manifest = Manifest { replicas: 3, ..Manifest::single(json!({"readinessProbe": probe})) };
    observe_both(cluster, &manifest, |servers, leader| {
        servers.wait_for_members_at(leader.address.context("no address")?, 3, STARTUP_TIMEOUT)?;
        wait_until("the leader to be ready", STARTUP_TIMEOUT, || {
            Ok(servers.get(&leader.name)?.is_ready.then_some(()))
        })?;
        if leader.is_injected() {
            wait_until("a healthy cluster", STARTUP_TIMEOUT, || {
                Ok(run_cli(servers, &["check"])?.status.success().then_some(()))
            })?;
        }
        let ready: Vec<_> = servers.list()?.into_iter().filter(|it| it.is_ready).map(|it| it.name).collect();
        ensure!(ready == [&*leader.name], "the ready pods are {ready:?}");
        let budgets = servers.kubectl.list_json("poddisruptionbudgets", &servers.namespace)?;
        ensure!(budgets.is_empty(), "a budget would keep the leader from being evicted");
        Ok(())
    })
    .map(drop)
}
