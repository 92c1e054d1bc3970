//! Creates daily jobs that are each due once, and compares what dkron-ha reports about them with the ledger.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use dkron_ha::job_runs::report::Doubt;
use serde_json::json;
use test_support::pod_client;
use test_support::report::Row;
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;

use crate::network::CONTROL_PLANE_IP;
use crate::report::RowExt as _;
use crate::scenarios::adoption::wait_for_leader;
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::Servers;

use super::faults::{Disruption, Fault};
use super::reports::{Miss, Missed};

/// A miss must be reported before the cluster has been healthy for this long.
const REPORT_LIMIT: Duration = seconds(120);

/// A run that was due this shortly before a crash may have been cut off between its start and its record. It may
/// then fire the alert, but must not be repeated.
const CRASH_WINDOW: Duration = Duration::from_millis(1500);

pub struct DailyJob {
    pub name: String,
    /// As Unix time.
    pub due: Duration,
    pub has_catch_up: bool,
}

pub struct Trial<'a> {
    servers: &'a Servers<'a>,
    pub ledger: Ledger,
    pub jobs: Vec<DailyJob>,
    /// Tells the jobs apart from those of an earlier trial in the same cluster.
    pub name_prefix: String,
    /// What has been reported about each job, and when that was first seen.
    reported: BTreeMap<String, Reported>,
    pub disruptions: Vec<Disruption>,
}

struct Reported {
    miss: Miss,
    first_seen: Duration,
}

impl<'a> Trial<'a> {
    pub fn new(servers: &'a Servers<'a>) -> Result<Self> {
        let ledger = Ledger::start(CONTROL_PLANE_IP)?;
        Ok(Self {
            servers,
            ledger,
            jobs: Vec::new(),
            name_prefix: "daily".into(),
            reported: BTreeMap::new(),
            disruptions: Vec::new(),
        })
    }

    /// Creates a job on the agents for each of these Unix seconds. Every other one forbids overlapping runs.
    pub fn add_jobs(&mut self, due_times: impl Iterator<Item = u64>, has_catch_up: bool) -> Result<()> {
        let leader = wait_for_leader(self.servers, STARTUP_TIMEOUT)?;
        for due in due_times {
            let name = format!("{}-{}", self.name_prefix, self.jobs.len());
            let mut job = Job::new(&name, Schedule::At(due), 0, &Tag::agent());
            job.forbid = self.jobs.len().is_multiple_of(2);
            let mut definition = job.definition(self.ledger.address);
            if has_catch_up {
                definition["metadata"] = json!({"dkron-ha.io/catch-up": "30m"});
            }
            pod_client::jobs::send(leader, &definition)?;
            self.jobs.push(DailyJob { name, due: seconds(due), has_catch_up });
        }
        Ok(())
    }

