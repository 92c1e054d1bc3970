//! The Kubernetes cluster that all scenarios share, with dkron-ha installed as the README describes.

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
use test_support::kubernetes::command::{self, Output};
use test_support::kubernetes::kubectl::Kubectl;
use test_support::kubernetes::stopwatch::Stopwatch;
use test_support::wait::wait_until;

use crate::admission_probe;
use crate::assets::Assets;
use crate::control_plane::ControlPlane;
use crate::images::{self, Images};
use crate::node::{Node, zone_of};

/// The namespace that the manual's examples and the test manifests use for dkron.
pub const EXAMPLE_NAMESPACE: &str = "billing";

/// How long to wait for the webhook to start or stop. It is long enough for both replicas to become ready, even if they
/// first have to create a CA.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(180);

/// Name prefixes of the API resources whose objects change even in an idle cluster. `Cluster::list_objects` leaves
/// these resources out.
const VOLATILE_RESOURCES: [&str; 5] = ["events", "leases", "componentstatuses", "endpoints", "ipaddresses"];

/// The Kubernetes cluster under test. Each scenario works in its own namespaces, so several scenarios can use the
/// cluster at the same time.
pub struct Cluster {
    nodes: Mutex<BTreeMap<u8, Arc<Node>>>,
    pub control_plane: ControlPlane,
    pub assets: Assets,
    images: Images,
    /// How long each stage of the startup took, formatted for display.
    pub startup_times: String,
    /// The time from `kubectl apply` until both webhook replicas were ready.
    pub install_time: Duration,
    objects_before_install: BTreeSet<String>,
    next_namespace_number: AtomicUsize,
    /// Maps each namespace of a running scenario to the thread that runs that scenario.
    namespace_owners: Mutex<BTreeMap<String, ThreadId>>,
}

impl Cluster {
    /// Starts a cluster with one node, and installs dkron-ha.
    pub fn start(assets: &Assets) -> Result<Self> {
        let mut stopwatch = Stopwatch::start();
        let control_plane = ControlPlane::start(assets)?;
        let images = Images::build(assets, &control_plane.state_dir)?;
        let mut cluster = Self {
            nodes: Mutex::default(),
            control_plane,
            assets: assets.clone(),
            images,
            startup_times: String::new(),
            install_time: Duration::ZERO,
            objects_before_install: BTreeSet::new(),
            next_namespace_number: AtomicUsize::default(),
            namespace_owners: Mutex::default(),
        };
        let first_node = Node::start(1, &cluster.control_plane, assets, &cluster.images)?;
        stopwatch.lap("machine and images");
        cluster.control_plane.finish_startup()?;
        stopwatch.lap("control plane");
        cluster.add_node(1, first_node)?;
        stopwatch.lap("node");
        cluster.startup_times = stopwatch.to_string();
        cluster.objects_before_install = cluster.list_objects()?;
        let started_at = Instant::now();
        cluster.install(images::DKRON_HA).context("installing dkron-ha")?;
        cluster.install_time = started_at.elapsed();
        Ok(cluster)
    }

    /// Returns the node with this number, and starts it first if it does not exist.
    pub fn ensure_node(&self, number: u8) -> Result<Arc<Node>> {
        if let Some(node) = self.nodes().get(&number) {
            return Ok(Arc::clone(node));
        }
        self.add_node(number, Node::start(number, &self.control_plane, &self.assets, &self.images)?)
    }

    /// Replaces the persistent volumes that earlier scenarios have used up.
    pub fn provide_volumes(&self) -> Result<()> {
        let zones: BTreeSet<_> = self.nodes().keys().copied().map(zone_of).collect();
        zones.iter().try_for_each(|zone| self.control_plane.provide_volumes(zone))
    }

    fn add_node(&self, number: u8, node: Node) -> Result<Arc<Node>> {
        self.control_plane.provide_volumes(&zone_of(number))?;
        node.join(&self.control_plane)?;
        let node = Arc::new(node);
        self.nodes().insert(number, Arc::clone(&node));
        Ok(node)
    }

    /// Destroys a node's machine and disk, but leaves its Node object in Kubernetes.
    pub fn destroy_node(&self, number: u8) -> Result<()> {
        self.nodes().remove(&number).context("no such node")?.destroy()
    }

    /// Gives an image an additional name on all existing nodes.
    pub fn tag_image(&self, image: &str, alias: &str) -> Result<()> {
        self.nodes().values().try_for_each(|node| node.tag_image(image, alias))
    }

