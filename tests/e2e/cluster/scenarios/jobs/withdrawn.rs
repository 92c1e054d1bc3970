//! A restore must not run a job that its user has deleted, disabled or corrected. Where nothing proves that the backup
//! is current and belongs to the cluster, its jobs wait for a person.

use std::iter::repeat_with;
use std::thread;
use std::time::Instant;

use anyhow::{Result, ensure};
use dkron_ha::common::names::port::DKRON_HTTP;
use serde_json::{Value, json};
use test_support::http;
use test_support::pod_client::jobs::{self, EACH_SECOND};
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::ledger::{self, Ledger, MANIFEST_WITH_VOLUMES};
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{run_cli, scale};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};

use super::definitions::{custom_job, names, record_run};
use super::fixture::{BackedUpCluster, job_definitions, single_server, start_servers, wait_for_leader};

/// Runs `scenario` with one and with three servers.
pub fn with_one_and_three_servers(manifest: &str, scenario: impl Fn(&str, usize) -> Result<()>) -> Result<()> {
    scenario(&single_server(manifest), 1)?;
    scenario(manifest, 3)
}

pub fn tick(name: &str) -> Value {
    custom_job(name, &json!({"schedule": EACH_SECOND}))
}

impl<'c> BackedUpCluster<'c> {
    pub fn with_jobs(cluster: &'c Cluster, manifest: &str, jobs: impl IntoIterator<Item = Value>) -> Result<Self> {
        let mut fixture = Self { servers: start_servers(cluster, manifest)?, jobs: Vec::new() };
        fixture.write_jobs(jobs)?;
        Ok(fixture)
    }

    pub fn delete_job(&self, name: &str) -> Result<()> {
        let leader = wait_for_leader(&self.servers)?;
        self.servers.run_shell(&format!("curl -sSf -X DELETE http://{leader}:{DKRON_HTTP}/v1/jobs/{name}")).map(drop)
    }

    /// Kills every server, and waits until their replacements have elected a leader.
    pub fn crash_all_pods(&self) -> Result<()> {
        let pods = self.servers.list()?;
        self.servers.kill(&pods.iter().map(|pod| &*pod.name).collect::<Vec<_>>())?;
        wait_for_leader(&self.servers).map(drop)
    }

    pub fn wait_for_more_runs(&self, job: &str) -> Result<()> {
        let earlier = self.run_times(job).len();
        wait_until(&format!("three runs of {job}"), seconds(120), || Ok(self.run_times(job).get(earlier + 2).map(drop)))
    }

    /// Waits until `status` has the finding about held jobs, or no longer has it.
    pub fn wait_for_finding(&self, is_expected: bool) -> Result<()> {
        wait_until(&format!("DKHA-411 to be {is_expected}"), seconds(120), || {
            thread::sleep(seconds(1));
            let status = run_cli(&self.servers, &["status"])?.stdout;
            Ok((status.contains("DKHA-411") == is_expected && status.contains("saved")).then_some(()))
        })
    }
}

/// Changes the jobs right before servers without volumes are stopped, so that only the stop can save the changes.
pub fn a_graceful_stop_saves_last(cluster: &Cluster) -> Result<()> {
    with_one_and_three_servers(&ledger::manifest_without_volumes()?, |manifest, count| {
        const WITHDRAWN: [&str; 3] = ["deleted", "disabled", "edited"];
        let mut fixture = BackedUpCluster::with_jobs(cluster, manifest, WITHDRAWN.map(tick))?;
        let leader = wait_for_leader(&fixture.servers)?;
        let corrected = json!({"schedule": EACH_SECOND, "executor_config": {"command": record_run("corrected")}});
        let disabled = json!({"schedule": EACH_SECOND, "disabled": true});
        let wanted = [tick("added"), custom_job("disabled", &disabled), custom_job("edited", &corrected)];
        // At the start of each run, dkron saves the job as it has just read it, which undoes a change in between.
        fixture.jobs = wait_until("dkron to keep the changes", seconds(60), || {
            if names(&job_definitions(&fixture.servers)?).contains(&"deleted") {
                fixture.delete_job("deleted")?;
            }
            wanted.iter().try_for_each(|job| jobs::send(leader, job))?;
            let stored = job_definitions(&fixture.servers)?;
            let is_kept = names(&stored) == names(&wanted)
                && stored[1]["disabled"] == true
                && stored[2]["executor_config"] == wanted[2]["executor_config"];
            Ok(is_kept.then_some(stored))
        })?;
        fixture.servers.delete_and_wait(&["--all"])?;
        let runs_before = WITHDRAWN.map(|job| fixture.run_times(job));

        fixture.wait_for_jobs()?;
        fixture.wait_for_more_runs("added")?;
        fixture.wait_for_more_runs("corrected")?;
        Row::new(cluster, &format!("jobs are changed, and {count} servers stop at once"), "only the new jobs run")
            .check(WITHDRAWN.map(|job| fixture.run_times(job)) == runs_before, "a withdrawn job ran")
            .finish()
    })
}

