//! `dkron-ha jobs list`: prints each job with its state, those that need attention first.
//!
//! [`read`] gets the jobs from the leader's dkron, and what else is known about them from the leader's sidecar and the
//! stored list of missed runs. [`Conditions::state_of`] turns that into one state for each job.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::io::Write as _;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;
use serde::Serialize;

use super::all_clusters::{AllClusters, ClusterAnswer};
use super::record::Record;
use crate::cli::cluster::api_client::PodProxy;
use crate::cli::cluster::leader_pod::find_leader_pod;
use crate::cli::cluster::observe_health::fetch_jobs_status;
use crate::cli::terminal::output::stderr;
use crate::cli::terminal::table::format_table;
use crate::clusters::cluster_name;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::annotation;
use crate::common::text::excerpt;
use crate::dkron::types::{Execution, Job, Nodes};
use crate::dkron::{Dkron, DkronError, parse_listed_job};
use crate::job_definitions::restore_mark::Mark;
use crate::job_runs::activity::Activity;
use crate::job_runs::overview::job_state::{JobState, next_run};
use crate::job_runs::overview::response::JobsStatus;
use crate::job_runs::overview::summary::NodeCounter;
use crate::job_runs::pause::PausedGroup;
use crate::job_runs::report::{Report, Stored};
use crate::job_runs::zones::Zones;
use crate::job_runs::{Jobs, catch_up};

/// The lengths at which the table cuts a name, and any other text of a job. The JSON output cuts nothing.
const MAX_NAME_BYTES: usize = 60;
const MAX_CELL_BYTES: usize = 30;

const HEADER: [&str; 8] = ["NAME", "STATE", "SCHEDULE", "NEXT RUN", "LAST RESULT", "NODES", "RUNS", "CATCH-UP"];

/// A failing job is shown as running once its next run has lasted this long. One that fails at once stays `failing`.
const RETRY_AGE: SignedDuration = SignedDuration::from_secs(5);

/// The command's JSON output.
#[derive(Debug, Serialize)]
pub struct List {
    jobs: Vec<ListedJob>,
    pauses: Vec<PausedGroup>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ListedJob {
    name: String,
    state: JobState,
    schedule: String,
    parent: Option<String>,
    next_run: Option<Timestamp>,
    last_result: Option<LastResult>,
    /// The number of live nodes that have the job's tags.
    nodes: usize,
    /// The number of runs that dkron starts each time that the job is due.
    runs: usize,
    /// How late the job may start. `None` without catch-up.
    catch_up: Option<String>,
}

#[derive(Debug, Serialize)]
struct LastResult {
    success: bool,
    at: Timestamp,
}

/// What is known about a cluster besides its jobs.
struct Observed<'a> {
    nodes: &'a Nodes,
    dispatched: &'a [Execution],
    status: &'a JobsStatus,
    report: &'a Report,
    default_catch_up: Option<&'a str>,
    zones: Zones,
}

/// Reads the jobs of the cluster `set`, or only those of `owner`.
pub async fn read(client: &Client, set: Option<&str>, owner: Option<&str>) -> anyhow::Result<List> {
    let pod = find_leader_pod(client, set).await?;
    let leader = PodProxy::to_dkron(client, &pod);
    let dkron = Dkron(&leader);
    let mut jobs = Vec::new();
    match dkron.for_each_job(|json| parse_listed_job(json).map(|job| jobs.push(job))).await {
        // The jobs that could be read are still listed.
        Err(error @ DkronError::JobTooLarge) => _ = stderr().write_all(format!("{error}\n").as_bytes()),
        result => result?,
    }
    let jobs = Jobs::new(jobs, Timestamp::now());
    let (nodes, dispatched, status, reports, local) = tokio::join!(
        dkron.nodes(),
        dkron.dispatched_executions(),
        fetch_jobs_status(client, &pod),
        super::missed::read_keys(client),
        super::zones::read_local(client, &pod),
    );
    let cluster = cluster_name(&pod).unwrap_or_default();
    let report = reports.map_err(anyhow::Error::from).and_then(|keys| Ok(Stored::from_keys(keys, cluster).decode()?));
    if let Err(error) = &report {
        writeln!(stderr(), "Warning: the states do not show lost runs: {error}")?;
    }
    // dkron cannot list its runs for some seconds after a server has died, and the list is of use without the sidecar.
    let observed = Observed {
        nodes: &nodes?,
        dispatched: &dispatched.unwrap_or_default(),
        status: &status.unwrap_or_default(),
        report: &report.unwrap_or_default(),
        default_catch_up: pod.metadata.annotation(annotation::CATCH_UP),
        zones: Zones::BuiltIn { local },
    };
    let mut list = List::new(&jobs, &observed);
    if let Some(owner) = owner {
        let record = Record::read(client, cluster).await?;
        let owned = record.select(owner)?;
        list.jobs.retain(|job| owned.has(&job.name));
        list.pauses = PausedGroup::list(jobs.all().iter().filter(|job| owned.has(&job.name)));
    }
    Ok(list)
}

