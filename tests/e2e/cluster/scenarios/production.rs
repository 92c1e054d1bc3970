//! Deploys `deploy/example/production` with the commands of `docs/production.md`.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Instant;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::label::INJECT;
use dkron_ha::common::names::port::{DKRON_HTTP, DKRON_RPC};
use serde_json::json;
use test_support::kubernetes::command;
use test_support::markdown;
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{Tag, full};

use crate::cluster::{Cluster, EXAMPLE_NAMESPACE};
use crate::images::DKRON;
use crate::leader_watcher::LeaderWatcher;
use crate::network::CONTROL_PLANE_IP;
use crate::policy_enforcer::PolicyEnforcer;
use crate::report::RowExt as _;
use crate::servers::{Servers, job_names};

use super::job_recovery::run_cli;
use super::job_runs::{ROLLOUT_LEADER_CHANGES, restart_agents, restart_servers};
use super::loaded_cluster::{LoadedCluster, Operation};
use super::opt_commands::run_until_done;
use super::{STARTUP_TIMEOUT, adoption, nodes, policies, seconds};

const GUIDE: &str = include_str!("../../../../docs/production.md");
const EXAMPLE_DIR: &str = "deploy/example/production";

/// The example's placeholder for the addresses of the API servers.
const API_SERVER_PLACEHOLDER: &str = "192.0.2.0/28";

/// The guide's job must run on an agent, and `check` must have nothing to report.
pub fn passes_check(cluster: &Cluster) -> Result<()> {
    let servers = deploy(cluster)?;
    for command in markdown::commands(GUIDE, "production-job")? {
        servers.run_shell(&command.replace(EXAMPLE_NAMESPACE, &servers.namespace))?;
    }
    wait_until("the guide's job to succeed on an agent", STARTUP_TIMEOUT, || {
        let mut executions = jobs::Executions::new();
        jobs::executions(servers.leader_address()?, "invoices", &mut executions)?;
        Ok(executions.values().any(|run| run.success && run.node.starts_with("dkron-agent-")).then_some(()))
    })?;
    wait_for_clean_check(&servers)?;
    let report = run_cli(&servers, &["check", "--production"])?.stdout;
    ensure!(report.contains("the servers and agents are fit for production"), "{report}");
    ensure!(report.contains("the webhook is not fit for production"), "the suite installs two replicas: {report}");
    Ok(())
}

/// Flux must find the example healthy, and then see no drift, although the webhook changes the StatefulSet.
pub fn applied_by_flux(cluster: &Cluster) -> Result<()> {
    let servers = Servers::in_namespace(cluster, &cluster.new_namespace_name("flux"))?;
    let example = servers.run_shell(&format!("kubectl kustomize {EXAMPLE_DIR}"))?.stdout;
    let secret = "kubectl create secret generic dkron-gossip -n billing --dry-run=client -o yaml \
                  --from-literal=key=$(openssl rand -base64 32)";
    let manifests =
        format!("{example}---\n{}", servers.run_shell(secret)?.stdout).replace(EXAMPLE_NAMESPACE, &servers.namespace);
    let apply = || {
        let mut flux = servers.kubectl.with_environment(&cluster.assets.tool("flux-apply"));
        command::run(&mut flux, &manifests, "flux-apply".into())
    };
    // Like Flux, try again if the objects are not healthy in time.
    wait_until("Flux to find the objects healthy", seconds(240), || {
        let output = apply()?;
        if output.stderr.contains("timeout waiting") { Ok(None) } else { output.ok().map(Some) }
    })?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    servers.wait_for_members(5, STARTUP_TIMEOUT)?;
    let format = "-ojsonpath={range .items[*]}{.metadata.uid} {.metadata.generation} {..restartCount};{end}";
    let describe = || servers.run_kubectl(&["get", "statefulsets,deployments,pods,services,pdb", format]);
    let before = describe()?.stdout;
    for _ in 0..2 {
        let changes = apply()?.ok()?.stdout;
        ensure!(changes.contains("StatefulSet/") && changes.lines().all(|it| it.ends_with(" unchanged")), "{changes}");
    }
    wait_for_clean_check(&servers)?;
    ensure!(describe()?.stdout == before, "an object was changed or replaced, or a container has restarted");
    Ok(())
}

