//! The job list, with its parents and children.

use std::iter::successors;
use std::ops::Range;
use std::sync::OnceLock;

use k8s_openapi::jiff::Timestamp;

use super::zones::Zones;
use crate::dkron::types::{Job, Nodes};

/// Ancestors beyond this depth are ignored. dkron does not prevent a cycle of parents.
pub(super) const MAX_DEPTH: usize = 100;

/// All jobs of a cluster.
#[derive(Debug)]
pub struct Jobs {
    by_name: Vec<Job>,
    /// The indices of the jobs that have a parent, sorted by that parent.
    by_parent: Vec<usize>,
    /// The sorted times of the jobs' last results. They are only needed after a crash.
    results: OnceLock<Vec<Timestamp>>,
    /// When the read of the list began.
    pub read_at: Timestamp,
    pub zones: Zones,
    /// The members at the time of the read, if they are known.
    pub nodes: Option<Nodes>,
}

impl Jobs {
    pub fn new(mut jobs: Vec<Job>, read_at: Timestamp) -> Self {
        jobs.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        let mut by_parent: Vec<_> = (0..jobs.len()).filter(|index| !jobs[*index].parent_job.is_empty()).collect();
        by_parent.sort_by_key(|index| &jobs[*index].parent_job);
        Self { by_name: jobs, by_parent, results: OnceLock::new(), read_at, zones: Zones::default(), nodes: None }
    }

    #[must_use]
    pub fn observed_with(self, zones: Zones, nodes: Option<Nodes>) -> Self {
        Self { zones, nodes, ..self }
    }

    pub fn all(&self) -> &[Job] {
        &self.by_name
    }

    pub fn get(&self, name: &str) -> Option<&Job> {
        self.by_name.get(self.by_name.binary_search_by(|job| (*job.name).cmp(name)).ok()?)
    }

    /// Whether the last result of any job is from this time.
    pub fn has_result_during(&self, time: Range<Timestamp>) -> bool {
        let results = self.results.get_or_init(|| {
            let mut results: Vec<_> = self.by_name.iter().filter_map(Job::last_result).collect();
            results.sort_unstable();
            results
        });
        results.get(results.partition_point(|end| *end < time.start)).is_some_and(|end| *end < time.end)
    }

    pub fn children<'a>(&'a self, parent: &'a str) -> impl Iterator<Item = &'a Job> {
        let first = self.by_parent.partition_point(|index| *self.by_name[*index].parent_job < *parent);
        self.by_parent[first..]
            .iter()
            .map(|index| &self.by_name[*index])
            .take_while(move |job| *job.parent_job == *parent)
    }

    /// How often dkron starts a child after one run of its parent: once for each time that the parent lists it.
    pub fn starts_after_parent(&self, child: &Job) -> usize {
        let listed = self.get(&child.parent_job).and_then(|parent| parent.dependent_jobs.as_deref());
        listed.into_iter().flatten().filter(|name| **name == child.name).count()
    }

    /// Returns up to `limit` of a job's children, their children, and so on.
    pub fn descendants<'a>(&'a self, ancestor: &'a str, limit: usize) -> Vec<&'a Job> {
        let mut found: Vec<_> = self.children(ancestor).take(limit).collect();
        for index in 0..limit {
            let Some(job) = found.get(index) else { break };
            found.extend(self.children(&job.name).take(limit - found.len()));
        }
        found
    }

    /// The ancestors whose run leads to a run of the job. A disabled job starts no children.
    pub fn starters_of(&self, name: &str) -> Vec<&str> {
        let lineage = successors(self.get(name), |job| self.get(&job.parent_job)).skip(1).take(MAX_DEPTH);
        lineage.take_while(|job| !job.disabled && *job.name != *name).map(|job| &*job.name).collect()
    }

    pub fn descends_from(&self, name: &str, ancestor: &str) -> bool {
        let lineage = successors(self.get(name), |job| self.get(&job.parent_job));
        lineage.take(MAX_DEPTH).any(|job| *job.parent_job == *ancestor)
    }
}
