//! Deploys a dkron cluster in a namespace, and lets scenarios inspect, disrupt and wait for its servers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use dkron_ha::common::names::label::{INJECTED, INJECTION, INJECTION_ENABLED, LEADER, SERVER_OF};
use dkron_ha::common::names::path;
use dkron_ha::common::names::port::{DKRON_HTTP, WRAPPER};
use serde_json::{Value, json};
use test_support::http;
use test_support::kubernetes::command::Output;
use test_support::kubernetes::kubectl::Kubectl;
use test_support::pod_client::jobs::{self, EACH_SECOND};
use test_support::pod_client::raft;
use test_support::wait::{TimedOut, wait_until};
use test_support::workload::jobs::{Job, Tag};
use test_support::workload::{self, Workload};

use crate::cluster::{Cluster, EXAMPLE_NAMESPACE, is_terminating};
use crate::images::DKRON;
use crate::network::CONTROL_PLANE_IP;
use crate::shell;

/// The timeout for one HTTP request to dkron or its wrapper.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

const LEADER_LABEL_TIMEOUT: Duration = Duration::from_secs(15);

/// Images that the fixture manifests name. They are replaced with [`DKRON`], the only version that the nodes have.
const OLDER_DKRON_IMAGES: [&str; 2] = ["dkron/dkron:3.2.1", "dkron/dkron:4.0.9"];

/// A snapshot of a server's pod.
#[derive(Clone, Debug)]
pub struct Server {
    pub name: String,
    pub uid: String,
    pub address: Option<Ipv4Addr>,
    pub is_ready: bool,
    pub has_leader_label: bool,
    pub is_terminating: bool,
    /// How often the dkron container has restarted.
    pub restarts: u64,
    pub pod: Value,
}

impl Server {
    /// Whether the command line of a process in this pod contains `text`. It also works if the pod's node is
    /// partitioned, or if the pod has been deleted from the API server.
    pub fn has_process(&self, text: &str) -> Result<bool> {
        let is_in_pod = |pid: &str| read_proc_file(pid, "mountinfo").contains(&self.uid);
        Ok(list_proc_entries()?.any(|pid| read_proc_file(&pid, "cmdline").contains(text) && is_in_pod(&pid)))
    }

    fn from_pod(pod: Value) -> Self {
        let metadata = &pod["metadata"];
        let string = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        Self {
            name: string(&metadata["name"]),
            uid: string(&metadata["uid"]),
            address: pod["status"]["podIP"].as_str().and_then(|address| address.parse().ok()),
            is_ready: conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True"),
            has_leader_label: metadata["labels"][LEADER] == "true",
            is_terminating: is_terminating(&pod),
            restarts: count_restarts(&pod["status"]["containerStatuses"]),
            pod,
        }
    }

    pub fn is_injected(&self) -> bool {
        self.pod["metadata"]["labels"][INJECTED] == "true"
    }

    /// Returns the reason that the wrapper gives for its state, or else the reason why its container is waiting. Error
    /// messages include this reason, because an error message may be the only output that is kept from a failed CI run.
    fn state_reason(&self) -> String {
        let fetch_state = |address| http::get((address, WRAPPER), path::STATE, REQUEST_TIMEOUT).ok()?.json().ok();
        let wrapper_state = self.address.and_then(fetch_state);
        let waiting = &self.pod["status"]["containerStatuses"][0]["state"]["waiting"];
        wrapper_state.as_ref().unwrap_or(waiting)["reason"].as_str().unwrap_or("no reason reported").to_owned()
    }
}

/// Identifies the processes in a server's pod. It changes if the pod is replaced, if any of its containers restarts, or
/// if the wrapper restarts dkron.
#[derive(Debug, PartialEq, Eq)]
pub struct Incarnation {
    pod_uid: String,
    container_restarts: u64,
    sidecar_restarts: u64,
    dkron_pid: String,
}

