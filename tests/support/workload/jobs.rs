//! The jobs that the workload schedules.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};

/// A dkron tag. A job runs on one of the nodes that have it.
#[derive(Clone, Debug)]
pub struct Tag {
    key: String,
    value: String,
}

impl Tag {
    pub fn new(key: &str, value: &str) -> Self {
        Self { key: key.to_owned(), value: value.to_owned() }
    }

    /// The tag that dkron gives to every server.
    pub fn server() -> Self {
        Self::new("server", "true")
    }

    /// The tag that the tests give to every agent.
    pub fn agent() -> Self {
        Self::new("worker", "cron")
    }
}

#[derive(Clone, Copy, Debug)]
enum Executor {
    Shell,
    Http { timeout: u64 },
}

#[derive(Clone, Copy, Debug)]
pub enum Schedule {
    /// Due `offset` seconds into every `period` seconds. The period must divide a minute.
    Every { period: u64, offset: u64 },
    /// Due once, at this Unix time.
    At(u64),
}

impl Schedule {
    pub fn is_due(self, second: u64) -> bool {
        match self {
            Self::Every { period, offset } => second % period == offset,
            Self::At(due) => second == due,
        }
    }

    /// Returns the schedule as a cron expression for dkron. It avoids `@every`, which restarts its period whenever the
    /// leader changes.
    pub fn cron(self) -> String {
        match self {
            Self::Every { period, offset } => format!("{offset}/{period} * * * * *"),
            Self::At(due) => format!("{} {} {} * * *", due % 60, due / 60 % 60, due / 3600 % 24),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Job {
    pub name: String,
    /// When the job is due. For a child job, which dkron runs after its parent job, this is the parent's schedule.
    pub schedule: Schedule,
    pub duration: Duration,
    /// Whether the job has `concurrency: forbid`.
    pub forbid: bool,
    /// The number of nodes on which each run must start. With `None`, dkron chooses one.
    pub on_all_of: Option<usize>,
    pub parent: Option<String>,
    /// Whether the first attempt of each run fails after a second, so that only its retry counts as the run.
    pub needs_retry: bool,
    /// How much later than it is due a run may start, because of the runs that come before it.
    pub start_delay: Duration,
    executor: Executor,
    target: Tag,
}

impl Job {
    /// A shell job with `concurrency: forbid`.
    pub fn new(name: &str, schedule: Schedule, seconds: u64, target: &Tag) -> Self {
        Self {
            name: name.to_owned(),
            schedule,
            duration: Duration::from_secs(seconds),
            forbid: true,
            executor: Executor::Shell,
            target: target.clone(),
            on_all_of: None,
            parent: None,
            needs_retry: false,
            start_delay: Duration::ZERO,
        }
    }

    #[must_use]
    pub fn over_http(self) -> Self {
        self.over_http_with_timeout(900)
    }

    /// A `forbid` job whose request is cut off stays blocked until these `seconds` have passed.
    #[must_use]
    pub fn over_http_with_timeout(self, seconds: u64) -> Self {
        Self { executor: Executor::Http { timeout: seconds }, ..self }
    }

    #[must_use]
    pub fn allow_overlap(self) -> Self {
        Self { forbid: false, ..self }
    }

    /// Makes this job a child of `parent`. It starts at most `delay` seconds after the parent was due.
    #[must_use]
    pub fn child_of(self, parent: &str, delay: u64) -> Self {
        Self { parent: Some(parent.to_owned()), start_delay: Duration::from_secs(delay), ..self }
    }

    /// The body for `POST /v1/jobs`. Every run of the job reports its start and end to the test's `Ledger` server at
    /// `ledger`, and prints the run ID that this server assigns to it.
    pub fn definition(&self, ledger: SocketAddr) -> Value {
        let Self { name, target, .. } = self;
        let seconds = self.duration.as_secs_f64();
        let node_limit = if self.on_all_of.is_some() { "" } else { ":1" };
        let mut job = json!({
            "name": name,
            "timezone": "UTC",
            "concurrency": if self.forbid { "forbid" } else { "allow" },
            "tags": BTreeMap::from([(&target.key, format!("{}{node_limit}", target.value))]),
            "retries": u8::from(self.needs_retry),
        });
        match &self.parent {
            Some(parent) => job["parent_job"] = json!(parent),
            None => job["schedule"] = json!(self.schedule.cron()),
        }
        match self.executor {
            Executor::Shell => {
                let get = format!("wget -qO- http://{ledger}");
                let attempt = if self.needs_retry { format!("{get}/attempt/{name} && ") } else { String::new() };
                let command = format!("{attempt}id=$({get}/start/{name}) && sleep {seconds} && {get}/end/$id");
                job["executor"] = json!("shell");
                job["executor_config"] = json!({"shell": "true", "command": command});
            }
            Executor::Http { timeout } => {
                let route = if self.needs_retry { "retried-run" } else { "run" };
                let url = format!("http://{ledger}/{route}/{name}/{seconds}");
                job["executor"] = json!("http");
                job["executor_config"] =
                    json!({"method": "GET", "url": url, "expectCode": "200", "timeout": timeout.to_string()});
            }
        }
        job
    }
}

fn every(period: u64, offset: u64) -> Schedule {
    Schedule::Every { period, offset }
}

/// Five jobs with `concurrency: forbid` that take 3 s each. They are offset so that one run starts and another ends in
/// every second.
pub fn staggered(workers: &Tag) -> Vec<Job> {
    (0..5).map(|offset| Job::new(&format!("staggered-{offset}"), every(5, offset), 3, workers)).collect()
}

/// A mix of jobs that take at most 8 s each: shell and HTTP jobs, jobs with and without overlapping runs, and a parent
/// job with a child. The jobs that are meant for agents run on the nodes with the tag `workers`.
pub fn short(workers: &Tag) -> Vec<Job> {
    let server = &Tag::server();
    let others = [
        Job::new("heartbeat", every(1, 0), 0, server).allow_overlap(),
        Job::new("overlapping", every(4, 1), 8, server).over_http().allow_overlap(),
        Job::new("request", every(10, 3), 4, workers).over_http(),
        Job::new("parent", every(10, 6), 2, server).allow_overlap(),
        Job::new("child", every(10, 6), 2, workers).child_of("parent", 3),
    ];
    staggered(workers).into_iter().chain(others).collect()
}

/// The [`short`] jobs, and two long ones on the servers.
pub fn full(workers: &Tag) -> Vec<Job> {
    let server = &Tag::server();
    let long = [Job::new("long-12", every(20, 0), 12, server), Job::new("long-45", every(60, 0), 45, server)];
    short(workers).into_iter().chain(long).collect()
}

/// A job that is due every second, and ends at once.
pub fn tick(name: &str, target: &Tag) -> Job {
    Job::new(name, every(1, 0), 0, target).allow_overlap()
}

/// Jobs for `agents` agents, for which one due time means several runs: a job with a retry, a parent with three children,
/// and a job that runs on every agent.
pub fn compound(agents: usize) -> Vec<Job> {
    let job = |name: &str, offset| Job::new(name, every(10, offset), 1, &Tag::agent()).allow_overlap();
    let children = (1..=3).map(|number| job(&format!("step-{number}"), 0).child_of("steps", 2 * number));
    let others = [
        Job { needs_retry: true, start_delay: Duration::from_secs(4), ..job("retried", 2) },
        Job { on_all_of: Some(agents), ..job("everywhere", 7) },
        job("steps", 0),
    ];
    others.into_iter().chain(children).collect()
}
