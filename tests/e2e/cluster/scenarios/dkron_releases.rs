//! Tests what depends on the release of dkron: how results are delivered during an upgrade, and the proofs that rely on
//! dkron's sockets and log. To try those proofs with an untested release, let `DKRON_BIN` report a later version.

use anyhow::{Result, ensure};
use k8s_openapi::jiff::Timestamp;
use nix::sys::signal::Signal;
use serde_json::json;
use test_support::pod_client;
use test_support::report::Row;
use test_support::wait::{wait_until, wait_until_with};
use test_support::workload::jobs::{self, Job, Schedule, Tag};
use test_support::workload::{Workload, unix_time};

use crate::cluster::Cluster;
use crate::images::{DKRON, DKRON_4_1};
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::job_recovery::audit::reports::Missed;
use super::job_recovery::{
    Crash, executions, run_cli, runs_of, send_signal, sleep_until, wait_for_heartbeat, wait_for_unfinished_execution,
};
use super::job_runs::{
    AGENTS_MANIFEST, EXAMPLE_MANIFEST, ROLLOUT_LEADER_CHANGES, ROLLOUT_TIMEOUT, restart_servers, start_with_pod_tags,
};
use super::loaded_cluster::{LoadedCluster, Operation};
use super::{STARTUP_TIMEOUT, seconds};

/// A stopping server does not wait for a run of this age, unless only it can safely receive the result.
const LONG_RUN_SECONDS: u64 = 70;

fn start<'c>(cluster: &'c Cluster, server_image: &str, agent_image: &str, agents: usize) -> Result<Servers<'c>> {
    let servers = start_with_pod_tags(cluster, &EXAMPLE_MANIFEST.replace(DKRON, server_image))?;
    let manifest = AGENTS_MANIFEST.replace(DKRON, agent_image).replace("replicas: 2", &format!("replicas: {agents}"));
    servers.apply_more(&manifest)?;
    servers.wait_for_members(3 + agents, STARTUP_TIMEOUT)?;
    wait_for_heartbeat(&servers)?;
    Ok(servers)
}

/// Starts a run of `export` on an agent, which has the child `invoice`. Returns once that run is a long one.
fn start_long_parent(servers: &Servers<'_>, duration: u64) -> Result<Workload> {
    let mut workload = servers.start_workload(Vec::new())?;
    workload.run_once(|schedule| Job::new("export", schedule, duration, &Tag::agent()))?;
    let child = Job::new("invoice", Schedule::At(0), 0, &Tag::server()).allow_overlap().child_of("export", 0);
    pod_client::jobs::send(servers.leader_address()?, &child.definition(workload.ledger().address))?;
    sleep_until(unix_time() + seconds(LONG_RUN_SECONDS))?;
    Ok(workload)
}

fn check_parent_and_child(servers: &Servers<'_>, workload: &Workload, scenario: &str) -> Result<()> {
    wait_until("the parent's end", seconds(300), || Ok(runs_of(workload.ledger(), "export")[0].ended.then_some(())))?;
    wait_until("the child's start", seconds(60), || Ok((workload.starts("invoice") > 0).then_some(())))?;
    // dkron sends a result again after 1, 3 and 7 s.
    sleep_until(unix_time() + seconds(10))?;
    let results: Vec<_> = executions(servers, "export")?.iter().map(|run| run.success).collect();
    Row::new(servers.cluster, scenario, "the result is recorded, and the child runs once")
        .measure("runs of the child", workload.starts("invoice"))
        .check(results == [true], &format!("the parent's results are {results:?}"))
        .check(workload.starts("invoice") == 1, "the child was repeated")
        .finish()
}

fn stop_agent(servers: &Servers<'_>) -> Result<()> {
    servers.delete(&servers.list_agents()?.remove(0), &[])
}

