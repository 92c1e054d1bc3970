//! Observes how the pods of a combination really run, through dkron's API, their sockets and their volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::port;
use serde_json::{Value, json};
use test_support::pod_client::raft::Server;
use test_support::wait::wait_until_with;

use super::combination::{Combination, JOB_TAG, Role};
use crate::cluster::{Cluster, Ordinal, agent_name, pod_name};

pub const SERVERS: [Ordinal; 3] = [0, 1, 2];

/// How long any one step may take. It only detects a cluster that is stuck. If the wrapper cannot pass its
/// configuration file to dkron, the leader updates its voters only once a minute.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(180);

const POLL_INTERVAL: Duration = Duration::from_millis(400);

/// The tags that dkron derives from its bootstrap setting, which the wrapper controls, and from the pod's address.
const VARYING_TAGS: [&str; 3] = ["expect", "bootstrap", "rpc_addr"];

/// Prints the job's pod, user and working directory, and shows that the job can call dkron.
const JOB_COMMAND: &str = "echo $(uname -n) $(id -u) $(pwd) $(dkron version | grep ^Version)";

/// Everything about one pod that injection must not change.
#[derive(Debug, PartialEq, Eq)]
pub struct Node {
    pub name: String,
    pub tags: BTreeMap<String, String>,
    pub advertised_port: u64,
    /// Without the wrapper's own port.
    pub listening_ports: BTreeSet<u16>,
    /// The directories on the data volume that hold a Raft database. An agent has none.
    pub data_dirs: BTreeSet<PathBuf>,
    /// What the tagged job has printed in this pod.
    pub job_output: String,
}

/// The pods that use the start style, by name.
pub type Nodes = BTreeMap<String, Node>;

/// Waits until the servers are voters at their current addresses, and all of them know a leader.
pub fn wait_for_voters(cluster: &Cluster, combination: &Combination, timeout: Duration) -> Result<()> {
    let rpc_port = combination.server_ports().rpc;
    let voter = |ordinal| {
        let pod = pod_name(ordinal);
        let address = format!("{}:{rpc_port}", cluster.address_of(&pod)?);
        let id = if combination.role == Role::Server { combination.node_name(&pod) } else { pod };
        Ok(Server { id, address, voter: true })
    };
    let expected: Vec<Server> = SERVERS.into_iter().map(voter).collect::<Result<_>>()?;
    retry("three voters and a leader", timeout, || {
        for ordinal in SERVERS {
            // A leader that listens on another address than it advertises does not find itself.
            if cluster.call_api(ordinal, "GET", "/v1/isleader", None).is_ok() {
                continue;
            }
            let leader = cluster.call_api(ordinal, "GET", "/v1/leader", None)?;
            ensure!(leader["Status"] == 1, "server {ordinal} knows no leader");
        }
        let config = cluster.raft_config_at(cluster.address_of(&pod_name(0))?, rpc_port)?;
        ensure!(config == expected, "the Raft configuration is {config:?}");
        Ok(())
    })
}

/// Waits until the first server lists a live member at this pod's address, and returns that member.
///
/// dkron sets the tag `port` at the end of its startup, so the member's tags are complete once it has that one.
pub fn wait_for_member(cluster: &Cluster, pod: &str) -> Result<Value> {
    let address = cluster.address_of(pod)?.to_string();
    retry(&format!("{pod} to join"), STEP_TIMEOUT, || {
        let members = cluster.call_api(0, "GET", "/v1/members", None)?;
        let is_pod = |member: &&Value| {
            member["Addr"] == address.as_str() && member["Status"] == 1 && member["Tags"]["port"].is_string()
        };
        members.as_array().into_iter().flatten().find(is_pod).cloned().context("server 0 does not list it as alive")
    })
}

