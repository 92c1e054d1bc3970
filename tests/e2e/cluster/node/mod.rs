//! One node: a machine with containerd, a kubelet and kube-proxy, in a zone with disks.
//!
//! | module | what it is |
//! | --- | --- |
//! | `machine` | the computer that it is on |
//! | `control_group` | what it leaves outside the namespaces, and who removes that |
//! | `settings` | configuration files |

mod control_group;
mod machine;
mod settings;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};

use crate::control_plane::{ControlPlane, LOGS};
use crate::images::{DKRON_HA, DKRON_HA_FIRST, DKRON_HA_NEXT, Images};
use crate::network;
use crate::parts::{BUSYBOX, Parts};
use crate::programs::Programs;

pub use control_group::{ControlGroup, VARIABLE as CONTROL_GROUP};
pub use settings::proxy;

use machine::Machine;
use settings::Settings;

/// Zones, each with disks that any of its nodes can have.
pub const ZONES: u8 = 3;

/// The label that tells a node's zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";

/// Fields are dropped in this order: without the machine its programs are gone too, whoever started them.
pub struct Node {
    number: u8,
    pub name: String,
    parts: Parts,
    /// All that outlives a power cut.
    disk: PathBuf,
    settings: Settings,
    /// While it has power.
    machine: Mutex<Option<(Machine, ControlGroup)>>,
    programs: Programs,
}

impl Node {
    /// With power, containerd and images; it asks nobody yet.
    pub fn start(number: u8, control: &ControlPlane, parts: &Parts, images: &Images) -> Result<Self> {
        let name = name(number);
        let (disk, logs) = (control.state.join(&name), Path::new(LOGS).join(&name));
        for directory in [&disk, &logs] {
            fs::create_dir_all(directory).with_context(|| format!("making {}", directory.display()))?;
        }
        let node = Self {
            number,
            parts: parts.clone(),
            settings: Settings::write(number, &name, &disk, &control.credentials)?,
            machine: Mutex::default(),
            programs: Programs::new(logs),
            name,
            disk,
        };
        node.switch_on()?;
        if let Some(first) = &parts.first_image {
            // It has the name of the present one, which takes its place.
            node.ctr(&["images", "import", &first.to_string_lossy()])?;
            node.tag(DKRON_HA, DKRON_HA_FIRST)?;
        }
        for image in images.files() {
            node.ctr(&["images", "import", &image])?;
        }
        node.tag(DKRON_HA, DKRON_HA_NEXT)?;
        Ok(node)
    }

    /// Becomes a node of the cluster, and waits until that one says so.
    pub fn join(&self, control: &ControlPlane) -> Result<()> {
        self.start_program("kubelet", &self.parts.kubernetes("kubelet"), self.settings.kubelet_flags(&self.disk))?;
        self.start_program("kube-proxy", &self.parts.kubernetes("kube-proxy"), self.settings.proxy_flags())?;
        self.programs.wait(&format!("{} to be ready", self.name), || control.has_ready(&self.name))
    }

    /// Starts one more program there.
    pub fn start_program(&self, name: &'static str, program: &Path, flags: Vec<String>) -> Result<()> {
        self.powered(|machine| machine.start_program(&self.programs, name, program, flags))
    }

    /// Ends a program; its name is one only there.
    pub fn end_program(&self, name: &str) -> Result<()> {
        self.programs.kill(name)?;
        self.run(BUSYBOX, &["killall", name]).map(drop)
    }

    /// Runs a command there to its end, and gives what it printed.
    pub fn run(&self, program: &str, arguments: &[&str]) -> Result<String> {
        self.powered(|machine| machine.run(program, arguments))
    }

    /// The power fails: processes, addresses and connections are gone at once, and nobody is told.
    pub fn cut_power(&self) {
        drop(self.machine().take());
        self.programs.kill_all();
    }

    /// It is back, and has what was on its disk.
    pub fn restore_power(&self, control: &ControlPlane) -> Result<()> {
        self.switch_on()?;
        self.join(control)
    }

    /// Neither machine nor disk is there any more.
    pub fn scrap(&self) -> Result<()> {
        self.cut_power();
        fs::remove_dir_all(&self.disk).with_context(|| format!("removing {}", self.disk.display()))
    }

    /// Undoes what a scenario that failed may have left.
    pub fn mend(&self, control: &ControlPlane) -> Result<()> {
        let has_power = self.machine().is_some();
        if has_power { self.plug_in() } else { self.restore_power(control) }
    }

    /// Cuts it off from everybody else.
    pub fn unplug(&self) -> Result<()> {
        network::unplug(self.number)
    }

    /// Connects it again.
    pub fn plug_in(&self) -> Result<()> {
        network::plug_in(self.number)
    }

    /// Kills every container of a namespace, at once.
    pub fn kill_pods(&self, namespace: &str) -> Result<()> {
        let of_namespace = format!("labels.\"io.kubernetes.pod.namespace\"=={namespace}");
        for container in self.ctr(&["containers", "ls", "--quiet", &of_namespace])?.split_whitespace() {
            // It may have ended by itself.
            let _ = self.ctr(&["tasks", "kill", "--all", "--signal=SIGKILL", container]);
        }
        Ok(())
    }

    /// Tells a container of a pod to end; the kubelet starts it again.
    pub fn end_container(&self, pod: &str, name: &str) -> Result<()> {
        let which = format!("labels.\"io.kubernetes.pod.uid\"=={pod},labels.\"io.kubernetes.container.name\"=={name}");
        let found = self.ctr(&["containers", "ls", "--quiet", &which])?;
        found.split_whitespace().try_for_each(|id| self.ctr(&["tasks", "kill", "--signal=SIGTERM", id]).map(drop))
    }

    /// Gives an image another name beside its own.
    pub fn tag(&self, image: &str, other: &str) -> Result<()> {
        // Of a registry, or of Docker's own.
        let full = |name: &str| if name.contains('/') { name.to_owned() } else { format!("docker.io/library/{name}") };
        self.ctr(&["images", "tag", "--force", &full(image), &full(other)]).map(drop)
    }

    /// containerd's own client, in the namespace of the kubelet's containers.
    fn ctr(&self, arguments: &[&str]) -> Result<String> {
        self.run("ctr", &[&["--namespace", "k8s.io"], arguments].concat())
    }

    fn switch_on(&self) -> Result<()> {
        let group = ControlGroup::of_node(&self.name)?;
        *self.machine() = Some((Machine::start(self.number, &self.disk, &Path::new(LOGS).join(&self.name))?, group));
        self.start_program("containerd", Path::new("containerd"), self.settings.containerd_flags())?;
        self.programs.wait("containerd to answer", || Ok(self.ctr(&["version"]).is_ok()))
    }

    fn powered<T>(&self, what: impl FnOnce(&Machine) -> Result<T>) -> Result<T> {
        let machine = self.machine();
        what(&machine.as_ref().with_context(|| format!("{} has no power", self.name))?.0)
    }

    fn machine(&self) -> MutexGuard<'_, Option<(Machine, ControlGroup)>> {
        self.machine.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the node of this number is called.
pub fn name(number: u8) -> String {
    format!("node-{number}")
}

/// The zone that it is in.
pub fn zone_of(number: u8) -> String {
    format!("zone-{}", (number - 1) % ZONES + 1)
}