/// The servers of one dkron cluster, which are the pods of a StatefulSet or a group of bare pods.
pub struct Servers<'c> {
    pub cluster: &'c Cluster,
    /// An administrator's `kubectl`, whose default namespace is that of the servers.
    pub kubectl: Kubectl,
    pub namespace: String,
    /// The name of the StatefulSet, which is also the name of the dkron cluster.
    pub set_name: String,
    pub applied_at: Instant,
}

impl<'c> Servers<'c> {
    /// Creates a namespace with injection enabled and applies `manifest` in it, in a single `kubectl apply`. Does not
    /// wait for the pods.
    pub fn apply(cluster: &'c Cluster, namespace_prefix: &str, manifest: &str) -> Result<Self> {
        Self::apply_with_labels(cluster, namespace_prefix, manifest, &[])
    }

    /// Like [`Self::apply`], with additional labels on the namespace.
    pub fn apply_with_labels(
        cluster: &'c Cluster,
        namespace_prefix: &str,
        manifest: &str,
        labels: &[(&str, &str)],
    ) -> Result<Self> {
        let labels = [&[(INJECTION, INJECTION_ENABLED)], labels].concat();
        Self::apply_in_new_namespace(cluster, namespace_prefix, manifest, &labels)
    }

    /// Like [`Self::apply`], but injection is not enabled in the namespace.
    pub fn apply_uninjected(cluster: &'c Cluster, namespace_prefix: &str, manifest: &str) -> Result<Self> {
        Self::apply_in_new_namespace(cluster, namespace_prefix, manifest, &[])
    }

    fn apply_in_new_namespace(
        cluster: &'c Cluster,
        namespace_prefix: &str,
        manifest: &str,
        labels: &[(&str, &str)],
    ) -> Result<Self> {
        let namespace = cluster.new_namespace_name(namespace_prefix);
        let kubectl = cluster.kubectl().in_namespace(&namespace)?;
        let manifest = adapt_manifest(manifest, &namespace);
        let documents = format!("{}\n---\n{manifest}", Cluster::namespace_manifest(&namespace, labels));
        let applied_at = Instant::now();
        kubectl.apply(&documents, &[])?.ok()?;
        Ok(Self { cluster, kubectl, namespace, set_name: "dkron".to_owned(), applied_at })
    }

    /// Applies another manifest in the servers' namespace.
    pub fn apply_more(&self, manifest: &str) -> Result<()> {
        self.kubectl.apply(&adapt_manifest(manifest, &self.namespace), &[])?.ok().map(drop)
    }

    /// Refers to the StatefulSet `dkron` in a namespace that the caller creates. Nothing is applied.
    pub fn in_namespace(cluster: &'c Cluster, namespace: &str) -> Result<Self> {
        Ok(Self {
            cluster,
            kubectl: cluster.kubectl().in_namespace(namespace)?,
            namespace: namespace.to_owned(),
            set_name: "dkron".to_owned(),
            applied_at: Instant::now(),
        })
    }

    /// Sets the name of the StatefulSet, for a manifest in which it is not `dkron`.
    pub fn with_set_name(self, set_name: &str) -> Self {
        Self { set_name: set_name.to_owned(), ..self }
    }

    /// Runs `kubectl` in the servers' namespace, and fails unless it succeeds.
    pub fn run_kubectl(&self, arguments: &[&str]) -> Result<Output> {
        self.kubectl.run(arguments, None)?.ok()
    }

    /// Runs a shell script whose default namespace is that of the servers, and fails unless it succeeds.
    pub fn run_shell(&self, script: &str) -> Result<Output> {
        shell::run(self.cluster, &self.kubectl, script)
    }

    /// Lists the server pods: those that the StatefulSet owns, whether injected or not, and those whose label
    /// `dkron-ha.io/server-of` names this dkron cluster.
    pub fn list(&self) -> Result<Vec<Server>> {
        let is_server = |pod: &Value| {
            let metadata = &pod["metadata"];
            let owner = &metadata["ownerReferences"][0];
            let is_owned_by_set = owner["kind"] == "StatefulSet" && owner["name"] == *self.set_name;
            metadata["labels"][SERVER_OF] == *self.set_name || is_owned_by_set
        };
        let pods = self.kubectl.list_json("pods", &self.namespace)?;
        Ok(pods.into_iter().filter(is_server).map(Server::from_pod).collect())
    }

