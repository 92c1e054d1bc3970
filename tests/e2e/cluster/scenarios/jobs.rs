//! Tests the job backup: job definitions must survive the loss of the servers' storage, and no job may run twice.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::port::DKRON_HTTP;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::kubernetes::wait::wait_until;
use crate::ledger::{self, Ledger};
use crate::pod_client::{self, jobs};
use crate::report::Row;
use crate::servers::{Servers, is_leader};

use super::{STARTUP_TIMEOUT, seconds};

const EXPECTED: &str =
    "all jobs unchanged except for their counters <= 30 s after there is a leader; no run duplicated";

/// Every job's definition contains a password that starts with this.
const PASSWORD_PREFIX: &str = "hunter2";

/// Deletes all pods of a cluster without volumes. The sidecar must restore all jobs, and no job's password may appear
/// in its log or in an Event.
pub fn restores_after_losing_all_pods(cluster: &Cluster) -> Result<()> {
    let fixture = BackedUpCluster::start(cluster, &ledger::manifest_without_volumes()?, 200)?;
    fixture.delete_all_pods()?;
    let row =
        fixture.check_jobs_return(Row::new(cluster, "200 jobs, no volumes, all pods deleted at once", EXPECTED))?;
    fixture.wait_for_event("JobsRestored", "restored 200 jobs")?;
    let events_and_logs = fixture
        .servers
        .run_shell("kubectl get events; kubectl logs -l app=dkron -c dkron-ha-label-updater --tail=-1")?;
    row.check(!events_and_logs.stdout.contains(PASSWORD_PREFIX), "an Event or a log contains a password").finish()
}

/// Destroys the volumes of two of three servers. The remaining volume still has the jobs, so the sidecar must not
/// restore them from the job backup.
pub fn survives_losing_two_volumes(cluster: &Cluster) -> Result<()> {
    let fixture = BackedUpCluster::start(cluster, ledger::MANIFEST_WITH_VOLUMES, 200)?;
    let servers = &fixture.servers;
    let survivor = servers.follower()?.name;
    let lost: Vec<_> = servers.list()?.into_iter().filter(|server| server.name != survivor).collect();
    for server in &lost {
        servers.run_kubectl(&["delete", "pvc", &format!("data-{}", server.name), "--wait=false"])?;
    }
    servers.kill(&[&lost[0].name, &lost[1].name])?;
    servers.wait_until_healthy(3, seconds(300))?;
    let row = fixture.check_jobs_return(Row::new(cluster, "200 jobs, two of three volumes lost", EXPECTED))?;
    row.check(fixture.events("JobsRestored")?.is_empty(), "the backup was restored although the cluster had jobs")
        .finish()
}

/// Denies the sidecar access to the job backup for five minutes after all pods were lost. The sidecar must report that
/// the restore fails, and restore all jobs once it has access again.
pub fn retries_a_failing_restore(cluster: &Cluster) -> Result<()> {
    let fixture = BackedUpCluster::start(cluster, &ledger::manifest_without_volumes()?, 200)?;
    let servers = &fixture.servers;
    // Revoke the sidecar's access by removing the RoleBinding's subjects. Also remove its `managed-by` label, so that
    // the controller no longer treats the binding as its own and does not repair it.
    let revoke_access = "---\n{metadata: {labels: {app.kubernetes.io/managed-by: null}}, subjects: null}";
    servers.run_kubectl(&["patch", "rolebinding", "dkron-ha-jobs", "-p", revoke_access])?;
    fixture.delete_all_pods()?;
    let elected_at = Instant::now();
    fixture.wait_for_event("JobsCopyFailed", "DKHA-407")?;
    wait_until("five minutes to pass", seconds(310), || Ok((elected_at.elapsed() > seconds(300)).then_some(())))?;
    ensure!(job_definitions(servers)?.is_empty(), "jobs were restored although access to the backup was revoked");
    servers.run_kubectl(&["delete", "rolebinding", "dkron-ha-jobs"])?;
    // The controller only watches RoleBindings with its `managed-by` label, so it misses the deletion of the sidecar's
    // RoleBinding, from which that label was removed. Annotate the StatefulSet to trigger a reconcile, which recreates
    // the binding.
    servers.run_kubectl(&["annotate", "statefulset", "dkron", "example.com/reconcile=again"])?;
    fixture.check_jobs_return(Row::new(cluster, "200 jobs, and the restore fails for five minutes", EXPECTED))?.finish()
}

