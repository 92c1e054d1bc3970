//! What makes nodes a cluster: etcd, kube-apiserver, controllers, scheduler, the name service, and who leads requests from outside
//! to Services. Scenarios ask from here.

mod components;
pub mod credentials;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use crate::kubernetes::kubectl::Kubectl;
use crate::network::{self, CONTROL_PLANE, DNS_SERVICE};
use crate::node;
use crate::parts::Parts;
use crate::programs::Programs;

use credentials::Credentials;

/// Storage of pods: directories, made beforehand.
const STORAGE_CLASS: &str = "local";

/// In memory, and unseen from outside: what would be in the machine's `/run`, and everything that the cluster stores.
const RUN: &str = "/run";

/// Everything of the cluster.
const STATE: &str = "/run/tier";

/// Logs stay there after a run, until the next one.
pub const LOGS: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/cluster-logs");

/// Runs while it lives.
pub struct ControlPlane {
    programs: Programs,
    parts: Parts,
    pub state: PathBuf,
    pub credentials: Credentials,
    kubectl: Kubectl,
}

impl ControlPlane {
    /// Begins to start it; nothing is waited for.
    pub fn start(parts: &Parts) -> Result<Self> {
        empty_logs()?;
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", "mode=0755,size=12G", "tmpfs", RUN]).status();
        ensure!(mounted.context("running mount")?.success(), "no memory for the cluster's state");
        let state = PathBuf::from(STATE);
        // The last two are for what each machine mounts there.
        for directory in ["files", "home", "../containerd", "../netns"] {
            fs::create_dir_all(state.join(directory)).with_context(|| format!("making {directory}"))?;
        }
        network::make_switch()?;
        let credentials = Credentials::write(&state.join("files"))?;
        let kubectl = Kubectl::new(parts.kubernetes("kubectl"), credentials.kubeconfig("admin"), state.join("home"));
        let programs = Programs::new(LOGS.into());
        let control = Self { programs, parts: parts.clone(), state, credentials, kubectl };
        control.start_component("etcd")?;
        control.start_component("kube-apiserver")?;
        Ok(control)
    }

    /// Waits for the API server, and starts all others.
    pub fn complete(&self) -> Result<()> {
        self.wait_for_api_server()?;
        for component in ["kube-controller-manager", "kube-scheduler", "kube-proxy", "coredns"] {
            self.start_component(component)?;
        }
        self.kubectl.apply(&objects().to_string(), &[])?.ok()?;
        self.programs.wait("the default service account", || {
            Ok(self.kubectl.find("serviceaccount", "default", "default")?.is_some())
        })?;
        self.programs.wait("CoreDNS to be ready", || Ok(listens((Ipv4Addr::LOCALHOST, 8181))))
    }

    /// An administrator's, in the namespace `default`.
    pub fn kubectl(&self) -> &Kubectl {
        &self.kubectl
    }

    /// Makes disks of a zone: whichever node of it a pod is on has them.
    pub fn add_disks(&self, zone: &str, count: usize) -> Result<()> {
        let here = json!([{"key": node::ZONE, "operator": "In", "values": [zone]}]);
        let mut items = Vec::new();
        for number in 0..count {
            let name = format!("disk-{zone}-{number}");
            let path = self.state.join("disks").join(&name);
            fs::create_dir_all(&path).context("making a disk")?;
            items.push(json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
                "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": STORAGE_CLASS,
                    "local": {"path": path}, "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": here}]}}}}));
        }
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
        self.kubectl.apply(&list.to_string(), &["--server-side"])?.ok().map(drop)
    }

    /// Whether a node of this name is ready for pods.
    pub fn has_ready(&self, node: &str) -> Result<bool> {
        let Some(node) = self.kubectl.find("node", "", node)? else { return Ok(false) };
        let conditions = node["status"]["conditions"].as_array().into_iter().flatten();
        let ready = conditions.into_iter().any(|one| one["type"] == "Ready" && one["status"] == "True");
        Ok(ready && node["spec"]["taints"].is_null())
    }

    /// Starts a component by name.
    pub fn start_component(&self, name: &'static str) -> Result<()> {
        let arguments = match name {
            "etcd" => components::etcd(&self.state),
            "kube-apiserver" => components::api_server(&self.credentials),
            "kube-controller-manager" => components::controller_manager(&self.state, &self.credentials),
            "kube-scheduler" => components::scheduler(&self.credentials),
            "kube-proxy" => {
                // It wants to know a node, and this machine is none: as if it were on the first.
                let settings = node::proxy(&node::name(1), &self.credentials, &self.state)?;
                vec![format!("--config={}", settings.display())]
            }
            "coredns" => components::coredns(&self.state, &self.credentials)?,
            other => bail!("no component {other}"),
        };
        self.programs.start(name, &self.parts.kubernetes(name), &arguments)
    }

    /// Ends one at once.
    pub fn kill_component(&self, name: &str) -> Result<()> {
        self.programs.kill(name)
    }

    /// Waits until the API server answers again.
    pub fn wait_for_api_server(&self) -> Result<()> {
        self.programs.wait("kube-apiserver to be ready", || {
            Ok(self.kubectl.run(&["get", "--raw=/readyz"], None)?.status.success())
        })
    }
}

/// Name service, storage.
fn objects() -> Value {
    let ports =
        json!([{"name": "dns", "port": 53, "protocol": "UDP"}, {"name": "dns-tcp", "port": 53, "protocol": "TCP"}]);
    json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "kube-dns", "namespace": "kube-system"},
            "spec": {"clusterIP": DNS_SERVICE, "ports": ports}},
        {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4", "ports": ports,
            "metadata": {"name": "kube-dns", "namespace": "kube-system", "labels": {"kubernetes.io/service-name": "kube-dns"}},
            "endpoints": [{"addresses": [CONTROL_PLANE], "conditions": {"ready": true}}]},
        {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
            "volumeBindingMode": "WaitForFirstConsumer",
            "metadata": {"name": STORAGE_CLASS, "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}},
    ]})
}

fn empty_logs() -> Result<()> {
    match fs::remove_dir_all(LOGS) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => fs::create_dir_all(LOGS),
    }
    .with_context(|| format!("emptying {LOGS}"))
}

fn listens(at: impl Into<SocketAddr>) -> bool {
    TcpStream::connect_timeout(&at.into(), Duration::from_secs(1)).is_ok()
}