    /// Locks and returns all nodes, by number.
    pub fn nodes(&self) -> MutexGuard<'_, BTreeMap<u8, Arc<Node>>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `dkron-ha manifests --image IMAGE | kubectl apply -f -`, and waits for the webhook's rollout.
    pub fn install(&self, image: &str) -> Result<()> {
        self.kubectl().apply(&self.manifests(image)?, &[])?.ok()?;
        self.wait_for_webhook()
    }

    /// Installs dkron-ha from `image` over the current installation, and stops the old webhook pods at once. With a
    /// graceful shutdown, those pods would answer requests on the API server's existing connections for another 90
    /// seconds.
    pub fn switch_image(&self, image: &str) -> Result<()> {
        self.install(image)?;
        let old_pods = || -> Result<Vec<Value>> {
            Ok(self.kubectl().list_json("pods", INSTALLATION)?.into_iter().filter(is_terminating).collect())
        };
        for pod in old_pods()? {
            let name = pod["metadata"]["name"].as_str().context("a pod has no name")?;
            let flags = ["--grace-period=1", "--wait=false", "--ignore-not-found"];
            self.kubectl().run(&[&["delete", "pod", name, "-n", INSTALLATION][..], &flags].concat(), None)?.ok()?;
        }
        wait_until("the old webhook pods to be gone", WEBHOOK_TIMEOUT, || Ok(old_pods()?.is_empty().then_some(())))
    }

    /// Reinstalls dkron-ha from `image` after a scenario has broken the installation, and waits until the webhook
    /// admits pods.
    pub fn reinstall(&self, image: &str) -> Result<()> {
        let delete = ["delete", "-n", INSTALLATION, "--ignore-not-found", "deployment/dkron-ha", "secret/dkron-ha-tls"];
        self.kubectl().run(&delete, None)?.ok()?;
        self.kill_webhook_pods()?;
        // Delete the Leases in dkron-ha's namespace, because a webhook replica that was killed cannot release a Lease
        // that it holds.
        self.kubectl().run(&["delete", "-n", INSTALLATION, "lease", "--all"], None)?.ok()?;
        self.install(image)?;
        self.wait_for_admission().map(drop)
    }

    /// Returns the output of `dkron-ha manifests`.
    pub fn manifests(&self, image: &str) -> Result<String> {
        Ok(self.run_dkron_ha(&["manifests", "--image", image])?.stdout)
    }

    /// Waits until all webhook replicas are up to date and ready, and the webhook's Service accepts connections.
    pub fn wait_for_webhook(&self) -> Result<()> {
        wait_until("the webhook to be rolled out", WEBHOOK_TIMEOUT, || {
            let deployment = self.kubectl().get_json("deployment", INSTALLATION, INSTALLATION)?;
            let status = &deployment["status"];
            let desired = &deployment["spec"]["replicas"];
            let counts_match =
                ["updatedReplicas", "readyReplicas", "replicas"].iter().all(|field| &status[*field] == desired);
            let is_status_current = status["observedGeneration"] == deployment["metadata"]["generation"];
            Ok((counts_match && is_status_current).then_some(()))
        })?;
        // Also wait for the Service, because kube-proxy can take up to a second to route to the first ready replica.
        let service = self.kubectl().get_json("service", INSTALLATION, INSTALLATION)?;
        let address: Ipv4Addr =
            service["spec"]["clusterIP"].as_str().context("the webhook's Service has no cluster IP")?.parse()?;
        wait_until("the webhook's Service to accept connections", WEBHOOK_TIMEOUT, || {
            Ok(TcpStream::connect_timeout(&(address, 443).into(), Duration::from_secs(1)).ok())
        })?;
        Ok(())
    }

    /// Waits until all webhook pods are terminating, kills them, and waits until they are gone. They are killed because
    /// a graceful shutdown would last as long as the API server keeps idle connections open, which is 90 seconds.
    pub fn kill_webhook_pods(&self) -> Result<()> {
        let pods = || self.kubectl().list_json("pods", INSTALLATION);
        wait_until("all webhook pods to be terminating", WEBHOOK_TIMEOUT, || {
            Ok(pods()?.iter().all(is_terminating).then_some(()))
        })?;
        self.nodes().values().try_for_each(|node| node.kill_pods(INSTALLATION))?;
        wait_until("the webhook pods to be gone", WEBHOOK_TIMEOUT, || Ok(pods()?.is_empty().then_some(())))
    }

