//! Opts a running plain (uninjected) cluster in to injection, and an injected cluster out again, with the commands from
//! docs/install.md. No job may be lost in either direction.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use test_support::markdown;
use test_support::pod_client::{self, jobs};
use test_support::report::Row;
use test_support::skip::NotApplicable;
use test_support::wait::{TimedOut, wait_until};

use crate::cluster::{Cluster, EXAMPLE_NAMESPACE};
use crate::leader_watcher::LeaderWatcher;
use crate::report::RowExt as _;
use crate::servers::{REQUEST_TIMEOUT, Server, Servers, is_leader, is_serving, job_names};

use super::opt_commands::run_until_done;
use super::{IDLE_SCHEDULE, STARTUP_TIMEOUT, seconds};

const PROCEDURES: &str = include_str!("../../../../docs/install.md");

/// A manifest of three servers that form a cluster without dkron-ha. They have no volumes.
pub const RUNNING_MANIFEST: &str = include_str!("../manifests/running.yaml");
pub const CHART_MANIFEST: &str = include_str!("../manifests/running-chart.yaml");

/// Appending this to [`RUNNING_MANIFEST`] gives each server a persistent volume.
pub const DATA_VOLUME: &str = "        volumeMounts:
        - {name: data, mountPath: /data}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
";

/// Lets the default ServiceAccount list pods, which dkron's Kubernetes discovery needs.
const DISCOVERY_RBAC: &str = "apiVersion: rbac.authorization.k8s.io/v1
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

/// How many jobs that never run are created, only to check that none is lost. This is about as many jobs as a small
/// company has.
pub const IDLE_JOB_COUNT: usize = 50;

/// How many times at most three servers without dkron-ha are started together, in an attempt to make them stall with
/// each waiting for another to bootstrap the cluster.
const MAX_STALL_ATTEMPTS: usize = 12;

/// The time limit for replacing three servers when some of them are uninjected. It is this long for two reasons. If an
/// uninjected server stops without leaving the cluster, its replacement cannot use the same Serf node name for up to a
/// minute. And an uninjected leader adds servers to the Raft configuration only once a minute.
pub const ROLLOUT_LIMIT: Duration = seconds(300);

pub fn opts_in_without_volumes(cluster: &Cluster) -> Result<()> {
    test_opt_in(cluster, RUNNING_MANIFEST, "without volumes, OrderedReady")
}

pub fn opts_in_with_volumes(cluster: &Cluster) -> Result<()> {
    test_opt_in(cluster, &format!("{RUNNING_MANIFEST}{DATA_VOLUME}"), "with volumes, OrderedReady")
}

pub fn opts_in_parallel_without_volumes(cluster: &Cluster) -> Result<()> {
    test_opt_in(cluster, &with_parallel_policy(RUNNING_MANIFEST), "without volumes, Parallel")
}

pub fn opts_in_parallel_with_volumes(cluster: &Cluster) -> Result<()> {
    test_opt_in(cluster, &with_parallel_policy(&format!("{RUNNING_MANIFEST}{DATA_VOLUME}")), "with volumes, Parallel")
}

pub fn opts_in_a_custom_chart(cluster: &Cluster) -> Result<()> {
    test_opt_in(cluster, CHART_MANIFEST, "a chart with a non-headless Service, a leave hook and a configuration file")
}

/// Changes a manifest's `podManagementPolicy` to `Parallel`.
pub fn with_parallel_policy(manifest: &str) -> String {
    manifest.replace("OrderedReady", "Parallel")
}

/// Starts an uninjected cluster, and opts it in to injection while it is running jobs. It must keep all its jobs,
/// duplicate no run, and never be without a leader for more than 5 s.
fn test_opt_in(cluster: &Cluster, manifest: &str, variant: &str) -> Result<()> {
    let servers = start_uninjected(cluster, manifest)?;
    let leader = wait_for_leader(&servers, seconds(120))?;
    create_idle_jobs(leader)?;
    let mut workload = servers.start_short_workload()?;
    let watcher = LeaderWatcher::via_pods(&servers);
    let rollout_time = opt_in(&servers)?;
    let stats = watcher.finish()?;
    let jobs_kept = job_names(wait_for_leader(&servers, seconds(30))?)?.len().saturating_sub(workload.job_count());
    let expected = "three injected servers and all jobs <= 300 s; <= 5 s without a leader";
    Row::new(cluster, &format!("a running cluster is opted in: {variant}"), expected)
        .measure_time("three injected voters after", rollout_time)
        .measure_time("longest leader gap", stats.longest_gap)
        .measure("leader changes", stats.leader_changes())
        .measure("jobs", format!("{jobs_kept} of {IDLE_JOB_COUNT}"))
        .at_most(rollout_time, ROLLOUT_LIMIT, "the rollout")
        .at_most(stats.longest_gap, seconds(5), "the longest gap without a leader")
        .check(jobs_kept == IDLE_JOB_COUNT, "jobs were lost")
        // Check for duplicated runs, but not for lost ones. The pods that this rollout stops have no wrapper yet, so
        // they are expected to lose runs.
        .no_run_duplicated(&workload.report()?)
        .finish()
}

