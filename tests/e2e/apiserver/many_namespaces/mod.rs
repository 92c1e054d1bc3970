//! A benchmark: a rolling restart of the webhook in a cluster with many opted-in namespaces.
//!
//! Each namespace has one injected StatefulSet. The Service range is too small, so between one and two thirds of the
//! namespaces cannot get all their Services, and the controller keeps retrying them.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `objects` | the requests that create a namespace, its StatefulSet and its pods |
//! | `populate` | fills the cluster, and waits for the controller |
//! | `restart` | replaces the webhook replica while the following modules measure |
//! | `traffic` | a steady stream of admission requests |
//! | `first_pod` | the time until the first pod of a new namespace is admitted, and has its token |
//! | `resync` | the progress of the new controller's first pass |
//! | `usage` | the peak number of open files |

mod first_pod;
pub mod objects;
mod populate;
mod restart;
mod resync;
mod traffic;
mod usage;

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use libtest_mimic::{Failed, Trial};
use test_support::kubernetes::stopwatch::Stopwatch;
use test_support::report::{Row, Times};
use test_support::scenario::{Level, Need, Scenario};

use self::populate::Population;
use self::restart::Measurements;
use crate::dedicated_cluster::DedicatedCluster;
use crate::program;
use crate::report::RowExt as _;

pub const SCENARIO: Scenario<fn(&Path) -> Result<()>> = Scenario::<fn(&Path) -> _>::new(
    Level::Nightly,
    Need::Alone,
    "many_namespaces::webhook_restart_stays_within_its_limits",
    run,
)
.timed();

const NAMESPACES: usize = 2000;

const MAX_RESIDENT_KIB: u32 = 64 * 1024;
const MAX_OPEN_FILES: usize = 100;
const MAX_FIRST_POD_DELAY: Duration = Duration::from_secs(5);

/// A benchmark, which is ignored without a release build.
pub fn trial(scenario: Scenario<fn(&Path) -> Result<()>>, assets_dir: PathBuf) -> Trial {
    Trial::test(scenario.name, move || {
        scenario.run(|body| body(&assets_dir)).map_err(|error| Failed::from(format!("{error:#}")))
    })
    .with_ignored_flag(env::var_os("DKRON_HA_PROGRAM").is_none())
}

fn run(assets_dir: &Path) -> Result<()> {
    let population = Population { namespaces: NAMESPACES, pods_per_set: objects::REPLICAS };
    let mut stopwatch = Stopwatch::start();
    let mut finish_stage = |stage| {
        stopwatch.lap(stage);
        println!("{stopwatch}");
    };
    let cluster = DedicatedCluster::start(assets_dir, "many-namespaces", population.service_prefix_length())?;
    println!("logs in {}", cluster.logs.display());
    let binary = env::var_os("DKRON_HA_PROGRAM").map_or_else(|| program::path().to_owned(), PathBuf::from);
    let unpacked = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let program = program::unpack(&binary, unpacked.path()).with_context(|| format!("copying {}", binary.display()))?;
    finish_stage("control plane");

    population.create(&cluster, &program)?;
    finish_stage("objects");
    let mut old_replica = cluster.start_replica("old-replica", &program, &[])?;
    cluster.add_when_ready(&mut old_replica)?;
    population.wait_until_reconciled(&cluster, &mut old_replica)?;
    let failing = population.count_failing(&cluster.api)?;
    finish_stage("first reconciles");

    let (new_replica, measurements) = restart::measure(&cluster, &program, old_replica, population)?;
    finish_stage("restart");
    let row = Row::new("webhook restart", "at most 64 MiB and 100 open files; no failed request; first pod within 5 s")
        .measure("namespaces", population.namespaces)
        .measure("pods in each", population.pods_per_set)
        .measure("namespaces with a failing Service", failing);
    let row = judge_first_pods(judge_replica(row, &measurements), &measurements);
    // Print the figures now, because `dkron-ha check` can take minutes.
    println!("{}", row.measurements.join("\n"));

    let check = run_check(&cluster, &program)?;
    drop(new_replica);
    finish_stage("check");
    let CheckRun { lines, duration, status } = check;
    row.measure("`dkron-ha check`", format!("{lines} lines in {:.1} s ({status})", duration.as_secs_f64())).finish()
}

fn judge_replica(row: Row, measurements: &Measurements) -> Row {
    let Measurements { peak_resident_kib, peak_open_files, traffic, log, .. } = measurements;
    let first_failure = traffic.failures.first().map_or("", String::as_str);
    row.measure("peak resident memory", format!("{:.1} MiB", f64::from(*peak_resident_kib) / 1024.0))
        .check_if_release_binary(*peak_resident_kib <= MAX_RESIDENT_KIB, "the new replica used more than 64 MiB")
        .measure("peak open files", peak_open_files)
        .check(*peak_open_files <= MAX_OPEN_FILES, "the new replica had more than 100 open files")
        .measure("failed admission requests", format!("{} of {}", traffic.failures.len(), traffic.sent))
        .check(traffic.failures.is_empty(), &format!("admission requests failed, the first with: {first_failure}"))
        .measure("slowest admission request", format!("{:.2} s", traffic.slowest.as_secs_f64()))
        .measure("full resync", format!("{:.1} s", measurements.resync.duration().as_secs_f64()))
        .measure("lost Leases", log.matches("lost the Lease").count())
        .measure("log lines", format!("{} in {:.0} s", log.lines().count(), measurements.uptime.as_secs_f64()))
        .check(log.contains("range is full"), "the new replica did not log that the Service range is full")
}

fn judge_first_pods(mut row: Row, measurements: &Measurements) -> Row {
    let Measurements { first_pods, resync, .. } = measurements;
    let mut delays = Times::default();
    let mut during_resync = 0;
    for pod in first_pods {
        let waiting = resync.namespaces_waiting_at(pod.admitted_at);
        println!("{pod}; {waiting} namespaces were still waiting for the resync");
        delays.push(pod.delay);
        during_resync += usize::from(waiting > 0);
    }
    row = row
        .measure("first pod of a new namespace", &delays)
        .measure("first pods admitted before the resync ended", format!("{during_resync} of {}", first_pods.len()))
        .check(during_resync > 0, "no new namespace got its first pod before the resync ended")
        .measure("retries for first pods", first_pods.iter().map(|pod| pod.rejections.len()).sum::<usize>());
    row.at_most(delays.longest(), MAX_FIRST_POD_DELAY, "admitting the first pod of a new namespace")
}

struct CheckRun {
    lines: usize,
    duration: Duration,
    status: ExitStatus,
}

/// Runs `dkron-ha check`, and saves its output with the logs. Some checks fail, because no pod runs in this cluster.
fn run_check(cluster: &DedicatedCluster, program: &Path) -> Result<CheckRun> {
    let started = Instant::now();
    let mut command = cluster.control_plane.kubectl().with_environment(program);
    let output = command.arg("check").output().context("running dkron-ha check")?;
    let duration = started.elapsed();
    let has_report = matches!(output.status.code(), Some(0 | 1 | 3)) && !output.stdout.is_empty();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(has_report, "dkron-ha check gave no report ({}): {text}", output.status);
    fs::write(cluster.logs.join("check.log"), &text).context("saving the output of dkron-ha check")?;
    Ok(CheckRun { lines: text.lines().count(), duration, status: output.status })
}
