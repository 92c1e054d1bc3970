//! dkron Pro, whose API speaks TLS and wants a password.

use std::time::Instant;

use anyhow::{Result, ensure};

use crate::figures::Row;
use crate::installed::Cluster;
use crate::kubernetes::wait::wait_until;
use crate::servers::Servers;

use super::{FORMED_WITHIN, seconds};

const PRO: &str = include_str!("../manifests/pro.yaml");

const PASSWORD: &str = "a-secret-of-ops";

/// Everything that a plain dkron does: a first start, agents, a roll with its hand-over. No log has the password.
pub fn as_documented(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "pro", PRO)?;
    servers.until_whole(3, FORMED_WITHIN)?;
    let first = servers.applied.elapsed();
    let logs = |role: &str| servers.run(&["logs", "--selector", role, "--all-containers", "--tail=-1"]);
    // The stand-in does not ask Kubernetes for servers.
    if cluster.parts.real {
        wait_until("both agents to be seen by the servers", seconds(60), || {
            let seen = logs("role=agent")?.stdout.matches("the servers see this agent").count();
            Ok((seen >= 2).then_some(()))
        })?;
    }

    let leader = servers.leader()?;
    let began = Instant::now();
    servers.run(&["rollout", "restart", "statefulset/dkron"])?;
    servers.until_rolled_out(seconds(180))?;
    servers.until_whole(3, seconds(60))?;
    let rolled = began.elapsed();
    for role in ["role=server", "role=agent"] {
        ensure!(!logs(role)?.stdout.contains(PASSWORD), "the password is in a log");
    }
    let handed = servers.server(&leader.name)?.uid != leader.uid;
    ensure!(handed, "the leader was not restarted");
    Row::new(
        cluster,
        "dkron Pro with its own certificate and a password",
        "a leader and 3 voters <= 20 s, rolled <= 90 s",
    )
    .took("leader and 3 voters", first)
    .took("rolled", rolled)
    .at_most(first, seconds(20), "the first start")
    .at_most(rolled, seconds(90), "the roll")
    .finish()
}
