//! Tests the network policies that dkron-ha generates, in a default-deny namespace on a network that enforces them.

use std::net::Ipv4Addr;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::label::INJECT;
use dkron_ha::common::names::object::INSTALLATION;
use dkron_ha::common::names::port::{ADMIN, DKRON_HTTP, DKRON_RPC, DKRON_SERF, WRAPPER};
use serde_json::{Value, json};
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::{http, markdown};

use crate::cluster::{Cluster, EXAMPLE_NAMESPACE, is_terminating};
use crate::images::DKRON;
use crate::network::{API_SERVICE_IP, CONTROL_PLANE_IP};
use crate::policy_enforcer::PolicyEnforcer;
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::{PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds};

const NETWORKING_PAGE: &str = include_str!("../../../../docs/networking.md");

const SERVER_PORTS: [u16; 4] = [DKRON_RPC, DKRON_HTTP, DKRON_SERF, WRAPPER];

/// The name of a pod that is not part of the dkron cluster, and whose egress is unrestricted.
const UNRELATED_POD: &str = "stranger";

/// In a namespace that denies all traffic, the dkron servers must not become ready until the network policies that
/// dkron-ha generates are applied. Afterwards the dkron cluster must work normally, while unrelated pods cannot reach
/// the servers and jobs cannot reach arbitrary addresses.
pub fn default_deny(cluster: &Cluster) -> Result<()> {
    let _enforcer = PolicyEnforcer::start(cluster)?;
    // Restart the webhook, to check that new replicas become ready under the network policy that is installed with
    // dkron-ha.
    cluster.kubectl().run(&["rollout", "restart", "deployment", INSTALLATION, "-n", INSTALLATION], None)?.ok()?;
    cluster.wait_for_webhook()?;

    let servers = apply_with_default_deny(cluster)?;
    let server = wait_for_wrappers(&servers)?;
    let agent = servers.find_agent()?;
    // Wait before checking that the denied traffic keeps the servers from becoming ready. 15 s is twice as long as they
    // need when no traffic is denied.
    thread::sleep(seconds(15));
    let ready_while_denied = servers.list()?.iter().filter(|server| server.is_ready || server.has_leader_label).count();
    let open_while_denied = reachable_ports(&servers, &agent, server)?;

    let allowed_at = Instant::now();
    apply_generated_policies(&servers)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let startup_time = allowed_at.elapsed();
    // This also waits for the agents. If one joins while the leader leaves, Serf may list the leader as failed, and
    // hold its name for longer.
    run_job(&servers, "before")?;
    let recovery_time = servers.replace(&servers.leader()?, &[], seconds(90))?;
    run_job(&servers, "after")?;

    let leader = servers.leader_address()?;
    let webhook = webhook_address(cluster)?;
    start_unrelated_pod(&servers, webhook)?;
    let open_to_agent = reachable_ports(&servers, &agent, leader)?;
    let open_to_unrelated_pod = reachable_ports(&servers, UNRELATED_POD, leader)?;
    // Test directly that an agent pod can reach DNS and the Kubernetes API, because the dkron cluster can be healthy
    // without them. Wrappers only need DNS when the Kubernetes API is unavailable.
    let peer_service = format!("dkron.{}.svc.cluster.local", servers.namespace);
    let dns_lookup = servers.kubectl.run(&["exec", &agent, "-c=dkron", "--", "nslookup", &peer_service], None)?;
    let reaches_api_server = can_connect(&servers, &agent, API_SERVICE_IP.parse()?, 443)?;
    let reaches_other_address = can_connect(&servers, &agent, webhook, ADMIN)?;
    allow_api_access(&servers)?;
    wait_until("the example policy to open dkron's API, and no other port", seconds(30), || {
        Ok((reachable_ports(&servers, UNRELATED_POD, leader)? == [DKRON_HTTP]).then_some(()))
    })?;

    let expected = "no cluster without the policies from `manifests --for-namespace`; with them, a leader and 3 voters \
                    <= 20 s; a deleted leader is a voter again <= 30 s; other pods reach no port of a server";
    Row::new(cluster, "network policies enforced, ingress and egress denied by default", expected)
        .measure_time("healthy after", startup_time)
        .measure_time("leader back after", recovery_time)
        .measure("ports open to agents", format!("{open_to_agent:?}"))
        .measure("ports open to other pods", format!("{open_to_unrelated_pod:?}"))
        .at_most(startup_time, seconds(20), "the first start")
        .at_most(recovery_time, seconds(30), "replacing the leader")
        .check(ready_while_denied == 0 && open_while_denied.is_empty(), "the default-deny policy was not enforced")
        .check(open_to_agent == SERVER_PORTS, "an agent cannot reach all ports of a server")
        .check(open_to_unrelated_pod.is_empty(), "an unrelated pod can reach a server")
        .check(dns_lookup.status.success(), "an agent cannot resolve DNS names")
        .check(reaches_api_server, "an agent cannot reach the Kubernetes API")
        .check(!reaches_other_address, "jobs can reach an address that no policy allows")
        .finish()
}

/// Applies `PLAIN_MANIFEST`, an ordinary dkron cluster, in a namespace that denies all traffic except for requests from
/// the test process.
fn apply_with_default_deny(cluster: &Cluster) -> Result<Servers<'_>> {
    let deny_all = network_policy("default-deny", &json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}));
    // The test process is neither a pod nor on the servers' nodes, so it has to be allowed by its address.
    let test_process = json!([{"ipBlock": {"cidr": format!("{CONTROL_PLANE_IP}/32")}}]);
    let allow_tests =
        network_policy("seen-from-here", &json!({"podSelector": {}, "ingress": [{"from": test_process}]}));
    Servers::apply(cluster, "closed", &format!("{deny_all}\n---\n{allow_tests}\n---\n{PLAIN_MANIFEST}"))
}

