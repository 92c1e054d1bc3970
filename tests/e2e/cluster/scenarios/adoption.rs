//! A cluster that already runs is opted in: a label, `kubectl rollout restart`, and no job is lost. And back.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use dkron_ha::common::names::label::INJECTED;
use serde_json::json;

use crate::console;
use crate::figures::Row;
use crate::installed::Cluster;
use crate::kubernetes::wait::wait_until;
use crate::markdown;
use crate::pod_client::{self, jobs};
use crate::servers::{Servers, names_of_jobs, says_yes};
use crate::watcher::Watcher;

use super::{FORMED_WITHIN, seconds};

const PAGE: &str = include_str!("../../../../docs/operations.md");
pub const RUNNING: &str = include_str!("../manifests/running.yaml");
const CHART: &str = include_str!("../manifests/running-chart.yaml");

/// What is added to the manifest of a set whose disks are kept.
pub const MOUNT: &str = "        volumeMounts:
        - {name: data, mountPath: /data}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
";

/// What lets the account that every pod has ask for servers.
const MAY_LIST_PODS: &str = "apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: dkron-discovery}
rules:
- {apiGroups: [\"\"], resources: [pods], verbs: [get, list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: dkron-discovery}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: dkron-discovery}
subjects:
- {kind: ServiceAccount, name: default, namespace: billing}
";

/// As many as a small company has.
pub const JOBS: usize = 50;

/// Plain starts of which one should stall: seven in ten do on a quiet machine.
const STARTS: usize = 12;

const PATIENCE: Duration = Duration::from_secs(2);

/// For three plain servers: one that went without a word blocks its name for up to a minute, and a plain leader takes others up once a
/// minute.
const WITHIN: Duration = seconds(300);

pub fn without_volumes(cluster: &Cluster) -> Result<()> {
    opt_in(cluster, RUNNING, "without volumes, OrderedReady")
}

pub fn with_disks(cluster: &Cluster) -> Result<()> {
    opt_in(cluster, &format!("{RUNNING}{MOUNT}"), "disks kept, OrderedReady")
}

pub fn parallel(cluster: &Cluster) -> Result<()> {
    opt_in(cluster, &in_parallel(RUNNING), "without volumes, Parallel")
}

pub fn parallel_with_disks(cluster: &Cluster) -> Result<()> {
    opt_in(cluster, &in_parallel(&format!("{RUNNING}{MOUNT}")), "disks kept, Parallel")
}

pub fn chart(cluster: &Cluster) -> Result<()> {
    opt_in(cluster, CHART, "a chart: a Service that is not headless, a hook that leaves, a configuration file")
}

pub fn in_parallel(manifest: &str) -> String {
    manifest.replace("OrderedReady", "Parallel")
}

fn opt_in(cluster: &Cluster, manifest: &str, shape: &str) -> Result<()> {
    let servers = plain(cluster, manifest)?;
    let leader = until_led(&servers, seconds(120))?;
    keep_jobs(leader)?;
    let mut workload = servers.short_workload()?;
    let watcher = Watcher::of_pods(&servers);
    let took = label_and_restart(&servers)?;
    let seen = watcher.seen()?;
    let kept = names_of_jobs(until_led(&servers, seconds(30))?)?.len().saturating_sub(workload.job_count());
    Row::new(
        cluster,
        &format!("a running cluster is opted in: {shape}"),
        "three injected servers and all jobs <= 300 s; <= 5 s without a leader",
    )
    .took("three injected voters", took)
    .took("longest without a leader", seen.longest_gap)
    .shows("changes of leaders", seen.changes())
    .shows("jobs", format!("{kept} of {JOBS}"))
    .at_most(took, WITHIN, "the rollout")
    .at_most(seen.longest_gap, seconds(5), "a time without a leader")
    .claim(kept == JOBS, "jobs are gone")
    // The pods that stop are still plain, so they lose runs as plain dkron does.
    .no_run_duplicated(&workload.report()?)
    .finish()
}

/// As the documentation says it.
fn type_in(servers: &Servers<'_>, marker: &str) -> Result<()> {
    for command in markdown::commands(PAGE, marker)? {
        console::type_in(servers.cluster, &servers.kubectl, &command.replace("billing", &servers.namespace))?;
    }
    Ok(())
}

fn label_and_restart(servers: &Servers<'_>) -> Result<Duration> {
    let begun = Instant::now();
    type_in(servers, "opt-in")?;
    servers.until_rolled_out(WITHIN * 2)?;
    servers.until_whole(3, WITHIN)?;
    let took = begun.elapsed();
    for server in servers.all()? {
        ensure!(server.pod["metadata"]["labels"][INJECTED] == "true", "{} is plain", server.name);
    }
    Ok(took)
}

/// Applies it where nobody has opted in. Those of a Parallel set that start at the same moment may never find a leader, so that people
/// who have one have started them one after another.
pub fn plain<'c>(cluster: &'c Cluster, manifest: &str) -> Result<Servers<'c>> {
    let servers = Servers::apply_plain(cluster, "running", &manifest.replace("replicas: 3", "replicas: 1"))?;
    for replicas in 1..=3 {
        servers.run(&["scale", "statefulset/dkron", &format!("--replicas={replicas}")])?;
        wait_until("plain servers to serve", seconds(60), || {
            let serving = servers.all()?.iter().filter(|server| server.address.is_some_and(serves)).count();
            Ok((serving == replicas).then_some(()))
        })?;
    }
    Ok(servers)
}

