//! Starts, deletes and kills pods as Kubernetes does, and injects faults.

use std::net::IpAddr;
use std::sync::PoisonError;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use dkron_ha::common::protocol::desired::DesiredPod;
use dkron_ha::wrapper::dkron::leadership_transfer::transfer_leadership;
use fastrand::Rng;
use rustix::process::Signal;
use test_support::wait::{pause, wait_until_with};

use super::log::Log;
use super::manifest::PodInstance;
use super::network::BlockedPort;
use super::pod::Pod;
use super::sandbox::Sandbox;
use super::spec::{self, ContainerPaths, LaunchMode, host_name};
use super::{Cluster, Dkron, Ordinal, RPC_PORT};

/// The time that Kubernetes takes to replace a pod: to schedule it, mount its volumes and start its containers.
pub const POD_RECREATE_DELAY: Duration = Duration::from_secs(2);

/// How a deleted pod stopped.
#[derive(Debug)]
pub struct StopResult {
    /// The time from SIGTERM until the container exited or the grace period ended.
    pub elapsed: Duration,
    /// The container's exit code, or `None` if it had to be killed.
    pub code: Option<i32>,
}

impl Cluster {
    /// Creates the pod with a new IP address.
    pub fn start(&self, ordinal: Ordinal) -> Result<()> {
        self.start_as(ordinal, self.spec.launch_mode)
    }

    /// Creates the pod with a new IP address. `launch_mode` decides whether dkron runs under the wrapper in this pod,
    /// and overrides the cluster's default.
    pub fn start_as(&self, ordinal: Ordinal, launch_mode: LaunchMode) -> Result<()> {
        self.create_pod(ordinal, launch_mode, None)
    }

    /// Creates the pod with the IP address that a deleted pod of this cluster had.
    pub fn start_at(&self, ordinal: Ordinal, address: IpAddr) -> Result<()> {
        self.create_pod(ordinal, self.spec.launch_mode, Some(address))
    }

    fn create_pod(&self, ordinal: Ordinal, launch_mode: LaunchMode, reused: Option<IpAddr>) -> Result<()> {
        let pod = self.pod(ordinal)?;
        if !self.spec.persistent {
            pod.wipe_disk()?;
        }
        let (sandbox, log) = self.create_sandbox(pod, reused)?;
        let addresses = sandbox.addresses();
        let address = addresses.primary;
        log.line(format_args!("--- {} at {address}, {launch_mode:?}", pod.name()));
        let host = host_name(pod.name());
        self.hosts.add(&host, addresses)?;
        let bin_dir = self.server_bin_dir.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let (instance, dirs) = pod.start_instance(sandbox, &log, |dirs| {
            if let Some(manifest) = &self.spec.server_manifest {
                let dkron = self.spec.dkron.program();
                return manifest.prepare(&PodInstance { name: pod.name(), address, dirs, dkron });
            }
            let paths = ContainerPaths {
                bin_dir: &bin_dir,
                data: dirs.data.clone(),
                shared: dirs.shared.clone(),
                run: dirs.run.clone(),
            };
            Ok(spec::server_container(&self.spec, launch_mode, pod.name(), address, &paths))
        })?;
        let desired = DesiredPod {
            name: pod.name().into(),
            uid: instance.as_str().into(),
            ip: Some(address),
            deleting: false,
            formed: false,
        };
        self.sidecar.add_pod(desired, &dirs.shared);
        self.log.line(format_args!("{instance} starts at {address}"));
        if self.spec.records_leadership {
            self.observer.start_polling(&instance, addresses.gossip);
        }
        Ok(())
    }

    /// Keeps the pods' addresses out of DNS and `desired.json`, as if the kubelets had not reported them yet.
    pub fn hide_addresses(&self, is_hidden: bool) -> Result<()> {
        self.sidecar.hide_addresses(is_hidden);
        self.hosts.hide_addresses(is_hidden)
    }

