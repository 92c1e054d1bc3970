//! Follows the manual from the alert `DkronRunsMissed` to its end, with `dkron-ha jobs run --missed`.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use dkron_ha::common::names::port::DKRON_HTTP;
use nix::sys::signal::Signal;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;
use test_support::{http, pod_client};

use super::{run_cli, runs_of, scale, send_signal, sleep_until, stop_all_servers, wait_for_heartbeat};
use crate::cluster::Cluster;
use crate::json::{array_items, str_or_empty};
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::network::CONTROL_PLANE_IP;
use crate::prometheus::Prometheus;
use crate::report::RowExt as _;
use crate::scenarios::jobs::wait_for_leader;
use crate::scenarios::{STARTUP_TIMEOUT, millis, seconds, time};
use crate::servers::Servers;

const RUN_MISSED: [&str; 3] = ["jobs", "run", "--missed"];

/// A cluster whose daily jobs were all due while its servers were down.
struct Incident<'c> {
    servers: Servers<'c>,
    ledger: Ledger,
    jobs: Vec<String>,
}

impl<'c> Incident<'c> {
    /// Each job takes `run_seconds`. If that is not zero, the command starts 20 jobs a second, and can be interrupted.
    fn cause(cluster: &'c Cluster, count: u64, run_seconds: u64) -> Result<Self> {
        let servers = Servers::apply(cluster, "repair", MANIFEST_WITH_VOLUMES)?;
        servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
        wait_for_heartbeat(&servers)?;
        let (ledger, leader) = (Ledger::start(CONTROL_PLANE_IP)?, wait_for_leader(&servers)?);
        let due = unix_time().as_secs() + 45 + count / 40;
        let jobs: Vec<_> = (0..count).map(|number| format!("daily-{number:04}")).collect();
        for name in &jobs {
            let job = Job::new(name, Schedule::At(due), run_seconds, &Tag::server());
            pod_client::jobs::send(leader, &job.definition(ledger.address))?;
        }
        sleep_until(seconds(due - 25))?;
        stop_all_servers(&servers)?;
        ensure!(unix_time() < seconds(due), "the servers stopped only after the jobs were due");
        sleep_until(seconds(due + 1))?;
        scale(&servers, 3)?;
        servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
        let incident = Self { servers, ledger, jobs };
        let are_listed = || Ok((incident.listed_as("lost")?.len() == incident.jobs.len()).then_some(()));
        wait_until("all jobs to be listed as lost", seconds(600), are_listed)?;
        Ok(incident)
    }

    fn listed_as(&self, state: &str) -> Result<BTreeSet<String>> {
        let missed = run_cli(&self.servers, &["jobs", "missed", "-o=json"])?.ok()?.json()?;
        let misses = array_items(&missed["misses"]).filter(|miss| miss["outcome"]["state"] == state);
        Ok(misses.map(|miss| str_or_empty(&miss["job"]).to_owned()).collect())
    }

    fn jobs_with_runs(&self, is_counted: impl Fn(usize) -> bool) -> BTreeSet<String> {
        let runs = self.ledger.runs();
        self.jobs.iter().filter(|job| is_counted(runs.iter().filter(|run| run.job == **job).count())).cloned().collect()
    }

    fn wait_for_runs(&self, count: usize) -> Result<()> {
        wait_until(&format!("{count} runs"), seconds(120), || Ok((self.ledger.runs().len() >= count).then_some(())))
    }

    fn command(&self) -> Command {
        let mut cli = self.servers.kubectl.with_environment(&self.servers.cluster.assets.dkron_ha);
        cli.args(RUN_MISSED).args(["-n", &self.servers.namespace]);
        cli
    }

    /// The command can take minutes, and has time limits of its own. Runs it and `meanwhile`, and returns what the command has printed.
    fn run_missed_while(&self, meanwhile: impl FnOnce() -> Result<()>) -> Result<String> {
        thread::scope(|scope| {
            let command = scope.spawn(|| self.command().output());
            meanwhile()?;
            let output = command.join().map_err(|_| anyhow!("the command's thread has panicked"))??;
            Ok(String::from_utf8(output.stdout)?)
        })
    }

