//! A cluster with dkron-ha on it, installed as its README says.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dkron_ha::common::names::object::INSTALLATION;
use serde_json::{Value, json};

use crate::control_plane::ControlPlane;
use crate::images::{self, Images};
use crate::kubernetes::command::{self, Output};
use crate::kubernetes::kubectl::Kubectl;
use crate::kubernetes::stopwatch::Stopwatch;
use crate::kubernetes::wait::wait_until;
use crate::node::{Node, ZONES, zone_of};
use crate::parts::Parts;
use crate::reviews;

/// Longest until a Deployment of two replicas is what it should be, with an authority that is made only then.
const READY_WITHIN: Duration = Duration::from_secs(180);

/// In each zone: more than all scenarios claim together.
const DISKS: usize = 100;

/// Kinds that change on a cluster where nobody does anything.
const IN_MOTION: [&str; 5] = ["events", "leases", "componentstatuses", "endpoints", "ipaddresses"];

/// One for all scenarios of a run; they keep apart by namespaces.
pub struct Cluster {
    nodes: Mutex<BTreeMap<u8, Arc<Node>>>,
    pub control: ControlPlane,
    pub parts: Parts,
    images: Images,
    /// Stage by stage.
    pub started_in: String,
    /// From `kubectl apply` to the second ready replica.
    pub installed_in: Duration,
    /// What was there before it was installed.
    found: BTreeSet<String>,
    namespaces: AtomicUsize,
    /// Those of the scenarios that run, each in a thread of its own.
    open: Mutex<BTreeMap<String, ThreadId>>,
}

impl Cluster {
    /// Starts it with one node, and installs.
    pub fn start(parts: &Parts) -> Result<Self> {
        let mut stopwatch = Stopwatch::start();
        let control = ControlPlane::start(parts)?;
        let images = Images::make(parts, &control.state)?;
        let mut cluster = Self {
            nodes: Mutex::default(),
            control,
            parts: parts.clone(),
            images,
            started_in: String::new(),
            installed_in: Duration::ZERO,
            found: BTreeSet::new(),
            namespaces: AtomicUsize::default(),
            open: Mutex::default(),
        };
        let first = Node::start(1, &cluster.control, parts, &cluster.images)?;
        stopwatch.lap("machine and images");
        cluster.control.complete()?;
        stopwatch.lap("control plane");
        cluster.add(1, first)?;
        stopwatch.lap("node");
        cluster.started_in = stopwatch.to_string();
        cluster.found = cluster.objects()?;
        let begun = Instant::now();
        cluster.install(images::DKRON_HA).context("installing dkron-ha")?;
        cluster.installed_in = begun.elapsed();
        Ok(cluster)
    }

    /// The node of this number, which is started if it does not run yet.
    pub fn node(&self, number: u8) -> Result<Arc<Node>> {
        if let Some(node) = self.nodes().get(&number) {
            return Ok(Arc::clone(node));
        }
        self.add(number, Node::start(number, &self.control, &self.parts, &self.images)?)
    }

    fn add(&self, number: u8, node: Node) -> Result<Arc<Node>> {
        if number <= ZONES {
            self.control.add_disks(&zone_of(number), DISKS)?;
        }
        node.join(&self.control)?;
        let node = Arc::new(node);
        self.nodes().insert(number, Arc::clone(&node));
        Ok(node)
    }

    /// Takes a node away for good, with its disk. What Kubernetes knows of it stays.
    pub fn scrap_node(&self, number: u8) -> Result<()> {
        self.nodes().remove(&number).context("no such node")?.scrap()
    }

    /// Gives an image another name beside its own, wherever it may be asked for.
    pub fn tag(&self, image: &str, other: &str) -> Result<()> {
        self.nodes().values().try_for_each(|node| node.tag(image, other))
    }

    /// All that there are.
    pub fn nodes(&self) -> MutexGuard<'_, BTreeMap<u8, Arc<Node>>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `dkron-ha manifests --image IMAGE | kubectl apply -f -`, and waits until all of it is rolled out.
    pub fn install(&self, image: &str) -> Result<()> {
        self.kubectl().apply(&self.manifests(image)?, &[])?.ok()?;
        self.until_rolled_out()
    }