/// A stopping leader accepts changes for as long as it waits for its runs, although its scheduler has stopped.
pub fn a_change_during_the_stop_is_saved(cluster: &Cluster) -> Result<()> {
    with_one_and_three_servers(&ledger::manifest_without_volumes()?, |manifest, count| {
        let command = format!("{}; until [ -e /ledger/end ]; do sleep 0.2; done", record_run("long"));
        let long = json!({"schedule": EACH_SECOND, "concurrency": "forbid", "executor_config": {"command": command}});
        let mut fixture = BackedUpCluster::with_jobs(cluster, manifest, [tick("deleted"), custom_job("long", &long)])?;
        wait_until("the long run", seconds(60), || Ok(fixture.run_times("long").pop()))?;
        let leader = wait_for_leader(&fixture.servers)?;
        scale(&fixture.servers, 0)?;
        wait_until("the scheduler to stop", seconds(60), || {
            let variables = http::get((leader, DKRON_HTTP), "/debug/vars", seconds(5))?.body;
            Ok(variables.contains(r#""scheduler_started": 0"#).then_some(()))
        })?;
        // The sidecar ends its term once it has noticed that.
        thread::sleep(seconds(3));
        fixture.delete_job("deleted")?;
        fixture.write_jobs([tick("added")])?;
        Ledger::for_namespace(&fixture.servers.namespace).create_file_beside("end")?;
        wait_until("the servers to be gone", seconds(120), || Ok(fixture.servers.list()?.is_empty().then_some(())))?;
        let runs_before = fixture.run_times("deleted");

        scale(&fixture.servers, count)?;
        fixture.wait_for_jobs()?;
        fixture.wait_for_more_runs("added")?;
        Row::new(cluster, &format!("jobs are changed while {count} servers wait for a run"), "only the new jobs run")
            .check(fixture.run_times("deleted") == runs_before, "the deleted job ran")
            .finish()
    })
}

/// Among 1,000 jobs, a change is saved soon, and an idle cluster writes nothing. A crash then loses nothing.
pub fn a_change_is_saved_before_a_crash(cluster: &Cluster) -> Result<()> {
    let idle_jobs = (0..999).map(|number| custom_job(&format!("idle-{number}"), &json!({})));
    let mut fixture = BackedUpCluster::with_jobs(cluster, &ledger::manifest_without_volumes()?, idle_jobs)?;
    let (kubectl, namespace) = (fixture.servers.kubectl.clone(), fixture.servers.namespace.clone());
    let version =
        || anyhow::Ok(kubectl.get_json("secret", &namespace, "dkron-ha-jobs")?["metadata"]["resourceVersion"].take());
    let mut longest = seconds(0);
    for owner in ["ann", "bob", "eve"] {
        let before = version()?;
        jobs::send(
            wait_for_leader(&fixture.servers)?,
            &custom_job("tick", &json!({"schedule": EACH_SECOND, "owner": owner})),
        )?;
        let changed_at = Instant::now();
        wait_until("the change to be saved", seconds(120), || Ok((version()? != before).then_some(())))?;
        longest = longest.max(changed_at.elapsed());
    }
    fixture.write_jobs([])?;
    let before = version()?;
    thread::sleep(seconds(20));
    let is_unwritten = version()? == before;

    fixture.crash_all_pods()?;
    fixture.wait_for_jobs()?;
    fixture.wait_for_more_runs("tick")?;
    Row::new(cluster, "one of 1,000 jobs is changed, and all pods crash", "saved in 10 s; all jobs run again")
        .measure_time("saved after at most", longest)
        .at_most(longest, seconds(10), "saving a change")
        .check(is_unwritten, "the backup was written although no job had changed")
        .finish()
}

/// Deletes the StatefulSet and its volumes, and installs dkron again with another job.
pub fn a_new_installation_holds_the_old_jobs(cluster: &Cluster) -> Result<()> {
    with_one_and_three_servers(MANIFEST_WITH_VOLUMES, |manifest, count| {
        let old_jobs = [tick("invoices"), custom_job("mail", &json!({"parent_job": "invoices", "disabled": true}))];
        let fixture = BackedUpCluster::with_jobs(cluster, manifest, old_jobs)?;
        let servers = &fixture.servers;
        let set = servers.run_kubectl(&["apply", "view-last-applied", "statefulset/dkron"])?.stdout;
        servers.run_kubectl(&["delete", "statefulset/dkron", "--cascade=foreground"])?;
        servers.run_kubectl(&["delete", "pvc", "--all"])?;
        let runs_before = fixture.run_times("invoices");
        cluster.provide_volumes()?;
        servers.kubectl.apply(&set, &[])?.ok()?;
        servers.wait_until_healthy(count, STARTUP_TIMEOUT)?;
        jobs::send(wait_for_leader(servers)?, &tick("new-invoices"))?;
        fixture.wait_for_more_runs("new-invoices")?;
        ensure!(fixture.run_times("invoices") == runs_before, "the old job ran");
        fixture.wait_for_finding(true)?;

        servers.run_shell("dkron-ha jobs restore --discard")?;
        fixture.wait_for_finding(false)?;
        Row::new(cluster, &format!("{count} servers are installed afresh"), "the old jobs are held, and discarded")
            .check(fixture.run_times("invoices") == runs_before, "the old job ran")
            .check(names(&job_definitions(servers)?) == ["new-invoices"], "the old jobs were not discarded")
            .finish()
    })
}

/// The jobs outgrow the Secret, and one is deleted. The finding must outlast a second loss of the servers.
pub fn an_outgrown_backup_is_held(cluster: &Cluster) -> Result<()> {
    with_one_and_three_servers(&ledger::manifest_without_volumes()?, |manifest, count| {
        let jobs = [tick("old"), custom_job("off", &json!({"schedule": EACH_SECOND, "disabled": true}))];
        let fixture = BackedUpCluster::with_jobs(cluster, manifest, jobs)?;
        let servers = &fixture.servers;
        let noise: String = repeat_with(fastrand::alphanumeric).take(1_600_000).collect();
        jobs::send(wait_for_leader(servers)?, &custom_job("large", &json!({"owner": noise})))?;
        fixture.delete_job("old")?;
        servers.delete_and_wait(&["--all"])?;
        let runs_before = fixture.run_times("old");
        fixture.wait_for_finding(true)?;
        fixture.delete_all_pods()?;
        fixture.wait_for_finding(true)?;
        let has_run = fixture.run_times("old") != runs_before;

        servers.run_shell("dkron-ha jobs restore --enable")?;
        fixture.wait_for_jobs()?;
        fixture.wait_for_more_runs("old")?;
        fixture.wait_for_finding(false)?;
        Row::new(
            cluster,
            &format!("the jobs of {count} servers outgrow the backup"),
            "held until a person enables them",
        )
        .check(!has_run, "the deleted job ran before it was enabled")
        .check(fixture.run_times("off").is_empty(), "a disabled job ran")
        .finish()
    })
}

/// Recreates the StatefulSet around its pods, and then every object of the namespace as Velero does. Each time the only
/// copy of the jobs is the backup, and they must run again without a person.
pub fn recreated_objects_need_no_person(cluster: &Cluster) -> Result<()> {
    with_one_and_three_servers(&ledger::manifest_without_volumes()?, |manifest, count| {
        let fixture = BackedUpCluster::with_jobs(cluster, manifest, [tick("invoices")])?;
        let servers = &fixture.servers;
        let set = servers.run_kubectl(&["apply", "view-last-applied", "statefulset/dkron"])?.stdout;
        servers.run_kubectl(&["delete", "statefulset/dkron", "--cascade=orphan"])?;
        servers.kubectl.apply(&set, &[])?.ok()?;
        servers.run_kubectl(&["rollout", "status", "statefulset/dkron"])?;
        fixture.delete_all_pods()?;
        fixture.wait_for_jobs()?;
        fixture.wait_for_more_runs("invoices")?;

        let mut secret = servers.kubectl.get_json("secret", &servers.namespace, "dkron-ha-jobs")?;
        let assigned = json!({"uid": null, "resourceVersion": null, "creationTimestamp": null});
        json_patch::merge(&mut secret, &json!({"metadata": assigned}));
        servers.run_kubectl(&["delete", "statefulset/dkron", "--cascade=foreground"])?;
        wait_until("the Secret to be replaced before the controller creates it", STARTUP_TIMEOUT, || {
            let replaced = servers.kubectl.run(&["replace", "--force", "-f=-"], Some(&secret.to_string()))?;
            Ok(replaced.status.success().then_some(()))
        })?;
        servers.kubectl.apply(&set, &[])?.ok()?;
        fixture.wait_for_jobs()?;
        fixture.wait_for_more_runs("invoices")?;
        Row::new(cluster, &format!("the objects of {count} servers are recreated"), "the jobs run without a person")
            .check(fixture.events("JobsHeld")?.is_empty(), "jobs were held")
            .finish()
    })
}
