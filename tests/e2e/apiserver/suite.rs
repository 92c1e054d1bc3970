//! Runs the scenarios on one shared cluster, which starts with the first scenario and stops after the last.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use test_support::interrupt;
use test_support::shard::Shard;

use crate::cluster::Cluster;
use crate::report;
use crate::scenarios::Scenario;

/// The directory with the logs of this shard's latest run.
pub fn log_dir() -> PathBuf {
    let number = Shard::from_environment().map_or(1, |shard| shard.number);
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("apiserver-logs-{number}"))
}

/// The state that all scenarios of a run share.
pub struct Suite {
    assets_dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    cluster: ClusterState,
    durations: Vec<(&'static str, Duration)>,
}

#[derive(Default)]
enum ClusterState {
    #[default]
    NotStarted,
    Running(Box<Cluster>),
    Failed,
}

impl Suite {
    /// Creates the suite without starting the cluster. The cluster starts only with the first scenario, because a run
    /// with `--list`, or with a filter that matches no scenario, does not need it.
    pub fn new(assets_dir: PathBuf) -> Self {
        Self { assets_dir, state: Mutex::default() }
    }

    /// Runs one scenario, starting the cluster first if necessary. Concurrent calls run one at a time.
    pub fn run(&self, scenario: Scenario) -> Result<()> {
        interrupt::check()?;
        let mut state = self.lock_state();
        if matches!(state.cluster, ClusterState::NotStarted) {
            // Set the state to `Failed` before starting the cluster, so that it stays `Failed` if the start fails.
            // Later scenarios then fail without trying to start the cluster again.
            state.cluster = ClusterState::Failed;
            let cluster = Cluster::start(&self.assets_dir).context("starting the control plane")?;
            state.cluster = ClusterState::Running(Box::new(cluster));
        }
        let ClusterState::Running(cluster) = &state.cluster else {
            bail!("the control plane failed to start; see the error of the first scenario");
        };
        let started = Instant::now();
        let outcome = scenario.run(|body| body(cluster));
        state.durations.push((scenario.name, started.elapsed()));
        outcome
    }

    /// Stops the control plane and prints the summary: durations, measurements, notes and program versions.
    pub fn finish(&self) -> Result<()> {
        let State { cluster, durations } = std::mem::take(&mut *self.lock_state());
        let ClusterState::Running(cluster) = cluster else {
            report::print_table();
            return Ok(());
        };
        for (name, duration) in &durations {
            println!("{:6.1}s {name}", duration.as_secs_f64());
        }
        let total: Duration = durations.iter().map(|(_, duration)| duration).sum();
        println!("{:6.1}s {} scenarios", total.as_secs_f64(), durations.len());
        report::print_table();
        for note in cluster.summary_notes() {
            println!("{note}");
        }
        match cluster.webhook().counts() {
            Ok(counts) => println!("webhook: {} admission requests: {counts}", counts.total()),
            Err(error) => println!("webhook: {error:#}"),
        }
        for version in cluster.control_plane().versions() {
            println!("{version}");
        }
        println!("control plane: started in {}", cluster.control_plane().startup_times());
        println!("control plane: stopped in {:.1}s; logs in {}", cluster.stop()?.as_secs_f64(), log_dir().display());
        Ok(())
    }

    /// Locks the shared state, ignoring poisoning: a panic fails one scenario, but the cluster is still usable for the
    /// others.
    fn lock_state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