    /// Lists all Kubernetes objects as `NAMESPACE KIND NAME`, except for those that scenarios created and those that
    /// change even in an idle cluster, such as Events and Leases.
    pub fn list_objects(&self) -> Result<BTreeSet<String>> {
        let resources = self.kubectl().run(&["api-resources", "--verbs=list", "-o=name"], None)?.ok()?.stdout;
        let is_volatile = |resource: &str| VOLATILE_RESOURCES.iter().any(|prefix| resource.starts_with(prefix));
        let resources = resources.lines().filter(|resource| !is_volatile(resource)).collect::<Vec<_>>().join(",");
        let columns = "-o=custom-columns=NAMESPACE:.metadata.namespace,KIND:.kind,NAME:.metadata.name";
        let table =
            self.kubectl().run(&["get", &resources, "--all-namespaces", "--no-headers", columns], None)?.ok()?;
        let objects = table.stdout.lines().map(collapse_whitespace);
        Ok(objects.filter(|object| !was_created_by_scenario(object)).collect())
    }

    /// What [`Self::list_objects`] returned before dkron-ha was installed.
    pub fn objects_before_install(&self) -> &BTreeSet<String> {
        &self.objects_before_install
    }

    /// Runs the image's `dkron-ha` with an empty environment, so without access to the cluster.
    pub fn run_dkron_ha(&self, arguments: &[&str]) -> Result<Output> {
        let title = format!("dkron-ha {}", arguments.join(" "));
        command::run(Command::new(&self.assets.dkron_ha).args(arguments).env_clear(), "", title)?.ok()
    }

    pub fn kubectl(&self) -> &Kubectl {
        self.control_plane.kubectl()
    }

    /// Returns a unique name for a namespace that the current scenario will create. The namespace is deleted when the
    /// scenario ends.
    pub fn new_namespace_name(&self, prefix: &str) -> String {
        let name = format!("{prefix}-{}", self.next_namespace_number.fetch_add(1, Ordering::Relaxed));
        self.track_namespace(&name);
        name
    }

    /// Marks a namespace for deletion when the current scenario ends.
    pub fn track_namespace(&self, name: &str) {
        self.namespace_owners().insert(name.to_owned(), thread::current().id());
    }

    pub fn namespace_manifest(name: &str, labels: &[(&str, &str)]) -> Value {
        let labels: BTreeMap<_, _> = labels.iter().copied().collect();
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
    }

    /// Waits until a server pod is admitted in a new namespace, and returns the image of its injected init container.
    pub fn wait_for_admission(&self) -> Result<String> {
        let kubectl = self.kubectl().in_namespace(&admission_probe::create_namespace(self)?)?;
        let admitted = wait_until("a pod to be admitted", WEBHOOK_TIMEOUT, || {
            let output = admission_probe::dry_run_server(&kubectl)?;
            Ok(output.status.success().then_some(output))
        })?;
        let image = admitted.json()?["spec"]["initContainers"][0]["image"].as_str().map(str::to_owned);
        image.context("the admitted pod has no init container")
    }

    /// Returns the namespaces of the scenario that runs on the current thread.
    pub fn scenario_namespaces(&self) -> Vec<String> {
        let owners = self.namespace_owners();
        let current_thread = thread::current().id();
        owners.iter().filter(|(_, owner)| **owner == current_thread).map(|(name, _)| name.clone()).collect()
    }

    /// Starts deleting the current scenario's namespaces, and does not wait for them to be gone.
    pub fn delete_scenario_namespaces(&self) {
        for name in self.scenario_namespaces() {
            self.namespace_owners().remove(&name);
            // Ignore a failure to delete the namespaces, because leftover objects only use memory.
            let _ = self.kubectl().run(&["delete", "namespace", &name, "--wait=false", "--ignore-not-found"], None);
            let _ =
                self.kubectl().run(&["delete", "pods", "--all", "-n", &name, "--grace-period=1", "--wait=false"], None);
        }
    }

    fn namespace_owners(&self) -> MutexGuard<'_, BTreeMap<String, ThreadId>> {
        self.namespace_owners.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub fn is_terminating(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Replaces each run of spaces and newlines with a single space, and trims both ends.
pub fn collapse_whitespace(output: &str) -> String {
    output.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Whether a `NAMESPACE KIND NAME` line describes an object that a scenario created. This is decided by name: the
/// namespaces, volumes and nodes that scenarios create have names that end in a number. The only exception is the
/// namespace [`EXAMPLE_NAMESPACE`], which also counts.
fn was_created_by_scenario(object: &str) -> bool {
    let is_numbered = |name: &str| name.rsplit_once('-').is_some_and(|(_, number)| number.parse::<usize>().is_ok());
    let columns: Vec<&str> = object.split(' ').collect();
    let [namespace, kind, name] = columns[..] else { return false };
    is_numbered(namespace)
        || namespace == EXAMPLE_NAMESPACE
        || (kind == "Namespace" && name == EXAMPLE_NAMESPACE)
        || (["Namespace", "PersistentVolume", "Node", "CSINode"].contains(&kind) && is_numbered(name))
}
