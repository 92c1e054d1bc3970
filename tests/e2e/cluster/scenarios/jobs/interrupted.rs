//! Interrupts a restore, or makes it fail for a while. It must still finish, and run nothing twice.

use std::thread;
use std::time::Instant;

use anyhow::{Result, ensure};
use dkron_ha::common::names::injected::SIDECAR_CONTAINER;
use dkron_ha::common::names::object::JOB_BACKUP_SECRET;
use serde_json::{Value, json};
use test_support::pod_client::jobs::{self, EACH_SECOND};
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::ledger::{self, Ledger};
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{run_cli, scale};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::Servers;

use super::definitions::{custom_job, generate_job, record_run};
use super::fixture::{BackedUpCluster, EXPECTED, job_definitions, wait_for_leader};
use super::usage::{leader_sidecar_usage, watch_sidecars};

// These names sort before those of the generated jobs, so a restore creates the first two jobs early. It creates the
// child only after all jobs that have no parent.
const EPHEMERAL: &str = "ephemeral";
const FREQUENT_PARENT: &str = "frequent-parent";
const FREQUENT_CHILD: &str = "frequent-child";

/// The message with which the API server refuses the last write of a restore.
const REFUSAL: &str = "the test refuses this write";

/// Denies the sidecar access to the job backup for five minutes after all pods were lost. The sidecar must report that
/// the restore fails, and restore all jobs once it has access again.
pub fn retries_a_failing_restore(cluster: &Cluster) -> Result<()> {
    let fixture = BackedUpCluster::start(cluster, &ledger::manifest_without_volumes()?, 200)?;
    let servers = &fixture.servers;
    // The old servers need the access until they are gone. Without their last save, the jobs would be held.
    scale(servers, 0)?;
    wait_until("the servers to be gone", seconds(120), || Ok(servers.list()?.is_empty().then_some(())))?;
    // Revoke the sidecar's access by removing the RoleBinding's subjects. Also remove its `managed-by` label, so that
    // the controller no longer treats the binding as its own and does not repair it.
    let revoke_access = "---\n{metadata: {labels: {app.kubernetes.io/managed-by: null}}, subjects: null}";
    servers.run_kubectl(&["patch", "rolebinding", "dkron-ha-jobs", "-p", revoke_access])?;
    scale(servers, 3)?;
    wait_for_leader(servers)?;
    let elected_at = Instant::now();
    fixture.wait_for_event("JobsCopyFailed", "DKHA-407")?;
    wait_until("five minutes to pass", seconds(310), || Ok((elected_at.elapsed() > seconds(300)).then_some(())))?;
    ensure!(job_definitions(servers)?.is_empty(), "jobs were restored although access to the backup was revoked");
    let refusal = run_cli(servers, &["opt-out", "--dry-run"])?.expect_failure()?;
    ensure!(refusal.contains("the backup may not be fully restored"), "{refusal}");
    servers.run_kubectl(&["delete", "rolebinding", "dkron-ha-jobs"])?;
    // The controller only watches RoleBindings with its `managed-by` label, so it misses the deletion of the sidecar's
    // RoleBinding, from which that label was removed. Annotate the StatefulSet to trigger a reconcile, which recreates
    // the binding.
    servers.run_kubectl(&["annotate", "statefulset", "dkron", "example.com/reconcile=again"])?;
    fixture.check_jobs_return(Row::new(cluster, "200 jobs, and the restore fails for five minutes", EXPECTED))?.finish()
}

/// The leader that was deleted during a restore, and how far it had got.
struct Interruption {
    leader: String,
    restored_jobs: usize,
}

/// Deletes the leader's pod while its sidecar is restoring thousands of jobs. The next leader must finish the restore,
/// and no sidecar's private memory may reach 16 MiB while backing up or while restoring.
pub fn resumes_a_large_restore(cluster: &Cluster) -> Result<()> {
    let job_count = if cluster.assets.is_real_dkron { 10_000 } else { 2_000 };
    let fixture = BackedUpCluster::start(cluster, &ledger::manifest_without_volumes()?, job_count)?;
    let servers = &fixture.servers;
    let backup_size = servers.run_shell(
        r"kubectl get secret dkron-ha-jobs -o jsonpath='{.data.dkron_latest\.json\.gz}' | base64 -d | wc -c",
    )?;
    let initial_usage = leader_sidecar_usage(servers)?;
    let backups = watch_sidecars(servers, || {
        thread::sleep(seconds(62));
        Ok(())
    })?;
    let backup_usage = leader_sidecar_usage(servers)?;

    fixture.delete_all_pods()?;
    let elected_at = Instant::now();
    let restore = watch_sidecars(servers, || {
        let restored_jobs = wait_until("the first restored jobs", seconds(60), || {
            Ok(Some(job_definitions(servers)?.len()).filter(|count| *count > 0))
        })?;
        let leader = servers.leader()?;
        servers.delete(&leader, &[])?;
        fixture.wait_for_restore_event()?;
        Ok(Interruption { leader: leader.name, restored_jobs })
    })?;
    let restore_time = elected_at.elapsed();
    let restore_usage = leader_sidecar_usage(servers)?;
    let finished_by = servers
        .run_shell("kubectl get events --field-selector=reason=JobsRestored -o jsonpath='{..reportingInstance}'")?;

    let row = Row::new(cluster, "many jobs, and the leader is deleted during the restore", "all restored; < 16 MiB")
        .measure("backup size in bytes", backup_size.stdout.trim())
        .measure_time("CPU time per minute of backups", backup_usage.cpu_time.saturating_sub(initial_usage.cpu_time))
        .measure_time("CPU time for the restore", restore_usage.cpu_time)
        .measure("peak private memory in KiB during backups", backups.peak_private_kib)
        .measure("during the restore", restore.peak_private_kib)
        .measure("peak RSS in KiB", backup_usage.peak_rss_kib.max(restore_usage.peak_rss_kib))
        .measure("jobs restored when the leader was deleted", restore.result.restored_jobs)
        .measure_time("restored after", restore_time)
        .check(finished_by.stdout != restore.result.leader, "the first leader finished the restore before it stopped")
        .check(backups.peak_private_kib.max(restore.peak_private_kib) < 16 << 10, "the sidecar used too much memory");
    fixture.check_jobs_return(row)?.finish()
}