fn serves(address: Ipv4Addr) -> bool {
    says_yes(address, "/health")
}

fn leads(address: Ipv4Addr) -> bool {
    says_yes(address, "/v1/isleader")
}

/// The address of the server that leads, injected or not, which all others know.
pub fn until_led(servers: &Servers<'_>, within: Duration) -> Result<Ipv4Addr> {
    wait_until("a leader of plain servers", within, || {
        let addresses: Vec<Ipv4Addr> = servers.all()?.iter().filter_map(|server| server.address).collect();
        let all_know = addresses.len() == 3 && addresses.iter().all(|at| pod_client::leader(*at, PATIENCE).is_some());
        Ok(addresses.into_iter().find(|at| leads(*at)).filter(|_| all_know))
    })
}

/// Not before next year.
pub fn keep_jobs(leader: Ipv4Addr) -> Result<()> {
    (0..JOBS)
        .try_for_each(|number| jobs::create(leader, &format!("invoices-{number}"), "0 0 0 1 1 *", "true", &json!({})))
}

/// An injected cluster becomes a plain one, by the command that the documentation gives.
pub fn and_back(cluster: &Cluster) -> Result<()> {
    opt_out(cluster, RUNNING, "without volumes")
}

/// The same where dkron asks Kubernetes for its servers, and needs the account and the token for it that it had before.
pub fn and_back_by_provider(cluster: &Cluster) -> Result<()> {
    let shape = "dkron finds its servers by `provider=k8s`";
    if !cluster.parts.real {
        return Row::new(cluster, &back(shape), "the same")
            .shows("not tried:", "the stand-in does not ask Kubernetes")
            .finish();
    }
    let names = "        - --retry-join=dkron-0.dkron\n        - --retry-join=dkron-1.dkron\n        - --retry-join=dkron-2.dkron\n";
    let provider =
        "        - '--retry-join=\"provider=k8s namespace=\"\"billing\"\" label_selector=\"\"app=dkron\"\"\"'\n";
    opt_out(cluster, &format!("{MAY_LIST_PODS}---\n{}", RUNNING.replace(names, provider)), shape)
}

fn back(shape: &str) -> String {
    format!("an injected cluster is opted out: {shape}")
}

