//! Starts agents in their application's namespace, and makes an agent's machine vanish.

use anyhow::Result;
use dkron_ha::common::names::port::DKRON_HTTP;
use dkron_ha::dkron::types::Member;
use test_support::http;
use test_support::wait::wait_until;
use test_support::workload::jobs::Tag;

use crate::scenarios::STARTUP_TIMEOUT;
use crate::scenarios::job_recovery::Crash;
use crate::scenarios::job_runs::AGENTS_MANIFEST;
use crate::scenarios::jobs::wait_for_leader;
use crate::servers::{REQUEST_TIMEOUT, Server, Servers};

/// The tag of the agent in another namespace.
pub fn far_tag() -> Tag {
    Tag::new("worker", "app")
}

/// Starts one injected agent in a new namespace, as `docs/networking.md` describes. Returns that namespace.
pub fn start_far_agent<'c>(servers: &Servers<'c>) -> Result<Servers<'c>> {
    let lines: Vec<_> = AGENTS_MANIFEST.lines().filter(|line| !line.contains("--retry-join")).collect();
    let flags = format!("--tag=worker=app\n        - --retry-join=dkron.{}.svc", servers.namespace);
    let manifest = lines.join("\n").replace("replicas: 2", "replicas: 1").replace("--tag=worker=cron", &flags);
    let home = Servers::apply(servers.cluster, "app", &manifest)?;
    let agent = wait_until("the agent's pod", STARTUP_TIMEOUT, || Ok(home.list_agents()?.pop()))?;
    wait_for_member(servers, &agent, "to join", Member::is_alive)?;
    Ok(home)
}

/// Deletes an agent's pod as a drain does, and waits until it has left Serf. It must have a run that keeps it alive.
pub fn drain(servers: &Servers<'_>, agent: &Server) -> Result<()> {
    servers.delete(agent, &["--grace-period=300"])?;
    wait_for_member(servers, agent, "to leave", Member::has_left)
}

/// Ends a pod as the loss of its machine does: no connection is closed, and no kubelet reports a termination.
pub fn vanish(servers: &Servers<'_>, agent: &Server) -> Result<()> {
    servers
        .run_shell(&format!("nsenter --target {} --net ip link set eth0 down", servers.find_dkron_process(agent)?))?;
    servers.delete(agent, &["--force", "--grace-period=0"])?;
    // The kubelet may have killed the container already.
    let _ = Crash::Container.cause(servers, agent);
    wait_until("the agent's processes to end", STARTUP_TIMEOUT, || Ok((!agent.has_process("\0agent\0")?).then_some(())))
}

fn wait_for_member(servers: &Servers<'_>, agent: &Server, what: &str, is_met: fn(&Member) -> bool) -> Result<()> {
    wait_until(&format!("{} {what}", agent.name), STARTUP_TIMEOUT, || {
        let Ok(response) = http::get((wait_for_leader(servers)?, DKRON_HTTP), "/v1/members", REQUEST_TIMEOUT) else {
            return Ok(None);
        };
        let members: Vec<Member> = serde_json::from_str(&response.body)?;
        Ok(members.iter().any(|member| member.name == agent.name && is_met(member)).then_some(()))
    })
}
