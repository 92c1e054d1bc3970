//! What becomes of jobs, and of the wrapper, when dkron's process ends or is about to.

use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::port;
use rustix::process::Signal;
use serde_json::json;
use test_support::http;
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::{pause, wait_until, wait_until_with};

use super::{form_cluster, repetitions, seconds};
use crate::cluster::{Cluster, ClusterSpec, Dkron, agent_name, pod_name};
use crate::report::RowExt as _;

const TIMEOUT: Duration = seconds(120);

pub fn jobs_end_with_a_crashed_dkron() -> Result<()> {
    jobs_end_with_dkron(Signal::KILL, 3)
}

pub fn jobs_end_with_the_only_server() -> Result<()> {
    jobs_end_with_dkron(Signal::KILL, 1)?;
    jobs_end_with_dkron(Signal::STOP, 1)
}

pub fn jobs_end_with_a_hung_dkron() -> Result<()> {
    jobs_end_with_dkron(Signal::STOP, 3)
}

/// A job whose processes have all ended before the next dkron starts cannot overlap itself.
fn jobs_end_with_dkron(signal: Signal, size: u32) -> Result<()> {
    let dkron = Dkron::primary()?;
    Cluster::with(ClusterSpec::new(&dkron, size), "jobs-end", |cluster| {
        let servers = form_cluster(cluster, size)?;
        let leader = cluster.leader().context("no leader")?;
        let follower = servers.iter().copied().find(|server| *server != leader);
        // The wrapper does not kill an agent that has jobs.
        let agent = (signal == Signal::KILL && size > 1).then(|| agent_name(0));
        if agent.is_some() {
            cluster.start_agents(1)?;
            cluster.wait_for_agents(1, cluster.now(), TIMEOUT)?;
        }
        for pod in agent.into_iter().chain(follower.into_iter().chain([leader]).map(pod_name)) {
            let lock = cluster.job_file(0).with_file_name(format!("{pod}.lock"));
            let is_free = || anyhow::Ok(Command::new("flock").arg("-n").arg(&lock).arg("true").status()?.success());
            // The daemon has left the job's process tree, and holds the lock too.
            let job = format!("flock '{}' sh -c '(setsid sleep 600 &); sleep 600'", lock.display());
            cluster.run_in_pod(&pod, &format!("on-{pod}"), &job)?;
            wait_until("the job", TIMEOUT, || Ok((!is_free()?).then_some(())))?;
            let old = cluster.container_of(&pod)?.dkron();
            ensure!(cluster.container_of(&pod)?.signal_dkron(signal), "dkron is not running in {pod}");
            let find_new = || Ok(cluster.container_of(&pod)?.dkron().filter(|new| Some(*new) != old));
            wait_until("a new dkron", TIMEOUT, find_new)?;
            ensure!(is_free()?, "the job has outlived the dkron of {pod}");
            cluster.wait_until_settled(&servers, cluster.now(), TIMEOUT)?;
        }
        ensure!(cluster.container_restarts() <= u32::from(signal == Signal::KILL), "a server's container has exited");
        Ok(())
    })
}

/// The leader's Raft shuts down when it is removed, and its successor adds it again, because it is still alive in Serf.
pub fn removed_leader_stops() -> Result<()> {
    let dkron = Dkron::primary()?;
    let stop = Cluster::with(ClusterSpec::new(&dkron, 3), "removed-leader", |cluster| {
        form_cluster(cluster, 3)?;
        let leader = cluster.leader().context("no leader")?;
        let address = format!("--rpc-addr={}:{}", cluster.address_of(&pod_name(leader))?, port::DKRON_RPC);
        let arguments = ["raft", "remove-peer", &format!("--peer-id={}", pod_name(leader)), &address];
        ensure!(Command::new(dkron.program()).args(arguments).output()?.status.success(), "the removal has failed");
        let is_added_again = || {
            let has_successor = cluster.leader().is_some_and(|new| new != leader);
            Ok(cluster.raft_config().filter(|servers| has_successor && servers.len() == 3))
        };
        wait_until("a new leader that lists the old one", TIMEOUT, is_added_again)?;
        pause(seconds(4))?;
        let stop = cluster.delete(leader)?;
        ensure!(cluster.count_in_log(leader, "DKHA-304")? == 0, "the server has held its stop");
        Ok(stop)
    })?;
    Row::new("the stop of a leader that was removed from Raft", &dkron, 1, "not held; <= 10 s")
        .measure("stop", format!("{:.1?}", stop.elapsed))
        .at_most(stop.elapsed, seconds(10), "the stop")
        .finish()
}

