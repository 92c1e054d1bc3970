//! A namespace that denies what nobody allows, on a network that enforces it.

use std::net::Ipv4Addr;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::label::INJECT;
use dkron_ha::common::names::object::INSTALLATION;
use dkron_ha::common::names::port::{ADMIN, DKRON_HTTP, DKRON_RPC, DKRON_SERF, WRAPPER};
use serde_json::{Value, json};

use crate::console;
use crate::enforcer::Enforcer;
use crate::figures::Row;
use crate::images::DKRON;
use crate::installed::{BILLING, Cluster};
use crate::kubernetes::wait::wait_until;
use crate::markdown;
use crate::network::{API_SERVICE, CONTROL_PLANE};
use crate::pod_client::{self, jobs};
use crate::servers::Servers;

use super::{FORMED_WITHIN, PLAIN, seconds};

const PAGE: &str = include_str!("../../../../docs/install.md");

/// Of a server.
const PORTS: [u16; 4] = [DKRON_RPC, DKRON_HTTP, DKRON_SERF, WRAPPER];

/// A pod that is nothing of dkron's, and may call whom it likes.
const STRANGER: &str = "stranger";

/// Nothing works before what dkron-ha prints is applied, and everything afterwards.
pub fn enforced(cluster: &Cluster) -> Result<()> {
    let _enforcer = Enforcer::start(cluster)?;
    // New replicas have to become ready behind the policy of the installation.
    cluster.kubectl().run(&["rollout", "restart", "deployment", INSTALLATION, "-n", INSTALLATION], None)?.ok()?;
    cluster.until_rolled_out()?;

    let deny = policy("default-deny", &json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}));
    // Whoever looks at the servers here is no pod, and on no node of theirs.
    let here = json!([{"ipBlock": {"cidr": format!("{CONTROL_PLANE}/32")}}]);
    let seen = policy("seen-from-here", &json!({"podSelector": {}, "ingress": [{"from": here}]}));
    let servers = Servers::apply(cluster, "closed", &format!("{deny}\n---\n{seen}\n---\n{PLAIN}"))?;
    let address = until_wrappers_answer(&servers)?;
    let agent = an_agent(&servers)?;
    // Half of it is enough for a cluster where nothing is denied.
    thread::sleep(seconds(15));
    let ready_too_early = servers.all()?.iter().filter(|server| server.ready || server.leads).count();
    let open_too_early = reached(&servers, &agent, address)?;

    let allowed = Instant::now();
    allow(&servers)?;
    servers.until_whole(3, FORMED_WITHIN)?;
    let formed = allowed.elapsed();

    let back = servers.replace(&servers.leader()?, &[], seconds(90))?;
    let tags = if cluster.parts.real {
        servers.until_members(5, seconds(60))?;
        json!({"worker": "cron:1"})
    } else {
        json!({"server": "true:1"}) // the stand-in's agents do not ask Kubernetes for servers
    };
    run_a_job(&servers, &tags)?;

    let address = servers.leader()?.address.context("a leader without an address")?;
    let webhook = webhook(cluster)?;
    start_a_stranger(&servers, webhook)?;
    let of_dkron = reached(&servers, &agent, address)?;
    let of_a_stranger = reached(&servers, STRANGER, address)?;
    // What few wrappers and no stand-in need, and not at once: names where Kubernetes is silent, Kubernetes for agents.
    let name = format!("dkron.{}.svc.cluster.local", servers.namespace);
    let names = servers.kubectl.run(&["exec", &agent, "-c=dkron", "--", "nslookup", &name], None)?;
    let kubernetes = connects(&servers, &agent, API_SERVICE.parse()?, 443)?;
    let called_by_jobs = connects(&servers, &agent, webhook, ADMIN)?;
    let_in(&servers)?;
    wait_until("the API to be open to who may make jobs", seconds(30), || {
        Ok((reached(&servers, STRANGER, address)? == [DKRON_HTTP]).then_some(()))
    })?;
    Row::new(
        cluster,
        "policies enforced, ingress and egress denied by default",
        "no cluster before the policies that `manifests --for-namespace` prints; a leader and 3 voters <= 20 s after them; \
         a deleted leader is a voter again <= 30 s; other pods reach no port of a server",
    )
    .took("leader and 3 voters", formed)
    .took("a ready voter again", back)
    .shows("ports open to agents", format!("{of_dkron:?}"))
    .shows("to others", format!("{of_a_stranger:?}"))
    .at_most(formed, seconds(20), "the first start")
    .at_most(back, seconds(30), "coming back")
    .claim(ready_too_early == 0 && open_too_early.is_empty(), "nothing was denied")
    .claim(of_dkron == PORTS, "an agent cannot reach a server")
    .claim(of_a_stranger.is_empty(), "a stranger can reach a server")
    .claim(names.status.success(), "names are not resolved")
    .claim(kubernetes, "an agent cannot ask Kubernetes")
    .claim(!called_by_jobs, "jobs may call whom they like")
    .finish()
}

