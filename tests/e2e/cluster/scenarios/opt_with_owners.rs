//! `opt-in` and `opt-out` with agents whose owners protect them, with advertised addresses, and with unusual jobs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Result, ensure};
use serde_json::json;
use test_support::pod_client::jobs;
use test_support::wait::wait_until;

use super::adoption::{RUNNING_MANIFEST, start_plain, wait_for_leader};
use super::job_recovery::run_cli;
use super::opt_commands::run_until_done;
use super::{IDLE_SCHEDULE, STARTUP_TIMEOUT, seconds};
use crate::cluster::Cluster;
use crate::images;
use crate::servers::{Server, Servers};

const AGENTS: &str = include_str!("../manifests/agents.yaml");

fn start_one_server(cluster: &Cluster) -> Result<Servers<'_>> {
    let servers = start_plain(cluster, &RUNNING_MANIFEST.replace("expect=3", "expect=1"), 1)?;
    wait_for_leader(&servers, STARTUP_TIMEOUT)?;
    Ok(servers)
}

fn wait_for_members(servers: &Servers<'_>, count: usize) -> Result<()> {
    servers.wait_for_members_at(wait_for_leader(servers, STARTUP_TIMEOUT)?, count, STARTUP_TIMEOUT)
}

/// The only pod of an application has an agent, takes a while to get ready, and has a budget.
pub fn application_stays_available(cluster: &Cluster) -> Result<()> {
    let servers = start_one_server(cluster)?;
    let web = "      - {name: web, image: 'dkron/dkron:4.2.1', command: [sh, -c, 'trap exit TERM; sleep 8; echo >/tmp/up; sleep 9999 & wait'], \
        readinessProbe: {exec: {command: [cat, /tmp/up]}, periodSeconds: 1}}\n";
    let agents = AGENTS.replace("replicas: 2", "replicas: 1");
    servers.apply_more(
        &(agents.replace(
            "      labels: {app: dkron-agent}",
            "      labels: {app: dkron-agent}\n      annotations: {dkron-ha.io/container: dkron}",
        ) + web),
    )?;
    servers.run_kubectl(&[
        "create",
        "poddisruptionbudget",
        "web",
        "--selector=app=dkron-agent",
        "--min-available=1",
    ])?;
    servers.run_kubectl(&["rollout", "status", "deployment/dkron-agent", "--timeout=90s"])?;
    wait_for_members(&servers, 2)?;
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let watch = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let is_up = servers.list_agents()?.iter().any(|pod| pod.is_ready && !pod.is_terminating);
                ensure!(is_up, "the application has no ready pod");
                thread::sleep(seconds(1));
            }
            Ok(())
        });
        let result = [("opt-in", true), ("opt-out", false)].into_iter().try_for_each(|(command, is_injected)| {
            run_until_done(&servers, command)?;
            ensure!(
                servers.list_agents()?.iter().all(|pod| pod.is_injected() == is_injected),
                "{command} has left an agent"
            );
            Ok(())
        });
        is_done.store(true, Ordering::Relaxed);
        watch.join().expect("no panic").and(result)
    })
}

/// The agents are a DaemonSet. A budget and then its update strategy keep its pod, until their owner gives way.
pub fn daemon_set_is_replaced_as_its_owner_allows(cluster: &Cluster) -> Result<()> {
    let servers = start_one_server(cluster)?;
    servers.apply_more(&AGENTS.replace("kind: Deployment", "kind: DaemonSet").replace("  replicas: 2\n", ""))?;
    servers.run_kubectl(&["rollout", "status", "daemonset/dkron-agent", "--timeout=90s"])?;
    wait_for_members(&servers, 1 + servers.list_agents()?.len())?;
    let objects = |text: &str| {
        wait_until(text, seconds(30), || {
            let output = run_cli(&servers, &["opt-in", "--dry-run"])?;
            let error = output.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
            Ok((!output.status.success() && error.contains(text)).then_some(()))
        })
    };
    servers.run_kubectl(&[
        "create",
        "poddisruptionbudget",
        "all",
        "--selector=app=dkron-agent",
        "--min-available=9",
    ])?;
    objects("a PodDisruptionBudget does not let")?;
    servers.run_kubectl(&["delete", "poddisruptionbudget", "all"])?;
    let set_strategy = |name: &str| {
        let patch = json!({"spec": {"updateStrategy": {"type": name, "rollingUpdate": null}}});
        servers.run_kubectl(&["patch", "daemonset/dkron-agent", "--type=merge", "-p", &patch.to_string()])
    };
    set_strategy("OnDelete")?;
    objects("has the update strategy OnDelete")?;
    set_strategy("RollingUpdate")?;
    run_until_done(&servers, "opt-in")?;
    ensure!(servers.list_agents()?.iter().all(Server::is_injected), "an agent is plain");
    Ok(())
}

/// The agents' Deployment has to surge, but a quota has no room for that. A toolbox with dkron's image is no agent.
pub fn surge_without_room_and_a_toolbox(cluster: &Cluster) -> Result<()> {
    let servers = start_one_server(cluster)?;
    servers.apply_more(AGENTS)?;
    wait_for_members(&servers, 3)?;
    servers.run_kubectl(&["create", "quota", "team", "--hard=pods=3"])?;
    wait_until("the objection", seconds(30), || {
        let error =
            run_cli(&servers, &["opt-in", "--dry-run"])?.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
        Ok((error.contains("deployment/dkron-agent would be refused") && error.contains("exceeded quota"))
            .then_some(()))
    })?;
    servers.run_kubectl(&["delete", "quota", "team"])?;
    run_until_done(&servers, "opt-in")?;
    servers.run_kubectl(&["create", "deployment", "toolbox", "--image", images::DKRON, "--", "sleep", "9999"])?;
    wait_until("the toolbox", STARTUP_TIMEOUT, || {
        Ok(servers.run_kubectl(&["get", "pods", "-lapp=toolbox", "-oname"])?.stdout.contains("toolbox").then_some(()))
    })?;
    let output = run_until_done(&servers, "opt-out --force")?;
    ensure!(output.contains("restarting deployment/dkron-agent") && !output.contains("deployment/toolbox"), "{output}");
    Ok(())
}

