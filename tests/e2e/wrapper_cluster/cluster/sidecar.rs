//! Simulates the sidecars, which pass the state of the StatefulSet and its pods to the wrappers in the file
//! `desired.json`. Writes that file for every wrapper, once a second and after every change.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result};
use dkron_ha::common::protocol::desired::{DesiredPod, DesiredState};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

/// How often each pod's `desired.json` is rewritten while nothing changes.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The contents of `desired.json`: the state of the StatefulSet and its pods, and the time at which it was written.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct FileContents<'a> {
    #[serde(flatten)]
    desired: &'a DesiredState,
    written: WriteTime<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct WriteTime<'a> {
    boot: &'a str,
    monotonic_ms: u64,
}

struct State {
    desired: DesiredState,
    readers: Vec<Reader>,
    hides_addresses: bool,
}

/// A pod for which the simulated sidecar writes a `desired.json`, from which the pod's wrapper reads the StatefulSet's
/// state.
struct Reader {
    pod: String,
    path: PathBuf,
    /// The pod's termination grace period. It is `None` until the pod is being deleted.
    grace_seconds: Option<u64>,
}

/// Holds the StatefulSet's desired state, and owns the thread that writes it to every pod.
pub struct FakeSidecar {
    state: Arc<Mutex<State>>,
    wake: Option<Sender<()>>,
    stopped: Arc<AtomicBool>,
    writer: Option<JoinHandle<()>>,
}

impl FakeSidecar {
    /// Starts the thread that writes each pod's `desired.json`, for a StatefulSet with this `spec.replicas`.
    pub fn start(set_uid: &str, replicas: u32, ordered_ready: bool) -> Result<Self> {
        let desired = DesiredState {
            replicas,
            ordinals_start: 0,
            set_uid: set_uid.into(),
            set_deleting: false,
            ordered_ready,
            backup_off: false,
            grace_seconds: None,
            pods: Vec::new(),
        };
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").context("reading the boot ID")?;
        let state = Arc::new(Mutex::new(State { desired, readers: Vec::new(), hides_addresses: false }));
        let stopped = Arc::new(AtomicBool::new(false));
        let (wake, wakeups) = mpsc::channel();
        let writer_state = Arc::clone(&state);
        let writer_stopped = Arc::clone(&stopped);
        let writer = thread::spawn(move || write_loop(&writer_state, &writer_stopped, boot.trim(), &wakeups));
        Ok(Self { state, wake: Some(wake), stopped, writer: Some(writer) })
    }

    /// Simulates the loss of all sidecars. The pods' `desired.json` files remain, but are no longer updated.
    pub fn stop_writing(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Changes the StatefulSet's replica count that is reported to the wrappers.
    pub fn set_replicas(&self, replicas: u32) {
        self.update(|state| state.desired.replicas = replicas);
    }

    pub fn hide_addresses(&self, is_hidden: bool) {
        self.update(|state| state.hides_addresses = is_hidden);
    }

    /// Adds a pod, and starts writing `desired.json` to its shared volume.
    pub fn add_pod(&self, pod: DesiredPod, shared_dir: &Path) {
        self.update(|state| {
            let path = shared_dir.join("desired.json");
            state.readers.push(Reader { pod: pod.name.to_string(), path, grace_seconds: None });
            state.desired.pods.push(pod);
            state.desired.pods.sort_by(|left, right| left.name.cmp(&right.name));
        });
    }

    pub fn mark_deleting(&self, pod: &str, grace: Duration) {
        self.update(|state| {
            state.pods_named(pod).for_each(|pod| pod.deleting = true);
            let readers = state.readers.iter_mut().filter(|reader| reader.pod == pod);
            readers.for_each(|reader| reader.grace_seconds = Some(grace.as_secs()));
        });
    }

    /// Records that the pod's dkron has reported a leader.
    pub fn mark_formed(&self, pod: &str) {
        self.update(|state| state.pods_named(pod).for_each(|pod| pod.formed = true));
    }

    pub fn remove_pod(&self, pod: &str) {
        self.update(|state| {
            state.desired.pods.retain(|entry| &*entry.name != pod);
            state.readers.retain(|reader| reader.pod != pod);
        });
    }

    fn update(&self, update: impl FnOnce(&mut State)) {
        update(&mut lock(&self.state));
        if let Some(wake) = &self.wake {
            let _ = wake.send(());
        }
    }
}

impl Drop for FakeSidecar {
    fn drop(&mut self) {
        self.wake = None;
        if let Some(writer) = self.writer.take() {
            let _ = writer.join();
        }
    }
}

impl State {
    fn pods_named<'a>(&'a mut self, pod: &'a str) -> impl Iterator<Item = &'a mut DesiredPod> {
        self.desired.pods.iter_mut().filter(move |entry| &*entry.name == pod)
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn write_loop(state: &Mutex<State>, stopped: &AtomicBool, boot: &str, wakeups: &Receiver<()>) {
    loop {
        if !stopped.load(Ordering::Relaxed) {
            let state = lock(state);
            for reader in &state.readers {
                let mut desired = DesiredState { grace_seconds: reader.grace_seconds, ..state.desired.clone() };
                desired.pods.iter_mut().for_each(|pod| pod.ip = pod.ip.filter(|_| !state.hides_addresses));
                // Ignore errors, because the pod's shared directory may have been removed together with the pod.
                let _ = write_file(&desired, &reader.path, boot);
            }
        }
        match wakeups.recv_timeout(WRITE_INTERVAL) {
            Ok(()) | Err(mpsc::RecvTimeoutError::Timeout) => {}
            Err(mpsc::RecvTimeoutError::Disconnected) => return,
        }
    }
}

fn write_file(desired: &DesiredState, path: &Path, boot: &str) -> Result<()> {
    let now = clock_gettime(ClockId::Monotonic);
    let monotonic_ms = u64::try_from(now.tv_sec)? * 1000 + u64::try_from(now.tv_nsec)? / 1_000_000;
    let file = FileContents { desired, written: WriteTime { boot, monotonic_ms } };
    let temporary = path.with_extension("new");
    fs::write(&temporary, serde_json::to_vec(&file)?)?;
    Ok(fs::rename(temporary, path)?)
}
