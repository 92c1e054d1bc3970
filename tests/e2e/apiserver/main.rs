//! End-to-end scenarios that run `dkron-ha serve` against a real etcd, kube-apiserver, kube-controller-manager and
//! kubectl.
//!
//! `tests/e2e/apiserver/run` builds those programs, sets `KUBE_ASSETS` to their directory, and runs every scenario.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the suite prints its own report")]

mod assets;
mod audit;
mod cluster;
mod components;
mod control_plane;
mod corpus;
mod counts;
mod dedicated_cluster;
mod default_install;
mod fault_proxy;
mod foreign_sets;
mod helm;
mod http;
mod inspect;
mod installation;
mod installed_objects;
mod json_diff;
mod leader_labels;
mod lockout;
mod many_namespaces;
mod namespace;
mod program;
mod replica;
mod report;
mod scenarios;
mod server_set;
mod service;
mod sidecar;
mod snapshot;
mod suite;
mod webhook;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, Result};
use libtest_mimic::{Arguments, Failed, Trial};
use test_support::scenario::Run;
use test_support::shard::Shard;
use test_support::{interrupt, kill_with_parent};

use crate::scenarios::Scenario;
use crate::suite::Suite;

fn main() -> ExitCode {
    if let Some(exit_code) = kill_with_parent::exec_if_launcher() {
        return exit_code;
    }
    run_suite().unwrap_or_else(|error| {
        eprintln!("{error:#}");
        ExitCode::FAILURE
    })
}

fn run_suite() -> Result<ExitCode> {
    // Run the scenarios one at a time on the main thread. The kernel kills a background process when the thread that
    // started it exits, and the control plane must outlive the first scenario.
    let arguments = Arguments { test_threads: Some(1), ..Arguments::from_args() };
    let assets_dir = std::env::var_os("KUBE_ASSETS").context("KUBE_ASSETS is not set; use tests/e2e/apiserver/run")?;
    let assets_dir = PathBuf::from(assets_dir);
    interrupt::install()?;
    let run = Run::from_environment()?;
    let shard = Shard::from_environment()?;
    let has_helm = assets_dir.join("helm").is_file();
    if !has_helm && !arguments.list {
        println!("SKIPPED: chart scenarios and own_objects::win_with_helm: helm is not in KUBE_ASSETS");
    }
    let can_upgrade = has_helm && scenarios::previous_release::is_available();
    if !can_upgrade && !arguments.list {
        println!("SKIPPED: previous_release scenarios: they need helm, and the Git history");
    }
    let benchmarks = [many_namespaces::SCENARIO, foreign_sets::SCENARIO].into_iter().filter(|it| run.includes(it));
    let benchmarks: Vec<_> = benchmarks.map(|it| many_namespaces::trial(it, assets_dir.clone())).collect();
    let suite = Arc::new(Suite::new(assets_dir));
    let trial = |&scenario: &Scenario| {
        let name = scenario.name;
        let suite = Arc::clone(&suite);
        Trial::test(name, move || suite.run(scenario).map_err(|error| Failed::from(format!("{error:#}"))))
            .with_ignored_flag(
                ((name.starts_with("chart::") || name.ends_with("with_helm")) && !has_helm)
                    || (name.starts_with("previous_release::") && !can_upgrade),
            )
    };
    let trials = scenarios::ALL.iter().filter(|scenario| run.includes(scenario)).map(trial).chain(benchmarks);
    let conclusion = libtest_mimic::run(&arguments, shard.select(trials).collect());
    suite.finish()?;
    Ok(conclusion.exit_code())
}
