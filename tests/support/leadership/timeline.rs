//! Records which server was the leader at what time, and derives the leaderless periods. This module does no I/O, and
//! is only as precise as the observer's polling.

use std::time::Duration;

/// An unbroken series of polls in which one server claimed leadership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tenure {
    /// The name under which the observer knows the server.
    pub instance: String,
    pub first: Duration,
    pub last: Duration,
}

/// All periods in which a server claimed leadership, in the order in which they began.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    tenures: Vec<Tenure>,
}

/// What happened to leadership within a time window.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeadershipSummary {
    /// The length of each leaderless period.
    pub gaps: Vec<Duration>,
    /// When the longest of those periods began.
    pub longest_gap_start: Duration,
    /// How often leadership moved to a different instance.
    pub changes: usize,
    /// The longest period in which two servers both claimed leadership.
    pub longest_overlap: Duration,
}

impl LeadershipSummary {
    /// The total time without a leader.
    pub fn leaderless(&self) -> Duration {
        self.gaps.iter().sum()
    }

    pub fn longest_gap(&self) -> Duration {
        self.gaps.iter().max().copied().unwrap_or_default()
    }

    fn add_gap(&mut self, start: Duration, end: Duration) {
        let length = end.saturating_sub(start);
        if length > self.longest_gap() {
            self.longest_gap_start = start;
        }
        self.gaps.push(length);
    }
}

impl Timeline {
    /// Records that the pod `instance` claimed leadership at time `at`. If it also did at its previous poll
    /// (`was_leader`), this extends its latest period as the leader. Otherwise a new period starts.
    pub fn record_leader(&mut self, instance: &str, at: Duration, was_leader: bool) {
        let latest = self.tenures.iter_mut().rev().find(|tenure| tenure.instance == instance);
        match latest {
            Some(tenure) if was_leader => tenure.last = at,
            _ => self.tenures.push(Tenure { instance: instance.to_owned(), first: at, last: at }),
        }
    }

    pub fn tenures(&self) -> &[Tenure] {
        &self.tenures
    }

    /// The earliest time at or after `from` at which there was a leader.
    pub fn first_leader_after(&self, from: Duration) -> Option<Duration> {
        self.tenures.iter().filter(|tenure| tenure.last >= from).map(|tenure| tenure.first.max(from)).min()
    }

    /// Summarizes leadership between `from` and `to`. The time before the very first leader does not count as a
    /// leaderless period, because the cluster did not exist yet.
    pub fn summarize(&self, from: Duration, to: Duration) -> LeadershipSummary {
        let in_window = self.tenures.iter().filter(|tenure| tenure.last >= from && tenure.first <= to);
        let mut tenures: Vec<&Tenure> = in_window.collect();
        tenures.sort_by_key(|tenure| tenure.first);
        let mut leadership = LeadershipSummary::default();
        let had_leader = self.tenures.iter().any(|tenure| tenure.first <= from);
        let mut covered_until = if had_leader { from } else { tenures.first().map_or(to, |tenure| tenure.first) };
        let mut leader: Option<&Tenure> = None;
        for tenure in tenures {
            if tenure.first > covered_until {
                leadership.add_gap(covered_until, tenure.first);
            }
            if let Some(previous) = leader.filter(|previous| previous.instance != tenure.instance) {
                leadership.changes += 1;
                leadership.longest_overlap =
                    leadership.longest_overlap.max(previous.last.min(tenure.last).saturating_sub(tenure.first));
            }
            covered_until = covered_until.max(tenure.last);
            leader = Some(tenure);
        }
        if to > covered_until + Self::POLL_TOLERANCE {
            leadership.add_gap(covered_until, to);
        }
        leadership
    }

    /// The time between the last poll that found a leader and the end of a summarized time window only counts as a
    /// leaderless period if it is longer than this.
    const POLL_TOLERANCE: Duration = Duration::from_millis(100);
}