    /// Creates the namespaces and the network link that the pod needs each time it is created, and opens the pod's log.
    pub(super) fn create_sandbox(&self, pod: &Pod, reused: Option<IpAddr>) -> Result<(Sandbox, Log)> {
        let sandbox = Sandbox::build(pod.name(), self.hosts.path(), &self.resolv_conf, &self.network, reused)?;
        Ok((sandbox, Log::open(&self.dir.join(format!("{}.log", pod.name())), self.clock)?))
    }

    /// Deletes the pod: sends SIGTERM, and SIGKILL when the grace period ends.
    pub fn delete(&self, ordinal: Ordinal) -> Result<StopResult> {
        let pod = self.pod(ordinal)?;
        self.log.line(format_args!("{} is deleted", pod.name()));
        self.sidecar.mark_deleting(pod.name(), self.spec.grace);
        self.terminate(ordinal)
    }

    /// Stops the pod without deleting it, as the kubelet does when its node shuts down.
    pub fn terminate(&self, ordinal: Ordinal) -> Result<StopResult> {
        let pod = self.pod(ordinal)?;
        let container = pod.container()?;
        pod.mark_deleting();
        let started = Instant::now();
        container.signal(Signal::TERM);
        let status = container.wait(self.spec.grace);
        let elapsed = started.elapsed();
        self.log.line(format_args!("{} exited with {status:?} after {:.2} s", pod.name(), elapsed.as_secs_f64()));
        self.remove(ordinal)?;
        Ok(StopResult { elapsed, code: status.and_then(|status| status.code()) })
    }

    /// Replaces a deleted pod, after the delay that Kubernetes would need.
    pub fn recreate(&self, ordinal: Ordinal) -> Result<()> {
        pause(POD_RECREATE_DELAY)?;
        self.start(ordinal)
    }

    /// Deletes the pod and creates its replacement.
    pub fn restart(&self, ordinal: Ordinal) -> Result<StopResult> {
        let stop = self.delete(ordinal)?;
        self.recreate(ordinal)?;
        Ok(stop)
    }

    /// Acts like `kubectl delete --force --grace-period=0`: kills the pod, and replaces it immediately.
    pub fn force_delete(&self, ordinal: Ordinal) -> Result<()> {
        self.kill(ordinal)?;
        self.start(ordinal)
    }

    /// Kills every process in the pod, and removes the pod.
    pub fn kill(&self, ordinal: Ordinal) -> Result<()> {
        let pod = self.pod(ordinal)?;
        self.log.line(format_args!("{} is killed", pod.name()));
        pod.mark_deleting();
        pod.container()?.signal(Signal::KILL);
        self.remove(ordinal)
    }

    /// Kills the container. The kubelet restarts it in the same pod, at the same address.
    pub fn kill_container(&self, ordinal: Ordinal) -> Result<()> {
        let pod = self.pod(ordinal)?;
        self.log.line(format_args!("the container of {} is killed", pod.name()));
        pod.reset_backoff();
        pod.container()?.signal(Signal::KILL);
        Ok(())
    }

    /// Kills only dkron, and leaves the wrapper running.
    pub fn kill_dkron(&self, ordinal: Ordinal) -> Result<()> {
        self.signal_dkron(ordinal, Signal::KILL)
    }

    /// Stops dkron with SIGSTOP: its ports stay open, but it answers nothing.
    pub fn freeze_dkron(&self, ordinal: Ordinal) -> Result<()> {
        self.signal_dkron(ordinal, Signal::STOP)
    }

    fn signal_dkron(&self, ordinal: Ordinal, signal: Signal) -> Result<()> {
        let pod = self.pod(ordinal)?;
        self.log.line(format_args!("sending {signal:?} to dkron in {}", pod.name()));
        if pod.container()?.signal_dkron(signal) {
            Ok(())
        } else {
            Err(anyhow!("dkron is not running in {}", pod.name()))
        }
    }