/// Enforces the network policies, and then restarts the servers and the agents and drains each node under the job
/// workload.
pub fn survives_maintenance(cluster: &Cluster) -> Result<()> {
    nodes::ensure_three_nodes(cluster)?;
    let _enforcer = PolicyEnforcer::start(cluster)?;
    let servers = deploy(cluster)?;
    admits_only_labelled_clients(&servers, servers.leader_address()?)?;
    let mut loaded = LoadedCluster::start(&servers, full(&Tag::agent()))?;
    wait_for_clean_check(&servers)?;
    let operation = |name, leader_changes| Operation::new(&format!("production example: {name}"), leader_changes);
    let results = [
        loaded.measure(
            &operation("a rolling restart of the servers", ROLLOUT_LEADER_CHANGES),
            [&servers],
            restart_servers,
        ),
        loaded.measure(&operation("a rolling restart of the agents", 0..=0), [&servers], restart_agents),
        loaded.measure(&operation("a drain of each node", 0..=1), nodes::node_numbers(cluster), |node| {
            nodes::drain_and_uncordon(cluster, node)?;
            servers.wait_until_healthy(3, STARTUP_TIMEOUT)
        }),
        wait_for_clean_check(&servers),
    ];
    results.into_iter().collect()
}

/// Enforces the network policies, and opts the servers and then the agents out of injection. The servers must keep their
/// quorum, the agents must still run jobs, and the policies must still keep other pods out.
pub fn survives_opting_out(cluster: &Cluster) -> Result<()> {
    let _enforcer = PolicyEnforcer::start(cluster)?;
    let servers = deploy(cluster)?;
    adoption::create_idle_jobs(servers.leader_address()?)?;
    let watcher = LeaderWatcher::via_pods(&servers);
    let started_at = Instant::now();
    let output = run_until_done(&servers, "uninject dkron")?;
    servers.wait_for_rollout(adoption::ROLLOUT_LIMIT)?;
    adoption::wait_for_leader(&servers, adoption::ROLLOUT_LIMIT)?;
    servers.wait_for_voters(&servers.list()?, adoption::ROLLOUT_LIMIT)?;
    let rollout_time = started_at.elapsed();
    let stats = watcher.finish()?;

    let opt_out = json!({"spec": {"template": {"metadata": {"labels": {INJECT: "false"}}}}});
    servers.run_kubectl(&["patch", "deployment/dkron-agent", "--patch", &opt_out.to_string()])?;
    wait_until("all pods to be uninjected", adoption::ROLLOUT_LIMIT, || {
        let pods: Vec<_> = servers.list()?.into_iter().chain(servers.list_agents()?).collect();
        Ok((pods.len() == 5 && pods.iter().all(|pod| pod.is_ready && !pod.is_injected())).then_some(()))
    })?;
    let leader = adoption::wait_for_leader(&servers, STARTUP_TIMEOUT)?;
    let jobs_kept = job_names(leader)?.len();
    jobs::create(leader, "after-leaving", "@every 2s", "true", &json!({"worker": "cron:1"}))?;
    wait_until("a job to succeed on an uninjected agent", STARTUP_TIMEOUT, || {
        let mut executions = jobs::Executions::new();
        jobs::executions(leader, "after-leaving", &mut executions)?;
        Ok(executions.values().any(|run| run.success && run.node.starts_with("dkron-agent-")).then_some(()))
    })?;
    admits_only_labelled_clients(&servers, leader)?;

    let expected = "three plain voters and all jobs; <= 15 s without a leader; plain agents run jobs";
    Row::new(cluster, "production example: opted out, with network policies enforced", expected)
        .measure_time("three plain voters after", rollout_time)
        .measure_time("longest leader gap", stats.longest_gap)
        .at_most(stats.longest_gap, seconds(15), "the longest gap without a leader")
        .check(jobs_kept == adoption::IDLE_JOB_COUNT, "jobs were lost")
        .check(!output.contains("NetworkPolicy"), "uninject warned about a policy of the example")
        .finish()
}

