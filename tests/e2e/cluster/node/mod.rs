//! A Kubernetes node: a simulated machine that runs containerd, a kubelet and kube-proxy. Scenarios can cut its power,
//! disconnect it from the network, or destroy it.

pub mod cgroup;
pub mod config;
mod machine;

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};

use crate::assets::{Assets, BUSYBOX};
use crate::control_plane::{ControlPlane, log_dir};
use crate::images::{Archive, Images, qualified_name};
use crate::network;
use crate::processes::Processes;

use cgroup::Cgroup;
use config::NodeConfig;
use machine::Machine;

/// The number of topology zones, to which nodes are assigned in rotation. Each zone has persistent volumes that any
/// node in it can mount.
pub const ZONE_COUNT: u8 = 3;

pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// A Kubernetes node on a simulated machine. The field `powered` must come before `processes`, so that it is dropped
/// first: dropping the machine is what kills the programs on it.
pub struct Node {
    number: u8,
    pub name: String,
    assets: Assets,
    /// The directory with everything that survives a power failure.
    disk: PathBuf,
    config: NodeConfig,
    /// The running machine, or `None` while the node is powered off.
    powered: Mutex<Option<PoweredMachine>>,
    processes: Processes,
}

/// A running machine and its cgroup. The machine is dropped first, because the cgroup can only be removed once the
/// machine's processes have exited.
struct PoweredMachine {
    machine: Machine,
    _cgroup: Cgroup,
}

impl Node {
    /// Boots the machine, starts containerd, and imports the images. [`Self::join`] then adds the node to the cluster.
    pub fn start(number: u8, control_plane: &ControlPlane, assets: &Assets, images: &Images) -> Result<Self> {
        let name = node_name(number);
        let disk = control_plane.state_dir.join(&name);
        let log_dir = log_dir().join(&name);
        for directory in [&disk, &log_dir] {
            fs::create_dir_all(directory).with_context(|| format!("creating {}", directory.display()))?;
        }
        let node = Self {
            number,
            assets: assets.clone(),
            config: NodeConfig::write(number, &name, &disk, &control_plane.credentials)?,
            powered: Mutex::default(),
            processes: Processes::new(log_dir),
            name,
            disk,
        };
        node.power_on()?;
        images.archives.iter().try_for_each(|archive| node.import_image(archive))?;
        Ok(node)
    }

    /// Starts the kubelet and kube-proxy, and waits until Kubernetes reports the node as ready.
    pub fn join(&self, control_plane: &ControlPlane) -> Result<()> {
        self.start_program("kubelet", &self.assets.tool("kubelet"), self.config.kubelet_flags(&self.disk))?;
        self.start_program("kube-proxy", &self.assets.tool("kube-proxy"), self.config.kube_proxy_flags())?;
        self.processes.wait_for(&format!("{} to be ready", self.name), || control_plane.is_node_ready(&self.name))
    }

    /// Starts a background program on the node.
    pub fn start_program(&self, name: &'static str, program: &Path, flags: Vec<String>) -> Result<()> {
        self.with_machine(|machine| machine.start_program(&self.processes, name, program, flags))
    }

    /// Stops a background program. `killall` runs in the node's PID namespace, so it cannot affect other nodes.
    pub fn stop_program(&self, name: &str) -> Result<()> {
        self.processes.kill(name)?;
        self.run(BUSYBOX, &["killall", name]).map(drop)
    }

    /// Runs a program on the node, fails unless it succeeds, and returns its standard output.
    pub fn run(&self, program: &str, arguments: &[&str]) -> Result<String> {
        self.with_machine(|machine| machine.run(program, arguments))
    }

    /// Simulates a power failure. The node's processes, addresses and connections vanish without notice to any peer.
    pub fn cut_power(&self) {
        drop(self.powered().take());
        self.processes.kill_all();
    }

    /// Boots the node with its existing disk, and waits until it is ready.
    pub fn restore_power(&self, control_plane: &ControlPlane) -> Result<()> {
        self.power_on()?;
        self.join(control_plane)
    }

    /// Cuts the power, and deletes the node's disk.
    pub fn destroy(&self) -> Result<()> {
        self.cut_power();
        fs::remove_dir_all(&self.disk).with_context(|| format!("removing {}", self.disk.display()))
    }

    /// Restores the node's power or its network link, which a failed scenario may have left cut.
    pub fn recover(&self, control_plane: &ControlPlane) -> Result<()> {
        let has_power = self.powered().is_some();
        if has_power { self.reconnect() } else { self.restore_power(control_plane) }
    }

    /// Makes the next pod on this node get `address`, if that is free.
    pub fn offer_address(&self, address: Ipv4Addr) -> Result<()> {
        let previous = Ipv4Addr::from_bits(address.to_bits() - 1);
        fs::write(self.disk.join("addresses/tier/last_reserved_ip.0"), previous.to_string())
            .context("steering host-local")
    }

