//! The servers of a dkron cluster in a namespace: what is done to them, and what is seen of them.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED, LEADER, SERVER_OF};
use dkron_ha::common::names::path;
use dkron_ha::common::names::port::{DKRON_HTTP, WRAPPER};
use serde_json::{Value, json};

use crate::images::DKRON;
use crate::installed::{BILLING, Cluster};
use crate::kubernetes::command::Output;
use crate::kubernetes::kubectl::Kubectl;
use crate::kubernetes::wait::{Overdue, wait_until};
use crate::network::CONTROL_PLANE;
use crate::pod_client::jobs::{self, EACH_SECOND, Executions, Ticks};
use crate::pod_client::{self, raft};
use crate::workload::jobs::{Job, Tag};
use crate::workload::{self, Workload};

/// For one answer of dkron.
const PATIENCE: Duration = Duration::from_secs(2);

/// When waiting for a leader is given up.
const LED_WITHIN: Duration = Duration::from_secs(15);

/// Images that manifests of the corpus name; the nodes have [`DKRON`] alone.
const OLDER: [&str; 2] = ["dkron/dkron:3.2.1", "dkron/dkron:4.0.9"];

/// A server's pod at one moment.
#[derive(Clone, Debug)]
pub struct Server {
    pub name: String,
    pub uid: String,
    pub address: Option<Ipv4Addr>,
    pub ready: bool,
    pub leads: bool,
    pub terminating: bool,
    /// Restarts of dkron's container.
    pub restarts: u64,
    /// As stored.
    pub pod: Value,
}

impl Server {
    /// What its wrapper says, or else what its container waits for: the end of a log may be all that is left of a run.
    fn why(&self) -> String {
        let state = self.address.and_then(|at| pod_client::get((at, WRAPPER), path::STATE, PATIENCE).ok()?.json().ok());
        let waiting = &self.pod["status"]["containerStatuses"][0]["state"]["waiting"];
        state.as_ref().unwrap_or(waiting)["reason"].as_str().unwrap_or("silent").to_owned()
    }
}

/// All servers of one set, or of bare pods of one name.
pub struct Servers<'c> {
    pub cluster: &'c Cluster,
    /// An administrator's whose default namespace this is.
    pub kubectl: Kubectl,
    pub namespace: String,
    /// The set, and the dkron cluster.
    pub set: String,
    /// When it was applied.
    pub applied: Instant,
}

impl<'c> Servers<'c> {
    /// Applies a namespace that is opted in together with a manifest, as one file: nothing is waited for.
    pub fn apply(cluster: &'c Cluster, stem: &str, manifest: &str) -> Result<Self> {
        Self::apply_labelled(cluster, stem, manifest, &[])
    }

    /// The same, the namespace with more labels.
    pub fn apply_labelled(cluster: &'c Cluster, stem: &str, manifest: &str, labels: &[(&str, &str)]) -> Result<Self> {
        Self::apply_in(cluster, stem, manifest, &[&[(INJECTION, INJECTION_ENABLED)], labels].concat())
    }

    /// In a namespace that nobody has opted in.
    pub fn apply_plain(cluster: &'c Cluster, stem: &str, manifest: &str) -> Result<Self> {
        Self::apply_in(cluster, stem, manifest, &[])
    }

    fn apply_in(cluster: &'c Cluster, stem: &str, manifest: &str, labels: &[(&str, &str)]) -> Result<Self> {
        let namespace = cluster.name(stem);
        let kubectl = cluster.kubectl().in_namespace(&namespace)?;
        let manifest = OLDER.iter().fold(manifest.replace(BILLING, &namespace), |text, old| text.replace(old, DKRON));
        let all = format!("{}\n---\n{manifest}", Cluster::namespace(&namespace, labels));
        let applied = Instant::now();
        kubectl.apply(&all, &[])?.ok()?;
        Ok(Self { cluster, kubectl, namespace, set: "dkron".to_owned(), applied })
    }

    /// Servers called `dkron` of a namespace that somebody else makes.
    pub fn of(cluster: &'c Cluster, namespace: &str) -> Result<Self> {
        let kubectl = cluster.kubectl().in_namespace(namespace)?;
        let (namespace, set) = (namespace.to_owned(), "dkron".to_owned());
        Ok(Self { cluster, kubectl, namespace, set, applied: Instant::now() })
    }

