//! Faults around a running cluster. Each must reach `status`, `check` and a real Prometheus, and leave all three once its
//! fix has been followed.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use test_support::pod_client::jobs;

use crate::cluster::{Cluster, collapse_whitespace};
use crate::ledger::{MANIFEST_WITH_VOLUMES, manifest_without_volumes};
use crate::prometheus::Prometheus;
use crate::scenarios::IDLE_SCHEDULE;
use crate::scenarios::jobs::{single_server, start_servers};
use crate::servers::{Servers, job_names};

use super::{wait_for_error, wait_for_event, wait_for_output};

/// One alert of one dkron cluster.
struct Alert {
    prometheus: Prometheus,
    query: String,
}

impl Alert {
    /// `code` is a regular expression.
    fn watch(servers: &Servers<'_>, name: &str, code: &str) -> Result<Self> {
        let query = format!("ALERTS{{alertstate='firing', alertname='{name}', code=~'{code}'}}");
        Ok(Self { prometheus: Prometheus::start(servers.cluster, &servers.namespace)?, query })
    }

    fn wait_until_firing(&self) -> Result<()> {
        self.prometheus.wait_for(&self.query)
    }

    fn wait_until_resolved(&self) -> Result<()> {
        self.prometheus.wait_for(&format!("absent({})", self.query))
    }
}

/// Adds an admission policy that refuses the sidecars' writes to these resources.
fn refuse_writes(servers: &Servers<'_>, resources: &[&str]) -> Result<()> {
    let name = &servers.namespace;
    let object = |kind, spec| json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    let rule =
        json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE", "UPDATE"], "resources": resources});
    let expression = format!("request.userInfo.username != 'system:serviceaccount:{name}:dkron-ha-server'");
    let policy = json!({
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}},
        "validations": [{"expression": expression, "message": "frozen by the platform", "reason": "Forbidden"}],
    });
    let binding = json!({"policyName": name, "validationActions": ["Deny"]});
    let items = [object("ValidatingAdmissionPolicy", policy), object("ValidatingAdmissionPolicyBinding", binding)];
    servers.kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string(), &[])?.ok().map(drop)
}

fn allow_writes(servers: &Servers<'_>) -> Result<()> {
    servers
        .run_kubectl(&["delete", "validatingadmissionpolicybinding,validatingadmissionpolicy", &servers.namespace])
        .map(drop)
}

fn save_job(servers: &Servers<'_>, schedule: &str) -> Result<()> {
    jobs::create(servers.leader_address()?, "bill", schedule, "true", &json!({}))
}

/// The leader cannot label its pod. Later, the label is right but the Service selects something else.
pub fn refused_label(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "label", "")?;
    refuse_writes(&servers, &["pods", "pods/status"])?;
    servers.kubectl.apply(&single_server(MANIFEST_WITH_VOLUMES), &[])?.ok()?;
    let alert = Alert::watch(&servers, "DkronUnhealthy", "DKHA-622")?;
    wait_for_error(&servers, &["DKHA-622", "cannot set the leader label of dkron-0", "frozen by the platform"])?;
    wait_for_event(&servers, "LeaderServiceWrong", "frozen by the platform")?;
    alert.wait_until_firing()?;
    allow_writes(&servers)?;
    wait_for_output(&servers, "jobs list", 0, &[])?;
    alert.wait_until_resolved()?;

    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "dkron-leader"},
        "spec": {"selector": {"app": "typo"}, "ports": [{"name": "http", "port": 8080}]},
    });
    servers.kubectl.apply(&service.to_string(), &[])?.ok()?;
    wait_for_error(&servers, &["DKHA-622", "it has no endpoint"])?;
    alert.wait_until_firing()?;
    servers.run_kubectl(&["delete", "service", "dkron-leader"])?;
    wait_for_output(&servers, "check", 0, &[])?;
    alert.wait_until_resolved()
}

