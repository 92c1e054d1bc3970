//! Runs dkron agents. Their pods are not part of the StatefulSet, and have no DNS names.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::{env, join_probe, port};
use dkron_ha::common::protocol::announcement::{Announcement, ClusterRef};
use dkron_ha::wrapper::dkron::gossip::Gossip;
use dkron_ha::wrapper::dkron::gossip::message::Member;
use rustix::process::Signal;
use test_support::http;
use test_support::wait::wait_until_with;

use super::Cluster;
use super::lifecycle::StopResult;
use super::manifest::PodInstance;
use super::pod::Pod;
use super::spec::{self, ContainerPaths, agent_name};

const MEMBER_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// Starts the agents numbered `0..count`.
    pub fn start_agents(&self, count: u32) -> Result<()> {
        (0..count).try_for_each(|number| self.start_agent(number))
    }

    pub fn start_agent(&self, number: u32) -> Result<()> {
        let pod = self.agent(number)?;
        let (sandbox, log) = self.create_sandbox(pod, None)?;
        let address = sandbox.addresses().primary;
        log.line(format_args!("--- {} at {address}", pod.name()));
        let bin_dir = self.dir.join("bin");
        let (instance, _) = pod.start_instance(sandbox, &log, |dirs| {
            if let Some(manifest) = &self.spec.agent_manifest {
                let dkron = self.spec.dkron.program();
                return manifest.prepare(&PodInstance { name: pod.name(), address, dirs, dkron });
            }
            let paths = ContainerPaths {
                bin_dir: &bin_dir,
                data: dirs.data.clone(),
                shared: dirs.shared.clone(),
                run: dirs.run.clone(),
            };
            Ok(spec::agent_container(&self.spec, number, address, &paths))
        })?;
        self.note(&format!("{instance} starts at {address}"));
        Ok(())
    }

    fn agent(&self, number: u32) -> Result<&Pod> {
        self.agents.get(number as usize).with_context(|| format!("there is no agent {number}"))
    }

    /// Waits until the leader lists `count` agents as alive at their current addresses. Returns, by agent number, how
    /// long after `start` each was first listed.
    pub fn wait_for_agents(&self, count: u32, start: Duration, timeout: Duration) -> Result<BTreeMap<u32, Duration>> {
        let mut seen_after = BTreeMap::new();
        let poll = || {
            let alive = self.alive_members().unwrap_or_default();
            for agent in 0..count {
                let member = self.agent(agent)?.instance().map(|(_, address)| (agent_name(agent), address.to_string()));
                if member.is_some_and(|member| alive.contains(&member)) && !seen_after.contains_key(&agent) {
                    seen_after.insert(agent, self.since(start));
                    self.note(&format!("the leader lists {} as alive", agent_name(agent)));
                }
            }
            Ok((seen_after.len() == count as usize).then_some(()))
        };
        let result = wait_until_with(
            "all agents to be alive",
            timeout.saturating_sub(self.since(start)),
            MEMBER_POLL_INTERVAL,
            poll,
        );
        result.with_context(|| format!("the leader listed only these agents: {seen_after:?}"))?;
        Ok(seen_after)
    }

    /// Waits until the agent's own member list has a server at its current address.
    pub fn wait_until_agent_knows_a_server(&self, number: u32, timeout: Duration) -> Result<()> {
        let gossip = Gossip::new(self.spec.encrypted.then_some(spec::GOSSIP_KEY));
        let agent = (self.address_of(&agent_name(number))?, port::DKRON_SERF).into();
        let is_current = |member: &Member| {
            member.is_live_server() && self.address_of(&member.name).is_ok_and(|ip| member.address.ip() == ip)
        };
        let poll =
            || Ok(gossip.read_members(agent).is_ok_and(|list| list.members.iter().any(is_current)).then_some(()));
        wait_until_with("the agent to know a server", timeout, Duration::from_secs(1), poll).map(drop)
    }

    /// Waits as the kubelet would, until the probe that the webhook gives an agent has succeeded.
    pub fn wait_for_join_probe(&self, number: u32) -> Result<()> {
        let run_dir = self.agent(number)?.run_dir().context("the agent is not running")?;
        let mut probe = Command::new(spec::wrapper_path());
        let output = probe.args(join_probe::ARGS).env(env::RUN_DIR, run_dir).output().context("running the probe")?;
        ensure!(output.status.success(), "the probe failed: {output:?}");
        Ok(())
    }

    /// Announces the leader to this agent, as the leader's sidecar does. Its pod has the label `app=dkron`.
    pub fn announce_leader(&self, number: u32) -> Result<()> {
        let leader = self.observer.leader().context("no leader")?.address;
        let cluster = ClusterRef { namespace: spec::NAMESPACE.into(), cluster: spec::NAME.into() };
        let announcement = Announcement { cluster, ip: leader, labels: [("app".into(), "dkron".into())].into() };
        let agent = (self.address_of(&agent_name(number))?, port::WRAPPER);
        let response = http::request(agent, "POST", &announcement.to_request_path(), None, Duration::from_secs(10))?;
        ensure!(response.status == 200, "the agent's wrapper answered {}", response.status);
        Ok(())
    }

    /// Creates a job that runs once on this agent, two seconds from now.
    pub fn run_on_agent(&self, number: u32, name: &str, command: &str) -> Result<()> {
        self.run_in_pod(&agent_name(number), name, command)
    }

    /// Deletes the agent's pod: sends SIGTERM, and SIGKILL when the grace period ends.
    pub fn delete_agent(&self, number: u32) -> Result<StopResult> {
        let pod = self.agent(number)?;
        let container = pod.container()?;
        self.note(&format!("{} is deleted", pod.name()));
        pod.mark_deleting();
        let started = Instant::now();
        container.signal(Signal::TERM);
        let status = container.wait(self.spec.grace);
        let elapsed = started.elapsed();
        pod.destroy();
        Ok(StopResult { elapsed, code: status.and_then(|status| status.code()) })
    }

    /// Counts the lines of the agent's log that contain `needle`.
    pub fn count_agent_log_lines(&self, number: u32, needle: &str) -> Result<usize> {
        Ok(self.log_of(&agent_name(number))?.lines().filter(|line| line.contains(needle)).count())
    }

    /// The path of a file that a job on this agent and the scenario can both change.
    pub fn job_file(&self, number: u32) -> PathBuf {
        self.dir.join(format!("{}.mark", agent_name(number)))
    }
}