    /// Installs this release over another one, and ends the replicas of that at once: they would go on answering what comes over the
    /// connections that API servers have kept, for a minute and a half.
    pub fn install_instead(&self, image: &str) -> Result<()> {
        self.install(image)?;
        let leaving = || {
            let pods = self.kubectl().list_json("pods", INSTALLATION)?;
            let leaving = pods.into_iter().filter(|pod| !pod["metadata"]["deletionTimestamp"].is_null());
            Ok::<Vec<Value>, anyhow::Error>(leaving.collect())
        };
        for pod in leaving()? {
            let name = pod["metadata"]["name"].as_str().context("a pod without a name")?;
            let at_once = ["--grace-period=1", "--wait=false", "--ignore-not-found"];
            self.kubectl().run(&[&["delete", "pod", name, "-n", INSTALLATION][..], &at_once].concat(), None)?.ok()?;
        }
        wait_until("the replicas of before to be gone", READY_WITHIN, || Ok(leaving()?.is_empty().then_some(())))
    }

    /// Installs over whatever a scenario has left of an installation, and waits until it admits pods.
    pub fn install_anew(&self, image: &str) -> Result<()> {
        let old = ["delete", "-n", INSTALLATION, "--ignore-not-found", "deployment/dkron-ha", "secret/dkron-ha-tls"];
        self.kubectl().run(&old, None)?.ok()?;
        self.end_replicas()?;
        // Nobody is left to give it back.
        self.kubectl().run(&["delete", "-n", INSTALLATION, "lease", "--all"], None)?.ok()?;
        self.install(image)?;
        self.installer().map(drop)
    }

    /// What `dkron-ha manifests` prints.
    pub fn manifests(&self, image: &str) -> Result<String> {
        Ok(self.dkron_ha(&["manifests", "--image", image])?.stdout)
    }

    /// Waits until every replica of the webhook is of its newest revision and ready.
    pub fn until_rolled_out(&self) -> Result<()> {
        wait_until("the webhook to be rolled out", READY_WITHIN, || {
            let deployment = self.kubectl().get_json("deployment", INSTALLATION, INSTALLATION)?;
            let (status, wanted) = (&deployment["status"], &deployment["spec"]["replicas"]);
            let all = ["updatedReplicas", "readyReplicas", "replicas"].iter().all(|field| &status[*field] == wanted);
            Ok((all && status["observedGeneration"] == deployment["metadata"]["generation"]).then_some(()))
        })?;
        // kube-proxy hears of the first replica up to a second after it is ready.
        let service = self.kubectl().get_json("service", INSTALLATION, INSTALLATION)?;
        let address: Ipv4Addr = service["spec"]["clusterIP"].as_str().context("no address")?.parse()?;
        wait_until("the webhook's Service to lead somewhere", READY_WITHIN, || {
            Ok(TcpStream::connect_timeout(&(address, 443).into(), Duration::from_secs(1)).ok())
        })?;
        Ok(())
    }

    /// Ends replicas that are on their way out at once, and waits until they are gone. In good order that takes as long as API servers
    /// keep idle connections: a minute and a half.
    pub fn end_replicas(&self) -> Result<()> {
        let pods = || self.kubectl().list_json("pods", INSTALLATION);
        wait_until("the webhook to be on its way out", READY_WITHIN, || {
            Ok(pods()?.iter().all(|pod| !pod["metadata"]["deletionTimestamp"].is_null()).then_some(()))
        })?;
        self.nodes().values().try_for_each(|node| node.kill_pods(INSTALLATION))?;
        wait_until("the webhook to be gone", READY_WITHIN, || Ok(pods()?.is_empty().then_some(())))
    }

