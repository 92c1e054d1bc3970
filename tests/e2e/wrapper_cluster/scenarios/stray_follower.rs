//! A follower that does not follow the leader, or seems not to, must get out of that state without a person.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::port;
use serde_json::json;
use test_support::report::{Row, Times};
use test_support::wait::{pause, wait_until_with};

use crate::cluster::{Cluster, ClusterSpec, Dkron, Ordinal, in_parallel, log_dirs};
use crate::report::RowExt as _;

use super::{form_cluster, repetitions, seconds};

const SERVERS: [Ordinal; 3] = [0, 1, 2];

/// Part of the line that the wrapper logs when it restarts dkron for this fault.
const RESTART_MESSAGE: &str = "a leader that this server does not follow: restarting dkron";

/// Part of the line that the wrapper logs once the leader has committed the removal.
const REMOVAL_MESSAGE: &str = "the leader has removed this server from Raft";

/// Generous, for a busy machine. The rows check the real limit.
const TIMEOUT: Duration = seconds(300);

/// Forms a cluster, and passes its leader and a follower to `body`.
fn with_follower<T>(dkron: &Dkron, body: impl FnOnce(&Cluster, Ordinal, Ordinal) -> Result<T>) -> Result<T> {
    Cluster::with(ClusterSpec::new(dkron, 3), "stray-follower", |cluster| {
        form_cluster(cluster, 3)?;
        SERVERS.iter().try_for_each(|server| cluster.wait_until_ready(*server, TIMEOUT).map(drop))?;
        let leader = cluster.leader().context("no leader")?;
        body(cluster, leader, (leader + 1) % 3)
    })
}

/// Calls `run`, which starts a cluster of its own, `count` times. Five calls run at once, because each mostly waits.
fn side_by_side<T: Send>(count: usize, run: impl Fn() -> Result<T> + Sync) -> Result<Vec<T>> {
    // Each thread has its own list of log directories.
    let run_and_tidy = |_| {
        let result = run().with_context(|| format!("logs: {}", log_dirs::keep()))?;
        log_dirs::remove().map(|()| result)
    };
    let mut results = Vec::new();
    for batch in (0..).take(count).collect::<Vec<_>>().chunks(5) {
        results.extend(in_parallel(batch, &[], run_and_tidy)?);
    }
    Ok(results)
}

fn wait_for_message(cluster: &Cluster, server: Ordinal, message: &str, count: usize) -> Result<()> {
    wait_until_with(
        &format!("server {server} to log {message:?} {count} times"),
        TIMEOUT,
        Duration::from_millis(100),
        || Ok((cluster.count_in_log(server, message)? >= count).then_some(())),
    )
}

pub fn healed_by_a_restart() -> Result<()> {
    lose_address("a restart", RESTART_MESSAGE)
}

pub fn healed_by_a_removal() -> Result<()> {
    lose_address("its removal from Raft", REMOVAL_MESSAGE)
}

/// Sends the leader's Raft traffic for one follower nowhere, as a wrong address would, until that follower logs
/// `message`.
fn lose_address(cure: &str, message: &str) -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 10);
    let heal = || {
        with_follower(&dkron, |cluster, leader, follower| {
            let start = cluster.now();
            let blocked = cluster.block_raft(leader, follower)?;
            wait_for_message(cluster, follower, message, 1)?;
            drop(blocked);
            cluster.wait_until_ready(follower, TIMEOUT)?;
            let time = cluster.wait_until_settled(&SERVERS, start, TIMEOUT)?;
            ensure!(cluster.moved_raft_dirs(follower)?.is_empty(), "the follower discarded its Raft state");
            Ok(time)
        })
    };
    let times: Times = side_by_side(runs, heal)?.into_iter().collect();
    Row::new(&format!("the leader loses a follower's address until {cure}"), &dkron, runs, "voter again <= 90 s")
        .measure("voter again after", &times)
        .at_most(times.longest(), seconds(90), "rejoining")
        .finish()
}

/// The leader cannot reach the follower for minutes. A job on that follower ends by itself, the others keep their
/// leader, and the restarts become rarer.
pub fn network_stays_cut() -> Result<()> {
    let dkron = Dkron::primary()?;
    with_follower(&dkron, |cluster, leader, follower| {
        let running = cluster.job_file(follower);
        let ended = running.with_extension("ended");
        let command =
            format!("touch {0}; while [ -e {0} ]; do sleep 1; done; touch {1}", running.display(), ended.display());
        cluster.run_on_server(follower, "long", &command)?;
        wait_until_with("the job to start", TIMEOUT, seconds(1), || Ok(running.exists().then_some(())))?;

        let start = cluster.now();
        let blocked = cluster.block_raft(leader, follower)?;
        wait_for_message(cluster, follower, RESTART_MESSAGE, 1)?;
        pause(seconds(20))?;
        std::fs::remove_file(&running)?;
        wait_until_with("the job to end by itself", TIMEOUT, seconds(1), || Ok(ended.exists().then_some(())))?;
        let mut intervals = Times::default();
        wait_for_message(cluster, follower, RESTART_MESSAGE, 2)?;
        for count in 3..=4 {
            let previous = cluster.now();
            wait_for_message(cluster, follower, RESTART_MESSAGE, count)?;
            intervals.push(cluster.since(previous));
        }
        let notice = cluster.wait_for_notice(follower, "NotFollowingLeader", TIMEOUT)?;
        let leaderless = cluster.leadership_since(start).leaderless();
        drop(blocked);
        let healed_after = cluster.wait_until_settled(&SERVERS, cluster.now(), TIMEOUT)?;
        Row::new(
            "the leader cannot reach a follower",
            &dkron,
            1,
            "no job is killed; the leader stays; restarts back off",
        )
        .measure("between restarts", &intervals)
        .measure("voter again after the repair", Times(vec![healed_after]))
        .check(intervals.0[0] >= seconds(70) && intervals.0[1] >= seconds(145), "the restarts did not back off")
        .check(notice.text.starts_with("DKHA-314"), "the notice has another code")
        .check(cluster.count_in_log(follower, "DKHA-302")? == 0, "the follower said that there is no leader")
        .check(cluster.leader() == Some(leader), "the leader changed")
        .at_most(leaderless, seconds(1), "the time without a leader")
        .at_most(healed_after, seconds(90), "rejoining")
        .finish()
    })
}

