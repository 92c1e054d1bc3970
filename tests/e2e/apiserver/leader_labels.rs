//! Watches the `dkron-ha.io/leader` label, which marks the Raft leader, on a namespace's pods, and records the time of
//! every change.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdout};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use dkron_ha::common::names::label;
use serde_json::Value;
use test_support::interrupt;
use test_support::kubernetes::kubectl::Kubectl;

/// How often `LeaderLabels::wait_until` checks the recorded leader labels. The interval is much shorter than any
/// duration that the scenarios measure.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The value of each pod's leader label, by pod name. It is `None` for a pod without the label.
pub type LabelsByPod = BTreeMap<String, Option<bool>>;

/// The leader labels of all pods after one watch event.
struct Observation {
    time: Instant,
    labels: LabelsByPod,
}

/// A watch on the leader labels, which runs until it is dropped.
pub struct LeaderLabels {
    kubectl: Child,
    history: Arc<Mutex<Vec<Observation>>>,
}

impl LeaderLabels {
    /// Starts watching the pods that match the label selector.
    pub fn watch(kubectl: &Kubectl, namespace: &str, selector: &str) -> Result<Self> {
        let path = format!("/api/v1/namespaces/{namespace}/pods?watch=true&labelSelector={selector}");
        let mut child = kubectl.stream(&["get", "--raw", &path])?;
        let stdout = child.stdout.take().context("the output of kubectl is not piped")?;
        let history = Arc::<Mutex<_>>::default();
        let thread_history = Arc::clone(&history);
        thread::spawn(move || record_events(stdout, &thread_history));
        Ok(Self { kubectl: child, history })
    }

    /// Each pod's leader label as of the latest watch event.
    pub fn current(&self) -> LabelsByPod {
        self.lock_history().last().map(|latest| latest.labels.clone()).unwrap_or_default()
    }

    /// Waits until the pods' latest leader labels satisfy `condition`. Returns the time of the watch event that
    /// reported them.
    pub fn wait_until(&self, timeout: Duration, condition: impl Fn(&LabelsByPod) -> bool) -> Result<Instant> {
        let started = Instant::now();
        loop {
            if let Some(latest) = self.lock_history().last()
                && condition(&latest.labels)
            {
                return Ok(latest.time);
            }
            interrupt::check()?;
            if started.elapsed() > timeout {
                bail!("timed out after {timeout:?} waiting for the leader labels; they are {:?}", self.current());
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn lock_history(&self) -> MutexGuard<'_, Vec<Observation>> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for LeaderLabels {
    fn drop(&mut self) {
        // Ignore errors, which mean that kubectl has already exited.
        let _ = self.kubectl.kill();
        let _ = self.kubectl.wait();
    }
}

/// Reads watch events until kubectl exits, and appends an observation to `history` for each.
fn record_events(stdout: ChildStdout, history: &Mutex<Vec<Observation>>) {
    let mut labels = LabelsByPod::new();
    for line in BufReader::new(stdout).lines().map_while(Result::ok) {
        let time = Instant::now();
        let Ok(event) = serde_json::from_str::<Value>(&line) else { continue };
        let metadata = &event["object"]["metadata"];
        let Some(name) = metadata["name"].as_str() else { continue };
        if event["type"] == "DELETED" {
            labels.remove(name);
        } else {
            labels.insert(name.to_owned(), metadata["labels"][label::LEADER].as_str().map(|value| value == "true"));
        }
        history.lock().unwrap_or_else(PoisonError::into_inner).push(Observation { time, labels: labels.clone() });
    }
}
