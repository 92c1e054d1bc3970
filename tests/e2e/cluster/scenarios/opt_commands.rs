//! Opts a running cluster in and out again with `dkron-ha opt-in` and `opt-out`.

use std::fs::{self, File};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dkron_ha::common::k8s::manifest;
use dkron_ha::common::names::label::{INJECT, REVISION};
use test_support::earlier_injection::injected_by_0_8_0;
use test_support::report::Row;
use test_support::wait::{TimedOut, wait_until};
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::images;
use crate::report::RowExt as _;
use crate::servers::{Server, Servers, job_names};

use super::adoption::{
    CHART_MANIFEST, DATA_VOLUME, IDLE_JOB_COUNT, RUNNING_MANIFEST, create_idle_jobs, start_plain, wait_for_leader,
};
use super::job_recovery::{annotate_template, sleep_until};
use super::{STARTUP_TIMEOUT, seconds};

const AGENTS: &str = include_str!("../manifests/agents.yaml");

const COMMAND_LIMIT: Duration = seconds(900);

#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "these are independent variations")]
struct Case {
    servers: usize,
    has_volumes: bool,
    has_agents: bool,
    /// Whether the command is killed at random moments, and repeated.
    is_interrupted: bool,
    /// Whether dkron's settings are in a configuration file, where `opt-out` cannot see them.
    is_chart: bool,
}

const THREE: Case = Case { servers: 3, has_volumes: false, has_agents: false, is_interrupted: false, is_chart: false };

pub fn one_server(cluster: &Cluster) -> Result<()> {
    round_trip(cluster, Case { servers: 1, is_interrupted: true, ..THREE })
}

pub fn one_server_with_a_volume(cluster: &Cluster) -> Result<()> {
    round_trip(cluster, Case { servers: 1, has_volumes: true, has_agents: true, ..THREE })
}

pub fn three_servers(cluster: &Cluster) -> Result<()> {
    round_trip(cluster, Case { has_agents: true, ..THREE })
}

pub fn three_servers_with_volumes(cluster: &Cluster) -> Result<()> {
    round_trip(cluster, Case { has_volumes: true, is_interrupted: true, ..THREE })
}

pub fn five_servers(cluster: &Cluster) -> Result<()> {
    round_trip(cluster, Case { servers: 5, ..THREE })
}

pub fn five_servers_with_volumes(cluster: &Cluster) -> Result<()> {
    round_trip(cluster, Case { servers: 5, has_volumes: true, ..THREE })
}

pub fn custom_chart(cluster: &Cluster) -> Result<()> {
    round_trip(cluster, Case { has_volumes: true, is_chart: true, ..THREE })
}

fn round_trip(cluster: &Cluster, case: Case) -> Result<()> {
    let volume = if case.has_volumes { DATA_VOLUME } else { "" };
    let manifest = if case.is_chart { CHART_MANIFEST.into() } else { format!("{RUNNING_MANIFEST}{volume}") };
    let servers =
        start_plain(cluster, &manifest.replace("expect=3", &format!("expect={}", case.servers)), case.servers)?;
    let leader = wait_for_leader(&servers, seconds(120))?;
    if case.has_agents {
        servers.apply_more(AGENTS)?;
        servers.wait_for_members_at(leader, case.servers + 2, seconds(90))?;
    }
    create_idle_jobs(leader)?;
    let workers = if case.has_agents { Tag::agent() } else { Tag::server() };
    let mut workload = servers.start_workload(vec![
        Job::new("bill", Schedule::Every { period: 60, offset: 0 }, 5, &workers),
        Job::new("remind", Schedule::Every { period: 60, offset: 3 }, 1, &Tag::server()).allow_overlap(),
    ])?;
    let read_spec = || anyhow::Ok(servers.kubectl.get_json("statefulset", &servers.namespace, "dkron")?["spec"].take());
    let spec = read_spec()?;
    // A command waits for the gaps between the runs, so its time depends on when in the minute it starts.
    sleep_until(seconds((unix_time().as_secs() + 30).next_multiple_of(60) - 30))?;
    let results = [("opt-in", true), ("opt-out", false)].map(|(command, is_injected)| {
        let started_at = Instant::now();
        let output = run_to_the_end(&servers, command, case)?;
        let elapsed = started_at.elapsed();
        let mut pods = servers.list()?.into_iter().chain(servers.list_agents()?).filter(|pod| !pod.is_terminating);
        let jobs = job_names(wait_for_leader(&servers, seconds(30))?)?.len();
        let mut report = workload.report()?;
        // The history was only in the pod.
        if case.servers == 1 && !case.has_volumes {
            report.unrecorded.clear();
        }
        let row =
            Row::new(cluster, &format!("{command}: {case:?}"), "every pod is replaced; no job and no run is lost")
                .measure_time("finished after", elapsed);
        let row = if case.servers == 3 && case.has_agents { row.at_most(elapsed, seconds(130), command) } else { row };
        row.check(pods.all(|pod| pod.is_injected() == is_injected), "a pod was not replaced")
            .check(jobs == IDLE_JOB_COUNT + workload.job_count(), "jobs were lost")
            .check(read_spec()? == spec, "the StatefulSet was changed")
            .check(!output.contains("lost:"), &output)
            .no_run_lost(&report)
            .finish()
    });
    results.into_iter().collect()
}