/// Deletes the leader's pod while its sidecar is restoring thousands of jobs. The next leader must finish the restore,
/// and the sidecar's memory use must stay below 24 MiB while backing up and while restoring.
pub fn resumes_a_large_restore(cluster: &Cluster) -> Result<()> {
    let job_count = if cluster.assets.is_real_dkron { 10_000 } else { 2_000 };
    let fixture = BackedUpCluster::start(cluster, &ledger::manifest_without_volumes()?, job_count)?;
    let servers = &fixture.servers;
    let backup_size = servers.run_shell(
        r"kubectl get secret dkron-ha-jobs -o jsonpath='{.data.dkron_latest\.json\.gz}' | base64 -d | wc -c",
    )?;
    let initial_usage = leader_sidecar_usage(servers)?;
    thread::sleep(seconds(62));
    let backup_usage = leader_sidecar_usage(servers)?;

    fixture.delete_all_pods()?;
    let elected_at = Instant::now();
    let restored_by_first_leader = wait_until("the first restored jobs", seconds(60), || {
        Ok(Some(job_definitions(servers)?.len()).filter(|count| *count > 0))
    })?;
    let first_leader = servers.leader()?;
    servers.delete(&first_leader, &[])?;
    fixture.wait_for_event("JobsRestored", &format!("restored {job_count} jobs"))?;
    let restore_time = elected_at.elapsed();
    let restore_usage = leader_sidecar_usage(servers)?;
    let finished_by = servers
        .run_shell("kubectl get events --field-selector=reason=JobsRestored -o jsonpath='{..reportingInstance}'")?;

    let row = Row::new(cluster, "many jobs, and the leader is deleted during the restore", "all restored; < 24 MiB")
        .measure("backup size in bytes", backup_size.stdout.trim())
        .measure_time("CPU time per minute of backups", backup_usage.cpu_time.saturating_sub(initial_usage.cpu_time))
        .measure_time("CPU time for the restore", restore_usage.cpu_time)
        .measure("peak RSS in KiB during backups", backup_usage.peak_rss_kib)
        .measure("during the restore", restore_usage.peak_rss_kib)
        .measure("jobs restored when the leader was deleted", restored_by_first_leader)
        .measure_time("restored after", restore_time)
        .check(finished_by.stdout != first_leader.name, "the first leader finished the restore before it stopped")
        .check(
            backup_usage.peak_rss_kib.max(restore_usage.peak_rss_kib) < 24 << 10,
            "the sidecar used too much memory",
        );
    fixture.check_jobs_return(row)?.finish()
}

/// Moves jobs to another namespace with `dkron-ha jobs export` and `restore`. Restoring into a cluster that has jobs
/// must require `--missing`. Real dkron's `/v1/restore` must also accept the exported file.
pub fn exports_and_restores_manually(cluster: &Cluster) -> Result<()> {
    // Turn the three-server manifest into a single-server one. Replacing every 3 with 1 changes both `replicas` and
    // `--bootstrap-expect`.
    let single_server = ledger::manifest_without_volumes()?.replace('3', "1");
    let source = BackedUpCluster::start(cluster, &single_server, 20)?;
    let target = start_servers(cluster, &single_server)?;
    let export = format!("dkron-ha jobs export -n {}", source.servers.namespace);
    let restore = "dkron-ha jobs restore dkron -f -";

    let output = target.run_shell(&format!("{export} | {restore}"))?;
    ensure!(output.stdout == "20 jobs created, 0 already existed\n", "{output}");
    let output = target.run_shell(&format!("! {export} | {restore}"))?;
    ensure!(output.stderr.contains("DKHA-405"), "{output}");
    let output = target.run_shell(&format!("{export} --copy | {restore} --missing"))?;
    ensure!(output.stdout == "0 jobs created, 20 already existed\n", "{output}");
    ensure!(job_definitions(&target)? == source.jobs, "the restored jobs differ from the exported ones");

    if cluster.assets.is_real_dkron {
        let target = start_servers(cluster, &single_server)?;
        let leader = wait_for_leader(&target)?;
        target.run_shell(&format!("{export} | curl -sf -F file=@- http://{leader}:8080/v1/restore"))?;
        ensure!(job_definitions(&target)? == source.jobs, "dkron's /v1/restore created different jobs from the file");
    }
    Row::new(cluster, "jobs exported and restored manually", "jobs unchanged; refused if the cluster has jobs")
        .measure("jobs", source.jobs.len())
        .finish()
}

