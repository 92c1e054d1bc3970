//! One run of the suite: starts the shared cluster, runs scenarios on it, and prints the summary.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;
use libtest_mimic::Completion;
use test_support::interrupt;
use test_support::skip::NotApplicable;

use crate::assets::Assets;
use crate::cluster::Cluster;
use crate::control_plane::log_dir;
use crate::scenarios::Scenario;
use crate::{diagnostics, progress, report};

pub struct Suite {
    cluster: Cluster,
    started_at: Instant,
    /// The name and duration of each scenario that has finished.
    durations: Mutex<Vec<(&'static str, Duration)>>,
}

impl Suite {
    /// Starts the cluster. The calling thread must live as long as the suite, because the cluster's processes are
    /// killed when that thread exits.
    pub fn start(assets: &Assets) -> Result<Self> {
        let started_at = Instant::now();
        let cluster = Cluster::start(assets)?;
        println!("cluster: started in {}; logs in {}", cluster.startup_times, log_dir().display());
        println!("dkron-ha: installed, both replicas ready after {:.1}s", cluster.install_time.as_secs_f64());
        Ok(Self { cluster, started_at, durations: Mutex::default() })
    }

    /// Runs one scenario on the current thread, saves diagnostics if it fails, and deletes its namespaces.
    pub fn run(&self, scenario: Scenario) -> Result<Completion> {
        let name = scenario.name;
        interrupt::check()?;
        if progress::has_passed(name) {
            return Ok(Completion::ignored_with("passed in an earlier run"));
        }
        self.cluster.provide_volumes()?;
        let started_at = Instant::now();
        let result =
            scenario.run(|body| body(&self.cluster)).map_err(|error| match diagnostics::save(&self.cluster, name) {
                Ok(directory) => error.context(format!("diagnostics are in {}", directory.display())),
                Err(save_error) => error.context(format!("could not save diagnostics: {save_error:#}")),
            });
        self.cluster.delete_scenario_namespaces();
        self.durations.lock().unwrap_or_else(PoisonError::into_inner).push((name, started_at.elapsed()));
        if let Some(reason) = result.as_ref().err().and_then(|error| error.downcast_ref::<NotApplicable>()) {
            return Ok(Completion::ignored_with(format!("SKIPPED: {reason}")));
        }
        // The harness prints failures only at the end of a batch, which can be hours later.
        result.inspect_err(|error| println!("    {name} failed: {error:#}"))?;
        progress::record_pass(name, started_at.elapsed())?;
        Ok(Completion::Completed)
    }

    /// Prints the duration of each scenario, the table of measurements, and the versions of the programs used.
    pub fn print_summary(&self) {
        let durations = self.durations.lock().unwrap_or_else(PoisonError::into_inner);
        for (name, duration) in &*durations {
            println!("{:6.1}s {name}", duration.as_secs_f64());
        }
        println!("{:6.1}s {} scenarios", self.started_at.elapsed().as_secs_f64(), durations.len());
        report::print_table();
        for version in self.cluster.assets.versions() {
            println!("{version}");
        }
    }
}