pub fn leader_last(cluster: &Cluster) -> Result<()> {
    let manifest = annotate_template(RUNNING_MANIFEST, "dkron-ha.io/rollout: leader-last")?;
    leave(cluster, &manifest, "opt-out", THREE)
}

pub fn template_of_0_8_0(cluster: &Cluster) -> Result<()> {
    let documents = manifest::read(RUNNING_MANIFEST.replace("OrderedReady", "Parallel").as_bytes())?;
    let manifest = format!("{}\n---\n{}", documents[0].json, injected_by_0_8_0(&documents[1].json.parse()?));
    leave(cluster, &manifest, "opt-out", Case { is_interrupted: true, ..THREE })
}

pub fn uninject_of_one_server(cluster: &Cluster) -> Result<()> {
    let manifest = RUNNING_MANIFEST.replace("replicas: 3", "replicas: 1").replace("expect=3", "expect=1");
    leave(cluster, &manifest, "uninject dkron", Case { servers: 1, ..THREE })
}

pub fn uninject_is_killed(cluster: &Cluster) -> Result<()> {
    leave(cluster, RUNNING_MANIFEST, "uninject dkron", Case { is_interrupted: true, ..THREE })
}

/// Opts out a cluster whose StatefulSet has to be changed for that.
fn leave(cluster: &Cluster, manifest: &str, command: &str, case: Case) -> Result<()> {
    let servers = Servers::apply(cluster, "leaving", manifest)?;
    servers.wait_until_healthy(case.servers, STARTUP_TIMEOUT)?;
    create_idle_jobs(servers.leader_address()?)?;
    let bill = Job::new("bill", Schedule::Every { period: 60, offset: 0 }, 2, &Tag::server());
    let mut workload = servers.start_workload(vec![bill])?;
    run_to_the_end(&servers, command, case)?;
    let (pods, mut report) = (servers.list()?, workload.report()?);
    let jobs = job_names(wait_for_leader(&servers, seconds(30))?)?.len();
    // The history was only in the pod.
    report.unrecorded.retain(|_| case.servers > 1);
    let set = servers.kubectl.get_json("statefulset", &servers.namespace, "dkron")?;
    let is_current = |pod: &Server| pod.pod["metadata"]["labels"][REVISION] == set["status"]["updateRevision"];
    Row::new(cluster, &format!("{command} changes the StatefulSet: {case:?}"), "plain pods; no job and no run is lost")
        .check(pods.iter().all(|pod| !pod.is_injected() && is_current(pod)), "a pod was not replaced")
        .check(set["spec"]["updateStrategy"]["type"] == "RollingUpdate", "the next change would not be rolled out")
        .check(jobs == IDLE_JOB_COUNT + workload.job_count(), "jobs were lost")
        .no_run_lost(&report)
        .finish()
}

