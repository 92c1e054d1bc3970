//! Finds what dkron accepts in a job, but is almost always a mistake. Does no I/O.

use k8s_openapi::jiff::Timestamp;

use super::check::Mistake;
use super::file::FileJob;
use crate::dkron::types::{Job, Nodes};
use crate::job_runs::overview::summary::NodeCounter;
use crate::job_runs::schedule::Zoned;
use crate::job_runs::upcoming::Upcoming;
use crate::job_runs::zones::Zones;

/// `nodes` are those of the cluster, if there is one. A job that is disabled in its file gets no warning.
pub fn find(files: &[FileJob], nodes: Option<&Nodes>, now: Timestamp) -> Vec<Mistake> {
    let jobs: Vec<_> = files.iter().map(FileJob::to_job).collect();
    let mut counter = nodes.map(NodeCounter::new);
    let mut warnings = Vec::new();
    for (file, job) in files.iter().zip(&jobs) {
        let Some(job) = job.as_ref().filter(|job| !job.disabled) else { continue };
        let mut warn = |text| warnings.push(Mistake::new(file, text));
        if job.tags.is_empty() {
            warn("it has no tags, so it runs on every node at once; add a tag with a count, such as `role: dkron:1`");
        } else if job.max_nodes() == usize::MAX {
            warn("no tag has a count, so it runs on every node that has its tags; add :1 to a tag's value");
        }
        if job.max_nodes() == 0 {
            warn("a tag's count is not a number above 0, so it runs on no node");
        } else if !job.tags.is_empty() && counter.as_mut().is_some_and(|counter| counter.count(job) == 0) {
            warn("no live node has its tags");
        }
        if is_due_each_second_by_mistake(job) {
            warn("its first field is *, so it is due 60 times a minute; write 0 for the seconds");
        }
        if Upcoming::of(job, &Zones::UTC, now, 1) == Upcoming::Never {
            warn("its schedule has no time in the future, or none before its expires_at");
        }
    }
    warnings
}

/// Whether the schedule names one minute or one hour, but every second.
fn is_due_each_second_by_mistake(job: &Job) -> bool {
    let fields: Vec<_> = Zoned::new(&job.schedule, &job.timezone).expression.split_whitespace().collect();
    let is_number = |field: &str| field.parse::<u8>().is_ok();
    job.parent_job.is_empty() && matches!(fields[..], ["*", minute, hour, ..] if is_number(minute) || is_number(hour))
}