    /// Sends `signal` to the command once that has started a job.
    fn interrupt_the_command(&self, signal: Signal) -> Result<()> {
        let mut command = self.command().stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        // The runs of an earlier command may still be arriving.
        let has_request = || Ok(self.has_request()?.then_some(()));
        let runs = self.ledger.runs().len();
        let has_started =
            wait_until("the request", seconds(60), has_request).and_then(|()| self.wait_for_runs(runs + 1));
        send_signal(&command.id().to_string(), signal)?;
        ensure!(command.wait()?.code() == Some(1), "the interrupted command did not exit with 1");
        ensure!(!self.has_request()?, "{signal} has left the request behind");
        has_started
    }

    fn has_request(&self) -> Result<bool> {
        Ok(self
            .servers
            .run_kubectl(&["get", "pods", "-o=jsonpath={..annotations}"])?
            .stdout
            .contains("request.dkron-ha.io"))
    }
}

/// One job is started alone. For the others, a command is interrupted, and then two people repeat it at once.
pub fn alert_to_end(cluster: &Cluster) -> Result<()> {
    let incident = Incident::cause(cluster, 120, 1)?;
    let servers = &incident.servers;
    let prometheus = Prometheus::start(cluster, &servers.namespace)?;
    let is_firing = || prometheus.alerts("firing").map(|alerts| alerts.contains("DkronRunsMissed")).ok();
    wait_until("the alert", STARTUP_TIMEOUT, || Ok((is_firing() == Some(true)).then_some(())))?;

    let plan = run_cli(servers, &["jobs", "run", "--missed", "dkron", "--dry-run"])?.ok()?.stdout;
    ensure!(plan.contains("Would start 120 jobs") && incident.ledger.runs().is_empty(), "unexpected plan: {plan}");
    run_cli(servers, &["jobs", "run", &incident.jobs[0]])?.ok()?;
    ensure!(incident.listed_as("caughtUp")? == [incident.jobs[0].clone()].into(), "the start was not recorded");
    incident.wait_for_runs(1)?;
    incident.interrupt_the_command(Signal::SIGINT)?;
    let other = incident.run_missed_while(|| run_cli(servers, &RUN_MISSED)?.ok().map(drop))?;
    ensure!(other.contains("Started") || other.contains("Left out"), "the concurrent command printed {other:?}");
    let repaired_at = Instant::now();
    wait_until("the end of the alert", seconds(120), || Ok((is_firing() == Some(false)).then_some(())))?;
    let alert_lasted = repaired_at.elapsed();

    let repeat = run_cli(servers, &RUN_MISSED)?.ok()?.stdout;
    incident.wait_for_runs(120)?;
    let wrong = incident.jobs_with_runs(|runs| runs != 1);
    let status = wait_until("`status` to show the audit", STARTUP_TIMEOUT, || {
        Ok(Some(run_cli(servers, &["status"])?.stdout).filter(|text| text.contains("Missed:")))
    })?;
    Row::new(
        cluster,
        "120 lost jobs; `jobs run --missed` with Ctrl-C, and twice at once",
        "each runs once; the alert ends",
    )
    .measure("seconds until the alert ends", alert_lasted.as_secs())
    .check(wrong.is_empty(), &format!("did not run exactly once: {wrong:?}"))
    .check(repeat.starts_with("Left out 120 jobs (already started"), &repeat)
    .check(!status.contains("lost a run"), &status)
    .check(!incident.has_request()?, "a request was left behind")
    .finish()
}