/// Runs the commands in the code block after `<!-- test: MARKER -->` in [`PROCEDURES`], where `MARKER` is the value
/// of `marker`. They run in the servers' namespace.
fn run_documented_commands(servers: &Servers<'_>, marker: &str) -> Result<()> {
    for command in markdown::commands(PROCEDURES, marker)? {
        servers.run_shell(&command.replace(EXAMPLE_NAMESPACE, &servers.namespace))?;
    }
    Ok(())
}

/// Enables injection for running servers with the documented commands, and returns how long it took until all were
/// injected and healthy.
fn opt_in(servers: &Servers<'_>) -> Result<Duration> {
    let started_at = Instant::now();
    run_documented_commands(servers, "opt-in")?;
    servers.wait_for_rollout(ROLLOUT_LIMIT * 2)?;
    servers.wait_until_healthy(3, ROLLOUT_LIMIT)?;
    let elapsed = started_at.elapsed();
    for server in servers.list()? {
        ensure!(server.is_injected(), "{} is not injected", server.name);
    }
    Ok(elapsed)
}

/// Starts three servers in a namespace in which injection is not enabled. They are started one after another, because
/// uninjected servers that start at the same moment may never elect a leader.
pub fn start_uninjected<'c>(cluster: &'c Cluster, manifest: &str) -> Result<Servers<'c>> {
    start_plain(cluster, manifest, 3)
}

pub fn start_plain<'c>(cluster: &'c Cluster, manifest: &str, count: usize) -> Result<Servers<'c>> {
    let servers = Servers::apply_uninjected(cluster, "running", &manifest.replace("replicas: 3", "replicas: 1"))?;
    for replicas in 1..=count {
        servers.run_kubectl(&["scale", "statefulset/dkron", &format!("--replicas={replicas}")])?;
        wait_until("the plain servers to pass their health check", seconds(60), || {
            let serving = servers.list()?.iter().filter(|server| server.address.is_some_and(is_serving)).count();
            Ok((serving == replicas).then_some(()))
        })?;
    }
    Ok(servers)
}

/// Waits until all servers know a leader, and returns the leader's address. It queries dkron instead of reading
/// the leader label, so it also works for uninjected servers.
pub fn wait_for_leader(servers: &Servers<'_>, timeout: Duration) -> Result<Ipv4Addr> {
    let count =
        servers.kubectl.get_json("statefulset", &servers.namespace, &servers.set_name)?["spec"]["replicas"].take();
    wait_until("all servers to know a leader", timeout, || {
        let addresses: Vec<Ipv4Addr> = servers.list()?.iter().filter_map(|server| server.address).collect();
        let all_follow =
            |leader| addresses.iter().all(|address| pod_client::follows(*address, leader, REQUEST_TIMEOUT));
        let leader = addresses.iter().copied().find(|address| is_leader(*address));
        Ok(leader.filter(|leader| count == addresses.len() && all_follow(*leader)))
    })
}

/// Creates [`IDLE_JOB_COUNT`] jobs that do not run, so that a scenario can check that none is lost.
pub fn create_idle_jobs(leader: Ipv4Addr) -> Result<()> {
    (0..IDLE_JOB_COUNT)
        .try_for_each(|number| jobs::create(leader, &format!("invoices-{number}"), IDLE_SCHEDULE, "true", &json!({})))
}

/// `dkron-ha uninject` must turn an injected cluster into an uninjected one that has a leader and all jobs.
pub fn opts_out(cluster: &Cluster) -> Result<()> {
    test_opt_out(cluster, RUNNING_MANIFEST, "without volumes")
}

/// `dkron-ha uninject` must also work if dkron finds its servers through the Kubernetes API. For that, the pods must
/// get their original ServiceAccount and token back.
pub fn opts_out_with_kubernetes_discovery(cluster: &Cluster) -> Result<()> {
    let variant = "dkron discovers its servers with `provider=k8s`";
    let join_by_name = concat!(
        "        - --retry-join=dkron-0.dkron\n",
        "        - --retry-join=dkron-1.dkron\n",
        "        - --retry-join=dkron-2.dkron\n",
    );
    let join_by_discovery =
        "        - '--retry-join=\"provider=k8s namespace=\"\"billing\"\" label_selector=\"\"app=dkron\"\"\"'\n";
    let manifest = RUNNING_MANIFEST.replace(join_by_name, join_by_discovery);
    test_opt_out(cluster, &format!("{DISCOVERY_RBAC}---\n{manifest}"), variant)
}