/// The agent and the servers are restarted together. The dispatching server has to stay.
pub fn rollout_beside_a_stopping_agent(cluster: &Cluster) -> Result<()> {
    let servers = start(cluster, DKRON, DKRON, 1)?;
    let workload = start_long_parent(&servers, 170)?;
    stop_agent(&servers)?;
    restart_servers(&servers)?;
    check_parent_and_child(&servers, &workload, "the servers restart while a stopping agent has a long run")
}

/// The dispatching server is gone before the agent stops. The last server that the agent knows has to stay.
pub fn agent_stops_after_its_dispatcher(cluster: &Cluster) -> Result<()> {
    stop_agent_after_its_dispatcher(&start(cluster, DKRON, DKRON, 1)?, "an agent stops after its run's dispatcher")
}

/// Unlike 4.2, this agent would also exit before it has found that server.
pub fn mix_with_an_older_stopping_agent(cluster: &Cluster) -> Result<()> {
    let servers = start(cluster, DKRON, DKRON_4_1, 1)?;
    stop_agent_after_its_dispatcher(&servers, "an agent with dkron 4.1 stops after its run's dispatcher")
}

fn stop_agent_after_its_dispatcher(servers: &Servers<'_>, scenario: &str) -> Result<()> {
    let workload = start_long_parent(servers, 230)?;
    servers.replace(&servers.leader()?, &[], ROLLOUT_TIMEOUT)?;
    ensure!(!runs_of(workload.ledger(), "export")[0].ended, "the leader has waited for a run that did not need it");
    stop_agent(servers)?;
    restart_servers(servers)?;
    check_parent_and_child(servers, &workload, scenario)
}

pub fn mix_with_a_newer_agent(cluster: &Cluster) -> Result<()> {
    let servers = start(cluster, DKRON_4_1, DKRON, 1)?;
    let workload = start_long_parent(&servers, 130)?;
    let (status, check) = (run_cli(&servers, &["status"])?, run_cli(&servers, &["check"])?);
    ensure!(status.stdout.contains("ERROR DKHA-626"), "{status}");
    ensure!(check.status.code() == Some(1) && check.stdout.contains("DKHA-626"), "{check}");
    let leader = servers.leader()?;
    servers.replace(&leader, &[], ROLLOUT_TIMEOUT)?;
    let has_waited = runs_of(workload.ledger(), "export")[0].ended;
    check_parent_and_child(&servers, &workload, "a leader with dkron 4.1 restarts during a run on a newer agent")?;
    // The agent picks a server at random, and repeats nothing if that is the leader.
    ensure!(has_waited, "the leader did not wait for the run");
    Ok(())
}

/// Follows the manual: the servers get the newer image first, and the older one last.
pub fn mix_in_an_upgrade_and_a_rollback(cluster: &Cluster) -> Result<()> {
    let servers = start(cluster, DKRON_4_1, DKRON_4_1, 2)?;
    let mut loaded = LoadedCluster::start(&servers, jobs::full(&Tag::agent()))?;
    let set_image = |(workload, image): (&str, &str)| {
        servers.run_kubectl(&["set", "image", workload, &format!("dkron={image}")])?;
        if workload.starts_with("statefulset") {
            servers.wait_for_rollout(ROLLOUT_TIMEOUT)?;
            return servers.wait_until_healthy(3, STARTUP_TIMEOUT);
        }
        wait_until("the agents' rollout", ROLLOUT_TIMEOUT, || {
            let agents = servers.list_agents()?;
            let mut images = agents.iter().map(|agent| &agent.pod["spec"]["containers"][0]["image"]);
            Ok((agents.len() == 2 && images.all(|it| it == image)).then_some(()))
        })?;
        servers.wait_for_members(5, STARTUP_TIMEOUT)
    };
    let (statefulset, deployment) = ("statefulset/dkron", "deployment/dkron-agent");
    let directions = [
        ("upgrade", [(statefulset, DKRON), (deployment, DKRON)]),
        ("rollback", [(deployment, DKRON_4_1), (statefulset, DKRON_4_1)]),
    ];
    for (name, steps) in directions {
        loaded.workload.run_once(|schedule| Job::new(name, schedule, 180, &Tag::agent()))?;
        let operation = Operation::new(&format!("dkron's {name} during a run of 180 s"), ROLLOUT_LEADER_CHANGES);
        loaded.measure(&operation, [steps], |steps| steps.into_iter().try_for_each(set_image))?;
    }
    Ok(())
}