/// One job is dismissed, and two commands are ended by signals. The leader's container is killed while a third is starting jobs.
pub fn change_of_leader(cluster: &Cluster) -> Result<()> {
    let mut incident = Incident::cause(cluster, 300, 1)?;
    let dismissed = incident.jobs.remove(0);
    run_cli(&incident.servers, &["jobs", "dismiss", &dismissed])?.ok()?;
    ensure!(incident.listed_as("dismissed")? == [dismissed.clone()].into(), "the dismissal was not recorded");
    [Signal::SIGTERM, Signal::SIGHUP].into_iter().try_for_each(|signal| incident.interrupt_the_command(signal))?;
    let leader = incident.servers.leader()?;
    let summary = incident.run_missed_while(|| {
        incident.wait_for_runs(incident.ledger.runs().len() + 12)?;
        ensure!(incident.ledger.runs().len() < incident.jobs.len(), "all jobs had started before the kill");
        incident.servers.kill(&[&leader.name])
    })?;
    let is_in_doubt = |job: &String| summary.split_once("In doubt").is_some_and(|(_, doubts)| doubts.contains(job));
    let are_all_known = || Ok(incident.jobs_with_runs(|runs| runs == 0).iter().all(is_in_doubt).then_some(()));
    let result = wait_until("each job to have run, or to be listed as in doubt", seconds(30), are_all_known);
    run_cli(&incident.servers, &RUN_MISSED)?.ok()?;
    let repeated = incident.jobs_with_runs(|runs| runs > 1);
    Row::new(
        cluster,
        "300 lost jobs; the leader is killed during `jobs run --missed`",
        "none runs twice; doubts are listed",
    )
    .measure("in doubt", incident.jobs.iter().filter(|job| is_in_doubt(job)).count())
    .check(result.is_ok(), &summary)
    .check(runs_of(&incident.ledger, &dismissed).is_empty(), "the dismissed job was started")
    .check(repeated.is_empty(), &format!("ran twice: {repeated:?}"))
    .finish()
}

/// Times the plan beside one listing of the jobs, and the starts beside a loop over dkron's `/run`.
pub fn speed(cluster: &Cluster) -> Result<()> {
    [40, 400, 4000].map(|count| measure_speed(cluster, count)).into_iter().collect()
}

fn measure_speed(cluster: &Cluster, count: u64) -> Result<()> {
    let incident = Incident::cause(cluster, count, 0)?;
    let servers = &incident.servers;
    let (leader, gaps_before) = (servers.leader()?.name, super::gaps(servers)?.len());
    let listing = time(|| run_cli(servers, &["jobs", "list"])?.ok())?;
    let expect = |output: &str, verb| {
        ensure!(output.starts_with(&format!("{verb} {count} jobs")), "unexpected output: {output}");
        Ok(())
    };
    let time_plan =
        || time(|| expect(&run_cli(servers, &["jobs", "run", "--missed", "--dry-run"])?.stdout, "Would start"));
    // The servers have only just started, so the first plan also waits for the new leader's first check of the runs.
    let (first_plan, plan) = (time_plan()?, time_plan()?);
    let starts = time(|| expect(&incident.run_missed_while(|| Ok(()))?, "Started"))?;
    incident.wait_for_runs(incident.jobs.len())?;
    let wrong = incident.jobs_with_runs(|runs| runs != 1);
    let is_same_term = servers.leader()?.name == leader && super::gaps(servers)?.len() == gaps_before;
    let address = (servers.leader_address()?, DKRON_HTTP);
    let run = |job| http::request(address, "POST", &format!("/v1/jobs/{job}/run"), None, seconds(30)).map(drop);
    let floor = time(|| incident.jobs.iter().try_for_each(run))?;
    servers.run_kubectl(&["delete", "statefulset/dkron", "--cascade=foreground"])?;
    Row::new(cluster, &format!("{count} lost jobs; `jobs run --missed`"), "3 times the floors; each runs once")
        .measure("jobs list", millis(listing))
        .measure("first plan", millis(first_plan))
        .measure("plan", millis(plan))
        .measure("loop over /run", millis(floor))
        .measure("starts", millis(starts))
        .at_most(plan, (3 * listing).max(seconds(3)), "the plan")
        .at_most(starts, 3 * floor, "starting the jobs")
        .check(wrong.is_empty(), &format!("did not run exactly once: {wrong:?}"))
        .check(is_same_term, "there was an election")
        .finish()
}