    /// Lists the pods of the agents in `manifests/agents.yaml`.
    pub fn list_agents(&self) -> Result<Vec<Server>> {
        let pods = self.kubectl.list_json("pods", &self.namespace)?.into_iter();
        Ok(pods.filter(|pod| pod["metadata"]["labels"]["app"] == "dkron-agent").map(Server::from_pod).collect())
    }

    pub fn get(&self, name: &str) -> Result<Server> {
        let server = self.list()?.into_iter().find(|server| server.name == name);
        server.with_context(|| format!("the pod {name} does not exist"))
    }

    /// Returns the server whose pod has the label `dkron-ha.io/leader`, and waits if there is none. The wait is needed
    /// because a busy machine can cause an election at any time, and the label follows a moment later. Use
    /// `LeaderWatcher` to measure the time without a leader.
    pub fn leader(&self) -> Result<Server> {
        wait_until("a pod with the leader label", LEADER_LABEL_TIMEOUT, || {
            Ok(self.list()?.into_iter().find(|server| server.has_leader_label))
        })
    }

    /// Returns the pod IP of the server with the leader label.
    pub fn leader_address(&self) -> Result<Ipv4Addr> {
        self.leader()?.address.context("the leader has no IP address")
    }

    /// Returns any server without the leader label.
    pub fn follower(&self) -> Result<Server> {
        self.list()?.into_iter().find(|server| !server.has_leader_label).context("no pod without the leader label")
    }

    /// Waits until the cluster is healthy: there are exactly `count` servers, all are ready, one has the leader label,
    /// and the Raft configuration consists of these servers, as voters and at their current addresses.
    pub fn wait_until_healthy(&self, count: usize, timeout: Duration) -> Result<()> {
        let mut last_problem = String::new();
        let result = wait_until(&format!("{count} healthy servers in {}", self.namespace), timeout, || {
            let problem = self.find_health_problem(count)?;
            last_problem = problem.clone().unwrap_or_default();
            Ok(problem.is_none().then_some(()))
        });
        match result {
            Err(error) if error.is::<TimedOut>() => {
                let reasons: Vec<_> = self.list()?.iter().map(Server::state_reason).collect();
                bail!("{error}: {last_problem}; the servers report {reasons:?}")
            }
            result => result,
        }
    }

    /// Describes why the cluster is not healthy, or returns `None` if it is.
    fn find_health_problem(&self, count: usize) -> Result<Option<String>> {
        let servers = self.list()?;
        if servers.len() != count || !servers.iter().all(|server| server.is_ready && !server.is_terminating) {
            let pods: Vec<_> =
                servers.iter().map(|server| (&server.name, server.is_ready, server.is_terminating)).collect();
            return Ok(Some(format!("the pods (name, ready, terminating) are {pods:?}")));
        }
        let [leader] = servers.iter().filter(|server| server.has_leader_label).collect::<Vec<_>>()[..] else {
            return Ok(Some("expected exactly one pod with the leader label".to_owned()));
        };
        Ok(self.find_raft_mismatch(&servers, leader.address.context("the leader has no IP address")?))
    }

    /// Reads the Raft configuration from `leader`. Returns `None` if it consists of exactly these servers, as voters
    /// and at their addresses, and otherwise describes it.
    fn find_raft_mismatch(&self, servers: &[Server], leader: Ipv4Addr) -> Option<String> {
        let expected: BTreeMap<_, _> = servers
            .iter()
            .filter_map(|server| Some((server.name.clone(), format!("{}:6868", server.address?))))
            .collect();
        match raft::list(&self.cluster.assets.dkron, leader) {
            Ok(peers) if peers.iter().all(|peer| peer.voter) && peers.len() == servers.len() => {
                let actual: BTreeMap<_, _> = peers.into_iter().map(|peer| (peer.id, peer.address)).collect();
                (actual != expected).then(|| format!("the Raft configuration is {actual:?}"))
            }
            Ok(peers) => Some(format!("the Raft configuration is {peers:?}")),
            Err(error) => Some(format!("{error:#}")),
        }
    }

