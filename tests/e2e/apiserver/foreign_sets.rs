//! A benchmark: what StatefulSets that are not dkron's cost the webhook, while their status keeps changing.
//!
//! Half of them are in the opted-in namespace of a dkron cluster, where the controller has to read them too.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use test_support::kubernetes::api::{ApiClient, ApiRequest};
use test_support::memory::peak_resident_kib;
use test_support::report::Row;
use test_support::scenario::{Level, Need, Scenario};

use crate::dedicated_cluster::DedicatedCluster;
use crate::inspect::is_injected_pod;
use crate::many_namespaces::objects;
use crate::program;
use crate::report::RowExt as _;

pub const SCENARIO: Scenario<fn(&Path) -> Result<()>> = Scenario::<fn(&Path) -> _>::new(
    Level::Nightly,
    Need::Alone,
    "foreign_sets::cost_little_cpu_and_no_admission_time",
    run,
)
.timed();

const COUNTS: [usize; 3] = [0, 500, 5000];
const CHANGE_INTERVAL: Duration = Duration::from_millis(20);
const ADMISSION_INTERVAL: Duration = Duration::from_millis(200);

/// This includes one periodic reconcile.
const PERIOD: Duration = Duration::from_secs(130);

const MAX_MILLICORES: f64 = 50.0;
const NAMESPACES: [&str; 2] = ["billing", "default"];

struct Cost {
    millicores: f64,
    /// The median, which includes the API server's own work.
    admission: Duration,
    peak_kib: u32,
}

fn run(assets_dir: &Path) -> Result<()> {
    let cluster = DedicatedCluster::start(assets_dir, "foreign-sets", 24)?;
    let binary = env::var_os("DKRON_HA_PROGRAM").map_or_else(|| program::path().to_owned(), PathBuf::from);
    let unpacked = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let mut replica = cluster.start_replica("replica", &program::unpack(&binary, unpacked.path())?, &[])?;
    cluster.add_when_ready(&mut replica)?;
    let account = ApiRequest::apply(
        "/api/v1/namespaces/billing/serviceaccounts/default",
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}),
    );
    for request in [objects::create_namespace("billing"), account, objects::create_stateful_set("billing")] {
        send(&cluster.api, &[request])?;
    }
    let mut row = Row::new("foreign StatefulSets, 50 changes a second", "under 50 millicores; admission is no slower");
    let (mut existing, mut alone) = (0, None);
    for count in COUNTS {
        send(&cluster.api, &(existing..count).map(create_foreign_set).collect::<Vec<_>>())?;
        existing = count;
        let Cost { millicores, admission, peak_kib } = measure(&cluster.api, replica.process.id(), count)?;
        let alone = *alone.get_or_insert(admission);
        row = row
            .measure(&format!("with {count}"), format!("{millicores:.0} millicores, {admission:.1?}, {peak_kib} KiB"))
            .check_if_release_binary(millicores < MAX_MILLICORES, &format!("too much CPU with {count}"))
            .check_if_release_binary(admission < alone.mul_f64(1.25), &format!("admission is slower with {count}"));
    }
    row.finish()
}

fn send(api: &ApiClient, requests: &[ApiRequest]) -> Result<()> {
    let failure = api.send(requests)?.into_iter().find(|response| !response.is_success());
    ensure!(failure.is_none(), "{failure:?}");
    Ok(())
}

fn collection(index: usize) -> String {
    format!("/apis/apps/v1/namespaces/{}/statefulsets", NAMESPACES[index % NAMESPACES.len()])
}

/// It is about as large as one from the chart of a database.
fn create_foreign_set(index: usize) -> ApiRequest {
    let variable = |number| json!({"name": format!("SETTING_{number}"), "value": "a value of a usual length"});
    let container = |name| {
        let probe = json!({"exec": {"command": ["sh", "-c", "exec pg_isready -U postgres -h 127.0.0.1 -p 5432"]}});
        let env: Vec<_> = (0..20).map(variable).collect();
        json!({"name": name, "image": "postgres:17", "env": env, "livenessProbe": probe, "readinessProbe": probe})
    };
    let labels = json!({"app": format!("db-{index}")});
    let template =
        json!({"metadata": {"labels": labels}, "spec": {"containers": [container("db"), container("metrics")]}});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    ApiRequest::post(collection(index), json!({"metadata": {"name": format!("db-{index}")}, "spec": spec}))
}

fn measure(api: &ApiClient, pid: u32, count: usize) -> Result<Cost> {
    let (started, cpu_before, is_done) = (Instant::now(), cpu_time(pid)?, AtomicBool::new(false));
    let mut times = thread::scope(|scope| {
        let changes = scope.spawn(|| change_statuses(api, count, &is_done));
        let times = time_admissions(api, started + PERIOD);
        is_done.store(true, Ordering::Relaxed);
        changes.join().expect("no panic").and(times)
    })?;
    times.sort();
    let millicores = 1000.0 * cpu_time(pid)?.saturating_sub(cpu_before).div_duration_f64(started.elapsed());
    Ok(Cost { millicores, admission: times[times.len() / 2], peak_kib: peak_resident_kib(pid)? })
}

/// Without foreign StatefulSets it changes a ConfigMap instead, so that the API server is about as busy.
fn change_statuses(api: &ApiClient, count: usize, is_done: &AtomicBool) -> Result<()> {
    let mut due = Instant::now();
    for step in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let request = match usize::checked_rem(step, count) {
            Some(index) => ApiRequest::merge_patch(
                format!("{}/db-{index}/status", collection(index)),
                json!({"status": {"replicas": step}}),
            ),
            None => ApiRequest::apply(
                "/api/v1/namespaces/default/configmaps/load",
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "load"}, "data": {"step": step.to_string()}}),
            ),
        };
        send(api, &[request])?;
        due += CHANGE_INTERVAL;
        thread::sleep(due.saturating_duration_since(Instant::now()));
    }
    Ok(())
}

fn time_admissions(api: &ApiClient, until: Instant) -> Result<Vec<Duration>> {
    let mut times = Vec::new();
    while Instant::now() < until {
        let started = Instant::now();
        let response = api.call(&objects::dry_run_pod("billing"))?;
        times.push(started.elapsed());
        ensure!(is_injected_pod(&response.body), "the pod is not injected: {response:?}");
        thread::sleep(ADMISSION_INTERVAL);
    }
    Ok(times)
}

/// The time of all threads of a process.
fn cpu_time(pid: u32) -> Result<Duration> {
    const TICK: Duration = Duration::from_millis(10);
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, after_name) = stat.rsplit_once(')').context("the process has no name")?;
    let user_and_system = after_name.split_whitespace().skip(11).take(2);
    Ok(TICK * user_and_system.map(str::parse::<u32>).sum::<Result<u32, _>>()?)
}
