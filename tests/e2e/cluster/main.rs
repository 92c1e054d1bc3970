//! The cluster suite: runs scenarios on a real Kubernetes cluster, which it starts in private Linux namespaces.
//!
//! The cluster consists of etcd, kube-apiserver, kube-controller-manager, kube-scheduler and `CoreDNS`, and of nodes
//! with a kubelet, containerd, runc, CNI plugins and kube-proxy. It starts with one node, and scenarios add more.
//! dkron-ha is installed from its image, and dkron runs in pods.
//!
//! Run the suite with `tests/e2e/cluster/run`, which builds everything that it needs.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a test program prints its report")]

mod admission_probe;
mod assets;
mod cert_manager;
mod cluster;
mod control_plane;
mod diagnostics;
mod images;
mod json;
mod leader_watcher;
mod ledger;
mod network;
mod node;
mod policy_enforcer;
mod processes;
mod progress;
mod prometheus;
mod report;
mod scenarios;
mod servers;
mod shell;
mod slow_link;
mod snapshot;
mod suite;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result};
use libtest_mimic::{Arguments, Completion, Failed, Trial};
use test_support::scenario::{Need, Run};
use test_support::shard::Shard;
use test_support::{interrupt, kill_with_parent, namespaces};

use crate::assets::Assets;
use crate::node::cgroup::{self, Cgroup};
use crate::scenarios::Scenario;
use crate::suite::Suite;

/// With this flag the program runs no scenario, and keeps the cluster running until it is interrupted.
const UP_FLAG: &str = "--up";

/// With more scenarios at once, dkron leaders starve on a machine with two cores.
const SHARED_THREADS: usize = 7;

fn main() -> ExitCode {
    if let Some(exit_code) = kill_with_parent::exec_if_launcher() {
        return exit_code;
    }
    let keep_running = std::env::args().nth(1).is_some_and(|argument| argument == UP_FLAG);
    let arguments = if keep_running { Arguments::default() } else { Arguments::from_args() };
    let result = if namespaces::is_inside() { run_inner(keep_running, &arguments) } else { run_outer(&arguments) };
    result.unwrap_or_else(|error| {
        eprintln!("{error:#}");
        ExitCode::FAILURE
    })
}

/// The main function of the process that stays outside the suite's Linux namespaces. It checks the prerequisites, and
/// runs a copy of this program in new namespaces.
fn run_outer(arguments: &Arguments) -> Result<ExitCode> {
    let run = Run::from_environment()?;
    if arguments.list {
        return Ok(ignore_all_scenarios(run, arguments));
    }
    Assets::from_environment()?.check_prerequisites()?;
    enter_namespaces()
}

/// Runs a copy of this program in new Linux namespaces, and then removes what outlives those namespaces: the PID file
/// and the cgroups.
fn enter_namespaces() -> Result<ExitCode> {
    let run_cgroup = Cgroup::create_for_run()?;
    // The options `--kubectl` and `--down` of `tests/e2e/cluster/run` read this file to find the cluster.
    let pid_file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{}.pid", control_plane::cluster_name()));
    fs::write(&pid_file, std::process::id().to_string()).context("writing the PID file")?;
    let result = namespaces::enter(&[(cgroup::RUN_CGROUP_ENV_VAR, &run_cgroup.name)]);
    fs::remove_file(pid_file).context("removing the PID file")?;
    result
}

/// Passes every scenario to the test harness as ignored, so that its name is still listed.
fn ignore_all_scenarios(run: Run, arguments: &Arguments) -> ExitCode {
    let ignored_trial = |scenario: &Scenario| {
        Trial::test(scenario.name, || Err("this machine cannot run the cluster suite".into())).with_ignored_flag(true)
    };
    let scenarios = scenarios::ALL.iter().filter(|scenario| run.includes(scenario));
    libtest_mimic::run(arguments, scenarios.map(ignored_trial).collect()).exit_code()
}