    /// The same servers, called otherwise than `dkron`.
    pub fn called(self, set: &str) -> Self {
        Self { set: set.to_owned(), ..self }
    }

    /// `kubectl` with these arguments, which has to end with 0.
    pub fn run(&self, arguments: &[&str]) -> Result<Output> {
        self.kubectl.run(arguments, None)?.ok()
    }

    /// Types a line into a shell whose `kubectl` has this namespace.
    pub fn type_in(&self, line: &str) -> Result<Output> {
        crate::console::type_in(self.cluster, &self.kubectl, line)
    }

    /// Every pod of the cluster's servers: those of the set, injected or not, and bare ones by their label.
    pub fn all(&self) -> Result<Vec<Server>> {
        let ours = |pod: &Value| {
            let metadata = &pod["metadata"];
            let owner = &metadata["ownerReferences"][0];
            metadata["labels"][SERVER_OF] == *self.set || owner["kind"] == "StatefulSet" && owner["name"] == *self.set
        };
        let pods = self.kubectl.list_json("pods", &self.namespace)?;
        Ok(pods.into_iter().filter(ours).map(server).collect())
    }

    /// The one of this name.
    pub fn server(&self, name: &str) -> Result<Server> {
        self.all()?.into_iter().find(|server| server.name == name).with_context(|| format!("no pod {name}"))
    }

    /// The one that has the label, once one has: a machine that is busy may elect another one at any moment, whose label comes a moment
    /// later. How long nobody answered as the leader is what [`Watcher`](crate::watcher::Watcher) tells.
    pub fn leader(&self) -> Result<Server> {
        wait_until("a pod with the label of the leader", LED_WITHIN, || {
            Ok(self.all()?.into_iter().find(|server| server.leads))
        })
    }

    /// Any that does not.
    pub fn follower(&self) -> Result<Server> {
        self.all()?.into_iter().find(|server| !server.leads).context("no pod without the label of the leader")
    }

    /// Waits until exactly this many servers are ready, one leads, and raft has these as voters, at their addresses, and nobody else.
    pub fn until_whole(&self, count: usize, within: Duration) -> Result<()> {
        let mut lacking = String::new();
        let waited = wait_until(&format!("{count} servers in {}", self.namespace), within, || {
            let lacks = self.lacks(count)?;
            lacking = lacks.clone().unwrap_or_default();
            Ok(lacks.is_none().then_some(()))
        });
        match waited {
            Err(error) if error.is::<Overdue>() => {
                bail!("{error}: {lacking}; {:?}", self.all()?.iter().map(Server::why).collect::<Vec<_>>())
            }
            waited => waited,
        }
    }

    /// What keeps it from being whole.
    fn lacks(&self, count: usize) -> Result<Option<String>> {
        let all = self.all()?;
        if all.len() != count || !all.iter().all(|server| server.ready && !server.terminating) {
            let seen = |server: &Server| (server.name.clone(), server.ready, server.terminating);
            return Ok(Some(format!("(name, ready, terminating): {:?}", all.iter().map(seen).collect::<Vec<_>>())));
        }
        let [leader] = all.iter().filter(|server| server.leads).collect::<Vec<_>>()[..] else {
            return Ok(Some("not one leader is labelled".to_owned()));
        };
        Ok(self.raft_lacks(&all, leader.address.context("a leader without an address")?))
    }

    /// What keeps raft, as the server at this address has it, from consisting of all these as voters, at their addresses.
    fn raft_lacks(&self, all: &[Server], at: Ipv4Addr) -> Option<String> {
        let expected: BTreeMap<_, _> =
            all.iter().filter_map(|server| Some((server.name.clone(), format!("{}:6868", server.address?)))).collect();
        match raft::list(&self.cluster.parts.dkron, at) {
            Ok(list) if list.iter().all(|server| server.voter) && list.len() == all.len() => {
                let found: BTreeMap<_, _> = list.into_iter().map(|server| (server.id, server.address)).collect();
                (found != expected).then(|| format!("raft: {found:?}"))
            }
            Ok(list) => Some(format!("raft: {list:?}")),
            Err(error) => Some(format!("{error:#}")),
        }
    }

