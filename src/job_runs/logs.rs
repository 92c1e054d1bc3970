//! What dkron has logged about runs, as the wrappers of all nodes report it. Times are on the sidecar's clock.
//! Does no I/O.
//!
//! Each wrapper *recognizes* a few [kinds of lines](LineKind) in its dkron's output, and serves them in pages. The
//! sidecar [adds](Logs::add) the pages, calls [`Logs::finish`], and can then ask for the lines [about a
//! job](Logs::about).
//!
//! The absence of a line only proves something if the log has no hole at that time, and if the wrapper is able to
//! recognize such a line from this release of dkron. [`Logs::would_show`] checks both.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::common::dkron_release::Release;
use crate::common::protocol::run_log::{LineKind, NO_JOB, RunLog, job_key};
use crate::dkron::types::{Execution, Tags};

/// The limit on the lines of all nodes together, which bounds the sidecar's memory.
const MAX_LINES: usize = 100_000;

/// The limit on the lines that a leader leaves for the next one.
const MAX_HANDED_OVER: usize = 2000;

/// One line that the dkron on `node` has logged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// The [`job_key`] of the job that the line names, or [`NO_JOB`].
    job: u64,
    pub at: Timestamp,
    pub kind: LineKind,
    pub node: Arc<str>,
}

/// The recent lines of all nodes, and how complete each node's log is.
#[derive(Debug, Default)]
pub struct Logs {
    /// Sorted by job, and then by time.
    lines: Vec<Line>,
    nodes: BTreeMap<Arc<str>, NodeLog>,
    /// The node on which this sidecar runs.
    pub leader: String,
}

/// How much is known of one node's log.
#[derive(Debug, Default)]
pub struct NodeLog {
    /// Where the next read continues, on the node's clock.
    pub position: i64,
    /// No line between these two times is missing.
    since: Timestamp,
    until: Timestamp,
    pub scheduler_started_at: Option<Timestamp>,
    /// The kinds of lines that the node's wrapper has recognized so far.
    recognized: Vec<LineKind>,
    /// Whether the node has a version of dkron whose lines the wrapper is known to recognize.
    has_tested_version: bool,
    /// The kinds of lines that have been recognized on any node with the same release of dkron.
    recognized_in_release: Vec<LineKind>,
    /// The kinds of lines that dkron must have written, because there are executions.
    expected: Vec<LineKind>,
    /// Whether the last answer was that there is no record, as from an uninjected node or an earlier release.
    pub is_absent: bool,
    /// When the first request since the last answer failed.
    pub silent_since: Option<Timestamp>,
}

/// What has become of a run that a server has begun to send. The states in which it can have arrived sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dispatch {
    InProgress,
    /// The server would have logged a failure by now.
    Delivered,
    Failed,
    /// The server has exited, or its log ends, before it could have given up.
    Interrupted,
}

impl NodeLog {
    /// Whether a line of this kind would have been noticed at any time from `from` to `to`.
    fn covers(&self, kind: LineKind, from: Timestamp, to: Timestamp) -> bool {
        // A node that has never logged this kind still counts if its release is known to log it in a recognizable way,
        // and its lines reach the wrapper, which `Started` shows.
        let is_known = self.has_tested_version || self.recognized_in_release.contains(&kind);
        let is_readable = self.recognized.contains(&kind) || (is_known && self.recognized.contains(&LineKind::Started));
        self.since <= from && self.reaches(to) && is_readable && !self.lacks_lines()
    }

    /// Whether the log has been read up to `time`.
    pub fn reaches(&self, time: Timestamp) -> bool {
        time <= self.until
    }

    /// Whether dkron must have written a kind of line that the wrapper has never recognized.
    fn lacks_lines(&self) -> bool {
        self.expected.iter().any(|kind| !self.recognized.contains(kind))
    }
}

impl Logs {
    /// Begins with the lines that the previous leader has left. They show what happened, but not that nothing else did.
    pub fn inherit(mut lines: Vec<Line>) -> Self {
        lines.sort_unstable_by_key(|line| (line.job, line.at));
        Self { lines, ..Self::default() }
    }

    /// Returns the latest lines, or none if no line names a job.
    pub fn into_latest(mut self) -> Vec<Line> {
        self.lines.sort_unstable_by_key(|line| Reverse(line.at));
        let names_a_job = self.lines.iter().any(|line| line.job != NO_JOB);
        self.lines.truncate(if names_a_job { MAX_HANDED_OVER } else { 0 });
        self.lines
    }

    /// Adds a page that arrived at `now`. Its times become a little later than they were, but never earlier.
    pub fn add(&mut self, node: &str, page: &RunLog, now: Timestamp) {
        let convert = |time: i64| {
            let age = SignedDuration::from_micros(page.now.saturating_sub(time).max(0));
            now.checked_sub(age).unwrap_or(Timestamp::UNIX_EPOCH)
        };
        let node = Arc::<str>::from(node);
        let log = self.nodes.entry(Arc::clone(&node)).or_default();
        // If the page does not continue the previous one, the log is only complete from this page on.
        if page.since != log.position {
            log.since = convert(page.since);
        }
        if log.position == 0 {
            // The node still has these lines itself.
            self.lines.retain(|inherited| inherited.node != node || inherited.at <= log.since);
        }
        // A container that has restarted may have another dkron.
        if log.recognized.len() > page.recognized.len() {
            log.expected.clear();
        }
        (log.position, log.until, log.is_absent) = (page.until, convert(page.until), false);
        log.silent_since = None;
        log.scheduler_started_at = page.scheduler_started_at.map(convert);
        log.recognized.clone_from(&page.recognized);
        for line in &page.lines {
            self.lines.push(Line { job: line.job, at: convert(line.at), kind: line.kind, node: Arc::clone(&node) });
        }
        if self.lines.len() > MAX_LINES {
            // Forget about the oldest quarter.
            let (_, newest_dropped, _) = self.lines.select_nth_unstable_by_key(MAX_LINES / 4, |line| line.at);
            let cutoff = newest_dropped.at;
            self.forget_until(cutoff);
        }
    }

