//! Settings of dkron that the wrapper must adapt to, or name.

use anyhow::{Result, ensure};
use serde_json::json;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{self, Tag};

use crate::cluster::{Cluster, collapse_whitespace};
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::agent_deployments::redeploy;
use crate::scenarios::job_recovery::stop_all_servers;
use crate::scenarios::job_runs::{AGENTS_MANIFEST, ROLLOUT_LEADER_CHANGES};
use crate::scenarios::jobs::{single_server, start_servers};
use crate::scenarios::loaded_cluster::{LoadedCluster, Operation};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::{Servers, job_names};

use super::{wait_for_error, wait_for_event, wait_for_output};

/// Each server advertises a Service of its own, which maps the RPC port and does not forward the wrapper's port.
pub fn advertised_services(cluster: &Cluster) -> Result<()> {
    let service = |ordinal| {
        let ports = json!([
            {"name": "rpc", "port": 7868, "targetPort": 6868},
            {"name": "serf", "port": 8946}, {"name": "serf-udp", "port": 8946, "protocol": "UDP"},
        ]);
        let selector = json!({"statefulset.kubernetes.io/pod-name": format!("dkron-{ordinal}")});
        let spec = json!({"publishNotReadyAddresses": true, "selector": selector, "ports": ports});
        format!("apiVersion: v1\nkind: Service\nmetadata: {{name: dkron-{ordinal}-outside}}\nspec: {spec}\n---\n")
    };
    let flags = "/data, '--advertise-addr=$(NAME)-outside', --advertise-rpc-port=7868]\n        \
                 env: [{name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]";
    let manifest = (0..3).map(service).collect::<String>() + &MANIFEST_WITH_VOLUMES.replace("/data]", flags);
    let servers = Servers::apply(cluster, "advertised", &manifest)?;
    let wait_until_whole = || {
        wait_for_output(&servers, "status", 0, &["3 of 3 voters are up"])?;
        wait_until("all servers to be ready", STARTUP_TIMEOUT, || {
            Ok(servers.list()?.iter().all(|it| it.is_ready).then_some(()))
        })
    };
    wait_until_whole()?;
    let mut loaded = LoadedCluster::start(&servers, vec![jobs::tick("tick", &Tag::server())])?;
    loaded.measure(
        &Operation::new("a rollout of servers that advertise Services", ROLLOUT_LEADER_CHANGES),
        [()],
        |()| {
            servers.run_kubectl(&["rollout", "restart", "statefulset/dkron"])?;
            servers.wait_for_rollout(seconds(400))?;
            wait_until_whole()
        },
    )?;

    stop_all_servers(&servers)?;
    servers.run_kubectl(&["scale", "statefulset/dkron", "--replicas=3"])?;
    wait_until_whole()?;
    ensure!(job_names(servers.leader_address()?)?.contains(&"tick".to_owned()), "the job is gone");
    let events = servers.run_kubectl(&["get", "events"])?.stdout;
    ensure!(!events.contains("ZombieRestarted") && !events.contains("AllServersCutOff"), "{events}");
    Ok(())
}

/// One server with a fixed name is scaled to three. Following the advice makes them a cluster.
pub fn servers_with_one_name(cluster: &Cluster) -> Result<()> {
    let manifest = single_server(MANIFEST_WITH_VOLUMES).replace("/data]", "/data, --node-name=node1]");
    let servers = Servers::apply(cluster, "name", &manifest)?;
    wait_for_output(&servers, "status", 0, &["1 of 1 voters are up"])?;
    wait_until("the leader's label", STARTUP_TIMEOUT, || Ok(servers.leader().ok()))?;
    servers.create_tick_job("tick")?;
    servers.run_kubectl(&["scale", "statefulset/dkron", "--replicas=3"])?;
    let output = wait_for_error(&servers, &["DKHA-131", "dkron-1, dkron-2", "dkron-0 has the same --node-name"])?;
    ensure!(collapse_whitespace(&output).matches(" yes ").count() == 1 && !output.contains("DKHA-302"), "{output}");
    wait_for_event(&servers, "NodeNameShared", "--node-name")?;

    let patch = json!([{"op": "remove", "path": "/spec/template/spec/containers/0/args/4"}]);
    servers.run_kubectl(&["patch", "statefulset/dkron", "--type=json", "-p", &patch.to_string()])?;
    servers.wait_until_healthy(3, seconds(400))?;
    ensure!(job_names(servers.leader_address()?)? == ["tick"], "the job is gone");
    Ok(())
}

