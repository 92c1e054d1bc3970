//! The durable state of the audit: the missed runs, and how far each job has been checked. It is stored in the
//! ConfigMap `dkron-ha-missed-runs`, so that it survives the loss of all pods and disks.
//!
//! A new leader reads the [`Report`], and [resumes](Report::resume) it with the gap since the last heartbeat. Each
//! round of the audit then [adds](Report::add) its misses, and moves the *mark* on: the time up to which all runs are
//! checked. What happens to a miss afterwards is a [`Transition`].
//!
//! | module | contents |
//! | --- | --- |
//! | `miss` | an entry, with its cause and outcome |
//! | `handling` | the state of an entry, and its transitions |
//! | `proof` | what has shown that a run did not start |
//! | `doubt` | the reasons for the outcome `unknown` |
//! | `mark`, `known` | what the audit remembers about the jobs |
//! | `nodes` | what it remembers about the nodes |
//! | `gap` | scheduling gaps, and the scheduler's heartbeat |
//! | `gap_log` | the format of earlier releases |
//! | `stored` | compression and size limits |

mod doubt;
mod gap;
mod gap_log;
mod handling;
mod known;
mod mark;
mod miss;
mod nodes;
mod proof;
mod stored;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::logs::Line;
pub use doubt::Doubt;
pub use gap::{DISPATCH_DELAY, Gap, Heartbeat, Progress, SchedulerStart};
pub use gap_log::{GapLog, GapSummary};
pub use handling::{MissState, Transition};
pub use known::{Change, KnownJobs};
pub use mark::{HeldBack, JobMark, JobStamp, LateResult, NeverRuns, ResultBeforeGap};
pub use miss::{Cause, Miss, Outcome, Repair, Trigger};
pub use nodes::{NodeHistory, Stay};
pub use proof::Proof;
pub use stored::Stored;

/// The number of gaps whose misses are kept however old they are.
const MAX_NOTABLE_GAPS: usize = 10;

/// How long the alert `DkronRunsMissed` lasts at least, unless a person deals with the misses.
pub const ALERT_PERIOD: SignedDuration = SignedDuration::from_hours(1);

/// How long `dkron-ha status` reports a miss that is not [open](Report::is_open).
pub const SHOWN_PERIOD: SignedDuration = SignedDuration::from_hours(24);

/// How long other misses are kept, unless they are [open](Report::is_open).
pub const RETENTION: SignedDuration = SignedDuration::from_hours(30 * 24);

/// How long a gap without misses is kept after the end of the next one. It may still be the cause of an undecided run.
const EMPTY_GAP_RETENTION: SignedDuration = SignedDuration::from_mins(15);

/// The stored state of one cluster's audit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// When the audit began, or began again after a leader that did not audit.
    pub checked_since: Timestamp,
    /// Every run that was due until this time has an execution or is among `misses`, unless its job is in `marks`.
    pub checked_until: Timestamp,
    /// The oldest comes first.
    pub gaps: Vec<Gap>,
    /// Sorted by job, and then by time.
    pub misses: Vec<Miss>,
    /// The number of misses outside of gaps that were dropped because the report was full.
    pub omitted: usize,
    /// The jobs for which `checked_until` does not say everything. A mark is large, and half of a map's slots are
    /// empty.
    pub marks: BTreeMap<String, Box<JobMark>>,
    #[serde(flatten)]
    pub known_jobs: KnownJobs,
    pub nodes: NodeHistory,
    /// Until this time, a scheduler may have started runs that neither dkron nor this report knows about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<Timestamp>,
    /// Losses from before this time are not [open](Self::is_open). Up to 0.7.0, their alert ended after an hour, and an
    /// upgrade must not raise it again. Those releases store no such time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alerts_from: Option<Timestamp>,
    /// The log lines that a leader has left for the next one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<Line>,
}