    /// Waits until one of `servers` is the leader, and the Raft voters are exactly `servers`, at the addresses that
    /// they had when they were listed. It only queries dkron, so it works while the API server is down.
    pub fn wait_for_voters(&self, servers: &[Server], timeout: Duration) -> Result<()> {
        wait_until("all servers to be voters at their known addresses", timeout, || {
            let leader = servers.iter().filter_map(|server| server.address).find(|address| is_leader(*address));
            Ok(leader.filter(|leader| self.find_raft_mismatch(servers, *leader).is_none()).map(drop))
        })
    }

    /// Runs `kubectl delete pod` with these flags, and waits until the pod has been recreated and all three servers are
    /// healthy. Returns how long that took.
    pub fn replace(&self, old: &Server, flags: &[&str], timeout: Duration) -> Result<Duration> {
        let started_at = Instant::now();
        self.delete(old, flags)?;
        wait_until(&format!("the replacement of {} to be ready", old.name), timeout, || {
            let is_ready_replacement = |new: &Server| new.name == old.name && new.uid != old.uid && new.is_ready;
            Ok(self.list()?.iter().any(is_ready_replacement).then_some(()))
        })?;
        self.wait_until_healthy(3, timeout)?;
        Ok(started_at.elapsed())
    }

    /// Waits until all server pods have the StatefulSet's latest revision. They may not be ready yet.
    pub fn wait_for_rollout(&self, timeout: Duration) -> Result<()> {
        wait_until("all pods to have the latest revision", timeout, || {
            let set = self.kubectl.get_json("statefulset", &self.namespace, &self.set_name)?;
            let is_status_current = set["status"]["observedGeneration"] == set["metadata"]["generation"];
            let revision = &set["status"]["updateRevision"];
            let servers = self.list()?;
            let all_updated =
                servers.iter().all(|server| server.pod["metadata"]["labels"]["controller-revision-hash"] == *revision);
            Ok((is_status_current && all_updated && !servers.is_empty()).then_some(()))
        })
    }

    /// Runs `kubectl delete pod` with these flags, without waiting for the pod to be gone.
    pub fn delete(&self, server: &Server, flags: &[&str]) -> Result<()> {
        self.run_kubectl(&[&["delete", "pod", &server.name, "--wait=false"], flags].concat())?;
        Ok(())
    }

    /// Returns the PID of a process in an injected pod whose command line contains `command`. Arguments in `command`
    /// are separated by NUL.
    pub fn find_process(&self, pod: &str, command: &str) -> Result<String> {
        let variables = [format!("POD_NAME={pod}\0"), format!("STATEFULSET_NAMESPACE={}\0", self.namespace)];
        let is_in_pod = |pid: &str| variables.iter().all(|variable| read_proc_file(pid, "environ").contains(variable));
        list_proc_entries()?
            .find(|pid| read_proc_file(pid, "cmdline").contains(command) && is_in_pod(pid))
            .with_context(|| format!("no process in {pod} matches {command:?}"))
    }

    /// Returns the PID of a server's dkron, whether or not its pod is injected.
    pub fn find_dkron_process(&self, server: &Server) -> Result<String> {
        let is_dkron = |pid: &str| read_proc_file(pid, "cmdline").split('\0').nth(1) == Some("agent");
        list_proc_entries()?
            .find(|pid| is_dkron(pid) && read_proc_file(pid, "mountinfo").contains(&server.uid))
            .with_context(|| format!("no dkron process in {}/{}", self.namespace, server.name))
    }

    pub fn pod_uids(&self) -> Result<BTreeSet<String>> {
        Ok(self.list()?.into_iter().map(|server| server.uid).collect())
    }

