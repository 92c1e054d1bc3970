//! Decides which namespace is reconciled next, and when each is due again. Does no I/O.
//!
//! kube's own controller queue has no priorities. After a restart, a new namespace would wait there behind all existing
//! ones, and its first pod would be rejected for lack of a ServiceAccount.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use super::failure::Failure;
use crate::common::moment::Moment;

/// This many urgent reconciles can run at once, and as many others, so that neither kind can hold up the other. Each
/// needs a connection to the API server, and memory for the objects of its namespace, in the process that also answers
/// admission requests.
const MAX_RUNNING_PER_KIND: usize = 4;

/// Each namespace is reconciled periodically, to catch changes to objects that are not watched, such as a user's own
/// Service. The interval grows with the number of namespaces, which keeps the load on the API server constant.
const RESYNC_INTERVAL_PER_NAMESPACE: Duration = Duration::from_millis(250);
const MIN_RESYNC_INTERVAL: Duration = Duration::from_secs(120);

/// A lasting warning Event is repeated by the first reconcile after 50 minutes, and expires after 60.
const MAX_RESYNC_INTERVAL: Duration = Duration::from_secs(480);

/// The delay before a reconcile that is needed soon, but that no watch event will trigger.
const FAST_REQUEUE_DELAY: Duration = Duration::from_secs(2);

/// The delay after the first failure. It doubles each time that the same attempt fails again, up to the resync interval.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);

/// After this many failures in a row, the retries of an urgent reconcile are no longer urgent.
const MAX_URGENT_RETRIES: u32 = 3;

/// Why a namespace is due. The order of the variants is the order in which namespaces are reconciled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// A watch has reported a change, or a rollout is in progress.
    Urgent,
    /// A watch has listed an object with this resource version, as it lists all of them after a restart. The newest
    /// objects come first, because they may have changed while no controller was running.
    Listed(Reverse<u64>),
    /// A periodic reconcile or a retry.
    Routine,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    priority: Priority,
    at: Moment,
}

#[derive(Debug, Default)]
struct Entry {
    due: Option<Due>,
    /// The priority of the reconcile that is running, if there is one.
    running: Option<Priority>,
    last_failure: Option<Failure>,
    consecutive_failures: u32,
}

/// How a reconcile ended.
#[derive(Clone, Debug, Default)]
pub struct Reconciled {
    pub requeue_soon: bool,
    pub failure: Option<Failure>,
}

/// A change in the health of a namespace, which is worth a log message.
#[derive(Debug, PartialEq, Eq)]
pub enum HealthChange {
    /// The namespace has started to fail, or now fails in another way.
    Failing(Failure),
    Recovered,
}

/// Counts of namespaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    pub waiting: usize,
    pub failing: usize,
}

#[derive(Debug, Default)]
pub struct Queue {
    entries: BTreeMap<String, Entry>,
}

/// Which kinds of reconcile can start.
#[derive(Clone, Copy)]
struct Room {
    for_urgent: bool,
    for_others: bool,
}

impl Queue {
    /// Makes `namespace` due now. If it is being reconciled, it is reconciled again afterwards.
    pub fn request(&mut self, namespace: &str, priority: Priority, now: Moment) {
        let entry = self.entries.entry(namespace.to_owned()).or_default();
        entry.schedule(Due { priority, at: now });
    }

    /// Returns the namespace to reconcile now, if one is due and there is room. The caller must then call
    /// [`Self::finish`] or [`Self::skip`].
    pub fn start_next(&mut self, now: Moment) -> Option<String> {
        let room = self.room();
        let (namespace, entry) = (self.entries.iter_mut())
            .filter(|(_, entry)| entry.startable_at(room).is_some_and(|at| at <= now))
            .min_by_key(|(_, entry)| entry.due)?;
        entry.running = entry.due.take().map(|due| due.priority);
        Some(namespace.clone())
    }

