//! A job workload that measures a disruption by what happens to job runs. The wrapper and cluster suites share it.
//!
//! Start a [`Workload`], disrupt the cluster, and call [`Workload::report`].

pub mod history;
pub mod jobs;
pub mod ledger;
mod report;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};

use crate::interrupt;
use crate::pod_client;
use crate::report::Row;

use history::History;
use jobs::{Job, Schedule, Tag};
use ledger::{Ledger, Run};
pub use report::Report;

/// During a graceful restart, some job run must start at least this often.
const MAX_GAP: Duration = Duration::from_secs(2);

/// How late a run may end, or its record appear, before it counts as killed or unrecorded.
const TOLERANCE: Duration = Duration::from_secs(5);

/// The time within which every run is expected to start, unless its job has a longer `start_delay`.
const START_DELAY: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct Workload {
    jobs: Vec<Job>,
    ledger: Ledger,
    history: Arc<History>,
    /// The Unix time from which the next call of `report` counts the job runs that were due.
    since: u64,
}

impl Workload {
    /// Creates the jobs and waits until several runs are in progress.
    ///
    /// `host` is an address of this process that pods can reach. `servers` returns the servers' current addresses.
    pub fn start(
        host: Ipv4Addr,
        jobs: Vec<Job>,
        servers: impl Fn() -> Vec<IpAddr> + Send + Sync + 'static,
    ) -> Result<Self> {
        let mut workload =
            Self { jobs: Vec::new(), ledger: Ledger::start(host)?, history: History::start(servers), since: 0 };
        let leader = workload.history.wait_for_leader()?;
        let warm_up = jobs.len();
        jobs.into_iter().try_for_each(|job| workload.create(leader, job))?;
        workload.since = unix_time().as_secs() + 1;
        workload.wait_for_start("", warm_up)?;
        Ok(workload)
    }

    pub fn job_count(&self) -> usize {
        self.jobs.len()
    }

    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Adds a job that runs once, and waits until it has started.
    pub fn run_once(&mut self, job: impl Fn(Schedule) -> Job) -> Result<()> {
        // dkron never runs a job whose scheduled time has passed. If the request was slow, or the job was due during an
        // election, it needs another attempt with a later time.
        for lead_seconds in [3, 10, 10] {
            let leader = self.history.wait_for_leader()?;
            let job = job(Schedule::At(unix_time().as_secs() + lead_seconds));
            let name = job.name.clone();
            self.create(leader, job)?;
            if self.wait_for_start(&name, 1).is_ok() {
                return Ok(());
            }
            interrupt::check()?;
            println!("    the one-off job {name} did not start");
            self.jobs.pop();
        }
        bail!("dkron did not start the one-off job in three attempts")
    }

    /// Adds a parent that runs once, and children that take these numbers of seconds. Waits until the first child has
    /// started.
    pub fn run_chain(&mut self, target: &Tag, child_seconds: &[u64]) -> Result<()> {
        let leader = self.history.wait_for_leader()?;
        let schedule = Schedule::At(unix_time().as_secs() + 5);
        self.create(leader, Job::new("chain", schedule, 0, target))?;
        for (index, seconds) in child_seconds.iter().enumerate() {
            self.create(leader, Job::new(&format!("chain-{index}"), schedule, *seconds, target).child_of("chain", 0))?;
        }
        self.wait_for_start("chain-0", 1)
    }

    /// How often the job has started.
    pub fn starts(&self, job: &str) -> usize {
        self.ledger.runs().iter().filter(|run| run.job == job).count()
    }

    fn create(&mut self, leader: IpAddr, job: Job) -> Result<()> {
        pod_client::jobs::send(leader, &job.definition(self.ledger.address))?;
        self.history.track(&job.name);
        self.jobs.push(job);
        Ok(())
    }

    fn wait_for_start(&self, prefix: &str, count: usize) -> Result<()> {
        let deadline = unix_time() + Duration::from_secs(60);
        while self.ledger.runs().iter().filter(|run| run.job.starts_with(prefix)).count() < count {
            ensure!(unix_time() < deadline, "too few runs of the jobs {prefix}* have started");
            pause()?;
        }
        Ok(())
    }

    /// Waits for the runs in progress, and reports on all runs that were due since the start or the previous report.
    pub fn report(&mut self) -> Result<Report> {
        let interval = self.since..unix_time().as_secs();
        self.since = interval.end;
        let delay = self.jobs.iter().map(|job| job.start_delay).fold(START_DELAY, Duration::max);
        let last_start = Duration::from_secs(interval.end) + delay;
        let is_pending = |run: &Run| run.started < last_start && self.may_still_end(run);
        while unix_time() < last_start || self.ledger.runs().iter().any(is_pending) {
            pause()?;
        }
        self.history.wait_for_leader()?;
        let deadline = unix_time() + TOLERANCE;
        loop {
            let runs = self.ledger.runs();
            let report = self.history.refresh().map(|records| Report::count(&self.jobs, &runs, &records, &interval));
            if unix_time() >= deadline || report.as_ref().is_ok_and(|report| report.damage().is_none()) {
                return report.context("reading dkron's records of the runs");
            }
            pause()?;
        }
    }

    fn may_still_end(&self, run: &Run) -> bool {
        let job = self.jobs.iter().find(|job| job.name == run.job);
        !run.ended && job.is_some_and(|job| unix_time() < run.started + job.duration + TOLERANCE)
    }
}

impl Row {
    /// Checks the job runs after a crash or a partition. Adds the run counts to this row of the results table, and
    /// records a failure if any run was duplicated. Lost runs are allowed, because dkron itself loses runs in such
    /// failures.
    #[must_use]
    pub fn no_run_duplicated(self, report: &Report) -> Self {
        self.measure("runs:", report)
            .check(report.duplicated.is_empty(), &format!("duplicated {:?}", report.duplicated))
    }

    /// Checks the job runs after a planned outage. Runs may be missed, but every run that starts must end and be
    /// recorded.
    #[must_use]
    pub fn no_run_damaged(self, report: &Report) -> Self {
        let damage = report.damage();
        self.measure("runs:", report).check(damage.is_none(), &damage.unwrap_or_default())
    }

    /// Checks that no run was damaged, and that every run that was due has started.
    #[must_use]
    pub fn no_run_lost(self, report: &Report) -> Self {
        self.no_run_damaged(report).check(report.missed.is_empty(), &format!("missed {:?}", report.missed))
    }

    /// Checks the job runs after a graceful restart. In addition to the checks of `no_run_lost`, dkron must have
    /// kept starting runs throughout, with no gap longer than `MAX_GAP`.
    #[must_use]
    pub fn jobs_undisturbed(self, report: &Report) -> Self {
        self.no_run_lost(report).at_most(report.longest_gap, MAX_GAP, "the longest scheduling gap")
    }
}

fn pause() -> Result<()> {
    thread::sleep(POLL_INTERVAL);
    interrupt::check()
}

pub fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