/// dkron accepts runs some hundred milliseconds before it handles SIGTERM.
pub fn agent_is_stopped_as_it_starts() -> Result<()> {
    Cluster::with(ClusterSpec::new(&Dkron::primary()?, 1), "early-stop", |cluster| {
        form_cluster(cluster, 1)?;
        let mark = cluster.job_file(0);
        let read = || fs::read_to_string(&mark).unwrap_or_default();
        let soon = |what, condition: &dyn Fn() -> bool| {
            wait_until_with(what, TIMEOUT, Duration::from_millis(2), || Ok(condition().then_some(())))
        };
        for number in 0..3 {
            let job = format!("echo start >> '{0}'; sleep 2; echo end >> '{0}'", mark.display());
            let tags = json!({"pod": format!("{}:1", agent_name(number))});
            jobs::create(cluster.address_of(&pod_name(0))?, "early", "@manually", &job, &tags)?;
            fs::write(&mark, "")?;
            cluster.start_agent(number)?;
            let address = (cluster.address_of(&agent_name(number))?, port::DKRON_RPC);
            soon("the agent's port", &|| TcpStream::connect(address).is_ok())?;
            std::thread::scope(|scope| {
                // The request returns when the run has ended, or fails if the server does not know the agent yet.
                scope.spawn(|| {
                    soon("a run", &|| cluster.call_api(0, "POST", "/v1/jobs/early", None).is_ok() || !read().is_empty())
                });
                soon("the job", &|| !read().is_empty())?;
                cluster.delete_agent(number)
            })?;
            ensure!(read().contains("end"), "the run on agent {number} was killed");
        }
        Ok(())
    })
}

pub fn waiting_for_jobs_is_cheap() -> Result<()> {
    const WATCH_TIME: Duration = seconds(10);
    let dkron = Dkron::primary()?;
    let count = repetitions(50, 500);
    let (reads, cpu) = Cluster::with(ClusterSpec::new(&dkron, 1), "drain-cost", |cluster| {
        form_cluster(cluster, 1)?;
        cluster.start_agents(1)?;
        cluster.wait_for_agents(1, cluster.now(), TIMEOUT)?;
        let (mark, gate) = (cluster.job_file(0), cluster.job_file(1));
        let held = fs::File::create(&gate)?;
        rustix::fs::flock(&held, rustix::fs::FlockOperation::LockExclusive)?;
        let job = format!("echo >> '{}'; flock -s '{}' true", mark.display(), gate.display());
        (0..count).try_for_each(|number| cluster.run_on_agent(0, &format!("job-{number}"), &job))?;
        wait_until("the jobs", TIMEOUT, || Ok(fs::read(&mark).ok().filter(|lines| lines.len() == count)))?;
        let container = cluster.container_of(&agent_name(0))?;
        container.signal(Signal::TERM);
        pause(seconds(5))?;
        let before = container.init_usage()?;
        // The leader's sidecar asks about every run on an agent that has left.
        let wrapper = (cluster.address_of(&agent_name(0))?, port::WRAPPER);
        (0..count).try_for_each(|job| http::get(wrapper, &format!("/v1/runs/job-{job}"), TIMEOUT).map(drop))?;
        pause(WATCH_TIME)?;
        let after = container.init_usage()?;
        drop(held);
        ensure!(container.wait(TIMEOUT).is_some_and(|status| status.success()), "the agent has not exited");
        Ok((after.reads - before.reads, after.cpu.saturating_sub(before.cpu)))
    })?;
    let limit = WATCH_TIME * if count > 50 { 20 } else { 5 } / 1000;
    Row::new(&format!("an agent's wrapper waits for {count} jobs"), &dkron, 1, "< 5 millicores, or < 20 for 500 jobs")
        .measure("millicores", format!("{:.1}", 1000.0 * cpu.as_secs_f64() / WATCH_TIME.as_secs_f64()))
        .measure("reads", reads)
        // One reading of the process table takes about 35 for each job. A busy machine may need one each second.
        .check(reads < 20 * 35 * count as u64, "the wrapper keeps reading the process table")
        .at_most(cpu, limit, "the CPU time")
        .finish()
}