fn opt_out(cluster: &Cluster, manifest: &str, shape: &str) -> Result<()> {
    let servers = Servers::apply(cluster, "back", manifest)?;
    servers.until_whole(3, FORMED_WITHIN)?;
    let leader = servers.leader()?.address.context("a leader without an address")?;
    keep_jobs(leader)?;
    let watcher = Watcher::of_pods(&servers);
    let begun = Instant::now();
    type_in(&servers, "opt-out")?;
    servers.until_rolled_out(WITHIN * 2)?;
    until_led(&servers, WITHIN)?;
    let took = begun.elapsed();
    let seen = watcher.seen()?;
    for server in servers.all()? {
        let containers = server.pod["spec"]["containers"].as_array().map_or(0, Vec::len);
        ensure!(containers == 1 && server.pod["spec"]["initContainers"].is_null(), "{} is injected", server.name);
    }
    let kept = names_of_jobs(until_led(&servers, seconds(30))?)?.len();
    Row::new(cluster, &back(shape), "three plain servers, a leader that all know, and all jobs <= 300 s")
        .took("that", took)
        .took("longest without a leader", seen.longest_gap)
        .shows("jobs", format!("{kept} of {JOBS}"))
        .at_most(took, WITHIN, "the rollout")
        .claim(kept == JOBS, "jobs are gone")
        .finish()
}

/// Three servers that started at the same moment, each waiting for another one to bootstrap.
pub fn stalled(cluster: &Cluster) -> Result<()> {
    // At the same hundredth of a second: of ten such starts of real dkron seven stall.
    let (head, rest) = RUNNING.split_once("        args:\n").context("no arguments")?;
    let (arguments, tail) = rest.split_once("        ports:").context("no ports")?;
    let arguments = arguments.replace("        - ", "").replace('\n', " ");
    let together = format!("until [ $(($(date +%s) % 4)) = 0 ]; do sleep 0.01; done; exec dkron {arguments}");
    let manifest = in_parallel(&format!("{head}        command: [sh, -c, '{together}']\n        ports:{tail}"));
    let servers = Servers::apply_plain(cluster, "stalled", &manifest)?;
    let row = Row::new(
        cluster,
        "a cluster that stalled at its own bootstrap is opted in",
        "a leader <= 120 s after the first injected pod, three injected servers <= 300 s",
    );
    let Some(tries) = starts_until_one_stalls(&servers)? else {
        return row.shows("not tried:", format!("of {STARTS} plain starts none stalled")).finish();
    };
    let begun = Instant::now();
    type_in(&servers, "opt-in")?;
    wait_until("the first injected server", WITHIN, || {
        Ok(servers.all()?.iter().any(|server| server.pod["metadata"]["labels"][INJECTED] == "true").then_some(()))
    })?;
    let first = Instant::now();
    wait_until("a leader", WITHIN, || {
        Ok(servers.all()?.iter().any(|server| server.address.is_some_and(leads)).then_some(()))
    })?;
    let led = first.elapsed();
    servers.until_rolled_out(WITHIN)?;
    servers.until_whole(3, WITHIN)?;
    let took = begun.elapsed();
    row.shows("starts until one stalled", tries)
        .took("a leader after the first injected pod", led)
        .took("three injected voters", took)
        .at_most(led, seconds(120), "the first leader")
        .at_most(took, WITHIN, "the rollout")
        .finish()
}

/// The processors are kept busy meanwhile, as by other pods of a node: on an idle one dkron is quick enough not to stall.
fn starts_until_one_stalls(servers: &Servers<'_>) -> Result<Option<usize>> {
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let stalled = (1..=STARTS).find_map(|tries| match is_stalled(servers) {
            Ok(true) => Some(Ok(tries)),
            Ok(false) => servers.delete_and_wait(&["--all", "--force", "--grace-period=0"]).err().map(Err),
            Err(error) => Some(Err(error)),
        });
        over.store(true, Ordering::Relaxed);
        stalled.transpose()
    })
}

/// All serve, and nobody leads for a while.
fn is_stalled(servers: &Servers<'_>) -> Result<bool> {
    wait_until("plain servers to serve", seconds(60), || {
        let all = servers.all()?;
        let serving = all.iter().filter(|server| !server.terminating && server.address.is_some_and(serves)).count();
        Ok((serving == 3 && all.len() == 3).then_some(()))
    })?;
    match until_led(servers, seconds(12)) {
        Ok(_) => Ok(false),
        Err(error) if error.is::<crate::kubernetes::wait::Overdue>() => Ok(true),
        Err(error) => bail!(error),
    }
}