/// The main function of the copy of this program that runs inside the suite's Linux namespaces. It starts the
/// Kubernetes cluster, and runs the scenarios on it.
fn run_inner(keep_running: bool, arguments: &Arguments) -> Result<ExitCode> {
    interrupt::install()?;
    let assets = Assets::from_environment()?;
    let suite = Arc::new(Suite::start(&assets).context("starting the cluster")?);
    if keep_running {
        println!(
            "The cluster is up. Use it with `tests/e2e/cluster/run --kubectl ARGUMENT...`, and stop it with Ctrl-C or \
             `tests/e2e/cluster/run --down`."
        );
        while interrupt::check().is_ok() {
            thread::sleep(Duration::from_millis(200));
        }
        return Ok(ExitCode::SUCCESS);
    }
    let skips = unavailable_scenarios(&assets);
    let (run, shard) = (Run::from_environment()?, Shard::from_environment()?);
    let run_batch = |scenarios, need| {
        let trial = |scenario: Scenario| {
            let name = scenario.name;
            let suite = Arc::clone(&suite);
            let skip_reason = skips.iter().find(|skip| name.starts_with(skip.name_prefix)).map(|skip| skip.reason);
            Trial::ignorable_test(name, move || match skip_reason {
                Some(reason) => Ok(Completion::ignored_with(format!("SKIPPED: {reason}"))),
                None => suite.run(scenario).map_err(|error| Failed::from(format!("{error:#}"))),
            })
        };
        // With one thread, the scenarios run on the main thread. Those that start nodes need this: a child process is
        // killed when the thread that started it exits, so a node started from a worker thread would die with it.
        let threads = if need == Need::Shared { arguments.test_threads.unwrap_or(SHARED_THREADS) } else { 1 };
        let arguments = Arguments { test_threads: Some(threads), ..arguments.clone() };
        libtest_mimic::run(&arguments, shard.select(run.batch(scenarios, need)).map(trial).collect())
    };
    if std::env::var_os(scenarios::RECORD_VARIABLE).is_some() {
        return Ok(run_batch(scenarios::RECORDING, Need::Alone).exit_code());
    }
    let conclusions: Vec<_> = Need::from_environment()?.iter().map(|&need| run_batch(scenarios::ALL, need)).collect();
    suite.print_summary();
    let failed = conclusions.into_iter().find(libtest_mimic::Conclusion::has_failed);
    Ok(failed.map_or(ExitCode::SUCCESS, |conclusion| conclusion.exit_code()))
}

/// Scenarios that cannot run on this machine because an optional program or image is missing.
struct Skip {
    name_prefix: &'static str,
    reason: &'static str,
}

fn unavailable_scenarios(assets: &Assets) -> Vec<Skip> {
    let policies = ["policies::", "production::survives"]
        .map(|name_prefix| policy_enforcer::skip_reason(assets).map(|reason| Skip { name_prefix, reason }));
    let certificates = cert_manager::skip_reason(assets).map(|reason| Skip { name_prefix: "certificates::", reason });
    let alerts = [
        "on_call::alerts",
        "layers::",
        "findings::faults::",
        "job_recovery::repair::alert_to_end",
        "job_recovery::audit::stalls::long_run_outlasts",
        "job_recovery::audit::stalls::overdue_job",
    ]
    .map(|name_prefix| {
        prometheus::program().is_none().then_some(Skip {
            name_prefix,
            reason: "`.ci/run --release --install cluster` has not installed Prometheus",
        })
    });
    let real_dkron_only = [
        "adoption::opts_out_with_kubernetes_discovery",
        "agent_discovery::official_chart",
        "agent_discovery::query_without_rights",
        "findings::faults::full_volumes",
        "findings::jobs::mistakes",
        "findings::jobs::out_of_memory",
        "findings::jobs::stuck",
        "findings::pods::",
        "idle::cpu",
        "job_recovery::audit::killed_",
        "job_recovery::audit::late_results",
        "job_recovery::audit::saved_during_an_election",
        "job_recovery::audit::skip_during_a_notification",
        "job_recovery::audit::stalls::plain_agent_is_drained",
        "job_recovery::audit::stalls::plugin_killed",
        "job_recovery::audit::undelivered_catch_up",
        "job_recovery::benchmark",
        "job_recovery::overlooked_runs::cut_off",
        "jobs::survives_a_slow_log_replay",
        "neighbours::copy_of_production",
        "rest_of_the_pod::",
        "sizing::",
    ]
    .into_iter()
    .filter(|_| !assets.is_real_dkron)
    .map(|name_prefix| Skip { name_prefix, reason: "DKRON_BIN does not name real dkron" });
    let previous_release = assets.previous_release_image.is_none().then_some(Skip {
        name_prefix: "upgrade::from_the_previous_release",
        reason: "DKRON_HA_PREVIOUS_IMAGE_TAR is not set",
    });
    let flux = (!assets.tool("flux-apply").is_file())
        .then_some(Skip { name_prefix: "production::applied_by_flux", reason: "flux-apply was not built" });
    let terraform = (scenarios::terraform::installation().is_none()).then_some(Skip {
        name_prefix: "terraform::",
        reason: "`.ci/run --nightly --install cluster` has not installed OpenTofu",
    });
    let older_dkron = (assets.dkron_4_1.is_none())
        .then_some(Skip { name_prefix: "dkron_releases::mix", reason: "DKRON_BIN_V4_1 or DKRON_BIN is not set" });
    let others = [certificates, flux, terraform, previous_release, older_dkron];
    let single = policies.into_iter().chain(alerts).chain(others).flatten();
    single.chain(real_dkron_only).collect()
}