/// The state of each job that has lost a run, or may have.
fn find_losses(report: &Report, now: Timestamp) -> BTreeMap<&str, JobState> {
    let mut losses = BTreeMap::new();
    for miss in report.misses.iter().filter(|miss| miss.lost_at().is_some() && report.is_shown(miss, now)) {
        let state = if miss.is_unknown() { JobState::UnknownRun } else { JobState::LostRun };
        let worst = losses.entry(&*miss.job).or_insert(state);
        *worst = state.min(*worst);
    }
    losses
}

/// The names of the jobs that are in each condition which a job's own fields do not show.
struct Conditions<'a> {
    too_long: BTreeSet<&'a str>,
    never_run: BTreeSet<&'a str>,
    undelivered: BTreeSet<&'a str>,
    /// The jobs whose current run has lasted for [`RETRY_AGE`].
    lasting: BTreeSet<&'a str>,
    losses: BTreeMap<&'a str, JobState>,
}

impl<'a> Conditions<'a> {
    fn new(observed: &Observed<'a>, now: Timestamp) -> Self {
        let status = observed.status;
        let never_run = status.audit.iter().flat_map(|audit| audit.never_run.values().flatten());
        let has_lasted = |run: &&Execution| run.ended_at().is_none() && run.dispatched_at() + RETRY_AGE <= now;
        Self {
            too_long: status.long_runs.iter().map(|run| &*run.job).collect(),
            never_run: never_run.map(String::as_str).collect(),
            undelivered: status.audit.iter().flat_map(|audit| &audit.undelivered).map(String::as_str).collect(),
            lasting: observed.dispatched.iter().filter(has_lasted).map(|run| &*run.job_name).collect(),
            losses: find_losses(observed.report, now),
        }
    }

    /// Returns the state to show for `job`, whose own fields and nodes give it `own_state`. [`JobState`] is ordered
    /// with the most urgent state first, so `min` chooses the more urgent of two.
    fn state_of(&self, job: &Job, own_state: JobState, activity: &Activity<'_>, status: &JobsStatus) -> JobState {
        let (name, mark) = (&*job.name, Mark::of(job));
        let own_state = match own_state {
            JobState::Failing if self.lasting.contains(name) => JobState::RunningAfterFailure,
            // A one-off job that has lost its run is never due again.
            state @ (JobState::Ok | JobState::NoNextRun) => self.losses.get(name).copied().unwrap_or(state),
            state => state,
        };
        let awaits_earlier_run = mark == Some(Mark::AwaitingResult) || status.awaits_run_of(name);
        if mark.is_some_and(Mark::is_held) {
            JobState::Held
        } else if matches!(mark, Some(Mark::AwaitingRun | Mark::Applying)) {
            JobState::Waiting
        } else if activity.unfinished.blocked.contains(name) {
            JobState::Blocked
        } else if self.too_long.contains(name) {
            JobState::TooLong
        } else if awaits_earlier_run && !job.is_paused() {
            JobState::Waiting
        } else if activity.is_running(name) {
            own_state.min(JobState::Running)
        } else if self.undelivered.contains(name) {
            own_state.min(JobState::Undelivered)
        } else if self.never_run.contains(name) {
            own_state.min(JobState::NeverRuns)
        } else {
            own_state
        }
    }
}