/// Refuses the write that marks a restore as finished, and replaces the leader meanwhile. An ephemeral job that has been
/// due may have run, so it must come back disabled. A parent that is due every second must never run without
/// its child.
pub fn resumes_without_repeating_runs(cluster: &Cluster) -> Result<()> {
    let job_count = if cluster.assets.is_real_dkron { 1_500 } else { 500 };
    let all_jobs = (0..job_count).map(generate_job).chain(gated_jobs());
    let mut fixture = BackedUpCluster::start_with(cluster, &ledger::manifest_without_volumes()?, all_jobs)?;
    fixture.jobs.iter_mut().filter(|job| job["name"] == EPHEMERAL).for_each(|job| job["disabled"] = json!(true));
    let servers = &fixture.servers;

    let policy = policy_against_second_write(servers)?.to_string();
    servers.kubectl.apply(&policy, &[])?.ok()?;
    let result = lose_pods_and_replace_leader(servers);
    servers.kubectl.run(&["delete", "-f", "-"], Some(&policy))?.ok()?;
    result?;

    let row = Row::new(
        cluster,
        "the restore's last write is refused, and the leader is replaced meanwhile",
        "all jobs <= 30 s after writes are allowed; an ephemeral job is not repeated; no parent runs without its child",
    );
    let row = fixture.check_jobs_return(row)?;
    fixture.wait_for_event("JobsRestored", &format!("restored {} jobs", fixture.jobs.len()))?;
    fixture.wait_for_event("JobsNotRestored", EPHEMERAL)?;
    // Stop the parent, and give its last child time to run, so that the two counts can be compared.
    jobs::send(wait_for_leader(servers)?, &gated_job(FREQUENT_PARENT, json!({"disabled": true})))?;
    thread::sleep(seconds(10));
    let [ephemeral_runs, parent_runs, child_runs] =
        [EPHEMERAL, FREQUENT_PARENT, FREQUENT_CHILD].map(|name| fixture.run_times(name).len());
    row.measure("runs of the ephemeral job", ephemeral_runs)
        .measure("of the parent", parent_runs)
        .measure("of its child", child_runs)
        .check(ephemeral_runs == 0, "the ephemeral job ran again")
        .check(parent_runs > 0 && parent_runs == child_runs, "the child did not run once for each run of its parent")
        .finish()
}

fn gated_jobs() -> [Value; 3] {
    [
        gated_job(EPHEMERAL, json!({"schedule": "*/5 * * * * *", "ephemeral": true})),
        gated_job(FREQUENT_PARENT, json!({"schedule": EACH_SECOND})),
        gated_job(FREQUENT_CHILD, json!({"schedule": "", "parent_job": FREQUENT_PARENT})),
    ]
}

/// Returns a job that fails, and records no run, until the file `gate` exists beside the ledger. An ephemeral job
/// therefore stays until it has been backed up, and the ledger only has the runs in the restored cluster.
fn gated_job(name: &str, mut overrides: Value) -> Value {
    overrides["executor_config"] = json!({"command": format!("cat /ledger/gate || exit 1; {}", record_run(name))});
    custom_job(name, &overrides)
}

/// Returns an admission policy and its binding, which allow the backup's record to change only once more. A restore can
/// then record its start, but not its end.
fn policy_against_second_write(servers: &Servers<'_>) -> Result<Value> {
    let name = &servers.namespace;
    let record = &servers.kubectl.get_json("secret", name, JOB_BACKUP_SECRET)?["data"]["dkron_record.json"];
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"], "operations": ["UPDATE"]});
    let field = "data['dkron_record.json']";
    let expression = format!("oldObject.{field} == {record} || oldObject.{field} == object.{field}");
    let object = |kind: &str, spec: Value| json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    let policy = json!({
        "matchConstraints": {
            "resourceRules": [rule],
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}},
        },
        "validations": [{"expression": expression, "message": REFUSAL}],
    });
    let binding = json!({"policyName": name, "validationActions": ["Deny"]});
    let items = [object("ValidatingAdmissionPolicy", policy), object("ValidatingAdmissionPolicyBinding", binding)];
    Ok(json!({"apiVersion": "v1", "kind": "List", "items": items}))
}

/// Deletes all pods, and lets two leaders in turn fail to finish the restore.
fn lose_pods_and_replace_leader(servers: &Servers<'_>) -> Result<()> {
    servers.delete_and_wait(&["--all"])?;
    Ledger::for_namespace(&servers.namespace).create_file_beside("gate")?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    wait_for_refusals(servers, 3)?;
    servers.replace(&servers.leader()?, &[], seconds(120))?;
    wait_for_refusals(servers, 2)
}

/// Waits until the leader's sidecar has logged `count` times that its write was refused.
fn wait_for_refusals(servers: &Servers<'_>, count: usize) -> Result<()> {
    wait_until("the restore's last write to be refused", seconds(180), || {
        thread::sleep(seconds(1));
        let log = servers.run_kubectl(&["logs", &servers.leader()?.name, "-c", SIDECAR_CONTAINER])?.stdout;
        Ok((log.matches(REFUSAL).count() >= count).then_some(()))
    })
}