    /// Kills only dkron's plugin processes.
    pub fn kill_plugins(&self, ordinal: Ordinal) -> Result<()> {
        let pod = self.pod(ordinal)?;
        self.log.line(format_args!("the plugins of {} are killed", pod.name()));
        if pod.container()?.kill_plugins() { Ok(()) } else { Err(anyhow!("no plugin is running in {}", pod.name())) }
    }

    /// Asks this server to start an election, until it is the leader.
    pub fn make_leader(&self, ordinal: Ordinal) -> Result<()> {
        let poll = || {
            if self.leader() == Some(ordinal) {
                return Ok(Some(()));
            }
            let _ = transfer_leadership((self.address(ordinal)?, RPC_PORT).into(), Duration::from_secs(1));
            Ok(None)
        };
        wait_until_with(&format!("server {ordinal} to lead"), Duration::from_secs(60), Duration::from_secs(3), poll)
            .map(drop)
    }

    /// Makes all servers that start from now on run this dkron.
    pub fn upgrade(&self, dkron: &Dkron) -> Result<()> {
        let dir = self.dir.join(format!("{dkron}").replace(' ', "-"));
        dkron.install(&dir)?;
        *self.server_bin_dir.lock().unwrap_or_else(PoisonError::into_inner) = dir;
        Ok(())
    }

    /// Erases the data volume of a pod that is not running.
    pub fn lose_disk(&self, ordinal: Ordinal) -> Result<()> {
        self.log.line(format_args!("erasing the disk of server {ordinal}"));
        self.pod(ordinal)?.wipe_disk()
    }

    /// Drops the Raft and gRPC requests of the server `from` to the server `to`. Serf and the wrappers are not affected.
    pub fn block_raft(&self, from: Ordinal, to: Ordinal) -> Result<BlockedPort> {
        BlockedPort::new(self.address(from)?, self.address(to)?, RPC_PORT)
    }

    /// Changes the StatefulSet's replica count in `desired.json`, the file from which each wrapper reads it. The caller
    /// must start or stop the pods itself.
    pub fn set_replicas(&self, replicas: u32) {
        self.log.line(format_args!("scaling to {replicas} replicas"));
        self.sidecar.set_replicas(replicas);
    }

    /// Simulates the death of all sidecars: stops updating `desired.json`, the file through which they pass the
    /// StatefulSet's state to the wrappers.
    pub fn stop_sidecars(&self) {
        self.sidecar.stop_writing();
    }

    fn remove(&self, ordinal: Ordinal) -> Result<()> {
        let pod = self.pod(ordinal)?;
        let instance = pod.instance();
        self.hosts.remove(&host_name(pod.name()))?;
        self.sidecar.remove_pod(pod.name());
        pod.destroy();
        if let Some((instance, _)) = instance {
            self.observer.stop_polling(&instance);
        }
        Ok(())
    }

    /// Starts the initial replicas in parallel, each after a random delay of up to `max_delay`.
    pub fn start_all(&self, max_delay: Duration, rng: &mut Rng) -> Result<()> {
        let ordinals: Vec<Ordinal> = (0..self.spec.replicas).collect();
        let delays: Vec<Duration> = ordinals.iter().map(|_| max_delay.mul_f64(rng.f64())).collect();
        in_parallel(&ordinals, &delays, |ordinal| self.start(ordinal)).map(drop)
    }
}

/// Runs `action` on several pods in parallel. `delays[i]` delays the action on `ordinals[i]`, and defaults to zero.
pub fn in_parallel<T: Send>(
    ordinals: &[Ordinal],
    delays: &[Duration],
    action: impl Fn(Ordinal) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let action = &action;
    thread::scope(|scope| {
        let threads: Vec<_> = ordinals
            .iter()
            .enumerate()
            .map(|(index, ordinal)| {
                let delay = delays.get(index).copied().unwrap_or_default();
                scope.spawn(move || {
                    pause(delay)?;
                    action(*ordinal)
                })
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a thread panicked"))?).collect()
    })
}