fn test_opt_out(cluster: &Cluster, manifest: &str, variant: &str) -> Result<()> {
    let servers = Servers::apply(cluster, "back", manifest)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    create_idle_jobs(servers.leader_address()?)?;
    let watcher = LeaderWatcher::via_pods(&servers);
    let started_at = Instant::now();
    for command in markdown::commands(PROCEDURES, "opt-out")? {
        let arguments = command.strip_prefix("dkron-ha ").context("the manual has another command")?;
        run_until_done(&servers, &arguments.replace(&format!(" -n {EXAMPLE_NAMESPACE}"), ""))?;
    }
    servers.wait_for_rollout(ROLLOUT_LIMIT * 2)?;
    wait_for_leader(&servers, ROLLOUT_LIMIT)?;
    let rollout_time = started_at.elapsed();
    let stats = watcher.finish()?;
    for server in servers.list()? {
        let spec = &server.pod["spec"];
        let container_count = spec["containers"].as_array().map_or(0, Vec::len);
        ensure!(container_count == 1 && spec["initContainers"].is_null(), "{} is still injected", server.name);
    }
    let jobs_kept = job_names(wait_for_leader(&servers, seconds(30))?)?.len();
    let expected = "three plain servers that all know the leader, and all jobs, <= 300 s";
    Row::new(cluster, &format!("an injected cluster is opted out: {variant}"), expected)
        .measure_time("three plain servers after", rollout_time)
        .measure_time("longest leader gap", stats.longest_gap)
        .measure("jobs", format!("{jobs_kept} of {IDLE_JOB_COUNT}"))
        .at_most(rollout_time, ROLLOUT_LIMIT, "the rollout")
        .check(jobs_kept == IDLE_JOB_COUNT, "jobs were lost")
        .finish()
}

/// Three uninjected servers that start at the same moment can stall, each waiting for another to bootstrap the cluster.
/// Opting in to injection must give them a leader within 120 s of the first injected pod.
pub fn opts_in_a_stalled_cluster(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply_uninjected(cluster, "stalled", &simultaneous_start_manifest()?)?;
    let row = Row::new(
        cluster,
        "a cluster whose bootstrap has stalled is opted in",
        "a leader <= 120 s after the first injected pod; three injected servers <= 300 s",
    );
    let attempts = restart_until_stalled(&servers)?.ok_or(NotApplicable("no start of plain dkron has stalled"))?;
    let started_at = Instant::now();
    run_documented_commands(&servers, "opt-in")?;
    wait_until("the first injected server", ROLLOUT_LIMIT, || {
        Ok(servers.list()?.iter().any(Server::is_injected).then_some(()))
    })?;
    let first_injected_at = Instant::now();
    wait_until("a leader", ROLLOUT_LIMIT, || {
        Ok(servers.list()?.iter().any(|server| server.address.is_some_and(is_leader)).then_some(()))
    })?;
    let election_time = first_injected_at.elapsed();
    servers.wait_for_rollout(ROLLOUT_LIMIT)?;
    servers.wait_until_healthy(3, ROLLOUT_LIMIT)?;
    let rollout_time = started_at.elapsed();
    row.measure("starts until one stalled", attempts)
        .measure_time("from the first injected pod to a leader", election_time)
        .measure_time("three injected voters after", rollout_time)
        .at_most(election_time, seconds(120), "electing the first leader")
        .at_most(rollout_time, ROLLOUT_LIMIT, "the rollout")
        .finish()
}

/// Returns a manifest whose servers wait until the Unix time is a multiple of four, and so start dkron within 10 ms of
/// each other. With real dkron, the bootstrap stalls in seven of ten such starts.
fn simultaneous_start_manifest() -> Result<String> {
    let (head, rest) = RUNNING_MANIFEST.split_once("        args:\n").context("the manifest has no args")?;
    let (arguments, tail) = rest.split_once("        ports:").context("the manifest has no ports")?;
    let arguments = arguments.replace("        - ", "").replace('\n', " ");
    let script = format!("until [ $(($(date +%s) % 4)) = 0 ]; do sleep 0.01; done; exec dkron {arguments}");
    Ok(with_parallel_policy(&format!("{head}        command: [sh, -c, '{script}']\n        ports:{tail}")))
}

/// Restarts all servers until they stall, which means that they run but elect no leader. Returns the number of starts,
/// or `None` if none stalled.
///
/// Busy threads simulate the load of other pods, because on an idle machine dkron starts too quickly to stall. They
/// would starve the pods of other scenarios, so this one must run alone.
fn restart_until_stalled(servers: &Servers<'_>) -> Result<Option<usize>> {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..2 * thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let result = (1..=MAX_STALL_ATTEMPTS).find_map(|attempt| match is_stalled(servers) {
            Ok(true) => Some(Ok(attempt)),
            Ok(false) => servers.delete_and_wait(&["--all", "--force", "--grace-period=0"]).err().map(Err),
            Err(error) => Some(Err(error)),
        });
        is_done.store(true, Ordering::Relaxed);
        result.transpose()
    })
}

/// Waits until all three servers pass their health check, and returns whether they then stay leaderless for 12 s.
fn is_stalled(servers: &Servers<'_>) -> Result<bool> {
    wait_until("the plain servers to pass their health check", seconds(60), || {
        let pods = servers.list()?;
        let serving = pods.iter().filter(|pod| !pod.is_terminating && pod.address.is_some_and(is_serving)).count();
        Ok((serving == 3 && pods.len() == 3).then_some(()))
    })?;
    match wait_for_leader(servers, seconds(12)) {
        Ok(_) => Ok(false),
        Err(error) if error.is::<TimedOut>() => Ok(true),
        Err(error) => bail!(error),
    }
}