/// As the page says it, and as narrow as can be: without an address the same ports are open to all.
fn allow(servers: &Servers<'_>) -> Result<()> {
    for command in markdown::commands(PAGE, "default-deny")? {
        let narrow = command
            .replace(BILLING, &servers.namespace)
            .replace("both", &format!("both --api-server-address {CONTROL_PLANE}"));
        console::type_in(servers.cluster, &servers.kubectl, &narrow)?;
    }
    Ok(())
}

/// The page's own example of a policy for dkron's API, with the stranger among those whom it lets in.
fn let_in(servers: &Servers<'_>) -> Result<()> {
    let examples = PAGE.split("```").filter_map(|block| block.strip_prefix("yaml\n"));
    let policy =
        examples.into_iter().find(|yaml| yaml.contains("name: dkron-api")).context("no example of a policy")?;
    servers.run(&["label", "pod", STRANGER, "may-make-jobs=yes"])?;
    servers.kubectl.apply(policy, &[])?.ok().map(drop)
}

/// Waits until each server has one, and gives an address of a server.
fn until_wrappers_answer(servers: &Servers<'_>) -> Result<Ipv4Addr> {
    wait_until("three wrappers that answer", FORMED_WITHIN, || {
        let addresses: Vec<_> = servers.all()?.iter().filter_map(|server| server.address).collect();
        let answers = |address: &Ipv4Addr| pod_client::get((*address, WRAPPER), "/v1/state", seconds(2)).is_ok();
        Ok(addresses.first().copied().filter(|_| addresses.len() == 3 && addresses.iter().all(answers)))
    })
}

fn an_agent(servers: &Servers<'_>) -> Result<String> {
    let pods = servers.kubectl.list_json("pods", &servers.namespace)?;
    let agent = pods.iter().find(|pod| pod["metadata"]["labels"]["role"] == "agent").context("no agent")?;
    Ok(agent["metadata"]["name"].as_str().context("an agent without a name")?.to_owned())
}

/// Waits until it is let out: its own rules come a moment after it.
fn start_a_stranger(servers: &Servers<'_>, webhook: Ipv4Addr) -> Result<()> {
    let labels = json!({"app": STRANGER, INJECT: "false"});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": STRANGER, "labels": labels},
        "spec": {"containers": [{"name": "dkron", "image": DKRON, "command": ["sleep", "3600"]}]}});
    let calls = json!({"podSelector": {"matchLabels": {"app": STRANGER}}, "policyTypes": ["Egress"], "egress": [{}]});
    servers.kubectl.apply(&format!("{pod}\n---\n{}", policy(STRANGER, &calls)), &[])?.ok()?;
    servers.run(&["wait", "--for=condition=Ready", "--timeout=60s", "pod", STRANGER])?;
    wait_until("the stranger to be let out", seconds(30), || {
        Ok(connects(servers, STRANGER, webhook, ADMIN)?.then_some(()))
    })
}

fn webhook(cluster: &Cluster) -> Result<Ipv4Addr> {
    let pods = cluster.kubectl().list_json("pods", INSTALLATION)?;
    let runs = |pod: &&Value| pod["metadata"]["deletionTimestamp"].is_null();
    let pod = pods.iter().find(runs).context("no replica")?;
    Ok(pod["status"]["podIP"].as_str().context("a replica without an address")?.parse()?)
}

fn run_a_job(servers: &Servers<'_>, tags: &Value) -> Result<()> {
    let leader = servers.leader_service()?;
    jobs::create(leader, "behind-policies", &jobs::soon()?, "true", tags)?;
    wait_until("a job to be recorded", seconds(30), || {
        let mut executions = jobs::Executions::new();
        jobs::executions(leader, "behind-policies", &mut executions)?;
        Ok(jobs::are_one_success(&executions).then_some(()))
    })
}

/// Ports of a server that a shell in this pod can connect to.
fn reached(servers: &Servers<'_>, pod: &str, server: Ipv4Addr) -> Result<Vec<u16>> {
    let mut reached = Vec::new();
    for port in PORTS {
        if connects(servers, pod, server, port)? {
            reached.push(port);
        }
    }
    Ok(reached)
}

fn connects(servers: &Servers<'_>, pod: &str, to: Ipv4Addr, port: u16) -> Result<bool> {
    let (to, port) = (to.to_string(), port.to_string());
    let tried = servers.kubectl.run(&["exec", pod, "-c=dkron", "--", "busybox", "nc", "-w", "2", &to, &port], None)?;
    // What is denied is refused, or vanishes.
    let refused = ["can't connect", "timed out"].iter().any(|words| tried.stderr.contains(words));
    ensure!(tried.status.success() || refused, "{tried}");
    Ok(!refused)
}

fn policy(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}, "spec": spec})
}
