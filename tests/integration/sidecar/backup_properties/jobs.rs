//! The jobs that clients write. There are few names, so that clients and restores often meet at the same job.

use std::collections::BTreeMap;

use fastrand::Rng;
use test_support::job_api::Job;

pub type Jobs = BTreeMap<String, Job>;

pub const MARK_KEY: &str = "dkron-ha.io/restore";

/// The field that numbers the writes of clients. It tells which write a job comes from.
pub const REVISION_FIELD: &str = "revision";

/// The name of each job, and of its parent. Children sort both before and after their parents.
pub const FAMILY: [(&str, &str); 8] = [
    ("invoice", ""),
    ("remind", "invoice"),
    ("archive", "invoice"),
    ("compress", "archive"),
    ("report", ""),
    ("once-a", ""),
    ("once-b", ""),
    ("once-c", ""),
];

pub fn generate(name: &str, parent: &str, random: &mut Rng) -> Job {
    Job {
        name: name.into(),
        parent_job: parent.into(),
        disabled: random.u8(..6) == 0,
        ephemeral: name.starts_with("once-"),
        metadata: random.bool().then(|| [("team".into(), "billing".into())].into()),
        other_fields: [("concurrency".into(), "allow".into())].into(),
        ..Job::default()
    }
}

pub fn revision(job: &Job) -> u64 {
    job.other_fields[REVISION_FIELD].as_u64().expect("a revision")
}

/// Returns the mark with which a restore has paused the job.
pub fn mark(job: &Job) -> Option<&str> {
    job.metadata.as_ref()?.get(MARK_KEY).map(String::as_str)
}

/// Whether the job waits for a person.
pub fn is_held(job: &Job) -> bool {
    matches!(mark(job), Some("held" | "held-disabled"))
}

pub fn remove_mark(job: &mut Job) {
    job.metadata.take_if(|metadata| metadata.remove(MARK_KEY).is_some() && metadata.is_empty());
}

pub fn describe(job: &Job) -> String {
    let state = mark(job).unwrap_or(if job.disabled { "disabled" } else { "enabled" });
    format!("{} (revision {}, {state})", job.name, revision(job))
}

pub fn parse(json: &[u8]) -> Jobs {
    let jobs: Vec<Job> = serde_json::from_slice(json).expect("a list of jobs");
    jobs.into_iter().map(|job| (job.name.clone(), job)).collect()
}
