//! Waits for the cluster to reach a state.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, ensure};
use dkron_ha::common::names::path::PROBE_READY;
use dkron_ha::common::names::port::{DKRON_HTTP, DKRON_RPC, WRAPPER};
use serde_json::{Value, json};
use test_support::pod_client::jobs::EACH_SECOND;
use test_support::pod_client::raft::Server;
use test_support::wait::wait_until_with;

use super::network::Family;
use super::pods::Pods;
use super::{SERVERS, client};
use crate::cluster::{Ordinal, agent_name, pod_name};

/// Replacing a server without the wrapper can take two minutes: Serf blocks its name for up to 63 s, and a leader without
/// the wrapper adds returning servers only once a minute.
const TIMEOUT: Duration = Duration::from_secs(240);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

const JOB: &str = "on-the-agent";

impl Pods {
    /// Waits until a server without the wrapper has set its `port` tag, which is the last step of its startup.
    pub fn wait_for_plain_start(&self, server: Ordinal) -> Result<()> {
        self.wait_for(&format!("server {server} to start"), || {
            let members = self.get_from_dkron(server, "/v1/members")?;
            let own = members.as_array().into_iter().flatten().find(|member| member["Name"] == pod_name(server));
            ensure!(own.is_some_and(|member| member["Tags"]["port"].is_string()), "the members are {members}");
            Ok(())
        })
    }

    /// Waits until the readiness probe succeeds at the pod's primary address, where the kubelet calls it.
    pub fn wait_until_ready(&self, server: Ordinal) -> Result<()> {
        self.wait_for(&format!("server {server} to be ready"), || {
            let response = client::get((self.addresses(server)?.ipv6, WRAPPER).into(), PROBE_READY)?;
            ensure!(response.status == 200, "{} {}", response.status, response.body.trim());
            Ok(())
        })?;
        self.sidecar.mark_formed(&pod_name(server));
        Ok(())
    }

    /// Waits until every server knows a leader, and lists exactly the running servers as voters, at their addresses of
    /// this family.
    pub fn wait_for_voters(&self, family: Family) -> Result<()> {
        let ip = |server| self.addresses(server)?.of(family).with_context(|| format!("no {family:?} address"));
        let voter = |server| {
            let address = SocketAddr::new(ip(server)?, DKRON_RPC).to_string();
            Ok(Server { id: pod_name(server), address, voter: true })
        };
        let expected: Vec<Server> = (0..SERVERS).map(voter).collect::<Result<_>>()?;
        self.wait_for(&format!("all servers to be voters on {family:?}"), || {
            for server in 0..SERVERS {
                self.get_from_dkron(server, "/v1/leader")?;
                let config = client::raft_config(&self.dkron_cli, ip(server)?)?;
                ensure!(config == expected, "the Raft configuration of server {server} is {config:?}");
            }
            Ok(())
        })?;
        (0..SERVERS).for_each(|server| self.sidecar.mark_formed(&pod_name(server)));
        Ok(())
    }

    /// Creates a job that runs every second on the agent.
    pub fn create_job(&self) -> Result<()> {
        let job = json!({
            "name": JOB, "schedule": EACH_SECOND, "tags": {"worker": "cron:1"}, "executor": "shell",
            "executor_config": {"shell": "true", "command": "true"},
        });
        let api = (self.addresses(0)?.ipv6, DKRON_HTTP).into();
        self.wait_for("the job to be created", || client::post(api, "/v1/jobs", &job)?.json().map(drop))
    }

    /// Waits until every server has recorded a successful run on the agent that was dispatched after this call.
    pub fn wait_for_run_on_agent(&self, when: &str) -> Result<()> {
        let now = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos())?;
        // The group of an execution is the time of its dispatch, in nanoseconds.
        let is_new_success = |run: &Value| {
            run["group"].as_u64() > Some(now) && run["node_name"] == agent_name(0) && run["success"] == true
        };
        self.wait_for(&format!("the job to run on the agent {when}"), || {
            for server in 0..SERVERS {
                let runs = self.get_from_dkron(server, &format!("/v1/jobs/{JOB}/executions"))?;
                let has_run = runs.as_array().into_iter().flatten().any(is_new_success);
                ensure!(has_run, "server {server} has recorded no new successful run");
            }
            Ok(())
        })
    }

    fn get_from_dkron(&self, server: Ordinal, path: &str) -> Result<Value> {
        let response = client::get((self.addresses(server)?.ipv6, DKRON_HTTP).into(), path);
        response.and_then(|response| response.json()).with_context(|| format!("{path} of server {server}"))
    }

    /// Repeats `check` until it succeeds. Fails early if a container exits.
    fn wait_for(&self, what: &str, check: impl Fn() -> Result<()>) -> Result<()> {
        self.log.line(format_args!("waiting for {what}"));
        let mut last_failure = String::new();
        let poll = || {
            self.ensure_none_has_exited().with_context(|| format!("waiting for {what}"))?;
            Ok(check().map_err(|error| last_failure = format!("{error:#}")).ok())
        };
        let result = wait_until_with(what, TIMEOUT, POLL_INTERVAL, poll);
        result.map(drop).map_err(|error| anyhow!("{error:#}; last seen: {last_failure}"))
    }
}
