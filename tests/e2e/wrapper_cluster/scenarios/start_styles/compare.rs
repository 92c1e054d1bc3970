//! Runs one combination plain and injected, and compares the two.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::diagnostics::START_NOT_CONTROLLED;

use super::combination::{BOOTSTRAP, Combination, Role, Setting, Style};
use super::containers::{self, OTHER_WORKING_DIR, SCRIPT_RUNS_FILE};
use super::inject::inject;
use super::observe::{self, Nodes, SERVERS, STEP_TIMEOUT};
use super::options::OTHER_DATA_DIR;
use crate::cluster::{Cluster, ClusterSpec, Dkron, ManifestContainer, agent_name, in_parallel, pod_name};

/// The Event reason with which a wrapper says that it leaves its server unmanaged.
const NOT_MANAGED: &str = "ServerNotManaged";

/// dkron's own bootstrap can stall, mainly if its servers start at the same moment. They are therefore started one
/// after the other, and again from scratch after each of these timeouts.
const UNMANAGED_BOOTSTRAP_TIMEOUTS: [u64; 5] = [15, 20, 30, 60, 120];
const UNMANAGED_START_DELAYS: [Duration; 3] = [Duration::ZERO, Duration::from_secs(1), Duration::from_secs(2)];

/// The two acceptable fates of an injected cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    SurvivedRestart,
    /// Every server has reported that dkron-ha cannot control its start.
    ReportedUnmanaged,
}

pub fn compare(dkron: &Dkron, combination: &Combination) -> Result<Outcome> {
    let container = containers::plain(combination);
    let injected = inject(&container, combination.role)?;
    let has_plain_run = combination.style != Style::AbsolutePathWithoutJoin && !combination.has(BOOTSTRAP);
    let plain = has_plain_run.then(|| run_plain(dkron, combination, container)).transpose().context("plain")?;
    let run_injected = |cluster: &Cluster| {
        let nodes = start(cluster, combination, may_be_unmanaged(combination))?;
        if let Some(plain) = &plain {
            ensure_same(plain, &nodes).context("injection has changed a pod")?;
        }
        ensure_as_configured(combination, &nodes)?;
        if is_reported_unmanaged(cluster, combination)? {
            return Ok(Outcome::ReportedUnmanaged);
        }
        restart_first_server(cluster, combination, &nodes).context("after the restart of the first server")?;
        Ok(Outcome::SurvivedRestart)
    };
    Cluster::with(spec(dkron, combination, injected), "style-injected", run_injected).context("injected")
}

fn run_plain(dkron: &Dkron, combination: &Combination, container: ManifestContainer) -> Result<Nodes> {
    Cluster::with(spec(dkron, combination, container), "style-plain", |cluster| {
        let nodes = start(cluster, combination, combination.role == Role::Server)?;
        ensure_as_configured(combination, &nodes)?;
        Ok(nodes)
    })
}

pub fn spec(dkron: &Dkron, combination: &Combination, container: ManifestContainer) -> ClusterSpec {
    let standard = ClusterSpec {
        encrypted: combination.has(Setting::Encryption),
        http_port: combination.server_ports().http,
        records_leadership: false,
        ..ClusterSpec::new(dkron, 3)
    };
    match combination.role {
        Role::Server => ClusterSpec {
            server_manifest: Some(container),
            agent_manifest: Some(containers::agent_with_key(combination)),
            ..standard
        },
        Role::Agent => ClusterSpec { agent_manifest: Some(container), ..standard },
    }
}

fn may_be_unmanaged(combination: &Combination) -> bool {
    combination.style == Style::AbsolutePath && combination.role == Role::Server
}

/// Starts all pods, and observes those that use the start style.
fn start(cluster: &Cluster, combination: &Combination, dkron_bootstraps_itself: bool) -> Result<Nodes> {
    start_pods(cluster, combination, dkron_bootstraps_itself)?;
    observe::nodes(cluster, combination, "first")
}

pub fn start_pods(cluster: &Cluster, combination: &Combination, dkron_bootstraps_itself: bool) -> Result<()> {
    cluster.note(&combination.to_string());
    if dkron_bootstraps_itself {
        start_unmanaged_servers(cluster, combination)?;
    } else {
        in_parallel(&SERVERS, &[], |server| cluster.start(server))?;
        observe::wait_for_voters(cluster, combination, STEP_TIMEOUT)?;
    }
    if combination.role == Role::Agent || combination.has(Setting::Encryption) {
        cluster.start_agents(1)?;
        observe::wait_for_member(cluster, &agent_name(0))?;
    }
    Ok(())
}