/// One volume fills up, and then all.
pub fn full_volumes(cluster: &Cluster) -> Result<()> {
    let manifest = manifest_without_volumes()?.replace(
        "      volumes:\n",
        concat!(
            "        - {name: data, mountPath: /data}\n      volumes:\n",
            "      - {name: data, emptyDir: {medium: Memory, sizeLimit: 24Mi}}\n",
        ),
    );
    let servers = start_servers(cluster, &manifest)?;
    let alert = Alert::watch(&servers, "DkronVolumeFillingUp", "DKHA-(307|315)")?;
    let run_in = |pod: &str, script: &str| servers.run_kubectl(&["exec", pod, "-c", "dkron", "--", "sh", "-c", script]);
    let fill = |pod, kib: u32| run_in(pod, &format!("busybox dd if=/dev/zero bs=1k count={kib} >>/data/filler; true"));
    let follower = servers.follower()?.name;
    fill(&*follower, 21_000)?;
    wait_for_output(&servers, "check", 0, &["DKHA-315", &format!("the data volume of {follower} is almost full")])?;
    alert.wait_until_firing()?;
    fill(&*follower, 30_000)?;
    wait_for_error(&servers, &["DKHA-307", &format!("the data volume of {follower} is full")])?;
    wait_for_output(&servers, "status", 0, &["2 of 3 voters are up"])?;

    jobs::create(servers.leader_address()?, "chatty", jobs::EACH_SECOND, "busybox seq 3000", &json!({}))?;
    let pods = ["dkron-0", "dkron-1", "dkron-2"];
    pods.into_iter().try_for_each(|pod| fill(pod, 30_000).map(drop))?;
    wait_for_output(&servers, "status", 1, &["dkron-0, dkron-1, dkron-2 is full", "make the data volumes writable"])?;
    pods.into_iter().try_for_each(|pod| run_in(pod, "busybox rm /data/filler").map(drop))?;
    wait_for_output(&servers, "check", 0, &[])?;
    alert.wait_until_resolved()
}

pub fn renamed_set(cluster: &Cluster) -> Result<()> {
    let manifest = single_server(MANIFEST_WITH_VOLUMES);
    let servers = start_servers(cluster, &manifest)?;
    save_job(&servers, IDLE_SCHEDULE)?;
    wait_for_output(&servers, "status", 0, &["Backup: 1 job"])?;
    let renamed = manifest.replace("dkron}", "cron}").replace("serviceName: dkron", "serviceName: cron");
    servers.kubectl.apply(&renamed, &[])?.ok()?;
    // The backup still has its cluster.
    let status = wait_for_output(&servers, "status cron", 0, &["Backup: none, because the cluster has no jobs"])?;
    ensure!(!status.contains("DKHA-410"), "{status}");

    servers.run_kubectl(&["delete", "statefulset", "dkron"])?;
    let servers = servers.with_set_name("cron");
    let alert = Alert::watch(&servers, "DkronUnhealthy", "DKHA-410")?;
    let output = collapse_whitespace(&wait_for_error(&servers, &["DKHA-410", "of the cluster dkron, which is gone"])?);
    alert.wait_until_firing()?;
    ensure!(job_names(servers.leader_address()?)?.is_empty(), "the backup was restored without being asked for");
    servers.run_shell(output.split('`').find(|text| text.contains("jobs restore")).context("no command")?)?;
    ensure!(job_names(servers.leader_address()?)? == ["bill"], "the command did not restore the job");
    wait_for_output(&servers, "check", 0, &[])?;
    alert.wait_until_resolved()
}

pub fn refused_lease(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    let alert = Alert::watch(&servers, "DkronRunsNotChecked", "DKHA-605")?;
    refuse_writes(&servers, &["leases"])?;
    wait_for_error(&servers, &["DKHA-605", "dkron-ha-scheduler", "frozen by the platform"])?;
    alert.wait_until_firing()?;
    allow_writes(&servers)?;
    wait_for_output(&servers, "check", 0, &[])?;
    alert.wait_until_resolved()
}

pub fn job_that_never_runs(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    let alert = Alert::watch(&servers, "DkronJobsMisconfigured", "DKHA-619")?;
    wait_for_output(&servers, "status", 0, &["Missed: no run was lost"])?;
    save_job(&servers, "@at 2020-01-01T00:00:00Z")?;
    wait_for_output(&servers, "status", 0, &["DKHA-619"])?;
    alert.wait_until_firing()?;
    wait_for_output(&servers, "jobs run bill", 0, &[])?;
    alert.wait_until_resolved()
}