/// Generates and applies the network policies with the command from docs/networking.md. `--api-server-address` is added to
/// get the strictest policies. Without that flag, the API server's ports are allowed for every address.
fn apply_generated_policies(servers: &Servers<'_>) -> Result<()> {
    for command in markdown::commands(NETWORKING_PAGE, "default-deny")? {
        let command = command
            .replace(EXAMPLE_NAMESPACE, &servers.namespace)
            .replace("both", &format!("both --api-server-address {CONTROL_PLANE_IP}"));
        servers.run_shell(&command)?;
    }
    Ok(())
}

/// Applies the example network policy from docs/networking.md that opens dkron's API to pods with a certain label. Also
/// gives that label to `UNRELATED_POD`, a pod that is not part of the dkron cluster.
fn allow_api_access(servers: &Servers<'_>) -> Result<()> {
    let mut examples = NETWORKING_PAGE.split("```").filter_map(|block| block.strip_prefix("yaml\n"));
    let policy =
        examples.find(|yaml| yaml.contains("name: dkron-api")).context("docs/networking.md has no example policy")?;
    servers.run_kubectl(&["label", "pod", UNRELATED_POD, "dkron-client=true"])?;
    servers.kubectl.apply(policy, &[])?.ok().map(drop)
}

/// Waits until the wrappers of all three servers respond, and returns the address of one of them.
fn wait_for_wrappers(servers: &Servers<'_>) -> Result<Ipv4Addr> {
    wait_until("three wrappers to respond", STARTUP_TIMEOUT, || {
        let addresses: Vec<_> = servers.list()?.iter().filter_map(|server| server.address).collect();
        let responds = |address: &Ipv4Addr| http::get((*address, WRAPPER), "/v1/state", seconds(2)).is_ok();
        Ok(addresses.first().copied().filter(|_| addresses.len() == 3 && addresses.iter().all(responds)))
    })
}

/// Starts a pod that is not part of the dkron cluster, and waits until it can reach the webhook. The wait is needed
/// because network policies only take effect for a pod a moment after it starts.
fn start_unrelated_pod(servers: &Servers<'_>, webhook: Ipv4Addr) -> Result<()> {
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": UNRELATED_POD, "labels": {"app": UNRELATED_POD, INJECT: "false"}},
        "spec": {"containers": [{"name": "dkron", "image": DKRON, "command": ["sleep", "3600"]}]},
    });
    let allow_egress =
        json!({"podSelector": {"matchLabels": {"app": UNRELATED_POD}}, "policyTypes": ["Egress"], "egress": [{}]});
    servers.kubectl.apply(&format!("{pod}\n---\n{}", network_policy(UNRELATED_POD, &allow_egress)), &[])?.ok()?;
    servers.run_kubectl(&["wait", "--for=condition=Ready", "--timeout=60s", "pod", UNRELATED_POD])?;
    wait_until("the unrelated pod's egress to be allowed", seconds(30), || {
        Ok(can_connect(servers, UNRELATED_POD, webhook, ADMIN)?.then_some(()))
    })
}

/// Returns the IP address of a webhook pod that is not terminating.
fn webhook_address(cluster: &Cluster) -> Result<Ipv4Addr> {
    let pods = cluster.kubectl().list_json("pods", INSTALLATION)?;
    let pod = pods.iter().find(|pod| !is_terminating(pod)).context("no webhook pod is running")?;
    Ok(pod["status"]["podIP"].as_str().context("the webhook pod has no IP address")?.parse()?)
}

/// Runs a job once on an agent, and waits until its success is recorded.
fn run_job(servers: &Servers<'_>, name: &str) -> Result<()> {
    servers.wait_for_members(5, seconds(60))?;
    let tags = json!({"worker": "cron:1"});
    let leader = servers.leader_service()?;
    jobs::create(leader, name, &jobs::in_two_seconds()?, "true", &tags)?;
    wait_until("the job's run to be recorded", seconds(30), || {
        let mut executions = jobs::Executions::new();
        jobs::executions(leader, name, &mut executions)?;
        Ok(jobs::succeeded_exactly_once(&executions).then_some(()))
    })
}

/// Returns the ports of `server` to which a process in `pod` can connect.
fn reachable_ports(servers: &Servers<'_>, pod: &str, server: Ipv4Addr) -> Result<Vec<u16>> {
    let mut reachable = Vec::new();
    for port in SERVER_PORTS {
        if can_connect(servers, pod, server, port)? {
            reachable.push(port);
        }
    }
    Ok(reachable)
}

pub fn can_connect(servers: &Servers<'_>, pod: &str, address: Ipv4Addr, port: u16) -> Result<bool> {
    let address = address.to_string();
    let port = port.to_string();
    let arguments = ["exec", pod, "-c=dkron", "--", "busybox", "nc", "-w", "2", &address, &port];
    let output = servers.kubectl.run(&arguments, None)?;
    // A denied connection is either rejected or dropped. Any other failure is an error in the test.
    let is_denied = ["can't connect", "timed out"].iter().any(|message| output.stderr.contains(message));
    ensure!(output.status.success() || is_denied, "{output}");
    Ok(!is_denied)
}

pub fn network_policy(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}, "spec": spec})
}
