//! Derives from the operator's log and the ledger which due runs never started, without asking dkron or dkron-ha.
//!
//! Only the jobs with fixed due times count, and only while the operator has left them alone. The due times of `@every`
//! jobs and of children depend on other runs.

use std::collections::BTreeMap;
use std::time::Duration;

use test_support::workload::ledger::Ledger;

use crate::scenarios::job_recovery::runs_of;
use crate::scenarios::seconds;

use super::faults::{Disruption, Fault};
use super::operator::{Action, BYSTANDER, Entry, Log};
use super::reports::Miss;

/// The audit needs up to this long to see a job.
const SIGHTING_DELAY: Duration = seconds(20);

/// A run that the audit has not decided is no longer reported once its job is deleted, disabled or rescheduled.
const DECISION_TIME: Duration = seconds(100);

/// dkron tries for this long to deliver a run.
pub const MAX_DELIVERY_DELAY: Duration = seconds(47);

/// A run by hand can be unfinished for this long, so that dkron rightly skips a `forbid` job.
const RUN_TIME: Duration = seconds(5);

/// The backup can be this much older than the loss of the disks.
const BACKUP_AGE: Duration = seconds(90);

#[derive(Debug)]
pub struct Unstarted {
    pub job: String,
    /// As Unix time.
    pub due: Duration,
}

impl Unstarted {
    /// Whether the run is listed, and the job has been started since or the alert has fired.
    pub fn is_covered_by(&self, misses: &[Miss], alerted_at: Duration) -> bool {
        let lists_it = |miss: &&Miss| miss.job == self.job && (miss.first_due.0..=miss.last_due.0).contains(&self.due);
        misses.iter().filter(lists_it).any(|miss| match &*miss.outcome.state {
            "caughtUp" | "superseded" => true,
            _ => miss.lost_at.is_some_and(|time| time.0.as_secs() <= alerted_at.as_secs()),
        })
    }
}

pub fn find_unstarted(ledger: &Ledger, log: &Log, disruptions: &[Disruption]) -> Vec<Unstarted> {
    let end = log.0.last().map_or(Duration::ZERO, |entry| entry.at);
    let mut edits = BTreeMap::<_, Vec<&Entry>>::new();
    // These actions do not change the job.
    for entry in log.0.iter().filter(|entry| !matches!(entry.action, Action::Run | Action::ClearHistory)) {
        edits.entry(&entry.job).or_default().push(entry);
    }
    let mut unstarted = Vec::new();
    for (job, edits) in edits {
        let starts: Vec<_> = runs_of(ledger, job).into_iter().map(|run| run.started).collect();
        for (index, edit) in edits.iter().enumerate() {
            // A request that failed may have been carried out, and a toggle does not say what the job is.
            let is_certain = edit.error.is_none() && edit.action != Action::EnableByToggle;
            let Some(definition) =
                edit.definition.filter(|definition| is_certain && definition.starts_at_each_due_time())
            else {
                continue;
            };
            let is_change = |later: &&&Entry| {
                later.error.is_some() || !matches!(later.action, Action::SaveUnchanged | Action::Recreate)
            };
            let changed_at = edits[index + 1..].iter().find(is_change).map_or(Duration::MAX, |later| later.at);
            let next_edit = edits.get(index + 1).map_or(end, |next| next.at.saturating_sub(seconds(1)));
            let is_undone = |due| {
                let mut losses = disruptions.iter().filter(|disruption| disruption.fault == Fault::DisksLost);
                // The faults begin after the first backup, which has the bystander.
                job != BYSTANDER
                    && losses.any(|loss| {
                        loss.until_recovery.start < due + DECISION_TIME
                            && (loss.until_recovery.start..loss.until_recovery.end + BACKUP_AGE)
                                .contains(&(edit.at + BACKUP_AGE))
                    })
            };
            for second in (edit.at + SIGHTING_DELAY).as_secs()..next_edit.as_secs() {
                let due = seconds(second);
                let mut faults = disruptions.iter().map(|disruption| &disruption.until_recovery);
                let healthy_at = faults.find(|fault| fault.contains(&due)).map_or(due, |fault| fault.end);
                if !definition.timing.is_due(job, second) || changed_at < healthy_at + DECISION_TIME || is_undone(due) {
                    continue;
                }
                // A run by hand deletes an ephemeral job.
                let by_hand_since = |time| log.count_manual_runs(job, &(time..due)) > 0;
                let is_displaced = (definition.ephemeral && by_hand_since(edit.at))
                    || (definition.forbid && by_hand_since(due.saturating_sub(RUN_TIME)));
                if !is_displaced && !has_started(&starts, due, definition.timing.period().map(seconds)) {
                    unstarted.push(Unstarted { job: job.clone(), due });
                }
            }
        }
    }
    unstarted
}

/// The late run of a frequent job shows as a second start in a later period.
fn has_started(starts: &[Duration], due: Duration, period: Option<Duration>) -> bool {
    let count =
        |from: Duration, length: Duration| starts.iter().filter(|start| (from..from + length).contains(*start)).count();
    let Some(period) = period else { return count(due, MAX_DELIVERY_DELAY) > 0 };
    let mut later = (1..).map(|index| due + period * index).take_while(|from| *from < due + MAX_DELIVERY_DELAY);
    count(due, period) > 0 || later.any(|from| count(from, period) > 1)
}