/// The only server's dkron is frozen and killed, so that the result of an `http` job on an agent is lost.
pub fn lost_http_result(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "http", &EXAMPLE_MANIFEST.replace("replicas: 3", "replicas: 1"))?;
    servers.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    servers.apply_more(&AGENTS_MANIFEST.replace("replicas: 2", "replicas: 1"))?;
    servers.wait_for_members(2, STARTUP_TIMEOUT)?;
    let job = Job::new("sync", Schedule::Every { period: 15, offset: 0 }, 6, &Tag::agent()).over_http_with_timeout(15);
    let workload = servers.start_workload(vec![job])?;
    wait_for_unfinished_execution(&servers, "sync")?;
    let server = servers.leader()?;
    servers.run_shell(&format!("kill -STOP {}", servers.find_dkron_process(&server)?))?;
    let has_ended = || runs_of(workload.ledger(), "sync").iter().all(|run| run.ended);
    wait_until("the run's end", STARTUP_TIMEOUT, || Ok(has_ended().then_some(())))?;
    sleep_until(unix_time() + seconds(2))?;
    let (starts, killed_at) = (workload.starts("sync"), Crash::Process.cause(&servers, &server)?);
    wait_until("the next run", seconds(120), || Ok((workload.starts("sync") > starts).then_some(())))?;
    let status = run_cli(&servers, &["status"])?;
    Row::new(cluster, "the result of an `http` job with `forbid` is lost", "it runs again without a person")
        .measure_time("next run after", unix_time().saturating_sub(killed_at))
        .check(executions(&servers, "sync")?.iter().any(|run| !run.success), "no result was lost")
        .check(!status.stdout.contains("trial"), &status.stdout)
        .finish()
}

/// The leader's pod is lost just before a run is due on an agent that has never had one. Only that agent's log can prove
/// that the run did not start.
pub fn catch_up_on_a_new_agent(cluster: &Cluster) -> Result<()> {
    let servers = start(cluster, DKRON, DKRON, 1)?;
    let workload = servers.start_workload(Vec::new())?;
    let due = unix_time().as_secs() + 40;
    let mut job = Job::new("once", Schedule::At(due), 0, &Tag::agent()).definition(workload.ledger().address);
    job["metadata"] = json!({"dkron-ha.io/catch-up": "30m"});
    job["schedule"] = json!(format!("@at {}", Timestamp::from_second(due.try_into()?)?));
    pod_client::jobs::send(servers.leader_address()?, &job)?;
    sleep_until(seconds(due - 5))?;
    let leader = servers.leader()?;
    let wrapper = servers.find_process(&leader.name, "ha-init\0run")?;
    sleep_until(seconds(due - 1) + seconds(1) / 2)?;
    send_signal(&wrapper, Signal::SIGKILL)?;
    servers.delete(&leader, &["--force", "--grace-period=0"])?;
    let outcomes = wait_until_with("the audit's verdict", seconds(240), seconds(3), || {
        let missed = Missed::read(&servers).unwrap_or_default();
        let outcomes: Vec<_> = missed.outcomes("once").into_iter().map(str::to_owned).collect();
        Ok((workload.starts("once") > 0 || outcomes == ["unknown"]).then_some(outcomes))
    })?;
    Row::new(cluster, "the leader is lost just before the first run on an agent", "the run is caught up")
        .check(workload.starts("once") == 1, &format!("the job has not run once; its misses are {outcomes:?}"))
        .finish()
}
