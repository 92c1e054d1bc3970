//! Simulates a StatefulSet of dkron servers on this machine, including what Kubernetes does to its pods.
//!
//! | module | purpose |
//! | --- | --- |
//! | `spec`, `manifest`, `dkron` | what the pods run |
//! | `network`, `hosts`, `name_server`, `sandbox` | addresses, DNS names and namespaces |
//! | `container`, `pod` | processes, and the pods that they belong to |
//! | `sidecar` | writes `desired.json` in place of the real sidecar |
//! | `agents` | dkron agents outside the StatefulSet |
//! | `jobs` | jobs and their executions |
//! | `lifecycle` | starts, deletes and kills pods |
//! | `volume` | reads and damages a server's data volume |
//! | `notices` | what a wrapper reports |
//! | `watch` | queries the cluster, and waits for it to reach a state |
//! | `inspect` | queries for pods with other than the default settings |
//! | `log`, `state_dump`, `log_dirs` | logs for debugging a failure |

mod agents;
mod container;
mod dkron;
mod hosts;
mod inspect;
mod jobs;
mod lifecycle;
mod log;
pub mod log_dirs;
mod manifest;
mod name_server;
mod network;
mod notices;
mod pod;
mod sandbox;
mod sidecar;
mod spec;
mod state_dump;
mod volume;
mod watch;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{LazyLock, Mutex};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, anyhow};
use dkron_ha::common::names::port;
use test_support::http;
use test_support::leadership::Observer;

pub use dkron::{Dkron, DkronKind};
pub use lifecycle::{StopResult, in_parallel};
pub use manifest::{DATA_VOLUME, DKRON_PATH, FILES_VOLUME, ManifestContainer};
pub use network::{DeadAddress, IpStack};
pub use spec::{ClusterSpec, GOSSIP_KEY, LaunchMode, NAME, NAMESPACE, agent_name, host_name, pod_name};
pub use volume::{Files, VolumeFault};

use hosts::Hosts;
use log::{Clock, Log};
use network::{HOST_ADDRESS, Network, Router};
use pod::Pod;
use sidecar::FakeSidecar;

const HTTP_PORT: u16 = port::DKRON_HTTP;
const RPC_PORT: u16 = port::DKRON_RPC;
const WRAPPER_PORT: u16 = port::WRAPPER;

/// Upper bounds on the number of servers and agents in any scenario.
const MAX_SERVERS: u32 = 5;
const MAX_AGENTS: u32 = 20;

/// How often the simulated kubelet checks for containers that have exited.
const KUBELET_INTERVAL: Duration = Duration::from_millis(20);

static ROUTER: LazyLock<Result<Router>> = LazyLock::new(Router::set_up);

/// The index of a pod in its StatefulSet.
pub type Ordinal = u32;

/// A simulated StatefulSet of dkron servers, with its pods, its network, and the threads that record which server is
/// the leader.
pub struct Cluster {
    spec: ClusterSpec,
    dir: PathBuf,
    /// The `dkron` that the tests use to query the Raft configuration.
    dkron_cli: PathBuf,
    /// The directory with the `dkron` that newly started servers run.
    server_bin_dir: Mutex<PathBuf>,
    resolv_conf: PathBuf,
    clock: Clock,
    log: Log,
    hosts: Hosts,
    network: Network,
    sidecar: FakeSidecar,
    observer: Observer,
    pods: Vec<Pod>,
    agents: Vec<Pod>,
    container_restarts: AtomicU32,
    finished: AtomicBool,
}

impl Cluster {
    /// Creates a cluster with no running pods, and passes it to `body`. Afterwards, removes everything except the logs.
    pub fn with<T>(spec: ClusterSpec, name: &str, body: impl FnOnce(&Self) -> Result<T>) -> Result<T> {
        let cluster = Self::new(spec, log_dirs::create(name)?)?;
        let outcome = thread::scope(|scope| {
            let _finish_guard = FinishOnDrop(&cluster.finished);
            scope.spawn(|| cluster.run_kubelet());
            let outcome = body(&cluster);
            if let Err(error) = &outcome {
                cluster.log.line(format_args!("failed: {error:#}"));
                cluster.dump_state();
            }
            outcome
        });
        for pod in cluster.agents.iter().chain(&cluster.pods) {
            pod.destroy();
            pod.wipe_disk()?;
        }
        outcome
    }

