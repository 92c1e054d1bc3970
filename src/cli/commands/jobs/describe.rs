//! `dkron-ha jobs describe`: prints one job, with a timeline of its runs and misses.

use std::fmt::{self, Write as _};
use std::io::Write as _;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;
use serde::Serialize;

use super::diff::{self, Values};
use super::named_job::{ensure_valid_name, not_found};
use super::record::Record;
use super::{missed, zones};
use crate::cli::cluster::api_client::PodProxy;
use crate::cli::cluster::leader_pod::find_leader_pod;
use crate::cli::cluster::observe_health::fetch_jobs_status;
use crate::cli::exit::describe_error;
use crate::cli::terminal::output::stderr;
use crate::cli::terminal::table::format_table;
use crate::cli::terminal::text_wrap::printable;
use crate::clusters::cluster_name;
use crate::common::text::count_of;
use crate::dkron::Dkron;
use crate::dkron::types::{Execution, Job};
use crate::job_definitions::restore_mark::Mark;
use crate::job_runs::overview::response::JobsStatus;
use crate::job_runs::pause::PausedGroup;
use crate::job_runs::report::{Miss, Stored};
use crate::job_runs::upcoming::{SHOWN_RUNS, Upcoming};
use crate::job_runs::zones::Zones;

/// The text shows this many entries of the timeline, and all older runs without a result.
const SHOWN_ENTRIES: usize = 20;

/// The fields that have a line of their own.
const OWN_LINES: [&str; 5] = ["name", "schedule", "timezone", "parent_job", "disabled"];