    /// The earliest moment at which [`Self::start_next`] returns a namespace, if nothing else happens until then.
    pub fn next_start(&self) -> Option<Moment> {
        let room = self.room();
        self.entries.values().filter_map(|entry| entry.startable_at(room)).min()
    }

    /// Forgets a started namespace that needs no reconcile, until it is requested again.
    pub fn skip(&mut self, namespace: &str) {
        self.entries.remove(namespace);
    }

    /// Records the end of a reconcile, and schedules the next one. `jitter` is a random number from 0 to 1.
    pub fn finish(&mut self, namespace: &str, outcome: Reconciled, jitter: f64, now: Moment) -> Option<HealthChange> {
        let resync_interval = self.resync_interval();
        let entry = self.entries.get_mut(namespace)?;
        let was_urgent = entry.running.take()? == Priority::Urgent;
        let change = entry.record(outcome.failure);
        let next = if outcome.requeue_soon {
            Due { priority: Priority::Urgent, at: now + FAST_REQUEUE_DELAY }
        } else if let Some(earlier_failures) = entry.consecutive_failures.checked_sub(1) {
            let backoff = FIRST_RETRY_DELAY.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(resync_interval);
            let is_urgent = was_urgent && earlier_failures < MAX_URGENT_RETRIES;
            // Jitter spreads out the retries of namespaces that failed together.
            let at = now + backoff.mul_f64(1.0 - jitter / 4.0);
            Due { priority: if is_urgent { Priority::Urgent } else { Priority::Routine }, at }
        } else {
            Due { priority: Priority::Routine, at: now + resync_interval }
        };
        entry.schedule(next);
        change
    }

    pub fn backlog(&self, now: Moment) -> Backlog {
        Backlog {
            waiting: self.entries.values().filter(|entry| entry.due.is_some_and(|due| due.at <= now)).count(),
            failing: self.entries.values().filter(|entry| entry.last_failure.is_some()).count(),
        }
    }

    fn room(&self) -> Room {
        let running = || self.entries.values().filter_map(|entry| entry.running);
        let urgent = running().filter(|priority| *priority == Priority::Urgent).count();
        Room {
            for_urgent: urgent < MAX_RUNNING_PER_KIND,
            for_others: running().count() - urgent < MAX_RUNNING_PER_KIND,
        }
    }

    fn resync_interval(&self) -> Duration {
        let namespaces = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
        RESYNC_INTERVAL_PER_NAMESPACE.saturating_mul(namespaces).clamp(MIN_RESYNC_INTERVAL, MAX_RESYNC_INTERVAL)
    }
}

impl Entry {
    /// Makes this namespace due no later than `due`, and with at least its priority.
    fn schedule(&mut self, due: Due) {
        let earlier = self.due.unwrap_or(due);
        self.due = Some(Due { priority: earlier.priority.min(due.priority), at: earlier.at.min(due.at) });
    }

    /// When this namespace is due. `None` if it has to wait for a running reconcile to end.
    fn startable_at(&self, room: Room) -> Option<Moment> {
        let due = self.due.filter(|_| self.running.is_none())?;
        let has_room = if due.priority == Priority::Urgent { room.for_urgent } else { room.for_others };
        has_room.then_some(due.at)
    }

    fn record(&mut self, failure: Option<Failure>) -> Option<HealthChange> {
        // A lasting failure, such as a quota that forbids Secrets, must not delay the retry of another one.
        self.consecutive_failures = match (&self.last_failure, &failure) {
            (_, None) => 0,
            (Some(last), Some(new)) if last.attempt == new.attempt => self.consecutive_failures.saturating_add(1),
            (_, Some(_)) => 1,
        };
        if failure == self.last_failure {
            return None;
        }
        self.last_failure.clone_from(&failure);
        Some(failure.map_or(HealthChange::Recovered, HealthChange::Failing))
    }
}

#[cfg(test)]
mod tests;
