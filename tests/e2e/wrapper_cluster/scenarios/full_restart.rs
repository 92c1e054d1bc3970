//! All servers stop, and return in another order, at each other's addresses, or in another number. Every server must end
//! with exactly the acknowledged jobs.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use test_support::report::{Row, Times};
use test_support::wait::{pause, wait_until};

use crate::cluster::{Cluster, ClusterSpec, DeadAddress, Dkron, Ordinal, in_parallel, pod_name};
use crate::report::RowExt as _;

use super::{form_cluster, repetitions, seconds};

const TIMEOUT: Duration = seconds(180);

/// How long a minority runs without the other servers. That is enough for several elections.
const HEAD_START: Duration = seconds(12);

pub fn stale_server_of_three() -> Result<()> {
    stale_servers_return_first(3)
}

pub fn stale_servers_of_five() -> Result<()> {
    stale_servers_return_first(5)
}

/// A minority misses a job, and returns at the addresses of servers that have it. It must not count its votes twice.
fn stale_servers_return_first(size: u32) -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 10);
    for _ in 0..runs {
        Cluster::with(ClusterSpec::new(&dkron, size), "stale-first", |cluster| {
            let servers = form_cluster(cluster, size)?;
            let addresses = addresses_of(cluster, &servers)?;
            save_job(cluster, "invoices")?;
            expect_jobs(cluster, &servers, &["invoices"])?;
            let (stale, current) = servers.split_at(servers.len() / 2);
            in_parallel(stale, &[], |server| cluster.kill(server))?;
            save_job(cluster, "payroll")?;
            stop_all(cluster, current)?;

            cluster.set_replicas(size);
            stale.iter().zip(addresses.iter().rev()).try_for_each(|(server, ip)| cluster.start_at(*server, *ip))?;
            expect_no_leader(cluster)?;
            in_parallel(current, &[], |server| cluster.start(server))?;
            expect_jobs(cluster, &servers, &["invoices", "payroll"])
        })?;
    }
    let scenario = format!("a stale minority of {size} returns first, at the others' addresses");
    Row::new(&scenario, &dkron, runs, "same jobs").finish()
}

/// One of five servers keeps running, and another returns at the address of a third. The two are no majority.
pub fn address_reused_beside_a_survivor() -> Result<()> {
    let dkron = Dkron::primary()?;
    Cluster::with(ClusterSpec::new(&dkron, 5), "survivor", |cluster| {
        let servers = form_cluster(cluster, 5)?;
        let addresses = addresses_of(cluster, &servers)?;
        save_job(cluster, "invoices")?;
        expect_jobs(cluster, &servers, &["invoices"])?;
        in_parallel(&servers[1..], &[], |server| cluster.kill(server))?;

        cluster.start_at(1, addresses[4])?;
        wait_until("the survivor's Serf to accept the new address", TIMEOUT, || {
            let members = cluster.call_api(0, "GET", "/v1/members", None).unwrap_or_default();
            let has_moved =
                |member: &Value| member["Name"] == pod_name(1) && member["Addr"] == addresses[4].to_string();
            Ok(members.as_array().is_some_and(|members| members.iter().any(has_moved)).then_some(()))
        })?;
        expect_no_leader(cluster)?;
        in_parallel(&servers[2..], &[], |server| cluster.start(server))?;
        expect_jobs(cluster, &servers, &["invoices"])
    })?;
    Row::new("a server returns at another's address, beside one survivor of five", &dkron, 1, "no leader").finish()
}

pub fn swapped_addresses() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 10);
    for _ in 0..runs {
        Cluster::with(ClusterSpec::new(&dkron, 3), "swapped", |cluster| {
            let servers = form_cluster(cluster, 3)?;
            let addresses = addresses_of(cluster, &servers)?;
            save_job(cluster, "invoices")?;
            stop_all(cluster, &servers)?;

            cluster.set_replicas(3);
            cluster.start_at(0, addresses[1])?;
            cluster.start_at(1, addresses[0])?;
            save_job(cluster, "payroll")?;
            expect_jobs(cluster, &[0, 1], &["invoices", "payroll"])?;
            // With the stored addresses, a leader finds its peer's address in its own entry, and removes a voter.
            ensure!(cluster.raft_config().is_some_and(|voters| voters.len() == 3), "the voters have changed");
            cluster.wait_for_notice(0, "AddressesReplaced", TIMEOUT)
        })?;
    }
    Row::new("two of three return, each at the other's address", &dkron, runs, "a leader; same jobs").finish()
}

