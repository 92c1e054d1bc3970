//! A differential test: however a manifest starts dkron, injection must not change how dkron runs.
//!
//! Each combination of a start style and settings runs plain and injected. The node names, tags, ports and data
//! directories must be the same, and a tagged job must run in both. The injected cluster must then survive a restart of
//! its first server, or have reported with a code why it cannot.
//!
//! `DKRON_HA_SEED` selects other combinations.
//!
//! | module | purpose |
//! | --- | --- |
//! | `combination` | the styles and settings |
//! | `options`, `containers` | the container that a user would write |
//! | `inject` | the same container after injection |
//! | `observe` | how its pods really run |
//! | `compare` | the checks |
//! | `beside` | tests of stopping a container in which dkron is not alone |
//! | `incidents` | tests of crashes, hangs and lost plugins in such a container |
//! | `neighbours` | compares what a script, its helper and a second dkron see |
//! | `running` | a second test, of reloads, jobs' environment and exit codes |

pub mod beside;
mod combination;
mod compare;
mod containers;
pub mod incidents;
mod inject;
pub mod neighbours;
mod observe;
mod options;
mod running;

use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use test_support::cases;
use test_support::interrupt;
use test_support::report::Row;

use crate::cluster::{Dkron, log_dirs};
use crate::report::RowExt as _;

use super::repetitions;
use combination::{Combination, Role, Style};
use compare::Outcome;

pub use running::same_behaviour;

const DEFAULT_SEED: u64 = 1;

/// How many randomly chosen combinations run without `DKRON_HA_CASES`.
const FEW: usize = 6;

/// How many combinations run at a time. They spend most of their time waiting for dkron's timers.
const WORKERS: usize = 6;

/// A start style that this machine cannot run.
pub struct UnavailableStyle {
    style: Style,
    pub name: &'static str,
    pub reason: &'static str,
}

pub fn unavailable_styles() -> Vec<UnavailableStyle> {
    let fails =
        |line: &str| !Command::new("sh").args(["-c", line]).output().is_ok_and(|output| output.status.success());
    let changed_user = fails(&format!("{} true", containers::CHANGE_USER)).then_some(UnavailableStyle {
        style: Style::ChangedUser,
        name: "start_styles_changed_user",
        reason: "needs root and setpriv",
    });
    let waiting = fails("command -v wget").then_some(UnavailableStyle {
        style: Style::WaitsForFirstServer,
        name: "start_styles_waits_for_first_server",
        reason: "wget is not installed",
    });
    changed_user.into_iter().chain(waiting).collect()
}

pub fn plain_and_injected() -> Result<()> {
    let seed = cases::seed().unwrap_or(DEFAULT_SEED);
    compare_all(&format!("start styles, plain and injected, seed {seed}"), &select(seed))
}

pub fn every_setting() -> Result<()> {
    compare_all("dkron's settings, plain and injected", &combination::with_every_setting())
}

fn compare_all(title: &str, combinations: &[Combination]) -> Result<()> {
    let dkron = Dkron::primary()?;
    ensure!(!combinations.is_empty(), "there is no combination");
    let results = in_workers(combinations, |combination| run(&dkron, combination))?;
    let count = |outcome| results.iter().flatten().filter(|result| **result == outcome).count();
    let failures: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).map(ToString::to_string).collect();
    Row::new(title, &dkron, results.len(), "same settings; survives a restart or says why")
        .measure("survived a restart", count(Outcome::SurvivedRestart))
        .measure("reported as unmanaged", count(Outcome::ReportedUnmanaged))
        .check(failures.is_empty(), &failures.join("\n"))
        .finish()
}

/// Runs `work` for several cases at a time, and keeps the logs of those that fail. The results are in no particular order.
fn in_workers<C: Sync, T: Send>(cases: &[C], work: impl Fn(&C) -> Result<T> + Sync) -> Result<Vec<Result<T>>> {
    let next = AtomicUsize::new(0);
    let take = || cases.get(next.fetch_add(1, Ordering::Relaxed)).filter(|_| interrupt::check().is_ok());
    let run_case = |case| match work(case) {
        Ok(outcome) => log_dirs::remove().map(|()| outcome),
        Err(error) => {
            println!("    FAILED: {error:#}");
            Err(anyhow::anyhow!("{error:#} (logs: {})", log_dirs::keep()))
        }
    };
    let results = thread::scope(|scope| {
        let worker = || std::iter::from_fn(take).map(run_case).collect::<Vec<_>>();
        let workers: Vec<_> = (0..WORKERS).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a worker does not panic")).collect()
    });
    interrupt::check()?;
    Ok(results)
}

fn select(seed: u64) -> Vec<Combination> {
    let unavailable = unavailable_styles();
    let mut combinations = combination::generate(seed);
    combinations.retain(|combination| unavailable.iter().all(|skipped| skipped.style != combination.style));
    let rest = combinations.split_off(repetitions(FEW, combinations.len()).min(combinations.len()));
    // Always include a server that bypasses the shim, because no other suite covers that.
    let bypasses = |other: &Combination| other.style == Style::AbsolutePath && other.role == Role::Server;
    combinations.extend(rest.into_iter().find(bypasses));
    combinations
}

/// Runs one combination and prints its result.
fn run(dkron: &Dkron, combination: &Combination) -> Result<Outcome> {
    let started = Instant::now();
    let outcome = compare::compare(dkron, combination).with_context(|| combination.to_string())?;
    println!("    {combination}: {outcome:?}, {} s", started.elapsed().as_secs());
    Ok(outcome)
}