/// The command's JSON output.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Description {
    name: String,
    schedule: String,
    timezone: Option<String>,
    /// Empty while the job is disabled.
    next_runs: Vec<Timestamp>,
    #[serde(skip)]
    upcoming: Upcoming,
    owner: Option<String>,
    parent: Option<String>,
    children: Vec<String>,
    disabled: bool,
    pauses: Vec<PausedGroup>,
    /// What else keeps the job from running, in words.
    blocks: Vec<String>,
    settings: Values,
    /// Newest first.
    timeline: Vec<Entry>,
}

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "camelCase")]
enum Entry {
    Run(Run),
    Miss(Miss),
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Run {
    id: String,
    node: String,
    started_at: Timestamp,
    /// Up to now for a run in progress. `None` if the run's end is unknown.
    duration_seconds: Option<f64>,
    attempt: Option<u32>,
    result: RunResult,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum RunResult {
    Succeeded,
    Failed,
    Stopped,
    Running,
    Unknown,
}

/// What is known about the job besides its definition.
struct Observed {
    executions: Vec<Execution>,
    misses: Vec<Miss>,
    owner: Option<String>,
    status: JobsStatus,
    zones: Zones,
    now: Timestamp,
}

/// Reads the job `name` and its executions from the leader. Its misses, its owner and what blocks it are left out with
/// a warning if they cannot be read.
pub async fn read(client: &Client, set: Option<&str>, name: &str) -> anyhow::Result<Description> {
    ensure_valid_name(client, name)?;
    let pod = find_leader_pod(client, set).await?;
    let leader = PodProxy::to_dkron(client, &pod);
    let (dkron, cluster) = (Dkron(&leader), cluster_name(&pod).unwrap_or_default());
    let (json, executions, status, reports, record, local) = tokio::join!(
        dkron.job_json(name),
        dkron.executions_with_causes(name),
        fetch_jobs_status(client, &pod),
        missed::read_keys(client),
        Record::read(client, cluster),
        zones::read_local(client, &pod),
    );
    let json = json?.ok_or_else(|| not_found(client, name))?;
    let report = reports.map_err(anyhow::Error::from).and_then(|keys| Ok(Stored::from_keys(keys, cluster).decode()?));
    let misses = or_warn("misses", report).map(|report| report.misses).unwrap_or_default();
    let owners = or_warn("the owner", record).map(|record| record.owners).unwrap_or_default();
    let observed = Observed {
        executions: executions?,
        misses: misses.into_iter().filter(|miss| miss.job == name).collect(),
        owner: owners.all().find(|(_, owned)| owned.has(name)).map(|(owner, _)| owner.to_owned()),
        status: or_warn("blocks", status.map_err(Into::into)).unwrap_or_default(),
        zones: Zones::BuiltIn { local: local.or(Zones::UTC.get("UTC")) },
        now: Timestamp::now(),
    };
    Description::new(&json, observed)
}

fn or_warn<T>(subject: &str, result: anyhow::Result<T>) -> Option<T> {
    let warn = |error| _ = writeln!(stderr(), "Warning: cannot show {subject}: {}", describe_error(&error));
    result.map_err(warn).ok()
}

impl Description {
    fn new(json: &str, observed: Observed) -> anyhow::Result<Self> {
        let job = Job::from_definition(json)?;
        let mut settings = diff::flatten(serde_json::from_str(json)?);
        settings.retain(|path, _| !OWN_LINES.contains(&path.as_str()));
        for (_, value) in settings.iter_mut().filter(|(path, _)| diff::may_be_secret(path)) {
            *value = diff::HIDDEN.into();
        }
        let runs = observed.executions.iter().map(|run| Entry::Run(Run::new(run, &observed.status, observed.now)));
        let mut timeline: Vec<_> = runs.chain(observed.misses.into_iter().map(Entry::Miss)).collect();
        timeline.sort_by_key(|entry| std::cmp::Reverse(entry.time()));
        let upcoming = Upcoming::of(&job, &observed.zones, observed.now, SHOWN_RUNS);
        let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Ok(Self {
            name: job.name.to_string(),
            schedule: job.schedule.to_string(),
            timezone: text(&job.timezone),
            next_runs: if job.disabled { Vec::new() } else { upcoming.times().into() },
            upcoming,
            owner: observed.owner,
            parent: text(&job.parent_job),
            children: job.dependent_jobs.iter().flatten().map(ToString::to_string).collect(),
            disabled: job.disabled,
            pauses: PausedGroup::list([&job].into_iter()),
            blocks: find_blocks(&job, &observed.status),
            settings,
            timeline,
        })
    }

    pub fn format(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        let mut line = |label: &str, value: &str| {
            if value.is_empty() { Ok(()) } else { writeln!(text, "{:11}{}", format!("{label}:"), printable(value)) }
        };
        line("Name", &self.name)?;
        let zone = self.timezone.as_ref().map(|zone| format!(" ({zone})")).unwrap_or_default();
        line("Schedule", &format!("{}{zone}", self.schedule))?;
        let next_runs = if self.disabled { "none while the job is disabled".into() } else { self.upcoming.to_string() };
        line("Next runs", &next_runs)?;
        line("Owner", self.owner.as_deref().unwrap_or_default())?;
        line("Parent", self.parent.as_deref().unwrap_or_default())?;
        line("Children", &self.children.join(", "))?;
        self.pauses.iter().try_for_each(|pause| line("Paused", &pause.to_string()))?;
        self.blocks.iter().try_for_each(|block| line("Blocked", block))?;
        writeln!(text, "Settings:")?;
        for (path, value) in &self.settings {
            let value = if value == diff::HIDDEN { diff::HIDDEN.into() } else { diff::show(value) };
            writeln!(text, "  {}", printable(&format!("{path}: {value}")))?;
        }
        if self.timeline.is_empty() {
            return Ok(text + "\nNo run and no miss is recorded.\n");
        }
        self.format_timeline(&mut text)?;
        Ok(text)
    }

    fn format_timeline(&self, text: &mut String) -> fmt::Result {
        let mut rows = vec![["TIME", "RESULT", "DURATION", "NODE", "RUN"].map(String::from).to_vec()];
        let mut hidden = 0;
        for (index, entry) in self.timeline.iter().enumerate() {
            let is_running = matches!(entry, Entry::Run(run) if run.result == RunResult::Running);
            if index < SHOWN_ENTRIES || is_running {
                rows.push(entry.cells());
            } else {
                hidden += 1;
            }
        }
        write!(text, "\n{}", format_table(&rows))?;
        if hidden > 0 {
            writeln!(text, "-o json has {}.", count_of(hidden, "older row"))?;
        }
        Ok(())
    }
}

/// Says what keeps the job from running, apart from a pause.
fn find_blocks(job: &Job, status: &JobsStatus) -> Vec<String> {
    let mark = match Mark::of(job) {
        Some(Mark::Held | Mark::HeldDisabled) => Some("held by a restore; see `dkron-ha jobs restore --help`"),
        Some(Mark::AwaitingRun | Mark::AwaitingResult) => Some("waits for the end of an earlier run"),
        Some(Mark::Overridden) | None => {
            status.awaits_run_of(&job.name).then_some("waits for the end of an earlier run")
        }
        Some(_) => Some("disabled until an apply or a restore has finished"),
    };
    let blocked = status.blocked.iter().filter(|blocked| *blocked.job == *job.name);
    blocked.map(|blocked| blocked.detail.clone()).chain(mark.map(String::from)).collect()
}

impl Run {
    fn new(run: &Execution, status: &JobsStatus, now: Timestamp) -> Self {
        let is_blocked = status.blocked.iter().any(|it| it.job == run.job_name && it.started_at == run.started_at);
        let (result, end) = match run.ended_at() {
            None if is_blocked => (RunResult::Unknown, None),
            None => (RunResult::Running, Some(now)),
            Some(_) if run.lacks_result() || run.was_closed() => (RunResult::Unknown, None),
            Some(_) if run.was_stopped() => (RunResult::Stopped, run.ended_at()),
            end => (if run.success { RunResult::Succeeded } else { RunResult::Failed }, end),
        };
        let end = end.filter(|_| run.has_started());
        Self {
            id: run.id(),
            node: run.node_name.clone(),
            started_at: if run.has_started() { run.started_at } else { run.dispatched_at() },
            duration_seconds: end.map(|end| end.duration_since(run.started_at).as_secs_f64().max(0.0)),
            attempt: (result != RunResult::Stopped).then_some(run.attempt),
            result,
        }
    }
}

impl Entry {
    fn time(&self) -> Timestamp {
        match self {
            Self::Run(run) => run.started_at,
            Self::Miss(miss) => miss.last_due,
        }
    }

    fn cells(&self) -> Vec<String> {
        let time = format!("{:.0}", self.time());
        match self {
            Self::Run(run) => {
                let result = match run.result {
                    RunResult::Succeeded => "succeeded",
                    RunResult::Failed => "failed",
                    RunResult::Stopped => "stopped",
                    RunResult::Running => "running",
                    RunResult::Unknown => "unknown",
                };
                let attempt = run.attempt.filter(|attempt| *attempt > 1).map(|attempt| format!(" (attempt {attempt})"));
                let result = format!("{result}{}", attempt.unwrap_or_default());
                vec![time, result, format_duration(run.duration_seconds), printable(&run.node), printable(&run.id)]
            }
            Self::Miss(miss) => {
                let count = if miss.runs > 1 { format!("{} runs", miss.runs) } else { "a run".into() };
                let verb = if miss.is_unknown() { "may have missed" } else { "missed" };
                let node = miss.node.as_deref().map_or("-".into(), printable);
                let details = format!("({}; {})", miss.cause.text(), miss.outcome_text());
                vec![time, format!("{verb} {count}"), "-".into(), node, details]
            }
        }
    }
}

fn format_duration(seconds: Option<f64>) -> String {
    match seconds {
        None => "-".into(),
        Some(seconds) if seconds < 60.0 => format!("{seconds:.1}s"),
        Some(seconds) => format!("{:#}", SignedDuration::try_from_secs_f64(seconds.round()).unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::job_runs::report::Cause;

    fn at(time: &str) -> Timestamp {
        format!("2026-06-01T{time}Z").parse().unwrap()
    }

    fn describe(executions: Vec<Execution>) -> Description {
        let job = json!({
            "name": "bill", "schedule": "0 0 9 * * *", "timezone": "Europe/Berlin", "executor": "shell", "retries": 1,
            "executor_config": {"command": "pay --password=hunter2", "cwd": "/a\u{1b}[2J"}, "dependent_jobs": ["mail"],
        });
        let observed = Observed {
            executions,
            misses: vec![Miss::new("bill", at("08:00:00"), Cause::NoScheduler)],
            owner: Some("payments".into()),
            status: JobsStatus::default(),
            zones: Zones::UTC,
            now: at("12:00:00"),
        };
        Description::new(&job.to_string(), observed).unwrap()
    }

    fn run(start: &str, end: Option<&str>, attempt: u32) -> Execution {
        let (started_at, finished_at) = (at(start), end.map(at));
        Execution { node_name: "a".into(), started_at, finished_at, attempt, ..Execution::default() }
    }

    #[test]
    fn shows_runs_and_misses_in_one_timeline_and_hides_the_command() {
        let description = describe(vec![
            run("07:00:00", Some("07:00:01.5"), 2),
            run("09:00:00", Some("09:30:13.999999999"), 2),
            run("11:00:00", None, 1),
        ]);
        let text = description.format().unwrap();
        let timeline = "\
TIME                  RESULT              DURATION  NODE  RUN
2026-06-01T11:00:00Z  running             1h        a     1780311600000000000-a
2026-06-01T09:00:00Z  stopped             30m 1s    a     1780304400000000000-a
2026-06-01T08:00:00Z  missed a run        -         -     (no scheduler; lost)
2026-06-01T07:00:00Z  failed (attempt 2)  1.5s      a     1780297200000000000-a
";
        assert!(text.ends_with(timeline), "{text}");
        for line in ["Next runs: Tue 2026-06-02 09:00:00 CEST,", "Owner:     payments\n", "Children:  mail\n"] {
            assert!(text.contains(line), "{text}");
        }
        assert!(text.contains("executor_config.command: (hidden)\n") && !text.contains('\u{1b}'), "{text}");
        assert!(!serde_json::to_string(&description).unwrap().contains("hunter2"));
    }

    #[test]
    fn a_run_that_hangs_stays_in_view_behind_later_ones() {
        let later = (10..50).map(|second| run(&format!("11:00:{second}"), Some("11:01:00"), 1));
        let text = describe(later.chain([run("01:00:00", None, 1)]).collect()).format().unwrap();
        assert!(text.contains("2026-06-01T01:00:00Z  running") && text.ends_with("has 21 older rows.\n"), "{text}");
    }
}
