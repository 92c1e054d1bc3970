//! Whether a server of dkron would be admitted: a person asks now and then, or all the time, and nothing is created.

use std::fmt;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED};
use serde_json::{Value, json};

use crate::control_plane::LOGS;
use crate::images;
use crate::installed::Cluster;
use crate::kubernetes::command::Output;
use crate::kubernetes::kubectl::Kubectl;
use crate::kubernetes::process::Process;
use crate::kubernetes::wait::wait_until;
use crate::pod_client;

/// Between two questions.
const PAUSE: Duration = Duration::from_millis(200);

/// The API server waits 3 s for a webhook.
const PATIENCE: Duration = Duration::from_secs(15);

/// On the node, whose network is nobody else's.
const PROXY: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 8001);

/// A new namespace to ask in, opted in.
pub fn place(cluster: &Cluster) -> Result<String> {
    let namespace = cluster.name("probe");
    // Kubernetes' own controllers make that account, at the same moment or, after an outage, a minute and more later.
    let account =
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": namespace}});
    let objects = format!("{}\n---\n{account}", Cluster::namespace(&namespace, &[(INJECTION, INJECTION_ENABLED)]));
    cluster.kubectl().apply(&objects, &["--server-side"])?.ok()?;
    Ok(namespace)
}

/// A server of dkron. Where it is admitted it has been injected: the guard refuses a plain one.
fn server() -> Value {
    let container = json!({"name": "dkron", "image": images::DKRON, "args": ["agent", "--server"]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "probe"}, "spec": {"containers": [container]}})
}

/// Asks once.
pub fn ask(kubectl: &Kubectl) -> Result<Output> {
    kubectl.run(&["create", "--dry-run=server", "-o=json", "-f=-"], Some(&server().to_string()))
}

/// What was answered.
#[derive(Debug, Default)]
pub struct Answers {
    pub asked: usize,
    pub refused: usize,
    /// From the first refusal to the last one.
    pub refused_for: Duration,
    /// What the last refusal said.
    pub reason: String,
}

impl fmt::Display for Answers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.refused, self.asked)
    }
}

/// Asks until it is told to stop.
pub struct Reviews {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<Answers>>,
    /// `kubectl proxy`: a `kubectl` for each question would keep a busy machine busy, and ask seldom.
    _proxy: Process,
}

impl Reviews {
    /// Begins, in this namespace.
    pub fn begin(cluster: &Cluster, namespace: &str) -> Result<Self> {
        let (program, user) = (cluster.parts.kubernetes("kubectl"), cluster.kubectl().kubeconfig.display());
        let arguments = ["proxy".to_owned(), format!("--port={}", PROXY.1), format!("--kubeconfig={user}")];
        let proxy = Process::start("kubectl-proxy", &program, &arguments, &[], Path::new(LOGS))?;
        wait_until("kubectl proxy", PATIENCE, || Ok(pod_client::get(PROXY, "/readyz", PATIENCE).ok()))?;
        let stop = Arc::new(AtomicBool::new(false));
        let (told, path) = (Arc::clone(&stop), format!("/api/v1/namespaces/{namespace}/pods?dryRun=All"));
        Ok(Self { stop, thread: thread::spawn(move || watch(&told, &path)), _proxy: proxy })
    }

    /// Ends, and tells what was answered.
    pub fn answers(self) -> Result<Answers> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow!("whoever asked panicked"))?.context("asking for reviews")
    }
}

fn watch(stop: &AtomicBool, path: &str) -> Result<Answers> {
    let (mut answers, mut first) = (Answers::default(), None);
    while !stop.load(Ordering::Relaxed) {
        answers.asked += 1;
        let answer = pod_client::post(PROXY, path, &server(), PATIENCE)?;
        if answer.status != 201 {
            answers.refused += 1;
            answers.refused_for = first.get_or_insert_with(Instant::now).elapsed();
            answers.reason = String::from_utf8_lossy(&answer.body).into_owned();
        }
        thread::sleep(PAUSE);
    }
    Ok(answers)
}