    /// Returns the incarnation of each server, by pod name. Compare two results to detect a restart. Readiness cannot
    /// show one: on a busy machine, a pod is also unready after an election, or after probes that timed out.
    pub fn incarnations(&self) -> Result<BTreeMap<String, Incarnation>> {
        let incarnation = |server: Server| {
            let incarnation = Incarnation {
                dkron_pid: self.find_dkron_process(&server)?,
                container_restarts: server.restarts,
                sidecar_restarts: count_restarts(&server.pod["status"]["initContainerStatuses"]),
                pod_uid: server.uid,
            };
            Ok((server.name, incarnation))
        };
        self.list()?.into_iter().map(incarnation).collect()
    }

    /// Describes each server that has restarted since `before` was taken. The log lines that name a cause come early and
    /// newest first, because CI may keep only the beginning of an error message.
    pub fn describe_restarts(&self, before: &BTreeMap<String, Incarnation>) -> Result<Vec<String>> {
        let after = self.incarnations()?;
        let describe = |(pod, old): (&String, &Incarnation)| {
            let log = self.run_kubectl(&["logs", pod, "-c=dkron"])?.stdout;
            let is_cause = |line: &&str| line.contains("restarting") || line.contains("level=fatal");
            let causes: Vec<_> = log.lines().rev().filter(is_cause).take(2).collect();
            Ok(format!("{pod} was restarted: {causes:?}; before {old:?}, after {:?}", after.get(pod)))
        };
        before.iter().filter(|(pod, old)| after.get(*pod) != Some(old)).map(describe).collect()
    }

    /// Deletes pods without a graceful shutdown. Their wrappers are frozen first, so that the servers neither leave the
    /// cluster nor wait for each other.
    pub fn kill(&self, pods: &[&str]) -> Result<()> {
        for pod in pods {
            self.run_shell(&format!("kill -STOP {}", self.find_process(pod, "ha-init\0run")?))?;
        }
        self.delete_and_wait(&[&["--grace-period=1"], pods].concat())
    }

    /// Runs `kubectl delete pods`, and waits until no server is terminating. kubectl's own `--wait` goes by the pod's
    /// name, and hangs if the StatefulSet has already recreated the pod.
    pub fn delete_and_wait(&self, arguments: &[&str]) -> Result<()> {
        self.run_kubectl(&[&["delete", "pods", "--wait=false"], arguments].concat())?;
        wait_until("the deleted pods to be gone", Duration::from_secs(60), || {
            Ok(self.list()?.iter().all(|server| !server.is_terminating).then_some(()))
        })
    }

    /// Creates these jobs in dkron, and returns the `Workload` that tracks what happens to their runs.
    pub fn start_workload(&self, jobs: Vec<Job>) -> Result<Workload> {
        let kubectl = self.kubectl.clone();
        let namespace = self.namespace.clone();
        let addresses = Mutex::new(Vec::new());
        Workload::start(CONTROL_PLANE_IP, jobs, move || {
            let mut addresses = addresses.lock().unwrap_or_else(PoisonError::into_inner);
            // If the pods cannot be listed, for example while the API server is down, keep the server addresses from
            // the last successful listing.
            if let Ok(pods) = kubectl.list_json("pods", &namespace) {
                *addresses = pods.into_iter().filter_map(|pod| Server::from_pod(pod).address).map(Into::into).collect();
            }
            addresses.clone()
        })
    }

    /// Starts a workload of jobs that take at most 8 s each. All of them run on the servers, so that it also works in
    /// scenarios that have no agents.
    pub fn start_short_workload(&self) -> Result<Workload> {
        self.start_workload(workload::jobs::short(&Tag::server()))
    }

    /// Creates a job that runs every second, on any one server.
    pub fn create_tick_job(&self, name: &str) -> Result<()> {
        jobs::create(self.leader_service()?, name, EACH_SECOND, "true", &json!({"server": "true:1"}))
    }