impl List {
    fn new(jobs: &Jobs, observed: &Observed<'_>) -> Self {
        let unfinished = &observed.status.unfinished();
        let activity = Activity { dispatched: Some(observed.dispatched), unfinished };
        let conditions = Conditions::new(observed, jobs.read_at);
        let mut counter = NodeCounter::new(observed.nodes);
        let mut entries = Vec::new();
        for job in jobs.all() {
            let nodes = counter.count(job);
            let own_state = JobState::of(job, jobs, nodes > 0, jobs.read_at);
            let state = conditions.state_of(job, own_state, &activity, observed.status);
            let starts = if job.parent_job.is_empty() { 1 } else { jobs.starts_after_parent(job) };
            let window = job.catch_up().or(observed.default_catch_up);
            entries.push(ListedJob {
                name: job.name.to_string(),
                state,
                schedule: job.schedule.to_string(),
                parent: Some(job.parent_job.to_string()).filter(|parent| !parent.is_empty()),
                next_run: next_run(job, &observed.zones, observed.status.scheduler_started_at(), jobs.read_at),
                last_result: job.last_result().map(|at| LastResult { success: job.last_success == Some(at), at }),
                nodes,
                runs: nodes.min(job.max_nodes()) * starts,
                catch_up: window.filter(|text| matches!(catch_up::parse_window(text), Ok(Some(_)))).map(str::to_owned),
            });
        }
        entries.sort_by_key(|entry| entry.state);
        Self { jobs: entries, pauses: PausedGroup::list(jobs.all().iter()) }
    }

    pub fn format(&self) -> Result<String, fmt::Error> {
        if self.jobs.is_empty() {
            return Ok("The cluster has no jobs.\n".into());
        }
        let header = HEADER.map(String::from).to_vec();
        let rows: Vec<_> = [header].into_iter().chain(self.jobs.iter().map(|job| job.cells().into())).collect();
        let mut text = format_table(&rows);
        self.pauses.iter().try_for_each(|paused| write!(text, "\nPaused: {paused}\n"))?;
        Ok(text)
    }
}

/// One table for all clusters.
pub fn format_all(all: &AllClusters<List>) -> Result<String, fmt::Error> {
    let mut rows = vec![["NAMESPACE", "CLUSTER"].into_iter().chain(HEADER).map(String::from).collect()];
    let mut pauses = String::new();
    for ClusterAnswer { namespace, name, answer, .. } in &all.clusters {
        let Some(list) = answer else { continue };
        for job in &list.jobs {
            rows.push([namespace.clone(), name.clone()].into_iter().chain(job.cells()).collect());
        }
        list.pauses.iter().try_for_each(|paused| write!(pauses, "\nPaused in {namespace}/{name}: {paused}\n"))?;
    }
    Ok(format_table(&rows) + &pauses)
}