/// Applies a manifest with one or three servers, and waits until they are healthy.
fn start_servers<'c>(cluster: &'c Cluster, manifest: &str) -> Result<Servers<'c>> {
    let servers = Servers::apply(cluster, "jobs", manifest)?;
    servers.wait_until_healthy(if manifest.contains("replicas: 3") { 3 } else { 1 }, STARTUP_TIMEOUT)?;
    Ok(servers)
}

/// A dkron cluster whose jobs have all been backed up.
struct BackedUpCluster<'c> {
    servers: Servers<'c>,
    /// The job definitions before any disruption.
    jobs: Vec<Value>,
}

impl<'c> BackedUpCluster<'c> {
    /// Starts the servers, and creates `job_count` jobs. Waits until all jobs are in the backup, and `ONE_OFF_JOB`,
    /// which is scheduled to run only once, has run.
    fn start(cluster: &'c Cluster, manifest: &str, job_count: usize) -> Result<Self> {
        let servers = start_servers(cluster, manifest)?;
        let leader = wait_for_leader(&servers)?;
        (0..job_count).try_for_each(|number| jobs::send(leader, &generate_job(number)))?;
        wait_until("a backup of all jobs", seconds(240), || {
            thread::sleep(seconds(2));
            let export = servers.run_shell("dkron-ha jobs export --copy");
            let backup = export.and_then(|output| output.json()).unwrap_or_default();
            Ok((backup.as_array().map(Vec::len) == Some(job_count)).then_some(()))
        })?;
        let fixture = Self { jobs: job_definitions(&servers)?, servers };
        wait_until("the one-off job to run", seconds(60), || Ok(fixture.run_times(ONE_OFF_JOB).pop()))?;
        Ok(fixture)
    }

    /// Deletes all pods, and waits until their replacements have elected a leader.
    fn delete_all_pods(&self) -> Result<()> {
        self.servers.delete_and_wait(&["--all"])?;
        wait_for_leader(&self.servers).map(drop)
    }

    /// Waits until the cluster has the original jobs and runs them again. Adds checks to `row` that the jobs were back
    /// within 30 s, that none ran twice, and that the disabled job never ran.
    fn check_jobs_return(&self, row: Row) -> Result<Row> {
        let started_at = Instant::now();
        wait_until("the cluster to have the original jobs", seconds(150), || {
            thread::sleep(seconds(1));
            Ok(job_definitions(&self.servers).ok().filter(|jobs| *jobs == self.jobs))
        })?;
        let elapsed = started_at.elapsed();
        let earlier_child_runs = self.run_times(CHILD_JOB).len();
        wait_until("two more runs of the child job", seconds(90), || {
            Ok(self.run_times(CHILD_JOB).get(earlier_child_runs + 1).copied())
        })?;
        // Read the child job's runs before those of its parent, the cron job. Otherwise a child run that happens
        // between the two reads would have no parent run, and would count as a duplicate.
        let child_runs = self.run_times(CHILD_JOB);
        let cron_runs = self.run_times(CRON_JOB);
        let extra_cron_runs = cron_runs.len() - cron_runs.iter().collect::<BTreeSet<_>>().len();
        let extra_child_runs = child_runs.len().saturating_sub(cron_runs.len());
        let extra_one_off_runs = self.run_times(ONE_OFF_JOB).len() - 1;
        let duplicated = extra_cron_runs + extra_child_runs + extra_one_off_runs;
        Ok(row
            .measure_time(&format!("{} unchanged jobs after", self.jobs.len()), elapsed)
            .measure("runs duplicated", duplicated)
            .at_most(elapsed, seconds(30), "getting the jobs back")
            .check(duplicated == 0, "a job ran twice")
            .check(self.run_times(DISABLED_JOB).is_empty(), "a disabled job ran"))
    }

    /// Returns the Unix times at which the job with this number ran.
    fn run_times(&self, number: usize) -> Vec<u64> {
        let runs = Ledger::for_namespace(&self.servers.namespace).runs().unwrap_or_default();
        runs.iter().filter(|run| run.source == job_name(number)).map(|run| run.second).collect()
    }

    /// Returns kubectl's table of the Events with this reason, which is empty if there are none.
    fn events(&self, reason: &str) -> Result<String> {
        Ok(self.servers.run_kubectl(&["get", "events", &format!("--field-selector=reason={reason}")])?.stdout)
    }