    fn new(spec: ClusterSpec, dir: PathBuf) -> Result<Self> {
        let router = ROUTER.as_ref().map_err(|error| anyhow!("setting up the pod network: {error:#}"))?;
        let clock = Clock::start();
        let log = Log::open(&dir.join("story.log"), clock)?;
        let resolv_conf = dir.join("resolv.conf");
        // A pod without IPv4 cannot reach the name server. Nothing listens on its loopback address, so lookups fail at once.
        let name_server = if spec.ip_stack == IpStack::Ipv6 { "::1".to_owned() } else { HOST_ADDRESS.to_string() };
        fs::write(&resolv_conf, format!("nameserver {name_server}\n")).context("writing resolv.conf")?;
        let pod = |name: String| Pod::new(name.clone(), dir.join(name));
        Ok(Self {
            dkron_cli: spec.dkron.install(&dir.join("bin"))?,
            server_bin_dir: Mutex::new(dir.join("bin")),
            hosts: Hosts::create(&dir.join("hosts"))?,
            sidecar: FakeSidecar::start("3c8a1f0e-0001-4000-8000-000000000001", spec.replicas, false)?,
            network: router.network(spec.dead_address, spec.ip_stack)?,
            observer: Observer::new(clock.origin(), {
                let log = log.clone();
                move |line| log.line(line)
            }),
            pods: (0..MAX_SERVERS).map(pod_name).map(pod).collect(),
            agents: (0..MAX_AGENTS).map(agent_name).map(pod).collect(),
            container_restarts: AtomicU32::new(0),
            finished: AtomicBool::new(false),
            spec,
            resolv_conf,
            clock,
            log,
            dir,
        })
    }

    fn pod(&self, ordinal: Ordinal) -> Result<&Pod> {
        self.pods.get(ordinal as usize).with_context(|| format!("there is no pod {ordinal}"))
    }

    fn address(&self, ordinal: Ordinal) -> Result<IpAddr> {
        let (_, address) = self.pod(ordinal)?.instance().with_context(|| format!("pod {ordinal} is not running"))?;
        Ok(address)
    }

    /// How often the container of any pod has exited by itself, and was restarted.
    pub fn container_restarts(&self) -> u32 {
        self.container_restarts.load(Ordering::Relaxed)
    }

    /// Acts as the kubelet until the scenario ends, by restarting containers that have exited. Also does one task of
    /// the sidecar: once a pod's dkron has reported a leader, it records that for the wrappers, in the pod's `formed`
    /// field in `desired.json`.
    fn run_kubelet(&self) {
        let mut formed_instances = Vec::new();
        for round in 0_u32.. {
            if self.finished.load(Ordering::Relaxed) {
                return;
            }
            for pod in self.pods.iter().chain(&self.agents) {
                match pod.restart_if_exited() {
                    Ok(None) => {}
                    Ok(Some(action)) => {
                        self.container_restarts.fetch_add(1, Ordering::Relaxed);
                        self.log.line(format_args!("{}: {action}", pod.name()));
                    }
                    Err(error) => self.log.line(format_args!("{}: {error:#}", pod.name())),
                }
            }
            if round.is_multiple_of(25) {
                self.mark_formed_pods(&mut formed_instances);
            }
            thread::sleep(KUBELET_INTERVAL);
        }
    }

    /// Tells the wrappers which pods have seen a leader, by setting a pod's `formed` field in `desired.json` the first
    /// time that its dkron reports one. A recreated pod is marked again, once its new dkron reports a leader.
    fn mark_formed_pods(&self, formed_instances: &mut Vec<String>) {
        for (pod, (instance, address)) in self.pods.iter().filter_map(|pod| Some((pod, pod.instance()?))) {
            if !formed_instances.contains(&instance) && self.reports_leader(address) {
                self.sidecar.mark_formed(pod.name());
                formed_instances.push(instance);
            }
        }
    }

    /// Whether the dkron at this address reports a leader that is alive and has an RPC address.
    fn reports_leader(&self, address: IpAddr) -> bool {
        let response = http::get((address, self.spec.http_port), "/v1/leader", Duration::from_millis(300));
        response.and_then(|response| response.json()).is_ok_and(|leader| {
            leader["Status"] == 1 && leader["Tags"]["rpc_addr"].as_str().is_some_and(|address| !address.is_empty())
        })
    }
}

/// Stops the kubelet thread when dropped, so that it also stops if the scenario panics.
struct FinishOnDrop<'a>(&'a AtomicBool);

impl Drop for FinishOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