    /// Waits until these lead and vote at the addresses that they have had, whether or not Kubernetes can be asked.
    pub fn until_voting(&self, all: &[Server], within: Duration) -> Result<()> {
        wait_until("voters where they were", within, || {
            let leader = all.iter().filter_map(|server| server.address).find(|at| says_yes(*at, "/v1/isleader"));
            Ok(leader.filter(|at| self.raft_lacks(all, *at).is_none()).map(drop))
        })
    }

    /// `kubectl delete pod` with these flags, until there is another one of its name, and all three servers are a cluster again.
    pub fn replace(&self, before: &Server, flags: &[&str], within: Duration) -> Result<Duration> {
        let begun = Instant::now();
        self.delete(before, flags)?;
        wait_until(&format!("another {} to be ready", before.name), within, || {
            let back = self.all()?.into_iter().any(|now| now.name == before.name && now.uid != before.uid && now.ready);
            Ok(back.then_some(()))
        })?;
        self.until_whole(3, within)?;
        Ok(begun.elapsed())
    }

    /// Waits until each pod is of the newest template.
    pub fn until_rolled_out(&self, within: Duration) -> Result<()> {
        wait_until("all pods to be of the newest template", within, || {
            let set = self.kubectl.get_json("statefulset", &self.namespace, &self.set)?;
            let status = &set["status"];
            let seen = status["observedGeneration"] == set["metadata"]["generation"];
            let newest = &status["updateRevision"];
            let all = self.all()?;
            let rolled =
                all.iter().all(|server| server.pod["metadata"]["labels"]["controller-revision-hash"] == *newest);
            Ok((seen && rolled && !all.is_empty()).then_some(()))
        })
    }

    /// `kubectl delete pod` with these flags; nothing is waited for.
    pub fn delete(&self, server: &Server, flags: &[&str]) -> Result<()> {
        self.run(&[&["delete", "pod", &server.name, "--wait=false"], flags].concat())?;
        Ok(())
    }

    /// The process of a pod whose command line holds these words.
    pub fn process(&self, pod: &str, words: &str) -> Result<String> {
        let holds = |id: &str, file, text: &str| {
            fs::read_to_string(format!("/proc/{id}/{file}")).is_ok_and(|all| all.contains(text))
        };
        let variables = [format!("POD_NAME={pod}\0"), format!("STATEFULSET_NAMESPACE={}\0", self.namespace)];
        let mut all = fs::read_dir("/proc")?.flatten().flat_map(|entry| entry.file_name().into_string());
        all.find(|id| holds(id, "cmdline", words) && variables.iter().all(|variable| holds(id, "environ", variable)))
            .with_context(|| format!("no {words:?} in {pod}"))
    }

    /// The process ID of a server's dkron, whether or not its pod is injected.
    pub fn dkron_process(&self, server: &Server) -> Result<String> {
        let read = |id: &str, file| fs::read_to_string(format!("/proc/{id}/{file}")).unwrap_or_default();
        let is_dkron = |id: &str| read(id, "cmdline").split('\0').nth(1) == Some("agent");
        let mut all = fs::read_dir("/proc")?.flatten().flat_map(|entry| entry.file_name().into_string());
        all.find(|id| is_dkron(id) && read(id, "mountinfo").contains(&server.uid))
            .with_context(|| format!("no dkron in {} of {}", server.name, self.namespace))
    }

    /// Ends pods without a farewell, in which they would leave, or wait for each other.
    pub fn kill(&self, pods: &[&str]) -> Result<()> {
        for pod in pods {
            self.type_in(&format!("kill -STOP {}", self.process(pod, "dkron-ha-init\0run")?))?;
        }
        self.delete_and_wait(&[&["--grace-period=1"], pods].concat())
    }

    /// Until the pods are gone. kubectl itself waits for a name, and for ever where the set has just made its next pod.
    pub fn delete_and_wait(&self, words: &[&str]) -> Result<()> {
        self.run(&[&["delete", "pods", "--wait=false"], words].concat())?;
        let are_gone = || Ok(self.all()?.iter().all(|server| !server.terminating).then_some(()));
        wait_until("the end of deleted pods", Duration::from_secs(60), are_gone)
    }