    /// Takes note that the node keeps no record of its log.
    pub fn add_absent(&mut self, node: &str) {
        let log = self.nodes.entry(node.into()).or_default();
        (log.is_absent, log.silent_since) = (true, None);
        log.expected.clear();
    }

    /// Takes note that the node's wrapper has not answered.
    pub fn add_silent(&mut self, node: &str, now: Timestamp) {
        self.nodes.entry(node.into()).or_default().silent_since.get_or_insert(now);
    }

    /// Forgets what is older than `horizon`, and the nodes without tags. Call this after adding pages, and before any
    /// query.
    pub fn finish<'a>(&mut self, horizon: Timestamp, tags_of: impl Fn(&str) -> Option<&'a Tags>) {
        self.forget_until(horizon);
        self.nodes.retain(|node, _| **node == *self.leader || tags_of(node).is_some());
        let release_of = |node: &str| tags_of(node).map_or(Release::Unnumbered, Tags::release);
        let mut by_release = BTreeMap::<Release, Vec<LineKind>>::new();
        // Two builds without a number need not be alike.
        for (node, log) in self.nodes.iter().filter(|(node, _)| release_of(node) != Release::Unnumbered) {
            let kinds = by_release.entry(release_of(node)).or_default();
            for kind in &log.recognized {
                if !kinds.contains(kind) {
                    kinds.push(*kind);
                }
            }
        }
        for (node, log) in &mut self.nodes {
            log.has_tested_version = release_of(node).is_tested();
            log.recognized_in_release = by_release.get(&release_of(node)).cloned().unwrap_or_default();
        }
        self.lines.sort_unstable_by_key(|line| (line.job, line.at));
    }

    fn forget_until(&mut self, time: Timestamp) {
        self.lines.retain(|line| line.at > time);
        self.nodes.values_mut().for_each(|log| log.since = log.since.max(time));
    }

    pub fn node(&self, name: &str) -> Option<&NodeLog> {
        self.nodes.get(name)
    }

    /// The lines about a job, oldest first.
    pub fn about(&self, job: &str) -> &[Line] {
        self.with_key(job_key(job))
    }

    /// Whether a node's line of this kind about the job would have been noticed at any moment of this time.
    pub fn would_show(&self, node: &str, kind: LineKind, job: &str, during: Range<Timestamp>) -> bool {
        let is_doubtful =
            |line: &Line| line.kind == LineKind::Doubtful && *line.node == *node && during.contains(&line.at);
        self.node(node).is_some_and(|log| log.covers(kind, during.start, during.end))
            && !self.about(job).iter().any(is_doubtful)
    }

    /// The lines of one kind that the same node has written about the same job since `first`.
    pub fn after<'a>(&'a self, first: &'a Line, kind: LineKind) -> impl Iterator<Item = &'a Line> {
        self.with_key(first.job)
            .iter()
            .filter(move |line| line.kind == kind && line.node == first.node && line.at >= first.at)
    }

    /// The lines of one kind that name no job.
    pub fn unnamed(&self, kind: LineKind) -> impl Iterator<Item = &Line> {
        self.with_key(NO_JOB).iter().filter(move |line| line.kind == kind)
    }

    fn with_key(&self, key: u64) -> &[Line] {
        let start = self.lines.partition_point(|line| line.job < key);
        &self.lines[start..self.lines.partition_point(|line| line.job <= key)]
    }

    /// Tells from the sender's later lines what has become of a dispatch.
    ///
    /// `sent` begins the dispatch, and its server gives up by `deadline`. A line has no execution ID, so the failure of
    /// another run of the job counts too.
    pub fn dispatch(&self, sent: &Line, deadline: Timestamp, now: Timestamp) -> Dispatch {
        let follows = |line: &Line| line.node == sent.node && line.at >= sent.at;
        if self.after(sent, LineKind::Failed).next().is_some() {
            Dispatch::Failed
        } else if self.unnamed(LineKind::Exited).any(follows) {
            Dispatch::Interrupted
        } else if now < deadline {
            Dispatch::InProgress
        } else if self.node(&sent.node).is_some_and(|log| log.reaches(deadline) && !log.recognized.is_empty()) {
            Dispatch::Delivered
        } else {
            Dispatch::Interrupted
        }
    }

    /// Takes note of the lines that a finished execution implies: `Received` on its node, and `Sent` on this leader if
    /// that has sent it. A log in which the wrapper has never recognized such a line proves nothing from then on.
    pub fn expect_lines_of(&mut self, execution: &Execution, is_from_this_leader: bool) {
        let sender = is_from_this_leader.then_some((&*self.leader, LineKind::Sent));
        for (node, kind) in sender.into_iter().chain([(&*execution.node_name, LineKind::Received)]) {
            let Some(log) = self.nodes.get_mut(node).filter(|log| !log.is_absent) else { continue };
            let is_covered = log.since < execution.dispatched_at() && Some(log.until) > execution.ended_at();
            if is_covered && execution.ended_at().is_some() && !log.expected.contains(&kind) {
                log.expected.push(kind);
            }
        }
    }

    /// The nodes whose dkron has handled runs without logging them in a way that the wrapper recognizes.
    pub fn unrecognized(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().filter(|(_, log)| log.lacks_lines()).map(|(node, _)| &**node)
    }
}