    /// Waits until the Service that routes to the dkron leader accepts connections, and returns its cluster IP.
    pub fn leader_service(&self) -> Result<Ipv4Addr> {
        let name = format!("{}-leader", self.set_name);
        let service = wait_until("the leader Service", Duration::from_secs(30), || {
            self.kubectl.find("service", &self.namespace, &name)
        })?;
        let address: Ipv4Addr =
            service["spec"]["clusterIP"].as_str().context("the leader Service has no cluster IP")?.parse()?;
        // Wait for a connection, because kube-proxy can take up to a second to route to a pod that got the leader
        // label.
        wait_until("the leader Service to accept connections", Duration::from_secs(30), || {
            Ok(TcpStream::connect_timeout(&(address, DKRON_HTTP).into(), Duration::from_secs(1)).ok())
        })?;
        Ok(address)
    }

    /// Waits until the leader sees this many live servers and agents.
    pub fn wait_for_members(&self, count: usize, timeout: Duration) -> Result<()> {
        self.wait_for_members_at(self.leader_service()?, count, timeout)
    }

    /// Waits until the server at `leader` sees this many live servers and agents.
    pub fn wait_for_members_at(&self, leader: Ipv4Addr, count: usize, timeout: Duration) -> Result<()> {
        wait_until(&format!("{count} live Serf members in {}", self.namespace), timeout, || {
            let Ok(response) = http::get((leader, DKRON_HTTP), "/v1/members", REQUEST_TIMEOUT) else {
                return Ok(None);
            };
            let members = response.json()?;
            let alive = members.as_array().into_iter().flatten().filter(|member| member["Status"] == 1).count();
            Ok((alive == count).then_some(()))
        })
    }

    /// Returns the name of any pod with the label `role=agent`.
    pub fn find_agent(&self) -> Result<String> {
        let pods = self.kubectl.list_json("pods", &self.namespace)?;
        let agent = pods.iter().find(|pod| pod["metadata"]["labels"]["role"] == "agent").context("no agent pod")?;
        Ok(agent["metadata"]["name"].as_str().context("the agent pod has no name")?.to_owned())
    }
}

fn adapt_manifest(manifest: &str, namespace: &str) -> String {
    let manifest = manifest.replace(EXAMPLE_NAMESPACE, namespace);
    OLDER_DKRON_IMAGES.iter().fold(manifest, |manifest, image| manifest.replace(image, DKRON))
}

fn count_restarts(container_statuses: &Value) -> u64 {
    container_statuses.as_array().into_iter().flatten().filter_map(|status| status["restartCount"].as_u64()).sum()
}

/// Whether the dkron at this address reports that it is the leader.
pub fn is_leader(address: Ipv4Addr) -> bool {
    responds_ok(address, "/v1/isleader")
}

/// Whether the dkron at this address passes its health check.
pub fn is_serving(address: Ipv4Addr) -> bool {
    responds_ok(address, "/health")
}

fn responds_ok(address: Ipv4Addr, path: &str) -> bool {
    http::get((address, DKRON_HTTP), path, REQUEST_TIMEOUT).is_ok_and(|response| response.status == 200)
}

/// Returns the names of all jobs that the server at this address has.
pub fn job_names(address: Ipv4Addr) -> Result<Vec<String>> {
    let response = http::get((address, DKRON_HTTP), "/v1/jobs", REQUEST_TIMEOUT)?.json()?;
    let jobs = response.as_array().context("/v1/jobs did not return a list")?;
    Ok(jobs.iter().filter_map(|job| job["name"].as_str().map(str::to_owned)).collect())
}

/// Lists the entries of `/proc`. They include the PIDs of all containers, because the nodes' PID namespaces are nested
/// in that of the suite.
fn list_proc_entries() -> Result<impl Iterator<Item = String>> {
    Ok(fs::read_dir("/proc")?.flatten().flat_map(|entry| entry.file_name().into_string()))
}

/// Reads `/proc/PID/FILE`. Returns an empty string if that fails, for example because the process has exited.
fn read_proc_file(pid: &str, file: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}