    /// Starts the job workload with these jobs.
    pub fn workload(&self, jobs: Vec<Job>) -> Result<Workload> {
        let (kubectl, namespace) = (self.kubectl.clone(), self.namespace.clone());
        let known = Mutex::new(Vec::new());
        Workload::start(CONTROL_PLANE, jobs, move || {
            let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
            // While the API server is down, the last known addresses are used.
            if let Ok(pods) = kubectl.list_json("pods", &namespace) {
                *known = pods.into_iter().filter_map(|pod| server(pod).address).collect();
            }
            known.clone()
        })
    }

    /// Starts the short workload with all jobs on the servers, for scenarios that have no agents of their own.
    pub fn short_workload(&self) -> Result<Workload> {
        self.workload(workload::jobs::short(&Tag::server()))
    }

    /// Creates a job that runs on any one server each second.
    pub fn job_each_second(&self, name: &str) -> Result<()> {
        jobs::create(self.leader_service()?, name, EACH_SECOND, "true", &json!({"server": "true:1"}))
    }

    /// Adds what the leader has recorded of a job.
    pub fn executions(&self, name: &str, known: &mut Executions) -> Result<()> {
        jobs::executions(self.leader_service()?, name, known)
    }

    /// What became of a job of each second.
    pub fn ticks(&self, name: &str) -> Result<Ticks> {
        let mut executions = Executions::new();
        self.executions(name, &mut executions)?;
        Ticks::of(&executions)
    }

    /// Address of the Service that leads to the leader, once it does.
    pub fn leader_service(&self) -> Result<Ipv4Addr> {
        let name = format!("{}-leader", self.set);
        let service = wait_until("the leader's Service", Duration::from_secs(30), || {
            self.kubectl.find("service", &self.namespace, &name)
        })?;
        let address: Ipv4Addr =
            service["spec"]["clusterIP"].as_str().context("a Service without an address")?.parse()?;
        // kube-proxy hears of the leader up to a second after its label is written.
        wait_until("the leader's Service to lead somewhere", Duration::from_secs(30), || {
            Ok(TcpStream::connect_timeout(&(address, DKRON_HTTP).into(), Duration::from_secs(1)).ok())
        })?;
        Ok(address)
    }

    /// Waits until so many servers and agents are alive for the leader.
    pub fn until_members(&self, count: usize, within: Duration) -> Result<()> {
        self.until_members_at(self.leader_service()?, count, within)
    }

    /// Waits until the server at `leader` sees this many live servers and agents.
    pub fn until_members_at(&self, leader: Ipv4Addr, count: usize, within: Duration) -> Result<()> {
        wait_until(&format!("{count} members that are alive in {}", self.namespace), within, || {
            let Ok(answer) = pod_client::get((leader, DKRON_HTTP), "/v1/members", PATIENCE) else { return Ok(None) };
            let members = answer.json()?;
            let alive = members.as_array().into_iter().flatten().filter(|member| member["Status"] == 1).count();
            Ok((alive == count).then_some(()))
        })
    }
}

/// Whether the dkron at this address answers a question so.
pub fn says_yes(at: Ipv4Addr, path: &str) -> bool {
    pod_client::get((at, DKRON_HTTP), path, PATIENCE).is_ok_and(|answer| answer.status == 200)
}

/// Names of all jobs, as the server at this address has them.
pub fn names_of_jobs(at: Ipv4Addr) -> Result<Vec<String>> {
    let jobs = pod_client::get((at, DKRON_HTTP), "/v1/jobs", PATIENCE)?.json()?;
    let names = jobs.as_array().context("no list of jobs")?.iter();
    Ok(names.filter_map(|job| job["name"].as_str().map(str::to_owned)).collect())
}

fn server(pod: Value) -> Server {
    let metadata = &pod["metadata"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    let statuses = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
    Server {
        name: text(&metadata["name"]),
        uid: text(&metadata["uid"]),
        address: pod["status"]["podIP"].as_str().and_then(|address| address.parse().ok()),
        ready: conditions.into_iter().any(|one| one["type"] == "Ready" && one["status"] == "True"),
        leads: metadata["labels"][LEADER] == "true",
        terminating: !metadata["deletionTimestamp"].is_null(),
        restarts: statuses.filter_map(|one| one["restartCount"].as_u64()).sum(),
        pod,
    }
}