impl ListedJob {
    fn cells(&self) -> [String; 8] {
        let schedule = self.parent.as_ref().map_or_else(|| self.schedule.clone(), |parent| format!("after {parent}"));
        let result =
            |LastResult { success, at }: &LastResult| format!("{} {at:.0}", if *success { "ok" } else { "failed" });
        [
            excerpt(&self.name, MAX_NAME_BYTES),
            self.state.text().into(),
            excerpt(&schedule, MAX_CELL_BYTES),
            self.next_run.map_or_else(|| "-".into(), |time| format!("{time:.0}")),
            self.last_result.as_ref().map_or_else(|| "-".into(), result),
            self.nodes.to_string(),
            self.runs.to_string(),
            excerpt(self.catch_up.as_deref().unwrap_or("-"), MAX_CELL_BYTES),
        ]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::dkron::types::Job;
    use crate::job_runs::report::{Cause, Doubt, Miss, Outcome};

    fn list(jobs: Value) -> List {
        let node = |name| {
            serde_json::from_value(json!({"Name": name, "Addr": null, "Status": 1, "Tags": {"pool": "web"}})).unwrap()
        };
        let blocked =
            json!({"job": "stuck", "node": "a", "startedAt": "2026-06-01T09:00:00Z", "cause": "manual", "detail": ""});
        let audit = json!({"neverRun": {"savedTooOften": ["saved"]}});
        let miss = |job, doubt: Option<Doubt>, at: &str| {
            let at = format!("2026-{at}:00:00Z").parse().unwrap();
            let outcome = doubt.map_or(Outcome::Lost, Into::into);
            Miss::new(job, at, Cause::NoScheduler).with_outcome(outcome).found_at(at)
        };
        let misses = vec![
            miss("bill", None, "05-01T09"),
            miss("doubted", Some(Doubt::ResultLost), "06-01T09"),
            miss("lost", Some(Doubt::ResultLost), "06-01T08"),
            miss("lost", None, "06-01T09"),
        ];
        let report = Report { misses, ..Report::default() };
        let observed = Observed {
            nodes: &Nodes { local: vec![node("a"), node("b")], ..Nodes::default() },
            dispatched: &["busy", "again"].map(|job| Execution { job_name: job.into(), ..Execution::default() }),
            status: &serde_json::from_value(
                json!({"blocked": [blocked], "longRuns": [{"job": "hung"}], "audit": audit}),
            )
            .unwrap(),
            report: &report,
            default_catch_up: Some("30m"),
            zones: Zones::UTC,
        };
        let jobs: Vec<serde_json::Value> = serde_json::from_value(jobs).unwrap();
        let jobs = jobs.iter().map(|job| Job::from_definition(&job.to_string()).unwrap()).collect();
        List::new(&Jobs::new(jobs, "2026-06-01T12:00:00Z".parse().unwrap()), &observed)
    }

    #[test]
    fn lists_problems_first() {
        let list = list(json!([
            {"name": "a-off", "schedule": "@daily", "timezone": "UTC", "disabled": true},
            {"name": "bill", "schedule": "0 0 9 * * *", "timezone": "UTC", "last_success": "2026-06-01T09:00:01Z",
                "tags": {"pool": "web:1"}, "dependent_jobs": ["child", "child"]},
            {"name": "busy", "schedule": "@every 1h", "next": "2026-06-01T12:30:00Z", "metadata": {"dkron-ha.io/catch-up": "0"}},
            {"name": "child", "parent_job": "bill", "last_error": "2026-06-01T09:00:02Z"},
            {"name": "gpu", "schedule": "@manually", "tags": {"pool": "gpu"}},
            {"name": "hung", "schedule": "@manually"},
            {"name": "saved", "schedule": "@every 1m"},
            {"name": "stuck", "schedule": "@manually"},
        ]));
        let expected = "\
NAME   STATE          SCHEDULE     NEXT RUN              LAST RESULT                  NODES  RUNS  CATCH-UP
stuck  blocked        @manually    -                     -                            2      2     30m
hung   runs too long  @manually    -                     -                            2      2     30m
gpu    no node        @manually    -                     -                            0      0     30m
saved  never runs     @every 1m    -                     -                            2      2     30m
child  failing        after bill   -                     failed 2026-06-01T09:00:02Z  2      4     30m
busy   running        @every 1h    2026-06-01T12:30:00Z  -                            2      2     -
bill   ok             0 0 9 * * *  2026-06-02T09:00:00Z  ok 2026-06-01T09:00:01Z      2      1     30m
a-off  disabled       @daily       -                     -                            2      2     30m
";
        assert_eq!(list.format().unwrap(), expected);
    }

    #[test]
    fn a_lost_run_and_a_run_after_a_failure_show_in_the_state() {
        let list = list(json!([
            {"name": "again", "schedule": "@daily", "last_error": "2026-06-01T00:00:01Z"},
            {"name": "doubted", "schedule": "@daily"},
            {"name": "lost", "schedule": "@at 2026-06-01T09:00:00Z"},
        ]));
        let states: Vec<_> = list.jobs.iter().map(|job| format!("{} {}", job.state.text(), json!(job.state))).collect();
        let expected = [r#"running again "running""#, r#"lost a run "lostRun""#, r#"may have lost a run "unknownRun""#];
        assert_eq!(states, expected);
    }

    #[test]
    fn the_next_run_follows_the_schedule_and_not_dkrons_outdated_field() {
        let next_run = |starts_at: Value| {
            let job =
                json!({"name": "a", "schedule": "0 0 9 * * *", "next": "2026-06-01T09:00:00Z", "starts_at": starts_at});
            list(json!([job])).jobs[0].next_run.unwrap().to_string()
        };
        assert_eq!(next_run(Value::Null), "2026-06-02T09:00:00Z");
        assert_eq!(next_run("2026-07-01T09:00:00Z".into()), "2026-07-01T09:00:00Z");
    }

    #[test]
    #[ignore = "slow"]
    fn slow_one_huge_job_does_not_blow_up_a_table_of_ten_thousand() {
        let huge = "\u{1b}[2J\n'".repeat(40_000);
        let jobs = (1..10_000).map(|number| json!({"name": format!("job-{number}"), "schedule": "@hourly"}));
        let table = list(jobs.chain([json!({"name": huge, "schedule": huge})]).collect()).format().unwrap();
        assert_eq!(table.lines().count(), 10_001);
        assert!(table.lines().all(|line| line.len() < 180) && !table.contains('\u{1b}'));
    }
}