/// Copies the example, fills in its placeholder and a new namespace, and runs the guide's commands on that copy.
fn deploy(cluster: &Cluster) -> Result<Servers<'_>> {
    let servers = Servers::in_namespace(cluster, &cluster.new_namespace_name("production"))?;
    let test_process = format!("{CONTROL_PLANE_IP}/32");
    let copy = tempfile::tempdir()?;
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(EXAMPLE_DIR))? {
        let entry = entry?;
        let text = fs::read_to_string(entry.path())?
            .replace(EXAMPLE_NAMESPACE, &servers.namespace)
            .replace(API_SERVER_PLACEHOLDER, &test_process);
        fs::write(copy.path().join(entry.file_name()), text)?;
    }
    for command in markdown::commands(GUIDE, "production")? {
        let command = command.replace(EXAMPLE_NAMESPACE, &servers.namespace);
        let output = servers.run_shell(&command.replace(EXAMPLE_DIR, &copy.path().to_string_lossy()))?;
        ensure!(!output.stderr.contains("Warning"), "{output}");
    }
    // The test reads the Raft configuration itself, which the example allows no client to do.
    let from_test = json!({"from": [{"ipBlock": {"cidr": test_process}}], "ports": [{"port": DKRON_RPC}]});
    let policy = policies::network_policy("seen-from-here", &json!({"podSelector": {}, "ingress": [from_test]}));
    servers.kubectl.apply(&policy.to_string(), &[])?.ok()?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    servers.wait_for_members(5, STARTUP_TIMEOUT)?;
    Ok(servers)
}

/// Waits, because a new leader's sidecar needs a moment to read the jobs, and `check` cannot judge them until then.
fn wait_for_clean_check(servers: &Servers<'_>) -> Result<()> {
    let mut report = String::new();
    let result = wait_until("`check` to pass without a warning", STARTUP_TIMEOUT, || {
        thread::sleep(seconds(1));
        let output = run_cli(servers, &["check"])?;
        report = output.stdout;
        Ok((output.status.success() && !report.lines().any(|line| line.starts_with("warning"))).then_some(()))
    });
    result.context(report)
}

/// A pod must reach dkron's API through the Service `dkron-api` only once it has the clients' label.
fn admits_only_labelled_clients(servers: &Servers<'_>, leader: Ipv4Addr) -> Result<()> {
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "client"},
        "spec": {
            "terminationGracePeriodSeconds": 0,
            "securityContext": {"runAsNonRoot": true, "runAsUser": 1000, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "dkron", "image": DKRON, "command": ["sleep", "3600"],
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            }],
        },
    });
    servers.kubectl.apply(&pod.to_string(), &[])?.ok()?;
    servers.run_kubectl(&["wait", "--for=condition=Ready", "--timeout=60s", "pod/client"])?;
    ensure!(!policies::can_connect(servers, "client", leader, DKRON_HTTP)?, "a pod without the label reaches dkron");
    servers.run_kubectl(&["label", "pod/client", "dkron-client=true"])?;
    wait_until("the labelled client to reach dkron's API", STARTUP_TIMEOUT, || {
        let request =
            ["exec", "client", "--", "busybox", "timeout", "5", "wget", "-qO-", "http://dkron-api:8080/v1/jobs"];
        Ok(servers.kubectl.run(&request, None)?.status.success().then_some(()))
    })?;
    // A drain refuses to evict a pod that has no controller.
    servers.run_kubectl(&["delete", "pod/client"]).map(drop)
}
