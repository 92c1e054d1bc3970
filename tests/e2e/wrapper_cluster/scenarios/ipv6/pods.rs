//! Starts and deletes the pods of a cluster. A container that exits by itself is not restarted, and fails the scenario.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use dkron_ha::common::protocol::desired::DesiredPod;
use rustix::process::Signal;

use super::SERVERS;
use super::container::{Container, ContainerSpec};
use super::log::{Clock, Log};
use super::network::{self, Addresses, Family, Stack};
use super::sandbox::Sandbox;
use super::sidecar::FakeSidecar;
use super::specs::{self, GRACE, PodSpec};
use crate::cluster::{Dkron, LaunchMode, Ordinal, agent_name, log_dirs, pod_name};

/// A running pod. The field order matters: the container is dropped before its sandbox.
struct Pod {
    container: Container,
    _sandbox: Sandbox,
}

/// A StatefulSet of servers, and one agent. Dropping it kills all pods.
pub struct Pods {
    /// The `dkron` that queries the Raft configuration.
    pub dkron_cli: PathBuf,
    /// The cluster's event log.
    pub log: Log,
    pub sidecar: FakeSidecar,
    stack: Stack,
    dir: PathBuf,
    clock: Clock,
    start_count: u32,
    running: BTreeMap<String, Pod>,
    addresses: BTreeMap<String, Addresses>,
}

impl Pods {
    pub fn new(dkron: &Dkron, stack: Stack, name: &str) -> Result<Self> {
        let dir = log_dirs::create(name)?;
        let clock = Clock::start();
        // Nothing listens at this address, so the lookup of a name that is not in the hosts file fails immediately.
        fs::write(dir.join("resolv.conf"), "nameserver ::1\n").context("writing resolv.conf")?;
        let pods = Self {
            dkron_cli: dkron.install(&dir.join("bin"))?,
            log: Log::open(&dir.join("story.log"), clock)?,
            sidecar: FakeSidecar::start("3c8a1f0e-0001-4000-8000-000000000006", SERVERS, false)?,
            start_count: 0,
            running: BTreeMap::new(),
            addresses: BTreeMap::new(),
            stack,
            dir,
            clock,
        };
        pods.write_hosts()?;
        Ok(pods)
    }

    /// Creates the pod with new addresses. Its data volume is that of its predecessor.
    pub fn start_server(&mut self, server: Ordinal, launch_mode: LaunchMode) -> Result<()> {
        let pod = self.start(pod_name(server), |pod| specs::server(pod, launch_mode))?;
        let desired = DesiredPod {
            name: pod.name.as_str().into(),
            uid: format!("{}.{}", pod.name, self.start_count).into(),
            ip: Some(pod.ip.into()),
            deleting: false,
            formed: false,
        };
        self.sidecar.add_pod(desired, &pod.shared_dir);
        Ok(())
    }

    pub fn start_agent(&mut self) -> Result<()> {
        self.start(agent_name(0), specs::agent).map(drop)
    }

    fn start(&mut self, name: String, build_spec: impl FnOnce(&PodSpec) -> ContainerSpec) -> Result<PodSpec> {
        let sandbox = Sandbox::build(&name, &self.dir)?;
        let addresses = network::connect(sandbox.pid(), self.stack)?;
        self.addresses.insert(name.clone(), addresses);
        self.write_hosts()?;
        self.start_count += 1;
        let instance_dir = self.dir.join(&name).join(self.start_count.to_string());
        let pod = PodSpec {
            ip: addresses.ipv6,
            bin_dir: self.dir.join("bin"),
            data_dir: self.dir.join(&name).join("data"),
            shared_dir: instance_dir.join("shared"),
            run_dir: instance_dir.join("run"),
            name,
        };
        for dir in [&pod.data_dir, &pod.shared_dir, &pod.run_dir] {
            fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
        }
        let log = Log::open(&self.dir.join(format!("{}.log", pod.name)), self.clock)?;
        for log in [&log, &self.log] {
            log.line(format_args!("--- {} starts at {addresses:?}", pod.name));
        }
        let container = Container::start(&sandbox, &build_spec(&pod), &log)?;
        self.running.insert(pod.name.clone(), Pod { container, _sandbox: sandbox });
        Ok(pod)
    }

    /// Deletes the pod. Fails if it does not stop within the grace period.
    pub fn delete_server(&mut self, server: Ordinal) -> Result<()> {
        let name = pod_name(server);
        let pod = self.running.remove(&name).with_context(|| format!("{name} is not running"))?;
        self.log.line(format_args!("{name} is deleted"));
        self.sidecar.mark_deleting(&name, GRACE);
        pod.container.signal(Signal::TERM);
        pod.container.wait(GRACE).with_context(|| format!("{name} did not stop within its grace period"))?;
        self.sidecar.remove_pod(&name);
        self.addresses.remove(&name);
        self.write_hosts()
    }

    pub fn addresses(&self, server: Ordinal) -> Result<Addresses> {
        self.addresses.get(&pod_name(server)).copied().with_context(|| format!("server {server} is not running"))
    }

    pub fn ensure_none_has_exited(&self) -> Result<()> {
        for (name, pod) in &self.running {
            if let Some(status) = pod.container.exit_status() {
                bail!("the container of {name} has ended with {status}");
            }
        }
        Ok(())
    }

    /// Lists all addresses of the servers, as a headless Service does. The file is bind-mounted, so it is rewritten in
    /// place.
    fn write_hosts(&self) -> Result<()> {
        let mut lines = vec!["127.0.0.1 localhost\n::1 localhost\n".to_owned()];
        for server in 0..SERVERS {
            let Ok(addresses) = self.addresses(server) else { continue };
            let host = specs::host_name(&pod_name(server));
            let ips = [Family::Ipv6, Family::Ipv4].into_iter().filter_map(|family| addresses.of(family));
            lines.extend(ips.map(|ip| format!("{ip} {host} {host}.\n")));
        }
        let text = lines.concat();
        let file = OpenOptions::new().create(true).write(true).truncate(false).open(self.dir.join("hosts"));
        let file = file.context("opening the hosts file")?;
        file.write_all_at(text.as_bytes(), 0).context("writing the hosts file")?;
        file.set_len(text.len() as u64).context("writing the hosts file")
    }
}