pub fn agent_with_a_fixed_name(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
    let manifest = AGENTS_MANIFEST.replace("replicas: 2", "replicas: 1") + "        - --node-name=worker1\n";
    let warnings = servers.kubectl.apply(&manifest, &[])?.ok()?.stderr;
    ensure!(warnings.contains("DKHA-131"), "{warnings}");
    servers.wait_for_members(4, STARTUP_TIMEOUT)?;
    let mut workload = servers.start_workload(vec![jobs::tick("tick", &Tag::agent())])?;
    redeploy(&servers)?;
    servers.wait_for_members(4, STARTUP_TIMEOUT)?;
    let missed = workload.report()?.missed.len();
    let log = servers.run_kubectl(&["logs", "deployment/dkron-agent"])?.stdout;
    Row::new(cluster, "a rollout of an agent with a fixed name", "the new dkron joins at its first start")
        .measure("missed", missed)
        .check(log.contains("DKHA-131") && !log.contains("restarting dkron"), &log)
        .finish()?;

    servers.run_kubectl(&["scale", "deployment/dkron-agent", "--replicas=2"])?;
    wait_for_error(&servers, &["DKHA-131", "has the same --node-name"]).map(drop)
}

/// A rollout adds a proxy that refuses every connection, and stops at its first server.
pub fn proxy_for_members(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
    let before = servers.pod_uids()?;
    let set = |exemption| {
        servers.run_kubectl(&[
            "set",
            "env",
            "statefulset/dkron",
            "HTTPS_PROXY=http://me:hunter2@127.0.0.1:9",
            exemption,
        ])
    };
    let warnings = set("NO_PROXY=localhost,.svc")?.stderr;
    ensure!(warnings.contains("DKHA-132"), "{warnings}");
    let mut output = wait_for_error(&servers, &["DKHA-132", "HTTPS_PROXY keeps dkron from reaching", ":6868"])?;
    output += &wait_for_event(&servers, "ProxyBlocksCalls", "NO_PROXY must cover")?;
    ensure!(!output.contains("hunter2"), "the password was printed");
    ensure!(servers.pod_uids()?.intersection(&before).count() == 2, "the rollout has continued");

    ensure!(!set("NO_PROXY=0.0.0.0/0")?.stderr.contains("DKHA-132"), "a range of addresses gets a warning");
    servers.wait_for_rollout(seconds(400))?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)
}

/// A StatefulSet from before the opt-in keeps `OrderedReady`, with which Kubernetes would never replace the server that the
/// change has made unready.
pub fn undone_change_in_order(cluster: &Cluster) -> Result<()> {
    let servers =
        Servers::apply_uninjected(cluster, "undone", &MANIFEST_WITH_VOLUMES.replace("replicas: 3", "replicas: 0"))?;
    servers.run_kubectl(&["label", "namespace", &servers.namespace, "dkron-ha.io/injection=enabled"])?;
    wait_until("the namespace's ServiceAccount", STARTUP_TIMEOUT, || {
        Ok(servers.run_kubectl(&["get", "serviceaccount/dkron-ha-server"]).ok())
    })?;
    servers.run_kubectl(&["rollout", "restart", "statefulset/dkron"])?;
    servers.run_kubectl(&["scale", "statefulset/dkron", "--replicas=3"])?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let before = servers.pod_uids()?;
    servers.run_kubectl(&["set", "env", "statefulset/dkron", "HTTPS_PROXY=http://127.0.0.1:9"])?;
    wait_for_event(&servers, "ProxyBlocksCalls", "NO_PROXY must cover")?;
    servers.run_kubectl(&["rollout", "undo", "statefulset/dkron"])?;
    servers.wait_for_rollout(seconds(120))?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    ensure!(servers.pod_uids()?.intersection(&before).count() == 2, "a healthy server was replaced");
    Ok(())
}