/// Both followers receive an old leave of the leader, after which their Serf lists it as leaving for good. They stay
/// ready without a restart, and one of them can still stop at once. The fake dkron has no such messages.
pub fn old_leave_of_the_leader() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 10);
    let try_once = || {
        with_follower(&dkron, |cluster, leader, follower| {
            let followers = [follower, (follower + 1) % 3];
            for follower in followers {
                send_old_leave(cluster.address_of(&format!("dkron-{follower}"))?, &format!("dkron-{leader}"))?;
            }
            pause(seconds(40))?;
            for follower in followers {
                ensure!(count_leaving(cluster, follower)? == 1, "Serf on server {follower} has corrected the leave");
                cluster.wait_until_ready(follower, seconds(90))?;
            }
            for server in SERVERS {
                ensure!(cluster.dkron_starts(server)? == 1, "server {server} has restarted dkron");
            }
            Ok(cluster.delete(follower)?.elapsed)
        })
    };
    let stop_times: Times = side_by_side(runs, try_once)?.into_iter().collect();
    Row::new("the followers' Serf lists the leader as leaving", &dkron, runs, "they stay ready, and can stop")
        .measure("stop of a follower", &stop_times)
        .at_most(stop_times.longest(), seconds(30), "the stop")
        .check(stop_times.longest() < seconds(120), "the follower waited for much of its grace period")
        .finish()
}

/// Sends the member list of a node that knows only that `member` has left, at a later logical time than any so far.
fn send_old_leave(server: IpAddr, member: &str) -> Result<()> {
    const MEMBERLIST_PUSH_PULL: u8 = 6;
    const SERF_PUSH_PULL: u8 = 2;
    let state = json!({"LTime": 1000, "StatusLTimes": {member: 500}, "LeftMembers": [member]});
    let state = [vec![SERF_PUSH_PULL], rmp_serde::to_vec(&state)?].concat();
    let header = rmp_serde::to_vec(&json!({"Nodes": 0, "UserStateLen": state.len(), "Join": false}))?;
    let mut stream = TcpStream::connect_timeout(&(server, port::DKRON_SERF).into(), seconds(10))?;
    stream.set_read_timeout(Some(seconds(10)))?;
    stream.write_all(&[vec![MEMBERLIST_PUSH_PULL], header, state].concat())?;
    stream.read_to_end(&mut Vec::new())?;
    Ok(())
}

/// The number of members that the Serf of `server` lists as leaving.
fn count_leaving(cluster: &Cluster, server: Ordinal) -> Result<usize> {
    let members = cluster.call_api(server, "GET", "/v1/members", None)?;
    Ok(members.as_array().into_iter().flatten().filter(|member| member["statusText"] == "leaving").count())
}

/// Deletes all servers at once, again and again, while two agents stay and remember who has left.
pub fn many_full_restarts() -> Result<()> {
    // A cluster has addresses for about 80 restarts. Several at once also keep the machine busy.
    const CLUSTERS: usize = 5;
    let dkron = Dkron::primary()?;
    let restarts_each = repetitions(1, 40);
    let restart_often = || {
        Cluster::with(ClusterSpec::new(&dkron, 3), "full-restarts", |cluster| {
            form_cluster(cluster, 3)?;
            cluster.start_agents(2)?;
            cluster.wait_for_agents(2, cluster.now(), TIMEOUT)?;
            let restart = |_| {
                in_parallel(&SERVERS, &[], |server| cluster.restart(server))?;
                let start = cluster.now();
                cluster.wait_for_leader(start, TIMEOUT)?;
                cluster.wait_for_agents(2, start, TIMEOUT)?;
                // Give the agents' knowledge time to spread.
                pause(seconds(3))?;
                let leaving = SERVERS.iter().filter_map(|server| count_leaving(cluster, *server).ok()).sum::<usize>();
                cluster.note(&format!("entries that are leaving: {leaving}"));
                SERVERS.iter().try_for_each(|server| cluster.wait_until_ready(*server, TIMEOUT).map(drop))?;
                Ok(Restart { ready_after: cluster.since(start), has_old_leave: leaving > 0 })
            };
            (0..restarts_each).map(restart).collect::<Result<Vec<_>>>()
        })
    };
    let restarts: Vec<Restart> = side_by_side(CLUSTERS, restart_often)?.into_iter().flatten().collect();
    Row::new("all servers deleted at once, beside agents", &dkron, restarts.len(), "no server stays outside")
        .measure("servers ready and agents back after", restarts.iter().map(|it| it.ready_after).collect::<Times>())
        .measure("restarts with an old leave in Serf", restarts.iter().filter(|it| it.has_old_leave).count())
        .finish()
}

struct Restart {
    ready_after: Duration,
    has_old_leave: bool,
}