fn start_unmanaged_servers(cluster: &Cluster, combination: &Combination) -> Result<()> {
    let mut result = Ok(());
    for timeout in UNMANAGED_BOOTSTRAP_TIMEOUTS {
        if let Err(error) = &result {
            cluster.note(&format!("starting again: {error:#}"));
            SERVERS.into_iter().try_for_each(|server| cluster.kill(server).and_then(|()| cluster.lose_disk(server)))?;
        }
        in_parallel(&SERVERS, &UNMANAGED_START_DELAYS, |server| cluster.start(server))?;
        result = observe::wait_for_voters(cluster, combination, Duration::from_secs(timeout));
        if result.is_ok() {
            break;
        }
    }
    result
}

fn ensure_same(expected: &Nodes, actual: &Nodes) -> Result<()> {
    for (pod, expected) in expected {
        let actual = &actual[pod];
        ensure!(actual == expected, "{pod} is {actual:?} instead of {expected:?}");
    }
    Ok(())
}

/// Checks that the settings have taken effect. Otherwise two runs could be equal because both ignore them.
fn ensure_as_configured(combination: &Combination, nodes: &Nodes) -> Result<()> {
    let is_server = combination.role == Role::Server;
    let ports = combination.ports();
    let expected_ports: BTreeSet<u16> =
        [ports.serf, ports.rpc].into_iter().chain(is_server.then_some(ports.http)).collect();
    let working_dir = PathBuf::from(if combination.style == Style::ChangedDirectory { OTHER_WORKING_DIR } else { "" });
    let data_dir = working_dir.join(if combination.has(Setting::DataDir) { OTHER_DATA_DIR } else { "dkron.data" });
    let expected_dirs: BTreeSet<PathBuf> = is_server.then_some(data_dir).into_iter().collect();
    for (pod, node) in nodes {
        let has_tags = combination.tags().iter().all(|tag| node.tags.get(tag.key).is_some_and(|is| is == tag.value));
        let has_ports =
            node.advertised_port == u64::from(ports.serf) && node.listening_ports.is_superset(&expected_ports);
        let has_changed_user = node.job_output.contains(" 65534 ");
        ensure!(node.name == combination.node_name(pod), "{pod} has the wrong name: {node:?}");
        ensure!(has_tags, "{pod} has the wrong tags: {node:?}");
        ensure!(has_ports, "{pod} has the wrong ports: {node:?}");
        ensure!(node.data_dirs == expected_dirs, "{pod} has the wrong data directory: {node:?}");
        ensure!(has_changed_user == (combination.style == Style::ChangedUser), "{pod} has the wrong user: {node:?}");
        ensure!(node.job_output.contains("Version"), "the job in {pod} cannot call dkron: {node:?}");
    }
    Ok(())
}

/// Whether the wrappers say that they do not manage their servers. Fails unless that is justified and harmless.
fn is_reported_unmanaged(cluster: &Cluster, combination: &Combination) -> Result<bool> {
    let notice = |server| observe::retry("the wrapper's notices", STEP_TIMEOUT, || cluster.notice(server, NOT_MANAGED));
    let notices: Vec<_> = SERVERS.into_iter().map(notice).collect::<Result<_>>()?;
    if notices.iter().all(Option::is_none) {
        return Ok(false);
    }
    ensure!(may_be_unmanaged(combination), "the servers must be managed: {notices:?}");
    let code = START_NOT_CONTROLLED.to_string();
    for (server, notice) in SERVERS.into_iter().zip(notices) {
        let has_code = notice.as_ref().is_some_and(|notice| notice.text.contains(&code));
        ensure!(has_code && cluster.count_in_log(server, &code)? > 0, "server {server} lacks {code}: {notice:?}");
        let runs = fs::read_to_string(cluster.volume_of(&pod_name(server))?.join(SCRIPT_RUNS_FILE))?.lines().count();
        ensure!(runs == 1, "server {server} is not managed, but its dkron was started {runs} times");
    }
    Ok(true)
}

fn restart_first_server(cluster: &Cluster, combination: &Combination, before: &Nodes) -> Result<()> {
    let stop = cluster.restart(0)?;
    ensure!(stop.code.is_some(), "the container had to be killed");
    observe::wait_for_voters(cluster, combination, STEP_TIMEOUT)?;
    if combination.role == Role::Agent {
        ensure!(cluster.delete_agent(0)?.code.is_some(), "the agent's container had to be killed");
        cluster.start_agent(0)?;
    }
    observe::retry("the earlier job", STEP_TIMEOUT, || cluster.call_api(0, "GET", "/v1/jobs/first", None))?;
    ensure_same(before, &observe::nodes(cluster, combination, "second")?)
}
