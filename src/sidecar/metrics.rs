//! The sidecar's Prometheus metrics.

use k8s_openapi::jiff::Timestamp;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::job_metrics::JobMetrics;
use crate::common::metrics::register;
use crate::health::Finding;
use crate::job_runs::overview::response::{JobsStatus, SchedulerState};

/// A counter with one label.
type LabeledCounter = Family<[(&'static str, &'static str); 1], Counter>;

pub struct Metrics {
    pub registry: Registry,
    leader: Gauge,
    polls: LabeledCounter,
    patches: LabeledCounter,
    reads: LabeledCounter,
    events: LabeledCounter,
    backups: Counter,
    backup_size: Gauge,
    backup_problem: Family<[(&'static str, String); 1], Gauge>,
    token_problem: Gauge,
    desired_replicas: Gauge,
    scheduler_running: Gauge,
    jobs: Gauge,
    blocked_jobs: Gauge,
    unblocks: Counter,
    missed_runs: Gauge,
    missed_runs_time: Gauge,
    lost_runs_time: Gauge,
    repaired_runs_time: Gauge,
    last_lost_run_time: Gauge,
    open_misses: Family<[(&'static str, &'static str); 1], Gauge>,
    waiting_jobs: Gauge,
    catch_ups: LabeledCounter,
    findings: Family<[(&'static str, String); 2], Gauge>,
    pub jobs_by_name: JobMetrics,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::with_prefix("dkron_ha_label");
        Self {
            leader: register(&mut registry, "leader", "1 if the sidecar last set this pod's leader label to true"),
            polls: register(&mut registry, "polls", "Requests that ask dkron whether it is the leader, by answer"),
            patches: register(&mut registry, "patches", "Patches of this pod's leader label, by outcome"),
            reads: register(&mut registry, "reads", "Reads of the StatefulSet and its pods, by outcome"),
            events: register(&mut registry, "events", "Attempts to publish a Kubernetes Event, by outcome"),
            backups: register(&mut registry, "jobs_copies", "Job backups written to the Secret"),
            backup_size: register(&mut registry, "jobs_copy_bytes", "Compressed size of the jobs last read from dkron"),
            backup_problem: register(
                &mut registry,
                "jobs_copy_problem",
                "1 if the job backup or a restore has the problem with the given code",
            ),
            token_problem: register(&mut registry, "token_problem", "1 if the token is missing, or half expired"),
            desired_replicas: register(
                &mut registry,
                "desired_replicas",
                "The StatefulSet's replicas, or 0 without one",
            ),
            scheduler_running: register(
                &mut registry,
                "scheduler_running",
                "1 on a leader, unless its scheduler is stopped",
            ),
            jobs: register(&mut registry, "jobs", "Jobs in the cluster; 0 on a follower"),
            blocked_jobs: register(&mut registry, "jobs_blocked", "Jobs that are blocked by an unfinished execution"),
            unblocks: register(&mut registry, "jobs_unblocked", "Lost executions that the sidecar has closed"),
            missed_runs: register(&mut registry, "missed_runs", "Runs missed in the last gap in which any were missed"),
            missed_runs_time: register(
                &mut registry,
                "missed_runs_timestamp_seconds",
                "When the last gap with missed runs ended",
            ),
            lost_runs_time: register(
                &mut registry,
                "lost_runs_timestamp_seconds",
                "When a run was last found to stay lost or unknown, whatever the cause",
            ),
            repaired_runs_time: register(
                &mut registry,
                "repaired_runs_timestamp_seconds",
                "When a person last dealt with a lost run, if none of the last hour is left",
            ),
            last_lost_run_time: register(
                &mut registry,
                "last_lost_run_timestamp_seconds",
                "When the latest run was due that was lost or unknown, even if it has been dealt with",
            ),
            open_misses: register(
                &mut registry,
                "jobs_with_open_misses",
                "Jobs that have not run since they lost a run, and were not dismissed",
            ),
            waiting_jobs: register(&mut registry, "jobs_awaiting_catch_up", "Jobs that are waiting for catch-up"),
            catch_ups: register(&mut registry, "catch_ups", "Finished catch-ups, by outcome"),
            findings: register(&mut registry, "findings", "Pods or jobs with a problem that dkron-ha status shows"),
            jobs_by_name: JobMetrics::register(&mut registry),
            registry,
        }
    }
}

impl Metrics {
    /// Counts a request that asked dkron whether it is the leader. `status` is dkron's HTTP status, or `None` if the
    /// request failed.
    pub fn record_poll(&self, status: Option<u16>) {
        let answer = match status {
            Some(200) => "leader",
            Some(404) => "follower",
            Some(_) => "other",
            None => "none",
        };
        self.polls.get_or_create(&[("answer", answer)]).inc();
    }

    /// Counts an attempt to set this pod's leader label to `is_leader`.
    pub fn record_patch(&self, is_leader: bool, succeeded: bool) {
        let outcome = if succeeded { "written" } else { "failed" };
        self.patches.get_or_create(&[("outcome", outcome)]).inc();
        if succeeded {
            self.leader.set(is_leader.into());
        }
    }

    /// Counts an attempt to read the StatefulSet and its pods.
    pub fn record_read(&self, succeeded: bool) {
        let outcome = if succeeded { "read" } else { "failed" };
        self.reads.get_or_create(&[("outcome", outcome)]).inc();
    }

    /// Counts an attempt to publish an Event. `outcome` is `written`, `refused` (not retried) or `failed` (retried).
    pub fn record_event(&self, outcome: &'static str) {
        self.events.get_or_create(&[("outcome", outcome)]).inc();
    }

    pub fn record_backup(&self) {
        self.backups.inc();
    }

    /// Sets the gauge for the compressed size of dkron's job list, whether or not the list fits into the backup Secret.
    pub fn set_backup_size(&self, bytes: usize) {
        self.backup_size.set(bytes.try_into().unwrap_or(i64::MAX));
    }

    /// Replaces all series of the findings. Their labels hold no name, so their number is bounded.
    pub fn set_findings(&self, findings: &[Finding]) {
        self.findings.clear();
        for Finding { code, severity, subjects, .. } in findings {
            let labels = [("code", code.to_string()), ("severity", severity.text().into())];
            self.findings.get_or_create(&labels).inc_by(subjects.count.max(1).try_into().unwrap_or(i64::MAX));
        }
    }

    pub fn set_token_problem(&self, has_problem: bool) {
        self.token_problem.set(has_problem.into());
    }

    pub fn set_desired_replicas(&self, replicas: Option<i32>) {
        self.desired_replicas.set(replicas.unwrap_or(0).into());
    }

    pub fn record_unblock(&self) {
        self.unblocks.inc();
    }

    pub fn record_catch_ups(&self, outcome: &'static str, count: u64) {
        self.catch_ups.get_or_create(&[("outcome", outcome)]).inc_by(count);
    }

    /// Sets the gauges that describe the jobs.
    pub fn set_jobs_status(&self, status: &JobsStatus) {
        let value = |count: usize| count.try_into().unwrap_or(i64::MAX);
        let gap = status.last_gap_with_missed_runs;
        self.scheduler_running.set((status.scheduler != SchedulerState::Stopped).into());
        self.jobs.set(value(status.count.unwrap_or(0)));
        self.blocked_jobs.set(value(status.blocked.len()));
        self.missed_runs.set(gap.map_or(0, |gap| value(gap.missed_runs)));
        self.missed_runs_time.set(gap.map_or(0, |gap| gap.end.as_second()));
        let audit = status.audit.as_ref();
        self.lost_runs_time.set(audit.and_then(|audit| audit.last_lost_at).map_or(0, Timestamp::as_second));
        self.repaired_runs_time.set(audit.and_then(|audit| audit.repaired_at).map_or(0, Timestamp::as_second));
        self.last_lost_run_time.set(audit.and_then(|audit| audit.last_lost_run).map_or(0, Timestamp::as_second));
        // Only a sidecar that has read the report has these series, so that a 0 can end the alert.
        match audit {
            Some(audit) => {
                self.open_misses.get_or_create(&[("state", "lost")]).set(value(audit.open_lost_jobs));
                self.open_misses.get_or_create(&[("state", "unknown")]).set(value(audit.open_unknown_jobs));
            }
            None => self.open_misses.clear(),
        }
        self.waiting_jobs.set(value(audit.map_or(0, |audit| audit.waiting_jobs)));
        self.backup_problem.clear();
        let lasting = status.clone().without_recent_failure();
        for problem in lasting.backup_problems() {
            self.backup_problem.get_or_create(&[("code", problem.code.to_string())]).set(1);
        }
    }
}
