//! Tests whether the webhook is working by creating a dkron server pod as a dry run, either once or continuously.

use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED};
use serde_json::{Value, json};
use test_support::http;
use test_support::kubernetes::command::Output;
use test_support::kubernetes::kubectl::Kubectl;
use test_support::kubernetes::process::Process;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::control_plane::log_dir;
use crate::images;

const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// The timeout for a request to the API server. It is well above the 3 s that the API server waits for the webhook.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The port of `kubectl proxy`. A fixed port cannot conflict with other programs, because the suite has its own network
/// namespace.
const PROXY_PORT: u16 = 8001;
const PROXY_ADDRESS: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, PROXY_PORT);

/// Creates a namespace for dry runs that has the label that enables injection, and returns its name.
pub fn create_namespace(cluster: &Cluster) -> Result<String> {
    let namespace = cluster.new_namespace_name("probe");
    // Create the default ServiceAccount here, because a pod needs it and Kubernetes can take over a minute to create it
    // after an outage. Normally Kubernetes creates it at once and may be first, so use server-side apply, which also
    // succeeds if the ServiceAccount already exists.
    let service_account =
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": namespace}});
    let namespace_manifest = Cluster::namespace_manifest(&namespace, &[(INJECTION, INJECTION_ENABLED)]);
    cluster.kubectl().apply(&format!("{namespace_manifest}\n---\n{service_account}"), &["--server-side"])?.ok()?;
    Ok(namespace)
}

/// Returns a minimal dkron server pod. If the API server admits it, the webhook must have injected it, because
/// dkron-ha's admission policy rejects server pods that are not injected.
fn server_pod() -> Value {
    let container = json!({"name": "dkron", "image": images::DKRON, "args": ["agent", "--server"]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "probe"}, "spec": {"containers": [container]}})
}

/// Creates a server pod as a dry run. The returned output has a failure status if the pod was rejected.
pub fn dry_run_server(kubectl: &Kubectl) -> Result<Output> {
    kubectl.run(&["create", "--dry-run=server", "-o=json", "-f=-"], Some(&server_pod().to_string()))
}

/// How many dry-run requests to create a pod were sent, and how many of them were rejected. Displays as
/// `REJECTED of REQUESTS`.
#[derive(Debug, Default)]
pub struct AdmissionStats {
    pub requests: usize,
    pub rejected: usize,
    /// The time from the first rejection to the last.
    pub rejection_period: Duration,
    /// The API server's response to the last rejected request.
    pub last_rejection: String,
}

impl fmt::Display for AdmissionStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.rejected, self.requests)
    }
}

/// Creates server pods as dry runs in the background until it is stopped.
pub struct AdmissionProbe {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<AdmissionStats>>,
    /// The running `kubectl proxy` through which the probe sends its requests. Starting `kubectl` for each request
    /// would be slow and use much CPU.
    _proxy: Process,
}

impl AdmissionProbe {
    pub fn start(cluster: &Cluster, namespace: &str) -> Result<Self> {
        let kubectl = cluster.assets.tool("kubectl");
        let kubeconfig = cluster.kubectl().kubeconfig.display();
        let arguments = ["proxy".to_owned(), format!("--port={PROXY_PORT}"), format!("--kubeconfig={kubeconfig}")];
        let proxy = Process::start("kubectl-proxy", &kubectl, &arguments, &[], &log_dir())?;
        wait_until("kubectl proxy to respond", REQUEST_TIMEOUT, || {
            Ok(http::get(PROXY_ADDRESS, "/readyz", REQUEST_TIMEOUT).ok())
        })?;
        let stop = Arc::new(AtomicBool::new(false));
        let thread_stop = Arc::clone(&stop);
        let path = format!("/api/v1/namespaces/{namespace}/pods?dryRun=All");
        Ok(Self { stop, thread: thread::spawn(move || probe_until_stopped(&thread_stop, &path)), _proxy: proxy })
    }

    /// Stops the probe, and returns its results.
    pub fn finish(self) -> Result<AdmissionStats> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow!("the admission probe panicked"))?.context("sending dry runs")
    }
}

fn probe_until_stopped(stop: &AtomicBool, path: &str) -> Result<AdmissionStats> {
    let mut stats = AdmissionStats::default();
    let mut first_rejected_at = None;
    while !stop.load(Ordering::Relaxed) {
        stats.requests += 1;
        let response = http::post(PROXY_ADDRESS, path, &server_pod(), REQUEST_TIMEOUT)?;
        if response.status != 201 {
            stats.rejected += 1;
            stats.rejection_period = first_rejected_at.get_or_insert_with(Instant::now).elapsed();
            stats.last_rejection = response.body;
        }
        thread::sleep(PROBE_INTERVAL);
    }
    Ok(stats)
}