    /// Names of everything that is stored, but for what is in motion by itself and what scenarios made.
    pub fn objects(&self) -> Result<BTreeSet<String>> {
        let kinds = self.kubectl().run(&["api-resources", "--verbs=list", "-o=name"], None)?.ok()?.stdout;
        let kinds: Vec<_> =
            kinds.lines().filter(|kind| !IN_MOTION.iter().any(|moving| kind.starts_with(moving))).collect();
        let columns = "-o=custom-columns=NAMESPACE:.metadata.namespace,KIND:.kind,NAME:.metadata.name";
        let all =
            self.kubectl().run(&["get", &kinds.join(","), "--all-namespaces", "--no-headers", columns], None)?.ok()?;
        let all = all.stdout.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        Ok(all.filter(|line| !is_of_a_scenario(line)).collect())
    }

    /// What [`Self::objects`] was before dkron-ha was installed.
    pub fn found(&self) -> &BTreeSet<String> {
        &self.found
    }

    /// Runs the program as it is shipped, outside the cluster.
    pub fn dkron_ha(&self, arguments: &[&str]) -> Result<Output> {
        let title = format!("dkron-ha {}", arguments.join(" "));
        command::run(Command::new(&self.parts.dkron_ha).args(arguments).env_clear(), "", title)?.ok()
    }

    pub fn kubectl(&self) -> &Kubectl {
        self.control.kubectl()
    }

    /// A name for a namespace that the scenario makes itself; it is deleted after it.
    pub fn name(&self, stem: &str) -> String {
        let name = format!("{stem}-{}", self.namespaces.fetch_add(1, Ordering::Relaxed));
        self.will_be_made(&name);
        name
    }

    /// The present scenario makes a namespace of this name, which is deleted after it.
    pub fn will_be_made(&self, name: &str) {
        self.open.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned(), thread::current().id());
    }

    /// The manifest of a namespace with these labels.
    pub fn namespace(name: &str, labels: &[(&str, &str)]) -> Value {
        let labels: BTreeMap<_, _> = labels.iter().copied().collect();
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
    }

    /// Which image a server would get now, in a namespace that is new; a person asks until the answer is yes.
    pub fn installer(&self) -> Result<String> {
        let kubectl = self.kubectl().in_namespace(&reviews::place(self)?)?;
        let answer = wait_until("a pod to be admitted", READY_WITHIN, || {
            let answer = reviews::ask(&kubectl)?;
            Ok(answer.status.success().then_some(answer))
        })?;
        let image = answer.json()?["spec"]["initContainers"][0]["image"].as_str().map(str::to_owned);
        image.context("a pod without an installer")
    }

    /// Names of the present scenario's namespaces.
    pub fn namespaces(&self) -> Vec<String> {
        let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let own = thread::current().id();
        open.iter().filter(|(_, thread)| **thread == own).map(|(name, _)| name.clone()).collect()
    }

    /// Takes away what the present scenario made, and waits for nothing.
    pub fn clear(&self) {
        for name in self.namespaces() {
            self.open.lock().unwrap_or_else(PoisonError::into_inner).remove(&name);
            // What is left takes memory, and nothing else.
            let _ = self.kubectl().run(&["delete", "namespace", &name, "--wait=false", "--ignore-not-found"], None);
            let _ =
                self.kubectl().run(&["delete", "pods", "--all", "-n", &name, "--grace-period=1", "--wait=false"], None);
        }
    }
}

/// What the documentation calls a namespace with dkron.
pub const BILLING: &str = "billing";

/// Namespaces of scenarios end in a number, and so do their volumes and nodes; one is called as in the documentation.
fn is_of_a_scenario(line: &str) -> bool {
    let numbered = |word: &str| word.rsplit_once('-').is_some_and(|(_, number)| number.parse::<usize>().is_ok());
    let words: Vec<&str> = line.split(' ').collect();
    let [namespace, kind, name] = words[..] else { return false };
    numbered(namespace)
        || namespace == BILLING
        || kind == "Namespace" && name == BILLING
        || ["Namespace", "PersistentVolume", "Node", "CSINode"].contains(&kind) && numbered(name)
}
