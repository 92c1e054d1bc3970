//! Simulates one pod of the StatefulSet, such as `dkron-0`, across deletions and recreations. Each time the pod is
//! created, it is a new *instance* with its own address and sandbox. The data volume is kept from one instance to the
//! next.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::container::{Container, ContainerSpec};
use super::log::Log;
use super::sandbox::Sandbox;

/// The delays before successive restarts of an exited container. The kubelet restarts it immediately the first time,
/// and backs off after that.
const RESTART_BACKOFF_SECONDS: [u64; 3] = [0, 10, 20];

pub struct Pod {
    name: String,
    dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    instance_count: u32,
    instance: Option<Instance>,
}

/// A pod from its creation to its deletion. The field order matters: the container is dropped before its sandbox.
struct Instance {
    name: String,
    container: Arc<Container>,
    sandbox: Sandbox,
    spec: ContainerSpec,
    log: Log,
    deleting: bool,
    restarts: usize,
    exited_at: Option<Instant>,
}

/// The directories that serve as a pod's volumes, from its creation to its deletion.
pub struct PodDirs {
    pub data: PathBuf,
    pub shared: PathBuf,
    pub run: PathBuf,
}

impl Pod {
    /// Creates a pod that is not running yet.
    pub fn new(name: String, dir: PathBuf) -> Self {
        Self { name, dir, state: Mutex::default() }
    }

    /// The pod's name, such as `dkron-0`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The directory of the pod's data volume, which stays the same when the pod is recreated.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The directory of the wrapper's own volume, or `None` if the pod does not exist at present.
    pub fn run_dir(&self) -> Option<PathBuf> {
        let state = self.lock();
        state.instance.as_ref().map(|_| self.dir.join(state.instance_count.to_string()).join("run"))
    }

    pub fn wipe_disk(&self) -> Result<()> {
        let data = self.data_dir();
        if data.exists() {
            fs::remove_dir_all(&data).with_context(|| format!("removing {}", data.display()))?;
        }
        Ok(())
    }

    /// Starts the pod in this sandbox, as a new `Instance` that lasts until the pod is deleted. Returns the instance's
    /// name, such as `dkron-0.2` for the second start of `dkron-0`, and its volumes.
    pub fn start_instance(
        &self,
        sandbox: Sandbox,
        log: &Log,
        build_spec: impl FnOnce(&PodDirs) -> Result<ContainerSpec>,
    ) -> Result<(String, PodDirs)> {
        let mut state = self.lock();
        state.instance_count += 1;
        let name = format!("{}.{}", self.name, state.instance_count);
        let instance_dir = self.dir.join(state.instance_count.to_string());
        let dirs =
            PodDirs { data: self.data_dir(), shared: instance_dir.join("shared"), run: instance_dir.join("run") };
        for dir in [&dirs.data, &dirs.shared, &dirs.run] {
            fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
        }
        let spec = build_spec(&dirs)?;
        let container = Arc::new(Container::start(&sandbox, &spec, log)?);
        state.instance = Some(Instance {
            name: name.clone(),
            container,
            sandbox,
            spec,
            log: log.clone(),
            deleting: false,
            restarts: 0,
            exited_at: None,
        });
        Ok((name, dirs))
    }

    /// The name and gossip address of the running pod, or `None` if it does not exist at present. The name includes how many
    /// times the pod has been created, as in `dkron-0.2`.
    pub fn instance(&self) -> Option<(String, IpAddr)> {
        self.lock().instance.as_ref().map(|instance| (instance.name.clone(), instance.sandbox.addresses().gossip))
    }

    /// The address that Kubernetes reports for the running pod.
    pub fn primary_address(&self) -> Option<IpAddr> {
        self.lock().instance.as_ref().map(|instance| instance.sandbox.addresses().primary)
    }

    /// The PID of a process in the running pod's namespaces.
    pub fn sandbox_pid(&self) -> Option<u32> {
        self.lock().instance.as_ref().map(|instance| instance.sandbox.pid())
    }

    pub fn container(&self) -> Result<Arc<Container>> {
        let state = self.lock();
        let instance = state.instance.as_ref().with_context(|| format!("{} is not running", self.name))?;
        Ok(Arc::clone(&instance.container))
    }

    /// Stops the kubelet from restarting the container.
    pub fn mark_deleting(&self) {
        if let Some(instance) = &mut self.lock().instance {
            instance.deleting = true;
        }
    }

    /// Resets the restart count, so that a scenario that kills the container does not measure the kubelet's backoff.
    pub fn reset_backoff(&self) {
        if let Some(instance) = &mut self.lock().instance {
            instance.restarts = 0;
        }
    }

    /// Kills the running pod's processes, and removes its network link.
    pub fn destroy(&self) {
        let instance = self.lock().instance.take();
        drop(instance);
    }

    /// Restarts the container if it has exited and its backoff has passed. Returns a log message if it did so.
    pub fn restart_if_exited(&self) -> Result<Option<String>> {
        let mut state = self.lock();
        let Some(instance) = state.instance.as_mut().filter(|instance| !instance.deleting) else { return Ok(None) };
        let Some(status) = instance.container.exit_status() else { return Ok(None) };
        let exited_at = *instance.exited_at.get_or_insert_with(Instant::now);
        let backoff = RESTART_BACKOFF_SECONDS[instance.restarts.min(RESTART_BACKOFF_SECONDS.len() - 1)];
        if exited_at.elapsed() < Duration::from_secs(backoff) {
            return Ok(None);
        }
        instance.restarts += 1;
        instance.exited_at = None;
        instance.container = Arc::new(Container::start(&instance.sandbox, &instance.spec, &instance.log)?);
        Ok(Some(format!("restarted the container, which had exited with {status}")))
    }

    /// The directory that contains all volumes of the pod, including those from before it was last recreated.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