/// The leader must not dial the late server's old address, because Raft waits 30 s for a dropped connection.
pub fn late_server() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 10);
    let mut times = Times::default();
    let spec = ClusterSpec { dead_address: DeadAddress::Blackhole, ..ClusterSpec::new(&dkron, 3) };
    Cluster::with(spec, "late-server", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for _ in 0..runs {
            let old_address = cluster.address_of(&pod_name(2))?;
            stop_all(cluster, &servers)?;
            cluster.set_replicas(3);
            let start = cluster.now();
            in_parallel(&[0, 1], &[], |server| cluster.start(server))?;
            cluster.wait_for_leader(start, TIMEOUT)?;
            let voters = wait_until("the leader's Raft configuration", TIMEOUT, || Ok(cluster.raft_config()))?;
            let is_dialed = voters.iter().any(|voter| voter.address.starts_with(&format!("{old_address}:")));
            ensure!(!is_dialed, "the leader still has the old address {old_address}");

            let start = cluster.now();
            cluster.start(2)?;
            cluster.wait_until_ready(2, TIMEOUT)?;
            times.push(cluster.since(start));
            cluster.wait_until_settled(&servers, start, TIMEOUT)?;
        }
        Ok(())
    })?;
    Row::new("a server returns after the election", &dkron, runs, "ready < 10 s")
        .measure("ready after", &times)
        .at_most(times.longest(), seconds(10), "the late server's start")
        .finish()
}

pub fn scaled_below_quorum() -> Result<()> {
    scale_to_one_and_back(&Dkron::primary()?, &[])
}

pub fn scaled_below_quorum_without_volumes() -> Result<()> {
    scale_to_one_and_back(&Dkron::primary()?, &[1, 2])
}

pub fn scaled_below_quorum_without_volumes_v3() -> Result<()> {
    scale_to_one_and_back(&Dkron::v3()?, &[1, 2])
}

/// Scales a stopped cluster to one server, and follows its advice. The volumes that stay behind must not be able to
/// elect a leader of their own later.
fn scale_to_one_and_back(dkron: &Dkron, deleted_volumes: &[Ordinal]) -> Result<()> {
    let runs = repetitions(1, 10);
    let mut times = Times::default();
    for _ in 0..runs {
        Cluster::with(ClusterSpec::new(dkron, 3), "below-quorum", |cluster| {
            let servers = form_cluster(cluster, 3)?;
            save_job(cluster, "retired")?;
            expect_jobs(cluster, &servers, &["retired"])?;
            stop_all(cluster, &servers)?;
            deleted_volumes.iter().try_for_each(|server| cluster.lose_disk(*server))?;

            let start = cluster.now();
            cluster.set_replicas(1);
            cluster.start(0)?;
            let advice = cluster.wait_for_notice(0, "NoLeader", TIMEOUT)?.text;
            times.push(cluster.since(start));
            ensure!(advice.contains("--replicas=3 && ") && advice.contains("--replicas=1`"), "{advice}");
            ensure!(cluster.leader().is_none(), "one of three voters leads");
            cluster.set_replicas(3);
            in_parallel(&[1, 2], &[], |server| cluster.start(server))?;
            expect_jobs(cluster, &servers, &["retired"])?;
            cluster.set_replicas(1);
            in_parallel(&[1, 2], &[], |server| cluster.delete(server))?;
            cluster.wait_until_settled(&[0], start, TIMEOUT)?;

            save_job(cluster, "payroll")?;
            cluster.delete_job("retired")?;
            stop_all(cluster, &[0])?;
            cluster.set_replicas(3);
            in_parallel(&[1, 2], &[], |server| cluster.start(server))?;
            expect_no_leader(cluster)?;
            cluster.start(0)?;
            expect_jobs(cluster, &servers, &["payroll"])
        })?;
    }
    let scenario = format!("scaled to 0, to 1 and back, with {} volumes deleted", deleted_volumes.len());
    Row::new(&scenario, dkron, runs, "the commands are given <= 60 s; same jobs")
        .measure("commands after", &times)
        .at_most(times.longest(), seconds(60), "reporting the missing voters")
        .finish()
}

fn addresses_of(cluster: &Cluster, servers: &[Ordinal]) -> Result<Vec<IpAddr>> {
    servers.iter().map(|server| cluster.address_of(&pod_name(*server))).collect()
}

fn stop_all(cluster: &Cluster, running: &[Ordinal]) -> Result<()> {
    cluster.set_replicas(0);
    in_parallel(running, &[], |server| cluster.delete(server)).map(drop)
}

fn save_job(cluster: &Cluster, name: &str) -> Result<()> {
    wait_until(&format!("a leader to save the job {name}"), TIMEOUT, || Ok(cluster.create_idle_job(name).ok()))
}

fn expect_no_leader(cluster: &Cluster) -> Result<()> {
    let start = cluster.now();
    while cluster.since(start) < HEAD_START {
        ensure!(cluster.leader().is_none(), "a leader was elected without the servers that have the latest jobs");
        pause(Duration::from_millis(50))?;
    }
    Ok(())
}

fn expect_jobs(cluster: &Cluster, servers: &[Ordinal], names: &[&str]) -> Result<()> {
    let expected: BTreeSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
    servers.iter().try_for_each(|server| {
        cluster.wait_until_ready(*server, TIMEOUT)?;
        cluster.wait_for_jobs(*server, &expected, TIMEOUT)
    })
}
