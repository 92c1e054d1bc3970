//! Kills a leader that has written no heartbeat, while jobs with catch-up start on it. The missing heartbeats must not
//! count as proof that there was no scheduler.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::json;
use test_support::report::Row;
use test_support::wait::{wait_until, wait_until_with};
use test_support::workload::jobs::{Job, Schedule, Tag};

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{send_signal, sleep_until};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};

use super::NEW_JOB_DELAY;
use super::bursts::overlap_tries;
use super::reports::{DECISION_DELAY, Missed, is_alerting};
use super::single_server::{AUDIT_TIMEOUT, SingleServer, in_seconds, once, poll_until};

const WRAPPER: &str = "ha-init\0run";
const SIDECAR: &str = "ha-sidecar\0label";

/// Shorter than the 5 s after which a new scheduler has its first heartbeat.
const GROUP_INTERVAL: u64 = 2;
const GROUP_SIZE: usize = 5;

const TRY_INTERVAL: Duration = seconds(15);

/// dkron stores an execution a few milliseconds after its run has started, with a gRPC call to itself. This rule holds
/// up that call for the jobs named `unstored-`, so that the kill need not hit those milliseconds. The call that starts
/// a run passes, because it does not name the node.
const DELAY_STORING: &str =
    "INPUT -p tcp --dport 6868 -m string --algo bm --string unstored- -m string --algo bm --string dkron-0 -j DROP";

/// The server is restarted as in a rollout. Groups of jobs are due throughout, so that one meets the new scheduler.
pub fn killed_before_its_first_heartbeat(cluster: &Cluster) -> Result<()> {
    overlap_tries(cluster, TRY_INTERVAL, || {
        let groups = Groups::prepare(cluster, 20)?;
        let servers = &groups.server.servers;
        let old = servers.find_process("dkron-0", WRAPPER)?;
        sleep_until(seconds(groups.first_due - 5))?;
        servers.delete(&servers.get("dkron-0")?, &[])?;
        wait_until_with("the next server", STARTUP_TIMEOUT, Duration::from_millis(100), || {
            Ok(servers.find_process("dkron-0", WRAPPER).ok().filter(|pid| *pid != old))
        })?;
        groups.kill_leader()?;
        groups.check("a leader is killed in its first seconds")
    })
}

pub fn killed_while_its_sidecar_is_down(cluster: &Cluster) -> Result<()> {
    overlap_tries(cluster, TRY_INTERVAL, || {
        let groups = Groups::prepare(cluster, 1)?;
        let sidecar = groups.server.servers.find_process("dkron-0", SIDECAR)?;
        // The last heartbeat must have expired when the jobs are due.
        sleep_until(seconds(groups.first_due - 35))?;
        send_signal(&sidecar, Signal::SIGSTOP)?;
        groups.kill_leader()?;
        send_signal(&sidecar, Signal::SIGKILL)?;
        groups.check("a leader is killed while its sidecar is down")
    })
}

/// One server with groups of daily and one-off jobs, which are each due once. Only the first job of a group gets an
/// execution before the kill. That is the leader's only trace, and without it `docs/guarantees.md` promises nothing.
struct Groups<'c> {
    server: SingleServer<'c>,
    names: Vec<String>,
    /// As Unix seconds.
    first_due: u64,
    last_due: u64,
}

impl<'c> Groups<'c> {
    fn prepare(cluster: &'c Cluster, count: u64) -> Result<Self> {
        let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
        let (api, first_due) = (server.api()?, in_seconds(NEW_JOB_DELAY + 20));
        let mut names = Vec::new();
        for group in 0..count {
            let due = first_due + group * GROUP_INTERVAL;
            for number in 0..GROUP_SIZE {
                let name = format!("{}-{group:02}-{number}", if number == 0 { "stored" } else { "unstored" });
                let job = Job::new(&name, Schedule::At(due), 10, &Tag::server()).over_http().allow_overlap();
                let mut definition = job.definition(server.ledger.address);
                if number % 2 == 1 {
                    definition["schedule"] = json!(once(due));
                }
                api.save(&definition)?;
                names.push(name);
            }
        }
        Ok(Self { server, names, first_due, last_due: first_due + (count - 1) * GROUP_INTERVAL })
    }

    /// Kills the server's container as soon as the next group has started, and its first job has an execution.
    fn kill_leader(&self) -> Result<()> {
        let SingleServer { servers, ledger } = &self.server;
        let (wrapper, sidecar) = (servers.find_process("dkron-0", WRAPPER)?, servers.find_process("dkron-0", SIDECAR)?);
        let firewall = |command| {
            servers.run_shell(&format!("nsenter --target {sidecar} --net iptables {command} {DELAY_STORING}"))
        };
        firewall("--append")?;
        let earlier = ledger.runs().len();
        let (stored, unstored): (Vec<_>, Vec<_>) =
            wait_until_with("a group to start", STARTUP_TIMEOUT, Duration::from_millis(10), || {
                let jobs: Vec<_> = ledger.runs().into_iter().skip(earlier).map(|run| run.job).collect();
                Ok((jobs.len() >= GROUP_SIZE).then(|| jobs.into_iter().partition(|job| job.starts_with("stored"))))
            })?;
        let (stored, unstored) = stored.first().zip(unstored.first()).context("the runs are not those of a group")?;
        let api = self.server.api()?;
        wait_until("an execution", STARTUP_TIMEOUT, || Ok((api.count_executions(stored)? > 0).then_some(())))?;
        ensure!(api.count_executions(unstored)? == 0, "dkron has stored the execution of {unstored}");
        send_signal(&wrapper, Signal::SIGKILL)?;
        firewall("--delete").map(drop)
    }

    fn check(&self, scenario: &str) -> Result<()> {
        let Self { server, names, .. } = self;
        let with_starts = |count| names.iter().filter(move |name| server.starts(name).len().min(2) == count);
        let silent = |missed: &Missed| with_starts(0).filter(|name| !missed.has_alerted_for(name)).collect::<Vec<_>>();
        let decided_at = seconds(self.last_due) + DECISION_DELAY;
        let is_settled = |missed: &Missed| {
            let is_pending = missed.misses.iter().any(|miss| ["waiting", "claimed"].contains(&&*miss.outcome.state));
            missed.is_checked_until(decided_at) && !is_pending && silent(missed).is_empty()
        };
        sleep_until(decided_at)?;
        let missed = poll_until(AUDIT_TIMEOUT, || Missed::read(&server.servers), is_settled)?;
        let count = |state| missed.misses.iter().filter(|miss| miss.outcome.state == state).count();
        let repeated: Vec<_> = with_starts(2).collect();
        Row::new(server.servers.cluster, scenario, "none runs twice; a lost one is alerted")
            .measure("caught up", count("caughtUp"))
            .measure("unknown", count("unknown"))
            .measure("never ran", with_starts(0).count())
            .check(!missed.misses.is_empty(), "the crash cost no run")
            .check(repeated.is_empty(), &format!("ran twice: {repeated:?}"))
            .check(silent(&missed).is_empty(), &format!("lost without an alert: {:?}", silent(&missed)))
            .check(is_settled(&missed), "the audit has not decided every run")
            .check(with_starts(0).count() == 0 || is_alerting(&server.servers)?, "no alert fires")
            .finish()
    }
}