    fn wait_for_event(&self, reason: &str, message: &str) -> Result<()> {
        wait_until(&format!("a {reason} Event that contains {message:?}"), seconds(300), || {
            thread::sleep(seconds(1));
            Ok(self.events(reason)?.contains(message).then_some(()))
        })
    }
}

// The generated jobs are numbered, and a job's number modulo 5 selects its kind. Each constant below is the remainder
// for one kind, and so also the number of the first job of that kind. These first jobs are the ones that are due while
// the scenario runs. The remainder 4 has no constant, and selects a job with `concurrency: forbid`.
const CRON_JOB: usize = 0;
const CHILD_JOB: usize = 1;
const ONE_OFF_JOB: usize = 2;
const DISABLED_JOB: usize = 3;

/// Returns a job name that sorts earlier for a higher `number`. A child job has a higher number than its parent, so
/// dkron lists it before the parent, and a restore has to reorder the two.
fn job_name(number: usize) -> String {
    format!("invoice-{}", 99_999 - number)
}

/// Returns the definition of a job that appends its name to the `Ledger` file on every run. Unless `number` selects a
/// kind of job with another schedule, it is only due on 29 February.
fn generate_job(number: usize) -> Value {
    let mut random = fastrand::Rng::with_seed(number as u64);
    let mut job = json!({
        "name": job_name(number),
        "schedule": format!("0 {} {} 29 2 *", random.u8(..60), random.u8(..24)),
        "timezone": "UTC",
        "owner": "billing",
        "retries": random.u8(..3),
        "tags": {"server": "true:1"},
        "executor": "shell",
        "executor_config": {
            "shell": "true",
            "command": ledger::COMMAND.replace("$(hostname)", &job_name(number)),
            "env": format!("PASSWORD={PASSWORD_PREFIX}{:032x}", random.u128(..)),
        },
    });
    let once_after = |delay| json!({"schedule": format!("@at {:.0}", Timestamp::now() + seconds(delay))});
    let kind = number % 5;
    let overrides = match kind {
        CRON_JOB if number == CRON_JOB => json!({"schedule": "*/5 * * * * *", "retries": 0}),
        CRON_JOB => json!({}),
        CHILD_JOB => json!({"schedule": "", "parent_job": job_name(number - 1), "retries": 0}),
        ONE_OFF_JOB if number == ONE_OFF_JOB => once_after(10),
        ONE_OFF_JOB => once_after(86_400),
        DISABLED_JOB => json!({"schedule": jobs::EACH_SECOND, "disabled": true}),
        _ => json!({"concurrency": "forbid"}),
    };
    json_patch::merge(&mut job, &overrides);
    job
}

/// Waits until any server reports that it is the leader, and returns its address.
pub fn wait_for_leader(servers: &Servers<'_>) -> Result<Ipv4Addr> {
    wait_until("a leader", STARTUP_TIMEOUT, || {
        Ok(servers.list()?.iter().filter_map(|server| server.address).find(|address| is_leader(*address)))
    })
}

/// Fetches all jobs from the leader, and clears the fields that change when a job runs.
fn job_definitions(servers: &Servers<'_>) -> Result<Vec<Value>> {
    let response = pod_client::get((wait_for_leader(servers)?, DKRON_HTTP), "/v1/jobs", seconds(20))?;
    let mut jobs: Vec<Value> = serde_json::from_value(response.json()?)?;
    for job in &mut jobs {
        for field in ["success_count", "error_count", "last_success", "last_error", "status", "next"] {
            job[field].take();
        }
    }
    Ok(jobs)
}

/// The resources that a process has used since it started.
pub struct ResourceUsage {
    cpu_time: Duration,
    pub peak_rss_kib: u64,
}

pub fn leader_sidecar_usage(servers: &Servers<'_>) -> Result<ResourceUsage> {
    let pid = servers.find_process(&servers.leader()?.name, "dkron-ha\0label")?;
    let number_after = |file: &str, prefix: &str| -> Result<u64> {
        let contents = fs::read_to_string(format!("/proc/{pid}/{file}"))?;
        let number = contents.split_once(prefix).and_then(|(_, rest)| rest.split_whitespace().next());
        Ok(number.with_context(|| format!("unexpected contents of /proc/{pid}/{file}"))?.parse()?)
    };
    Ok(ResourceUsage {
        cpu_time: Duration::from_nanos(number_after("schedstat", "")?),
        peak_rss_kib: number_after("status", "VmHWM:")?,
    })
}
