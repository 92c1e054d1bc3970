//! Replaces the webhook replica as a rolling update does, and measures the new process.

use std::path::Path;
use std::sync::Arc;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::object::INSTALLATION;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use test_support::kubernetes::api::{ApiClient, ApiRequest};
use test_support::memory;
use test_support::wait::wait_until;

use super::first_pod::{self, FirstPod};
use super::populate::Population;
use super::resync::{AuditTail, Resync};
use super::traffic::{self, Traffic};
use super::usage;
use crate::dedicated_cluster::DedicatedCluster;
use crate::replica::Replica;

/// The `terminationGracePeriodSeconds` of the webhook's Deployment.
const GRACE_PERIOD: Duration = Duration::from_secs(110);

const LEASE_TIMEOUT: Duration = Duration::from_secs(60);
const RESYNC_TIMEOUT: Duration = Duration::from_secs(900);

/// The pause between two new namespaces. It keeps their reconciles a small part of the controller's work.
const NEW_NAMESPACE_PAUSE: Duration = Duration::from_secs(1);

/// Covers the time from the start of the new replica until the old one has exited, and each outage is reported.
pub struct Measurements {
    pub uptime: Duration,
    pub peak_resident_kib: u32,
    pub peak_open_files: usize,
    pub log: String,
    pub traffic: Traffic,
    pub resync: Resync,
    pub first_pods: Vec<FirstPod>,
}

struct Handover {
    resync: Resync,
    first_pods: Vec<FirstPod>,
}

/// Starts a new replica, and terminates the old one once the new one is ready. Returns the new replica.
pub fn measure(
    cluster: &DedicatedCluster,
    program: &Path,
    old: Replica,
    population: Population,
) -> Result<(Replica, Measurements)> {
    thread::scope(|scope| {
        // The background threads stop when this value is dropped, which also happens on an early return.
        let running = Arc::new(());
        let weak = Arc::downgrade(&running);
        let keep_going = move || weak.strong_count() > 0;
        let traffic = scope.spawn({
            let keep_going = keep_going.clone();
            move || traffic::send(&cluster.api, population, keep_going)
        });
        let started = Instant::now();
        let mut new = cluster.start_replica("new-replica", program, &[])?;
        let pid = new.process.id();
        let open_files = scope.spawn(move || usage::peak_open_files(pid, keep_going));
        cluster.add_when_ready(&mut new)?;
        let Handover { resync, first_pods } = hand_over(cluster, old, &mut new, population)?;
        // No pod runs here, so each cluster has a series, and later an Event.
        wait_until("a series and an Event for each cluster", RESYNC_TIMEOUT, || {
            thread::sleep(NEW_NAMESPACE_PAUSE);
            let series = new.count_series("dkron_ha_cluster_without_servers")?;
            let events = new.log()?.matches("NoServerRunning").count();
            Ok((series.min(events) >= population.namespaces).then_some(()))
        })?;
        drop(running);
        let measurements = Measurements {
            uptime: started.elapsed(),
            peak_resident_kib: memory::peak_resident_kib(pid)?,
            peak_open_files: join(open_files)?,
            log: new.log()?,
            traffic: join(traffic),
            resync,
            first_pods,
        };
        Ok((new, measurements))
    })
}

/// Terminates the old replica, and keeps creating namespaces until the new controller has read all the existing ones.
fn hand_over(cluster: &DedicatedCluster, old: Replica, new: &mut Replica, population: Population) -> Result<Handover> {
    let api = &cluster.api;
    let mut audit = AuditTail::from_end(cluster.control_plane.audit())?;
    let (old_pid, new_pid) = (old.process.id(), new.process.id());
    wait_for_lease(api, "the old replica to hold the Lease", |lease| is_held_by(lease, old_pid))?;
    thread::scope(|scope| {
        let old_exit = scope.spawn(move || old.process.terminate(GRACE_PERIOD));
        wait_for_lease(api, "the old replica to release the Lease", |lease| !is_held_by(lease, old_pid))?;
        // No controller is watching now, so the new one finds this namespace in its initial list, among all the others.
        let unwatched = scope.spawn(|| first_pod::measure(api, 0, "when the old replica released the Lease"));
        let lease = wait_for_lease(api, "the new replica to acquire the Lease", |lease| is_held_by(lease, new_pid))?;
        let mut resync = Resync::new(lease.acquire_time.context("the Lease has no acquireTime")?.0, population.names());
        let mut first_pods = vec![first_pod::measure(api, 1, "when the new replica acquired the Lease")?];
        wait_until("the new controller to read every namespace", RESYNC_TIMEOUT, || {
            new.process.check()?;
            thread::sleep(NEW_NAMESPACE_PAUSE);
            resync.update(&mut audit)?;
            if resync.is_complete() {
                return Ok(Some(()));
            }
            first_pods.push(first_pod::measure(api, first_pods.len() + 1, "during the resync")?);
            Ok(None)
        })?;
        first_pods.insert(0, join(unwatched)?);
        let status = join(old_exit)?;
        ensure!(status.success(), "the old replica exited with {status} after SIGTERM");
        Ok(Handover { resync, first_pods })
    })
}

fn wait_for_lease(api: &ApiClient, what: &str, condition: impl Fn(&LeaseSpec) -> bool) -> Result<LeaseSpec> {
    let path = format!("/apis/coordination.k8s.io/v1/namespaces/{INSTALLATION}/leases/{INSTALLATION}");
    let request = ApiRequest::get(path);
    wait_until(what, LEASE_TIMEOUT, || {
        let lease: Lease = serde_json::from_value(api.call(&request)?.body).context("reading the Lease")?;
        Ok(lease.spec.filter(&condition))
    })
}

/// A replica's identity is its host name and its process ID.
fn is_held_by(lease: &LeaseSpec, pid: u32) -> bool {
    lease.holder_identity.as_ref().is_some_and(|holder| holder.ends_with(&format!("-{pid}")))
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