impl Report {
    /// Prepares a stored or empty report for a new scheduler. `heartbeat` is the last one that was written.
    pub fn resume(&mut self, start: SchedulerStart, heartbeat: Option<&Heartbeat>) {
        self.alerts_from.get_or_insert(start.started_by - ALERT_PERIOD);
        let is_stored = self.checked_until > Timestamp::UNIX_EPOCH;
        let no_jobs = || KnownJobs::new([].iter());
        // Without the Lease, the report's own mark is the last sign of a scheduler, and nothing shows that it is
        // recent.
        let at_mark = Heartbeat { running_at: self.checked_until, is_from_backup: true, ..Heartbeat::default() };
        let Some(heartbeat) = heartbeat.or(is_stored.then_some(&at_mark)) else {
            self.begin_at(start.started_by, no_jobs());
            return;
        };
        let gap = Gap::before(start, heartbeat, self.gaps.last());
        match heartbeat.progress.checked_until {
            // The previous leader has audited, and its heartbeat can be further than the stored report.
            Some(mark) if is_stored => {
                self.checked_until = self.checked_until.max(mark);
                self.nodes.confirm_until(mark);
            }
            // The report already covers the time until the last heartbeat.
            None if heartbeat.running_at <= self.checked_until => {}
            // The report is missing, or the previous leader has not audited. Every job counts as known.
            _ if gap.start < gap.end => self.begin_at(gap.start, KnownJobs::default()),
            // The heartbeat is this scheduler's own, so the report was deleted while it was running.
            _ => self.begin_at(gap.start, no_jobs()),
        }
        if gap.start < gap.end {
            if heartbeat.is_from_backup {
                self.distrust_until(start.elected_by);
            }
            self.gaps.push(gap);
        }
    }

    /// Begins the audit again at `time`. The misses and the gaps are kept.
    fn begin_at(&mut self, time: Timestamp, known_jobs: KnownJobs) {
        self.checked_since = time;
        self.checked_until = time;
        self.marks.clear();
        self.known_jobs = known_jobs;
        self.nodes = NodeHistory::default();
    }

    /// Takes note that the report comes from a backup.
    ///
    /// A catch-up that was waiting at the time of a backup may have been started since.
    fn distrust_until(&mut self, time: Timestamp) {
        self.restored_at = Some(time);
        for miss in &mut self.misses {
            miss.apply(&Transition::Distrust(Doubt::Restored), time);
        }
    }

    /// Takes note that a scheduler has dispatched a run at `time`. If that is in a gap, between the stop of one
    /// scheduler and the election of the next, another has been at work without heartbeats. Nothing shows when that one
    /// started or stopped, so no time before the election counts as idle any more. Returns whether that is news.
    pub fn notice_dispatch(&mut self, time: Timestamp, now: Timestamp) -> bool {
        let Some(gap) = self.gaps.iter_mut().find(|gap| gap.unwatched().contains(&time)) else { return false };
        let Range { start, end } = gap.unwatched();
        (gap.stopped_by, gap.was_stop_seen) = (end, false);
        let is_waiting = |miss: &&mut Miss| miss.state() == MissState::Waiting;
        for miss in self.misses.iter_mut().filter(is_waiting).filter(|miss| (start..=end).contains(&miss.last_due)) {
            miss.apply(&Transition::Distrust(Doubt::LogMissing), now);
        }
        true
    }

    /// Adds each miss as a new entry, or merges it into one that it continues. Calls `on_added` for each with the entry
    /// that holds it, and with whether that entry is new.
    pub fn add(&mut self, mut misses: Vec<Miss>, now: Timestamp, mut on_added: impl FnMut(&Miss, bool)) {
        misses.sort_by(|a, b| a.job.cmp(&b.job));
        let sorted_count = self.misses.len();
        // Growing step by step would keep a third copy of the entries in memory.
        self.misses.reserve(misses.len());
        for miss in misses {
            if let Some(index) = self.find_entry_continued_by(&miss, sorted_count) {
                self.misses[index].extend(miss, now);
                on_added(&self.misses[index], false);
            } else {
                on_added(&miss, true);
                self.misses.push(miss);
            }
        }
        self.sort_misses();
    }

    /// Returns the index of the latest entry into which `miss` belongs. The first `sorted_count` entries are sorted.
    /// The others have just been added in the order of their jobs, so any of this job are at the very end.
    fn find_entry_continued_by(&self, miss: &Miss, sorted_count: usize) -> Option<usize> {
        let is_same_job = |index: &usize| self.misses[*index].job == miss.job;
        let end = self.misses[..sorted_count].partition_point(|other| other.job <= miss.job);
        let added = (sorted_count..self.misses.len()).rev().take_while(is_same_job);
        let sorted = (0..end).rev().take_while(is_same_job);
        added.chain(sorted).find(|index| {
            let earlier = &self.misses[*index];
            earlier.is_continued_by(miss) && self.gap_of(earlier) == self.gap_of(miss)
        })
    }

    /// Applies `transition` to each of the job's misses. Returns whether any has changed.
    pub fn apply(&mut self, job: &str, transition: &Transition, now: Timestamp) -> bool {
        let range = self.range_of(job);
        let mut has_changed = false;
        for miss in &mut self.misses[range] {
            has_changed |= miss.apply(transition, now);
        }
        has_changed
    }

