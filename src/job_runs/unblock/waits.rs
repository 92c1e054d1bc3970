//! Tracks which jobs are disabled to [wait](super::watch) for a run, and which have to be disabled or enabled next.
//!
//! dkron sometimes overlooks a run of a `forbid` job, and would start the next one beside it. The sidecar prevents that
//! with a *mark*: it disables the job, and notes the reason in the job's metadata.
//!
//! The mark is stored in dkron, so a wait outlasts a change of leader. The next leader finds the run in the job's
//! executions, and removes no mark before it has read them.
//!
//! The mark disables the job, and dkron only retries a disabled job if it is a child. So any other job whose run may
//! still be retried only has the mark while it [may start soon](may_start_soon).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::dkron::types::Job;
use crate::job_runs::Jobs;
use crate::job_runs::overview::response::OverlappedRun;
use crate::job_runs::report::DISPATCH_DELAY;
use crate::job_runs::schedule::Schedule;
use crate::job_runs::zones::Zones;

/// How long before a due time the mark has to be there. That is enough for a change of leader.
const LEAD_TIME: SignedDuration = SignedDuration::from_mins(2);

/// How long an overlap is reported.
const OVERLAP_REPORT_TIME: SignedDuration = SignedDuration::from_hours(1);

/// The number of overlaps that are remembered.
const MAX_OVERLAPS: usize = 100;

/// The jobs with a mark, and the runs that have overlapped in spite of that.
#[derive(Default)]
pub struct Waits {
    marked: BTreeMap<String, MarkedExecutions>,
    /// When this sidecar last changed a mark. A job list from before then is outdated.
    changed_at: Timestamp,
    /// When this leader last ended the wait of each job.
    ended_at: BTreeMap<String, Timestamp>,
    overlaps: Vec<OverlappedRun>,
}

/// What this leader knows about a marked job's executions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MarkedExecutions {
    Unread,
    Read,
    Erased,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Set the mark, which disables the job.
    Begin,
    /// Remove the mark, and enable the job.
    End,
    /// Nothing says any more which node has the run, so every node has to be asked, as after a restore.
    AskAllNodes,
}

/// Whether dkron may start `job` before the sidecar could react.
pub fn may_start_soon(job: &Job, zones: &Zones, now: Timestamp) -> bool {
    // A parent or a pause can end at any time.
    if !job.parent_job.is_empty() || job.is_paused() {
        return true;
    }
    // The mark stays until dkron has skipped the run.
    let since = if job.awaits_result() { now - DISPATCH_DELAY } else { now };
    match Schedule::of(job, zones) {
        Ok(Schedule::Every(_)) => job.next.is_none_or(|due| due <= now + LEAD_TIME),
        Ok(schedule) => schedule.next_after(since).is_some_and(|due| due <= now + LEAD_TIME),
        Err(_) => true,
    }
}

impl Waits {
    /// Takes the marks from a job list. A client that saves a job can erase its mark.
    pub fn observe(&mut self, jobs: &Jobs) {
        self.ended_at.retain(|job, _| jobs.get(job).is_some());
        if jobs.read_at <= self.changed_at {
            return;
        }
        let known = std::mem::take(&mut self.marked);
        for job in jobs.all().iter().filter(|job| job.awaits_result()) {
            self.marked
                .insert(job.name.to_string(), known.get(&*job.name).copied().unwrap_or(MarkedExecutions::Unread));
        }
    }

    pub fn is_marked(&self, job: &str) -> bool {
        self.marked.contains_key(job)
    }

    /// Whether the job has a mark whose run this leader has yet to find.
    pub fn is_unread(&self, job: &str) -> bool {
        self.marked.get(job) == Some(&MarkedExecutions::Unread)
    }

    pub fn record_read(&mut self, job: &str, has_executions: bool) {
        if let Some(history @ MarkedExecutions::Unread) = self.marked.get_mut(job) {
            *history = if has_executions { MarkedExecutions::Read } else { MarkedExecutions::Erased };
        }
    }

    /// Returns the changes to make in dkron. `needed` are the jobs that must have the mark. Each gets a `Begin`,
    /// because a client may have erased its mark.
    pub fn changes(&self, needed: &BTreeSet<&str>) -> BTreeMap<String, Change> {
        let mut changes = BTreeMap::new();
        for job in needed {
            changes.insert((*job).to_owned(), Change::Begin);
        }
        for (job, history) in self.marked.iter().filter(|(job, _)| !needed.contains(job.as_str())) {
            match history {
                MarkedExecutions::Unread => None,
                MarkedExecutions::Read => changes.insert(job.clone(), Change::End),
                MarkedExecutions::Erased => changes.insert(job.clone(), Change::AskAllNodes),
            };
        }
        changes
    }

    pub fn record_change(&mut self, job: String, change: Change, now: Timestamp) {
        if change == Change::Begin && self.is_marked(&job) {
            return;
        }
        self.changed_at = now;
        if change == Change::Begin {
            self.marked.insert(job, MarkedExecutions::Read);
        } else {
            self.marked.remove(&job);
            self.ended_at.insert(job, now);
        }
    }

    pub fn marked(&self) -> BTreeSet<String> {
        self.marked.keys().cloned().collect()
    }

    pub fn ended_at(&self) -> BTreeMap<String, Timestamp> {
        self.ended_at.clone()
    }

    pub fn record_overlap(&mut self, overlap: OverlappedRun) {
        let is_same = |known: &&mut OverlappedRun| known.job == overlap.job && known.started_at == overlap.started_at;
        if let Some(known) = self.overlaps.iter_mut().find(is_same) {
            known.is_certain |= overlap.is_certain;
        } else {
            self.overlaps.insert(0, overlap);
            self.overlaps.truncate(MAX_OVERLAPS);
        }
    }

    pub fn recent_overlaps(&self, now: Timestamp) -> Vec<OverlappedRun> {
        let is_recent = |overlap: &&OverlappedRun| now.duration_since(overlap.next_started_at) < OVERLAP_REPORT_TIME;
        self.overlaps.iter().filter(is_recent).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_runs::test_data::job;

    #[test]
    fn a_job_may_start_soon_if_it_is_almost_due_or_is_a_child() {
        let at = |time: &str| format!("2026-06-01T{time}Z").parse::<Timestamp>().unwrap();
        let daily = job("0 0 9 * * *");
        let marked = r#"{"schedule": "0 0 9 * * *", "metadata": {"dkron-ha.io/restore": "awaiting-result"}}"#;
        let marked = Job::from_definition(marked).unwrap();
        let hourly = Job { next: Some(at("09:00:00")), ..job("@every 1h") };
        let table = [
            (&daily, "08:57:00", false),
            (&daily, "08:58:30", true),
            (&daily, "09:00:01", false),
            (&marked, "09:00:01", true),
            (&marked, "09:00:05", false),
            (&hourly, "08:57:00", false),
            (&hourly, "09:30:00", true),
            (&job("@manually"), "09:00:00", false),
            (&job("unknown"), "07:00:00", true),
            (&Job { parent_job: "parent".into(), ..job("") }, "07:00:00", true),
        ];
        for (job, now, expected) in table {
            assert_eq!(may_start_soon(job, &Zones::UTC, at(now)), expected, "{job:?} at {now}");
        }
    }
}