/// A rollout takes longer than the gap between two runs, so it ends one of them.
pub fn run_that_a_rollout_ends_is_named(cluster: &Cluster) -> Result<()> {
    let servers = start_one_server(cluster)?;
    let agents = AGENTS.replace("  replicas: 2", "  replicas: 1\n  minReadySeconds: 20");
    servers.apply_more(
        &agents.replace("      containers:", "      terminationGracePeriodSeconds: 1\n      containers:"),
    )?;
    servers.run_kubectl(&["rollout", "status", "deployment/dkron-agent", "--timeout=90s"])?;
    wait_for_members(&servers, 2)?;
    jobs::create(
        wait_for_leader(&servers, STARTUP_TIMEOUT)?,
        "bill",
        "@every 4s",
        "sleep 7",
        &json!({"worker": "cron"}),
    )?;
    let leader = wait_for_leader(&servers, STARTUP_TIMEOUT)?;
    jobs::create(leader, "fails", "@every 1s", "exit 1", &json!({"worker": "cron"}))?;
    wait_until("a failure", STARTUP_TIMEOUT, || {
        let mut runs = jobs::Executions::new();
        jobs::executions(leader, "fails", &mut runs).map(|()| runs.values().any(|run| run.finished).then_some(()))
    })?;
    let output = run_until_done(&servers, "opt-in --quiet-timeout=2s")?;
    ensure!(output.matches("the run of fails").count() < 3, "a job's own failures are counted: {output}");
    ensure!(output.contains("lost: the run of bill") && !output.contains("No lost run"), "{output}");
    Ok(())
}

pub fn advertised_addresses(cluster: &Cluster) -> Result<()> {
    let service = |ordinal| {
        let ports = json!([{"name": "rpc", "port": 6868}, {"name": "serf", "port": 8946}, {"name": "udp", "port": 8946, "protocol": "UDP"}]);
        let selector = json!({"statefulset.kubernetes.io/pod-name": format!("dkron-{ordinal}")});
        let spec = json!({"publishNotReadyAddresses": true, "selector": selector, "ports": ports});
        format!(
            "{}\n---\n",
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": format!("dkron-{ordinal}-outside")}, "spec": spec})
        )
    };
    let flag = "        - --advertise-addr=$(ME)-outside:8946\n        env:\n        - {name: ME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}\n        ports:";
    let manifest = (0..3).map(service).collect::<String>() + &RUNNING_MANIFEST.replace("        ports:", flag);
    let servers = start_plain(cluster, &manifest, 3)?;
    wait_until("a leader", STARTUP_TIMEOUT, || Ok(run_cli(&servers, &["jobs", "export"])?.ok().ok()))?;
    for command in ["opt-in", "opt-out"] {
        let output = run_until_done(&servers, command)?;
        ensure!(output.matches("replacing ").count() == 3, "{command} has not replaced each pod once: {output}");
    }
    Ok(())
}

/// `import` starts `notify` through `dependent_jobs`, without being its parent.
pub fn link_of_a_single_server(cluster: &Cluster) -> Result<()> {
    let servers = start_one_server(cluster)?;
    let leader = wait_for_leader(&servers, STARTUP_TIMEOUT)?;
    jobs::create(leader, "notify", IDLE_SCHEDULE, "true", &json!({}))?;
    let import = json!({
        "name": "import", "schedule": IDLE_SCHEDULE, "executor": "shell", "executor_config": {"command": "true"},
        "dependent_jobs": ["notify"],
    });
    let path = format!("/api/v1/namespaces/{}/pods/dkron-0:8080/proxy/v1/jobs", servers.namespace);
    servers.kubectl.run(&["create", "--raw", &path, "-f-"], Some(&import.to_string()))?.ok()?;
    let has_link = |command| {
        let job = servers.run_kubectl(&["get", "--raw", &format!("{path}/import")])?.json()?;
        ensure!(job["dependent_jobs"] == json!(["notify"]), "after {command}: {job}");
        Ok(())
    };
    run_until_done(&servers, "opt-in")?;
    has_link("opt-in")?;
    run_until_done(&servers, "opt-out")?;
    has_link("opt-out")
}

pub fn paused_job_stops_an_opt_out(cluster: &Cluster) -> Result<()> {
    let manifest = RUNNING_MANIFEST.replace("replicas: 3", "replicas: 1").replace("expect=3", "expect=1");
    let servers = Servers::apply(cluster, "paused", &manifest)?;
    servers.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    jobs::create(servers.leader_address()?, "import", IDLE_SCHEDULE, "true", &json!({}))?;
    run_cli(&servers, &["jobs", "pause", "import"])?.ok()?;
    let error = run_cli(&servers, &["opt-out", "--yes"])?.expect_failure()?;
    ensure!(error.contains("these jobs are paused"), "{error}");
    run_cli(&servers, &["jobs", "resume", "import"])?.ok()?;
    run_cli(&servers, &["opt-out", "--dry-run"])?.ok().map(drop)
}