/// Observes the pods that use the start style, and runs a tagged job with this name in each of them.
pub fn nodes(cluster: &Cluster, combination: &Combination, job: &str) -> Result<Nodes> {
    let pods: Vec<String> = match combination.role {
        Role::Server => SERVERS.map(pod_name).into(),
        Role::Agent => vec![agent_name(0)],
    };
    let members: Vec<Value> = pods.iter().map(|pod| wait_for_member(cluster, pod)).collect::<Result<_>>()?;
    for (pod, member) in pods.iter().zip(&members) {
        ensure!(member["Tags"][JOB_TAG.key] == JOB_TAG.value, "{pod} has lost the job's tag: {}", member["Tags"]);
    }
    cluster.note(&format!("running the job {job}"));
    let outputs = run_tagged_job(cluster, job, JOB_COMMAND, &pods)?;
    cluster.note(&format!("the job has printed {outputs:?}"));
    let node = |((pod, member), job_output): ((&String, &Value), String)| {
        let tags = stable_tags(member)?;
        let mut listening_ports = cluster.listening_ports(pod)?;
        listening_ports.remove(&port::WRAPPER);
        let node = Node {
            name: member["Name"].as_str().context("a member has no name")?.to_owned(),
            tags,
            advertised_port: member["Port"].as_u64().context("a member has no port")?,
            listening_ports,
            data_dirs: find_data_dirs(&cluster.volume_of(pod)?),
            job_output,
        };
        Ok((pod.clone(), node))
    };
    pods.iter().zip(&members).zip(outputs).map(node).collect()
}

/// A member's tags, without those that injection may change.
pub fn stable_tags(member: &Value) -> Result<BTreeMap<String, String>> {
    let mut tags: BTreeMap<String, String> = serde_json::from_value(member["Tags"].clone())?;
    tags.retain(|key, _| !VARYING_TAGS.contains(&key.as_str()));
    Ok(tags)
}

/// Saves a job that is due every two seconds, in all pods that use the start style.
pub fn save_tagged_job(cluster: &Cluster, name: &str, command: &str, disabled: bool) -> Result<()> {
    let job = json!({
        "name": name, "schedule": "*/2 * * * * *", "disabled": disabled, "tags": {JOB_TAG.key: JOB_TAG.value},
        "executor": "shell", "executor_config": {"shell": "true", "command": command},
    });
    retry("the job to be saved", STEP_TIMEOUT, || cluster.call_api(0, "POST", "/v1/jobs", Some(&job))).map(drop)
}

/// Runs a job until it has succeeded in each of these pods, and returns their outputs. The job then stays, disabled.
pub fn run_tagged_job(cluster: &Cluster, name: &str, command: &str, pods: &[String]) -> Result<Vec<String>> {
    let save = |disabled| save_tagged_job(cluster, name, command, disabled);
    save(false)?;
    let outputs = retry("the tagged job to run", STEP_TIMEOUT, || {
        let executions = cluster.call_api(0, "GET", &format!("/v1/jobs/{name}/executions"), None)?;
        let successes = executions.as_array().into_iter().flatten().filter(|execution| execution["success"] == true);
        let outputs: BTreeSet<&str> = successes.filter_map(|execution| execution["output"].as_str()).collect();
        let output_of = |pod: &String| {
            let output = outputs.iter().find(|output| output.starts_with(&format!("{pod} ")));
            output.map(|output| output.trim().to_owned()).with_context(|| format!("no run in {pod}, only {outputs:?}"))
        };
        pods.iter().map(output_of).collect()
    })?;
    save(true)?;
    Ok(outputs)
}

fn find_data_dirs(volume: &Path) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(relative) = pending.pop() {
        let dir = volume.join(&relative);
        pending
            .extend(fs::read_dir(&dir).into_iter().flatten().flatten().map(|entry| relative.join(entry.file_name())));
        if dir.join("raft/raft.db").exists() {
            found.insert(relative);
        }
    }
    found
}

/// Repeats `attempt` until it succeeds. After a timeout, reports its last error.
pub fn retry<T>(what: &str, timeout: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let mut last_error = String::new();
    let poll = || Ok(attempt().map_err(|error| last_error = format!("{error:#}")).ok());
    let result = wait_until_with(what, timeout, POLL_INTERVAL, poll);
    result.map_err(|error| anyhow::anyhow!("{error}: {last_error}"))
}