    /// Runs `disrupt` while the report is being watched. Then waits until every job that was due by its end has run or
    /// has been reported, or the time for that is up, and forgets the later jobs.
    pub fn observe(&mut self, disrupt: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let servers = self.servers;
        let is_over = AtomicBool::new(false);
        let mut reported = std::mem::take(&mut self.reported);
        let result = thread::scope(|scope| {
            let watcher = scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    poll(servers, &mut reported);
                }
            });
            let result = disrupt(self);
            is_over.store(true, Ordering::Relaxed);
            result.and(watcher.join().map_err(|_| anyhow!("the watcher panicked")))
        });
        self.reported = reported;
        result?;

        let ended_at = unix_time();
        self.jobs.retain(|job| job.due < ended_at);
        let mut is_checked = false;
        while unix_time() < ended_at + 2 * REPORT_LIMIT {
            // A run that has started must not be reported later either, so the audit has to get past all due times.
            is_checked |= poll(servers, &mut self.reported).is_checked_until(ended_at);
            if is_checked && self.jobs.iter().all(|job| self.is_settled(job)) {
                break;
            }
        }
        ensure!(is_checked, "the audit did not reach the end of the disruptions");
        Ok(())
    }

    fn is_settled(&self, job: &DailyJob) -> bool {
        match self.reported.get(&job.name) {
            Some(reported) => !["waiting", "claimed"].contains(&&*reported.miss.outcome.state),
            None => !self.starts(job).is_empty(),
        }
    }

    /// The Unix times at which the job has started.
    pub fn starts(&self, job: &DailyJob) -> Vec<Duration> {
        self.ledger.runs().into_iter().filter(|run| run.job == job.name).map(|run| run.started).collect()
    }

    pub fn report_of(&self, job: &DailyJob) -> Option<&Miss> {
        self.reported.get(&job.name).map(|reported| &reported.miss)
    }

    /// Returns how the report and the ledger contradict the guarantee for one job, if they do.
    fn find_violation(&self, job: &DailyJob) -> Option<&'static str> {
        let starts = self.starts(job).len();
        let Some(Miss { outcome, .. }) = self.report_of(job) else {
            return (starts == 0).then_some("neither ran nor was reported");
        };
        match (&*outcome.state, starts) {
            ("unknown", _) if outcome.reason.contains("lost with the disks") => None,
            ("caughtUp", 1) if job.has_catch_up => None,
            ("lost", 0) if !job.has_catch_up => None,
            (_, 0) => Some("did not run, and has the wrong outcome"),
            _ => Some("started, but was reported"),
        }
    }

    /// Whether a fault came between the start of the job's only run and its record, and the alert has fired for that.
    fn was_cut_off(&self, job: &DailyJob) -> bool {
        let starts = self.starts(job);
        let Some(miss) = self.report_of(job).filter(|miss| miss.lost_at.is_some() && starts.len() <= 1) else {
            return false;
        };
        self.disruptions.iter().any(|Disruption { fault, until_recovery, crashed_at }| {
            // The scheduler and catch-up still start runs while the servers stop, until the quorum is lost.
            let lost_its_result = matches!(fault, Fault::AllServersDown | Fault::DisksLost)
                && miss.outcome.reason == Doubt::ResultLost.text()
                && starts.iter().any(|start| until_recovery.contains(start));
            lost_its_result || crashed_at.is_some_and(|crash| (job.due..job.due + CRASH_WINDOW).contains(&crash))
        })
    }

    /// For how long the cluster was healthy between a job's due time and the report of its miss.
    fn report_delay(&self, job: &DailyJob) -> Option<Duration> {
        let &Reported { ref miss, first_seen: reported_at } = self.reported.get(&job.name)?;
        // This run was not missed. It has lost its result, for which every new leader waits again.
        if miss.outcome.state == "unknown" && !self.starts(job).is_empty() {
            return None;
        }
        let overlap = |Disruption { until_recovery: fault, .. }: &Disruption| {
            fault.end.min(reported_at).saturating_sub(fault.start.max(job.due))
        };
        Some(reported_at.saturating_sub(job.due).saturating_sub(self.disruptions.iter().map(overlap).sum()))
    }

    /// Checks that each job has run or was reported in time, and that each job with catch-up has run.
    pub fn check(&self, row: Row) -> Row {
        let mut row = row;
        let mut cut_off = Vec::new();
        for job in &self.jobs {
            let Some(violation) = self.find_violation(job) else { continue };
            let description = format!("{} (due at {:?}) {violation}: {:?}", job.name, job.due, self.report_of(job));
            if self.was_cut_off(job) {
                cut_off.push(description);
            } else {
                row = row.check(false, &description);
            }
        }
        let mut reports = BTreeMap::<_, usize>::new();
        for job in &self.jobs {
            if let Some(Miss { cause, outcome, .. }) = self.report_of(job) {
                *reports.entry(format!("{cause}/{}", outcome.state)).or_default() += 1;
            }
        }
        let never_ran = |has_catch_up| {
            self.jobs.iter().filter(|job| job.has_catch_up == has_catch_up && self.starts(job).is_empty()).count()
        };
        let duplicated: Vec<_> =
            self.jobs.iter().filter(|job| self.starts(job).len() > 1).map(|job| &job.name).collect();
        let delay = self.jobs.iter().filter_map(|job| self.report_delay(job)).max().unwrap_or_default();
        row.measure("jobs due", self.jobs.len())
            .measure("never ran with catch-up", never_ran(true))
            .measure("without", never_ran(false))
            .measure("reported", format!("{reports:?}"))
            .measure("duplicated", format!("{duplicated:?}"))
            .measure("cut off by a fault between start and record", format!("{cut_off:?}"))
            .measure_time("longest healthy time until a miss is reported", delay)
            .at_most(delay, REPORT_LIMIT, "reporting a miss")
    }
}

/// Reads the report once, after a pause. It is empty while the API server is down.
fn poll(servers: &Servers<'_>, reported: &mut BTreeMap<String, Reported>) -> Missed {
    thread::sleep(seconds(3));
    let missed = Missed::read(servers).unwrap_or_default();
    for miss in missed.misses.iter().cloned() {
        let first_seen = reported.get(&miss.job).map_or_else(unix_time, |earlier| earlier.first_seen);
        reported.insert(miss.job.clone(), Reported { miss, first_seen });
    }
    missed
}
