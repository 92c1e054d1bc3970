//! The disruptions of `docs/guarantees.md`, for three servers with volumes and two agents.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use test_support::pod_client;
use test_support::wait::wait_until;
use test_support::workload::unix_time;

use crate::scenarios::comparison::find_leader;
use crate::scenarios::job_recovery::{Crash, executions, scale, stop_all_servers, wait_for_event};
use crate::scenarios::jobs::wait_for_leader;
use crate::scenarios::nodes::node_of;
use crate::scenarios::{STARTUP_TIMEOUT, agent_deployments, job_runs, seconds, stops};
use crate::servers::{Server, Servers};

use super::agents;
use super::job_api::JobApi;
use super::single_server::on_an_agent;

/// How long the agents, a node or the API server are away.
const OUTAGE: Duration = seconds(15);

/// Kubernetes' controllers take up to 90 s to reconnect to the API server.
const RECOVERY_TIMEOUT: Duration = seconds(240);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    RollingRestart,
    AgentDeployment,
    LeaderShutDown,
    LeaderKilled,
    LeaderFrozen,
    FollowerKilled,
    /// An agent's container is killed, and comes back at the same address.
    AgentKilled,
    /// An agent's container is killed, and its pod is replaced.
    AgentLost,
    /// An agent is evicted during a long run, and its machine vanishes while it waits for that run.
    AgentVanishesInADrain,
    NoAgents,
    /// The leader's node is cut off. This needs three nodes.
    NodeCutOff,
    AllServersDown,
    DisksLost,
    ApiServerDown,
}

/// A fault, and when it happened. The times are Unix times.
#[derive(Debug)]
pub struct Disruption {
    pub fault: Fault,
    pub until_recovery: Range<Duration>,
    pub crashed_at: Option<Duration>,
}

impl Fault {
    pub const ALL: [Self; 14] = [
        Self::RollingRestart,
        Self::AgentDeployment,
        Self::LeaderShutDown,
        Self::LeaderKilled,
        Self::LeaderFrozen,
        Self::FollowerKilled,
        Self::AgentKilled,
        Self::AgentLost,
        Self::AgentVanishesInADrain,
        Self::NoAgents,
        Self::NodeCutOff,
        Self::AllServersDown,
        Self::DisksLost,
        Self::ApiServerDown,
    ];

    /// Causes the fault. If it stops a process without warning, returns the Unix time at which that had happened.
    pub fn cause(self, servers: &Servers<'_>) -> Result<Option<Duration>> {
        let kill = |pod: &Server| Crash::Container.cause(servers, pod);
        let agent = || servers.list_agents()?.into_iter().find(|agent| !agent.is_terminating).context("no agent");
        let mut crashed_at = None;
        match self {
            Self::RollingRestart => job_runs::restart_servers(servers)?,
            Self::AgentDeployment => agent_deployments::redeploy(servers)?,
            Self::LeaderShutDown => drop(stops::shut_down(servers, &find_leader(servers)?)?),
            Self::LeaderKilled => crashed_at = Some(kill(&find_leader(servers)?)?),
            Self::LeaderFrozen => {
                servers.run_shell(&format!("kill -STOP {}", servers.find_dkron_process(&find_leader(servers)?)?))?;
                crashed_at = Some(unix_time());
            }
            Self::FollowerKilled => crashed_at = Some(kill(&servers.follower()?)?),
            Self::AgentKilled => crashed_at = Some(kill(&agent()?)?),
            Self::AgentLost => {
                let agent = agent()?;
                crashed_at = Some(kill(&agent)?);
                servers.delete(&agent, &["--force", "--grace-period=0"])?;
            }
            Self::AgentVanishesInADrain => crashed_at = Some(vanish_in_a_drain(servers)?),
            Self::NoAgents => {
                servers.run_kubectl(&["scale", "deployment/dkron-agent", "--replicas=0"])?;
                thread::sleep(OUTAGE);
                servers.run_kubectl(&["scale", "deployment/dkron-agent", "--replicas=2"])?;
            }
            Self::NodeCutOff => {
                let node = servers.cluster.ensure_node(node_of(&find_leader(servers)?)?)?;
                node.disconnect()?;
                crashed_at = Some(unix_time());
                thread::sleep(2 * OUTAGE);
                node.reconnect()?;
            }
            Self::AllServersDown | Self::DisksLost => {
                stop_all_servers(servers)?;
                if self == Self::DisksLost {
                    servers.run_kubectl(&["delete", "persistentvolumeclaims", "--all"])?;
                }
                scale(servers, 3)?;
            }
            Self::ApiServerDown => {
                let control_plane = &servers.cluster.control_plane;
                control_plane.kill_component("kube-apiserver")?;
                thread::sleep(OUTAGE);
                control_plane.start_component("kube-apiserver")?;
                control_plane.wait_for_api_server()?;
                servers.cluster.wait_for_admission()?;
            }
        }
        Ok(crashed_at)
    }
}

/// Returns the Unix time at which the machine vanished. The long run must be reported. Its job is then deleted, so that
/// the scenario has only its own jobs again.
fn vanish_in_a_drain(servers: &Servers<'_>) -> Result<Duration> {
    const JOB: &str = "long-export";
    let api = || Ok::<_, anyhow::Error>(JobApi { server: wait_for_leader(servers)?, timeout: seconds(3) });
    let job = json!({
        "name": JOB, "schedule": "@manually", "concurrency": "forbid", "tags": on_an_agent(),
        "executor": "shell", "executor_config": {"command": "sleep 600"},
    });
    pod_client::jobs::send(api()?.server, &job)?;
    let agent = wait_until("an agent to run the long job", STARTUP_TIMEOUT, || {
        // The request times out, because dkron answers only when the run has ended.
        let _ = api()?.run(JOB);
        let run = executions(servers, JOB)?.into_iter().find(|execution| !execution.is_finished());
        Ok(servers.list_agents()?.into_iter().find(|agent| run.as_ref().is_some_and(|run| run.node_name == agent.name)))
    })?;
    agents::drain(servers, &agent)?;
    agents::vanish(servers, &agent)?;
    let vanished_at = unix_time();
    wait_for_event(servers, "JobBlocked", JOB)?;
    wait_until("the long job to be deleted", STARTUP_TIMEOUT, || Ok(api()?.delete(JOB).ok()))?;
    Ok(vanished_at)
}

/// Waits until the servers of an injected cluster are healthy, and this many agents are members.
pub fn wait_for_recovery(servers: &Servers<'_>, agents: usize) -> Result<()> {
    // Until its probes have failed, a crashed pod still looks healthy.
    thread::sleep(seconds(5));
    servers.wait_until_healthy(3, RECOVERY_TIMEOUT)?;
    servers.wait_for_members(3 + agents, RECOVERY_TIMEOUT)
}
