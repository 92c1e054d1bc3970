//! `opt-in` beside a second command, after a kill, with a job that the new server rejects, and with a broken container.

use std::process::Stdio;
use std::thread;

use anyhow::{Result, ensure};
use serde_json::json;
use test_support::pod_client::jobs;
use test_support::wait::wait_until;

use super::adoption::{IDLE_JOB_COUNT, RUNNING_MANIFEST, create_idle_jobs, start_plain, wait_for_leader};
use super::job_recovery::run_cli;
use super::opt_commands::run_until_done;
use super::{IDLE_SCHEDULE, STARTUP_TIMEOUT};
use crate::cluster::Cluster;
use crate::images::TIME_ZONE;
use crate::servers::{Server, Servers, job_names};

fn start(cluster: &Cluster, count: usize) -> Result<Servers<'_>> {
    let servers = start_plain(cluster, &RUNNING_MANIFEST.replace("expect=3", &format!("expect={count}")), count)?;
    create_idle_jobs(wait_for_leader(&servers, 2 * STARTUP_TIMEOUT)?)?;
    Ok(servers)
}

fn expect_all_jobs(servers: &Servers<'_>) -> Result<()> {
    let count = job_names(wait_for_leader(servers, STARTUP_TIMEOUT)?)?.len();
    ensure!(count == IDLE_JOB_COUNT, "there are {count} jobs");
    Ok(())
}

/// The servers have no volumes, so they would lose the jobs if both commands took one.
pub fn two_commands_at_once(cluster: &Cluster) -> Result<()> {
    let servers = start(cluster, 3)?;
    let outputs = thread::scope(|scope| {
        [(); 2].map(|()| scope.spawn(|| run_until_done(&servers, "opt-in"))).map(|it| it.join().expect("no panic"))
    });
    let errors: Vec<_> = outputs.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect();
    ensure!(errors.len() < 2 && errors.iter().all(|error| error.contains("another command")), "{errors:?}");
    ensure!(servers.list()?.iter().all(Server::is_injected), "a server is plain");
    expect_all_jobs(&servers)
}

/// The only copy of the jobs is in the Secret when `opt-in` is killed, and the user backs out.
pub fn opt_out_after_a_killed_opt_in(cluster: &Cluster) -> Result<()> {
    let servers = start(cluster, 1)?;
    let old = servers.get("dkron-0")?;
    let mut cli = servers.kubectl.with_environment(&cluster.assets.dkron_ha);
    let mut child = cli.args(["opt-in", "--yes", "-n", &servers.namespace]).stdout(Stdio::null()).spawn()?;
    let deletion = wait_until("the deletion of the server", STARTUP_TIMEOUT, || {
        Ok(servers.list()?.iter().all(|pod| pod.uid != old.uid || pod.is_terminating).then_some(()))
    });
    child.kill()?;
    child.wait()?;
    deletion?;
    wait_until("the injected server", STARTUP_TIMEOUT, || {
        Ok(servers.list()?.iter().any(Server::is_injected).then_some(()))
    })?;
    run_until_done(&servers, "opt-out")?;
    ensure!(!servers.get("dkron-0")?.is_injected(), "the server is still injected");
    expect_all_jobs(&servers)
}

/// One job has a time zone whose file is only in the old container.
pub fn one_rejected_job_among_many(cluster: &Cluster) -> Result<()> {
    let servers = start(cluster, 1)?;
    let copy = format!("cd /usr/share/zoneinfo && cat {TIME_ZONE} > Office");
    servers.run_kubectl(&["exec", "dkron-0", "--", "sh", "-c", &copy])?;
    let job = json!({
        "name": "at-noon", "schedule": IDLE_SCHEDULE, "timezone": "Office",
        "executor": "shell", "executor_config": {"command": "true"},
    });
    jobs::send(wait_for_leader(&servers, STARTUP_TIMEOUT)?, &job)?;
    let error = run_cli(&servers, &["opt-in", "--yes"])?.expect_failure()?;
    ensure!(error.contains("at-noon") && error.contains("dkron-ha-saved-jobs-dkron"), "{error}");
    servers.run_kubectl(&["get", "secret", "dkron-ha-saved-jobs-dkron"])?;
    expect_all_jobs(&servers)
}

/// The pod is never ready, because the image of a second container is missing.
pub fn server_with_a_broken_container(cluster: &Cluster) -> Result<()> {
    let broken = "      - {name: dkron-exporter, image: example.test/missing:1, imagePullPolicy: Never}\n";
    let servers = start_plain(cluster, &(RUNNING_MANIFEST.replace("expect=3", "expect=1") + broken), 1)?;
    create_idle_jobs(wait_for_leader(&servers, STARTUP_TIMEOUT)?)?;
    let error = run_cli(&servers, &["opt-in", "--yes"])?.expect_failure()?;
    ensure!(error.contains("ErrImageNeverPull") && error.contains("nothing was changed"), "{error}");

    let mut cli = servers.kubectl.with_environment(&cluster.assets.dkron_ha);
    let mut child = cli.args(["opt-in", "--yes", "--force", "-n", &servers.namespace]).stdout(Stdio::null()).spawn()?;
    let restored = wait_until("the jobs on the injected server", 2 * STARTUP_TIMEOUT, || {
        let address = servers.list()?.into_iter().find(Server::is_injected).and_then(|server| server.address);
        Ok(address.and_then(|it| job_names(it).ok()).filter(|jobs| jobs.len() == IDLE_JOB_COUNT))
    });
    child.kill()?;
    child.wait()?;
    restored.map(drop)
}