    /// Whether the miss has fired the alert, its job has not run since, and no person has dealt with it.
    pub fn is_open(&self, miss: &Miss) -> bool {
        is_open_since(miss, self.alerts_from)
    }

    /// Whether `dkron-ha status` and `jobs list` take the miss into account.
    pub fn is_shown(&self, miss: &Miss, now: Timestamp) -> bool {
        self.is_open(miss) || now.duration_since(miss.lost_at().unwrap_or(miss.last_due)) < SHOWN_PERIOD
    }

    /// The earliest `last_due` of an [open](Self::is_open) miss.
    pub fn oldest_open_run(&self) -> Option<Timestamp> {
        self.misses.iter().filter(|miss| self.is_open(miss)).map(|miss| miss.last_due).min()
    }

    /// Whether executions from after `due` may have been lost, so that dkron cannot show that a job has not run since.
    pub fn may_lack_runs_after(&self, due: Timestamp) -> bool {
        self.restored_at > Some(due) || self.gaps.iter().any(|gap| gap.is_history_lost && gap.start > due)
    }

    fn sort_misses(&mut self) {
        self.misses.sort_unstable_by(|a, b| a.job.cmp(&b.job).then(a.first_due.cmp(&b.first_due)));
    }

    /// The entries of each job.
    pub fn by_job(&self) -> impl Iterator<Item = &[Miss]> {
        self.misses.chunk_by(|a, b| a.job == b.job)
    }

    /// The entries of one job, the oldest first.
    pub fn listed(&self, job: &str) -> std::slice::Iter<'_, Miss> {
        self.misses[self.range_of(job)].iter()
    }

    fn range_of(&self, job: &str) -> std::ops::Range<usize> {
        self.misses.partition_point(|miss| *miss.job < *job)..self.misses.partition_point(|miss| *miss.job <= *job)
    }

    /// The gap that caused a miss, if it is still known.
    fn gap_of(&self, miss: &Miss) -> Option<&Gap> {
        self.gaps.iter().find(|gap| is_caused_by(miss, gap))
    }

    fn misses_in<'a>(&'a self, gap: &'a Gap) -> impl Iterator<Item = &'a Miss> {
        self.misses.iter().filter(|miss| is_caused_by(miss, gap))
    }

    /// Whether a gap deserves a lasting place. A job whose schedule cannot be evaluated is unknown in every gap, so
    /// that alone does not make a transfer of leadership notable.
    fn is_notable(&self, gap: &Gap) -> bool {
        gap.omitted > 0 || self.misses_in(gap).any(|miss| miss.runs > 0 || !gap.is_transfer())
    }

    /// Drops old gaps and misses. A gap is kept if it is recent, or among the latest notable ones. A miss is kept if it
    /// is recent, open, waiting for catch-up, or caused by a gap that is kept. But a gap that is not notable takes its
    /// misses with it.
    fn prune(&mut self, now: Timestamp) {
        let mut notable = 0;
        let mut kept = Vec::new();
        let mut next_end = now;
        for gap in std::mem::take(&mut self.gaps).into_iter().rev() {
            let is_notable = self.is_notable(&gap);
            notable += usize::from(is_notable);
            let is_recent = now.duration_since(next_end) < EMPTY_GAP_RETENTION;
            next_end = gap.end;
            if is_recent || (is_notable && notable <= MAX_NOTABLE_GAPS) {
                kept.insert(0, gap);
            } else if !is_notable {
                self.misses.retain(|miss| !is_caused_by(miss, &gap));
            }
        }
        self.misses.retain(|miss| {
            now.duration_since(miss.lost_at.unwrap_or(miss.last_due)) < RETENTION
                || is_open_since(miss, self.alerts_from)
                || miss.outcome.deadline().is_some()
                || kept.iter().any(|gap| is_caused_by(miss, gap))
        });
        self.gaps = kept;
        self.nodes.prune(self.decided_until());
    }

    /// No run that was due until this time is undecided.
    pub fn decided_until(&self) -> Timestamp {
        self.marks.values().filter_map(|mark| mark.checked_until).fold(self.checked_until, Timestamp::min)
    }
}

fn is_open_since(miss: &Miss, time: Option<Timestamp>) -> bool {
    time.is_some() && miss.lost_at >= time && !matches!(miss.state(), MissState::RanSince | MissState::Closed)
}

fn is_caused_by(miss: &Miss, gap: &Gap) -> bool {
    miss.cause == Cause::NoScheduler && gap.contains(miss.first_due)
}
