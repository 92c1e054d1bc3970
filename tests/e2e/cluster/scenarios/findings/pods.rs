//! Mistakes in the manifests of servers and agents.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use test_support::report::Row;
use test_support::workload::jobs::{self, Tag};
use test_support::{markdown, pod_client};

use crate::cluster::Cluster;
use crate::images;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::job_runs::AGENTS_MANIFEST;
use crate::scenarios::jobs::{single_server, start_servers};
use crate::scenarios::{IDLE_SCHEDULE, seconds};
use crate::servers::Servers;

use super::{add_argument, start_with_agents, wait_for_error, wait_for_event, wait_for_output};

const GOSSIP_KEY: &str = "kPpdjphiipNSsjd4QHWbkA==";

/// One rollout of the servers and one of the agents, each with a mistyped flag whose value is a secret.
pub fn mistyped_flags(cluster: &Cluster) -> Result<()> {
    let servers = start_with_agents(cluster)?;
    add_argument(&servers, "statefulset/dkron", "--log-levl=hunter2")?;
    add_argument(&servers, "deployment/dkron-agent", "--retry-max=hunter2")?;
    let (server_error, agent_error) = ("unknown flag: --log-levl", "invalid argument [removed] for --retry-max flag");
    let mut texts =
        wait_for_error(&servers, &["DKHA-613", "dkron-2 keeps exiting with code 1", server_error, agent_error])?;
    wait_for_output(&servers, "status", 0, &["2 of 3 servers are voting"])?;
    wait_for_event(&servers, "DkronGivenUp", server_error)?;
    texts += &wait_for_event(&servers, "AgentCrashed", agent_error)?;
    ensure!(!texts.contains("hunter2"), "the secret was printed");
    Ok(())
}

/// A cluster that has run as root gets another user. Leaving out `fsGroup` stands for volumes that ignore it.
pub fn new_user(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
    let mut workload = servers.start_workload(vec![jobs::tick("tick", &Tag::server()).over_http()])?;
    let patch = json!({"spec": {"template": {"spec": {"securityContext": {"runAsNonRoot": true, "runAsUser": 1000}}}}});
    servers.run_kubectl(&["patch", "statefulset/dkron", "-p", &patch.to_string()])?;
    wait_for_error(&servers, &["dkron-2 keeps exiting"])?;
    Row::new(cluster, "a rollout changes dkron's user", "no run lost").no_run_lost(&workload.report()?).finish()?;
    wait_for_error(&servers, &["DKHA-316", "raft/raft.db", "owner 0, dkron's user 1000", "chown"])?;
    wait_for_event(&servers, "DkronGivenUp", "DKHA-316")?;

    let commands = markdown::commands(include_str!("../../../../../docs/production.md"), "change-user")?;
    let patch = commands.first().context("no command")?.replace("-n billing ", "");
    servers.run_shell(&patch.replace("busybox:1.37", images::DKRON).replace("[chown,", "[busybox, chown,"))?;
    servers.run_kubectl(&["delete", "pod", "dkron-2"])?;
    servers.wait_for_rollout(seconds(400))?;
    servers.wait_until_healthy(3, seconds(120))
}

/// Follows the advice to finish a change of the gossip key.
pub fn new_gossip_key(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
    add_argument(&servers, "statefulset/dkron", &format!("--encrypt={GOSSIP_KEY}"))?;
    let problem = "--encrypt differs between the servers (no key on dkron-0, dkron-1; a key on dkron-2)";
    let texts =
        wait_for_error(&servers, &["DKHA-615", problem])? + &wait_for_event(&servers, "SettingsDiffer", problem)?;
    ensure!(!texts.contains(GOSSIP_KEY), "the key was printed");
    servers.run_kubectl(&["delete", "pods", "-l", "dkron-ha.io/server-of=dkron", "--wait=false"])?;
    servers.wait_until_healthy(3, seconds(400))?;
    wait_for_output(&servers, "check", 0, &[]).map(drop)
}

/// Follows the advice to undo a change of the region.
pub fn new_region(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
    add_argument(&servers, "statefulset/dkron", "--region=eu")?;
    wait_for_error(&servers, &["--region differs between the servers (eu on dkron-2;", "delete pod dkron-2`"])?;
    servers.run_shell("kubectl rollout undo statefulset/dkron; kubectl delete pod dkron-2 --wait=false")?;
    // The pod must not use up its grace period of 300 s, because the others do not need its vote.
    servers.wait_until_healthy(3, seconds(200))?;
    wait_for_output(&servers, "check", 0, &[]).map(drop)
}

/// Settings with which dkron runs, but not as its owner expects. `kubectl apply` must warn about each.
pub fn misplaced_settings(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "settings", "")?;
    let manifest = single_server(MANIFEST_WITH_VOLUMES).replace("--data-dir=/data", "'--http-addr=127.0.0.1:8080'");
    let warnings = servers.kubectl.apply(&manifest, &[])?.ok()?.stderr;
    ensure!(warnings.contains("DKHA-126") && warnings.contains("DKHA-127"), "apply printed: {warnings}");
    let findings = ["DKHA-126", "DKHA-127", "set --data-dir=/data"];
    wait_for_output(&servers, "status", 0, &[&findings[..], &["Scheduler: running"]].concat())?;
    wait_for_output(&servers, "check", 0, &findings)?;
    for command in ["jobs export", "jobs list", "jobs run bill"] {
        wait_for_output(&servers, command, 1, &["--http-addr is a loopback address"])?;
    }

    let deployment = AGENTS_MANIFEST.replace("--tag=worker=cron", "--server").replace("replicas: 2", "replicas: 0");
    let warnings = servers.kubectl.apply(&deployment, &[])?.ok()?.stderr;
    ensure!(warnings.contains("DKHA-110"), "apply printed: {warnings}");
    wait_for_output(&servers, "check", 1, &["DKHA-110: dkron-agent: not injected", "use a StatefulSet"]).map(drop)
}

pub fn agents_that_get_no_runs(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    let tag = "--tag=worker=cron";
    for (name, from, to) in [
        ("keyed", tag, &*format!("--encrypt={GOSSIP_KEY}")),
        ("remote", tag, &format!("{tag}\n        - --region=eu")),
        ("lost", "--retry-join=dkron-", "--retry-join=typo-"),
        ("unpulled", images::DKRON, "dkron/dkron:typo\n        imagePullPolicy: Never"),
        ("huge", "        args:", "        resources: {requests: {cpu: 900}}\n        args:"),
    ] {
        let manifest = AGENTS_MANIFEST.replace("dkron-agent", name).replace("replicas: 2", "replicas: 1");
        servers.kubectl.apply(&manifest.replace(from, to), &[])?.ok()?;
    }
    pod_client::jobs::create(
        servers.leader_address()?,
        "bill",
        IDLE_SCHEDULE,
        "true",
        &serde_json::json!({"worker": "cron"}),
    )?;
    let causes = [
        "its --encrypt differs from the servers'",
        "whose --region is not the leader's",
        "check its --retry-join",
        "ErrImageNeverPull",
        "Insufficient cpu",
    ];
    wait_for_error(&servers, &causes)?;
    wait_for_event(&servers, "AgentNotJoined", "is not a member").map(drop)
}