    /// Partitions the node from the other nodes and the control plane.
    pub fn disconnect(&self) -> Result<()> {
        network::disconnect(self.number)
    }

    pub fn reconnect(&self) -> Result<()> {
        network::connect(self.number)
    }

    /// Sends SIGKILL to all of the node's containers that belong to a Kubernetes namespace.
    pub fn kill_pods(&self, namespace: &str) -> Result<()> {
        let filter = format!("labels.\"io.kubernetes.pod.namespace\"=={namespace}");
        for container in self.ctr(&["containers", "ls", "--quiet", &filter])?.split_whitespace() {
            // Ignore errors, because the container may have exited already.
            let _ = self.ctr(&["tasks", "kill", "--all", "--signal=SIGKILL", container]);
        }
        Ok(())
    }

    /// Sends SIGTERM to one container of a pod. The kubelet restarts the container after it has exited.
    pub fn terminate_container(&self, pod_uid: &str, container: &str) -> Result<()> {
        let ids = self.container_ids(pod_uid, container)?;
        ids.split_whitespace().try_for_each(|id| self.ctr(&["tasks", "kill", "--signal=SIGTERM", id]).map(drop))
    }

    /// Sends SIGKILL to the first process of a pod's container, which ends all processes in it.
    pub fn kill_container(&self, pod_uid: &str, container: &str) -> Result<()> {
        let ids = self.container_ids(pod_uid, container)?;
        // The list includes earlier instances of the container, which have exited and cannot be killed.
        let killed = ids.split_whitespace().find(|id| self.ctr(&["tasks", "kill", "--signal=SIGKILL", id]).is_ok());
        killed.map(drop).with_context(|| format!("the pod {pod_uid} has no running container {container}"))
    }

    fn container_ids(&self, pod_uid: &str, container: &str) -> Result<String> {
        let filter =
            format!("labels.\"io.kubernetes.pod.uid\"=={pod_uid},labels.\"io.kubernetes.container.name\"=={container}");
        self.ctr(&["containers", "ls", "--quiet", &filter])
    }

    /// Gives an image an additional name.
    pub fn tag_image(&self, image: &str, alias: &str) -> Result<()> {
        self.ctr(&["images", "tag", "--force", &qualified_name(image), &qualified_name(alias)]).map(drop)
    }

    /// Copies a file out of an image. `file` is relative to the image's root.
    pub fn copy_from_image(&self, image: &str, file: &str, destination: &Path) -> Result<()> {
        let root = self.disk.join("mounted-image");
        fs::create_dir_all(&root).context("creating a mount point")?;
        let root = root.to_string_lossy();
        self.ctr(&["images", "mount", &qualified_name(image), &root])?;
        let copied = self.run("cp", &[&format!("{root}/{file}"), &destination.to_string_lossy()]);
        self.ctr(&["images", "unmount", "--rm", &root])?;
        copied.map(drop)
    }

    fn import_image(&self, archive: &Archive) -> Result<()> {
        let name_flag = archive.import_as.map(|name| format!("--index-name={}", qualified_name(name)));
        let path = archive.path.to_string_lossy();
        let arguments: Vec<&str> =
            ["images", "import"].into_iter().chain(name_flag.as_deref()).chain([&*path]).collect();
        self.ctr(&arguments).map(drop)
    }

    /// Runs containerd's CLI in the containerd namespace that the kubelet uses.
    fn ctr(&self, arguments: &[&str]) -> Result<String> {
        self.run("ctr", &[&["--namespace", "k8s.io"], arguments].concat())
    }

    fn power_on(&self) -> Result<()> {
        let cgroup = Cgroup::create_for_node(&self.name)?;
        let machine = Machine::start(self.number, &self.disk, &log_dir().join(&self.name))?;
        *self.powered() = Some(PoweredMachine { machine, _cgroup: cgroup });
        self.start_program("containerd", Path::new("containerd"), self.config.containerd_flags())?;
        self.processes.wait_for("containerd to respond", || Ok(self.ctr(&["version"]).is_ok()))
    }

    fn with_machine<T>(&self, action: impl FnOnce(&Machine) -> Result<T>) -> Result<T> {
        let powered = self.powered();
        action(&powered.as_ref().with_context(|| format!("{} is powered off", self.name))?.machine)
    }

    fn powered(&self) -> MutexGuard<'_, Option<PoweredMachine>> {
        self.powered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub fn node_name(number: u8) -> String {
    format!("node-{number}")
}

pub fn zone_of(node: u8) -> String {
    format!("zone-{}", (node - 1) % ZONE_COUNT + 1)
}