/// Neither the image's name nor the command line shows that this is dkron.
pub fn found_only_by_its_label(cluster: &Cluster) -> Result<()> {
    let (head, _) = RUNNING_MANIFEST.split_once("        args:").context("the manifest has no args")?;
    let manifest = format!(
        "{head}        command: [sh, -c, 'exec $START']\n        env:\n        - {{name: START, value: dkron agent --server --bootstrap-expect=1}}\n"
    );
    let manifest = manifest.replace("labels: {app: dkron}", &format!("labels: {{app: dkron, {INJECT}: 'true'}}"));
    let servers = start_plain(cluster, &manifest.replace(images::DKRON, images::UNRECOGNISED), 1)?;
    create_idle_jobs(wait_for_leader(&servers, STARTUP_TIMEOUT)?)?;
    run_to_the_end(&servers, "opt-in", THREE)?;
    servers.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    ensure!(job_names(servers.leader_address()?)?.len() == IDLE_JOB_COUNT, "jobs were lost");
    Ok(())
}

/// No moment is quiet here. The old leader schedules nothing while it waits for its runs, which take up to 8 s, and no run
/// may be missed outside of that one gap.
pub fn busy_cluster(cluster: &Cluster) -> Result<()> {
    let servers = start_plain(cluster, RUNNING_MANIFEST, 3)?;
    create_idle_jobs(wait_for_leader(&servers, seconds(120))?)?;
    let mut workload = servers.start_short_workload()?;
    let started_at = Instant::now();
    let output = run_to_the_end(&servers, "opt-in --quiet-timeout=5s", THREE)?;
    let (elapsed, report) = (started_at.elapsed(), workload.report()?);
    let jobs = job_names(wait_for_leader(&servers, seconds(30))?)?.len();
    // The workload is even, apart from the runs at the edges of the gap.
    let missed_time = elapsed * u32::try_from(report.missed.len())? / u32::try_from(report.due.max(1))?;
    Row::new(cluster, "opt-in with runs in every second", "all jobs; none blocked; runs are only missed in one gap")
        .measure_time("finished after", elapsed)
        .check(servers.list()?.iter().all(Server::is_injected), "a server is not injected")
        .check(jobs == IDLE_JOB_COUNT + workload.job_count(), "jobs were lost")
        .check(report.blocked.is_empty(), &format!("blocked {:?}", report.blocked))
        .at_most(report.longest_gap, seconds(13), "the longest scheduling gap")
        .check(missed_time <= report.longest_gap + seconds(1), &format!("missed {:?}", report.missed))
        .check(report.missed.is_empty() || output.contains("lost:"), &format!("no lost run is named: {output}"))
        .no_run_duplicated(&report)
        .finish()
}

/// Runs the command once, and returns all that it has printed.
pub fn run_until_done(servers: &Servers<'_>, command: &str) -> Result<String> {
    run_to_the_end(servers, command, THREE)
}

/// Returns all that the command has printed.
fn run_to_the_end(servers: &Servers<'_>, command: &str, case: Case) -> Result<String> {
    let path =
        servers.cluster.control_plane.state_dir.join(format!("{}-{}.output", servers.namespace, fastrand::u32(..)));
    let (log, mut random, started_at) = (File::create(&path)?, fastrand::Rng::with_seed(1), Instant::now());
    let mut cli = servers.kubectl.with_environment(&servers.cluster.assets.dkron_ha);
    cli.args(command.split(' ')).args(["-n", &servers.namespace]).stdout(log.try_clone()?).stderr(log);
    cli.args(command.starts_with("opt-").then_some("--yes"));
    cli.args((case.is_chart && command == "opt-out").then_some("--force"));
    loop {
        let limit = if case.is_interrupted { Duration::from_millis(random.u64(50..6000)) } else { COMMAND_LIMIT };
        let mut child = cli.spawn()?;
        let result = wait_until(command, limit, || Ok(child.try_wait()?));
        child.kill()?;
        child.wait()?;
        if !result.as_ref().is_err_and(anyhow::Error::is::<TimedOut>) || started_at.elapsed() >= COMMAND_LIMIT {
            let output = fs::read_to_string(&path)?;
            ensure!(result.with_context(|| output.clone())?.success(), "{command} has failed: {output}");
            return Ok(output);
        }
    }
}
