//! Jobs outlive their disks.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::port::DKRON_HTTP;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::figures::Row;
use crate::installed::Cluster;
use crate::kubernetes::wait::wait_until;
use crate::ledger::{self, Ledger};
use crate::pod_client::{self, jobs};
use crate::servers::{Servers, says_yes};

use super::{FORMED_WITHIN, seconds};

const MUST: &str = "all jobs, equal but for counters, <= 30 s after there is a leader; none run twice";

/// How each job's password begins.
const PASSWORD: &str = "hunter2";

pub fn all_pods_at_once(cluster: &Cluster) -> Result<()> {
    let subject = Subject::with_jobs(cluster, &ledger::without_disks()?, 200)?;
    subject.lose_all()?;
    let row = subject.comes_back(Row::new(cluster, "200 jobs, no volumes, all pods deleted at once", MUST))?;
    subject.until_told("JobsRestored", "200 jobs are back")?;
    let told =
        subject.servers.type_in("kubectl get events; kubectl logs -l app=dkron -c dkron-ha-label-updater --tail=-1")?;
    row.claim(!told.stdout.contains(PASSWORD), "a password is told").finish()
}

/// The third disk has them, and the copy is not needed.
pub fn two_disks_lost(cluster: &Cluster) -> Result<()> {
    let subject = Subject::with_jobs(cluster, ledger::WITH_DISKS, 200)?;
    let stays = subject.servers.follower()?.name;
    let lost: Vec<_> = subject.servers.all()?.into_iter().filter(|server| server.name != stays).collect();
    for server in &lost {
        subject.servers.run(&["delete", "pvc", &format!("data-{}", server.name), "--wait=false"])?;
    }
    subject.servers.kill(&[&lost[0].name, &lost[1].name])?;
    subject.servers.until_whole(3, seconds(300))?;
    let row = subject.comes_back(Row::new(cluster, "200 jobs, two of three disks gone for good", MUST))?;
    row.claim(subject.told("JobsRestored")?.is_empty(), "restored into a cluster that has jobs").finish()
}

pub fn restore_fails(cluster: &Cluster) -> Result<()> {
    let subject = Subject::with_jobs(cluster, &ledger::without_disks()?, 200)?;
    let ours_no_more = "{metadata: {labels: {app.kubernetes.io/managed-by: null}}, subjects: null}";
    subject.servers.run(&["patch", "rolebinding", "dkron-ha-jobs", "-p", &format!("---\n{ours_no_more}")])?;
    subject.lose_all()?;
    let led = Instant::now();
    subject.until_told("JobsCopyFailed", "DKHA-407")?;
    wait_until("five minutes", seconds(310), || Ok((led.elapsed() > seconds(300)).then_some(())))?;
    ensure!(as_set(&subject.servers)?.is_empty(), "the restore has not failed");
    subject.servers.run(&["delete", "rolebinding", "dkron-ha-jobs"])?;
    // Only what is the controller's own is watched.
    subject.servers.run(&["annotate", "statefulset", "dkron", "example.com/look=again"])?;
    subject.comes_back(Row::new(cluster, "200 jobs, and the restore fails for five minutes", MUST))?.finish()
}

/// So many that a leader can go in the middle of their restore.
pub fn ten_thousand(cluster: &Cluster) -> Result<()> {
    let count = if cluster.parts.real { 10_000 } else { 2_000 };
    let subject = Subject::with_jobs(cluster, &ledger::without_disks()?, count)?;
    let servers = &subject.servers;
    let bytes = servers.type_in(
        r"kubectl get secret dkron-ha-jobs -o jsonpath='{.data.dkron_latest\.json\.gz}' | base64 -d | wc -c",
    )?;
    let (before, _) = cost(servers)?;
    thread::sleep(seconds(62));
    let (after, copying) = cost(servers)?;
    subject.lose_all()?;
    let led = Instant::now();
    let begun =
        wait_until("the first jobs", seconds(60), || Ok(Some(as_set(servers)?.len()).filter(|jobs| *jobs > 0)))?;
    let first = servers.leader()?;
    servers.delete(&first, &[])?;
    subject.until_told("JobsRestored", &format!("{count} jobs are back"))?;
    let (took, (work, restoring)) = (led.elapsed(), cost(servers)?);
    let by = servers
        .type_in("kubectl get events --field-selector=reason=JobsRestored -o jsonpath='{..reportingInstance}'")?;
    let row =
        Row::new(cluster, "many jobs, and the leader goes in the middle of their restore", "all are back; < 24 MiB")
            .shows("bytes of the copy", bytes.stdout.trim())
            .took("processor a minute", after.saturating_sub(before))
            .took("for the restore", work)
            .shows("most KiB resident", format!("{copying} copying, {restoring} restoring"))
            .shows("the leader was deleted at", begun)
            .took("restored after", took)
            .claim(by.stdout != first.name, "the first leader has finished it")
            .claim(copying.max(restoring) < 24 << 10, "too much memory");
    subject.comes_back(row)?.finish()
}

/// Into another namespace, by `dkron-ha jobs`; and with real dkron by its own API.
pub fn by_hand(cluster: &Cluster) -> Result<()> {
    let from = Subject::with_jobs(cluster, &ledger::without_disks()?.replace('3', "1"), 20)?;
    let export = format!("dkron-ha jobs export -n {}", from.servers.namespace);
    let (to, restore) =
        (start(cluster, &ledger::without_disks()?.replace('3', "1"))?, "dkron-ha jobs restore dkron -f -");
    ensure!(to.type_in(&format!("{export} | {restore}"))?.stdout == "20 jobs created, 0 were there\n");
    ensure!(to.type_in(&format!("! {export} | {restore}"))?.stderr.contains("DKHA-405"));
    let again = to.type_in(&format!("{export} --copy | {restore} --missing"))?;
    ensure!(again.stdout == "0 jobs created, 20 were there\n" && as_set(&to)? == from.jobs, "{again}");
    if cluster.parts.real {
        let to = start(cluster, &ledger::without_disks()?.replace('3', "1"))?;
        to.type_in(&format!("{export} | curl -sf -F file=@- http://{}:8080/v1/restore", leader(&to)?))?;
        ensure!(as_set(&to)? == from.jobs, "dkron has made other jobs of the file");
    }
    Row::new(cluster, "jobs moved by hand", "equal; not into a cluster that has jobs")
        .shows("jobs", from.jobs.len())
        .finish()
}

/// A cluster whose jobs are copied.
struct Subject<'c> {
    servers: Servers<'c>,
    jobs: Vec<Value>,
}

fn start<'c>(cluster: &'c Cluster, manifest: &str) -> Result<Servers<'c>> {
    let servers = Servers::apply(cluster, "jobs", manifest)?;
    servers.until_whole(if manifest.contains("replicas: 3") { 3 } else { 1 }, FORMED_WITHIN)?;
    Ok(servers)
}

impl<'c> Subject<'c> {
    fn with_jobs(cluster: &'c Cluster, manifest: &str, count: usize) -> Result<Self> {
        let servers = start(cluster, manifest)?;
        let at = leader(&servers)?;
        (0..count).try_for_each(|number| jobs::send(at, &job(number)))?;
        wait_until("a copy of all jobs", seconds(240), || {
            thread::sleep(seconds(2));
            let copy = servers.type_in("dkron-ha jobs export --copy").and_then(|copy| copy.json()).unwrap_or_default();
            Ok((copy.as_array().map(Vec::len) == Some(count)).then_some(()))
        })?;
        let subject = Self { jobs: as_set(&servers)?, servers };
        wait_until("the one-off job", seconds(60), || Ok(subject.runs(ONCE).pop()))?;
        Ok(subject)
    }

    /// Until another cluster has a leader.
    fn lose_all(&self) -> Result<()> {
        self.servers.delete_and_wait(&["--all"])?;
        leader(&self.servers).map(drop)
    }

    fn comes_back(&self, row: Row) -> Result<Row> {
        let begun = Instant::now();
        wait_until("all jobs as they were", seconds(150), || {
            thread::sleep(seconds(1));
            Ok(as_set(&self.servers).ok().filter(|jobs| *jobs == self.jobs))
        })?;
        let (took, before) = (begun.elapsed(), self.runs(CHILD).len());
        wait_until("two more runs of a child", seconds(90), || Ok(self.runs(CHILD).get(before + 1).copied()))?;
        let (children, ticks) = (self.runs(CHILD), self.runs(CRON));
        let twice = ticks.len() - ticks.iter().collect::<BTreeSet<_>>().len()
            + children.len().saturating_sub(ticks.len())
            + (self.runs(ONCE).len() - 1);
        Ok(row
            .took(&format!("{} equal jobs after", self.jobs.len()), took)
            .shows("run twice", twice)
            .at_most(took, seconds(30), "the way back")
            .claim(twice == 0, "a job ran twice")
            .claim(self.runs(DISABLED).is_empty(), "a disabled job ran"))
    }

    /// The seconds in which the job of this number ran.
    fn runs(&self, number: usize) -> Vec<u64> {
        let runs = Ledger::of(&self.servers.namespace).runs().unwrap_or_default();
        runs.iter().filter(|run| run.server == name(number)).map(|run| run.second).collect()
    }

    fn told(&self, reason: &str) -> Result<String> {
        Ok(self.servers.run(&["get", "events", &format!("--field-selector=reason={reason}")])?.stdout)
    }

    fn until_told(&self, reason: &str, note: &str) -> Result<()> {
        wait_until(note, seconds(300), || {
            thread::sleep(seconds(1));
            Ok(self.told(reason)?.contains(note).then_some(()))
        })
    }
}

/// The kinds of jobs, in turn. The first of each kind is due while the scenario runs.
const CRON: usize = 0;
const CHILD: usize = 1;
const ONCE: usize = 2;
const DISABLED: usize = 3;

/// Descending, so that dkron lists a child before its parent.
fn name(number: usize) -> String {
    format!("invoice-{}", 99_999 - number)
}

fn job(number: usize) -> Value {
    let mut random = fastrand::Rng::with_seed(number as u64);
    let mut job = json!({
        "name": name(number), "schedule": format!("0 {} {} 29 2 *", random.u8(..60), random.u8(..24)), "timezone": "UTC",
        "owner": "billing", "retries": random.u8(..3), "tags": {"server": "true:1"}, "executor": "shell",
        "executor_config": {
            "shell": "true", "command": ledger::COMMAND.replace("$(hostname)", &name(number)),
            "env": format!("PASSWORD={PASSWORD}{:032x}", random.u128(..)),
        },
    });
    let at = |after| json!({"schedule": format!("@at {:.0}", Timestamp::now() + seconds(after))});
    let kind = match (number % 5, number) {
        (_, CRON) => json!({"schedule": "*/5 * * * * *", "retries": 0}),
        (_, ONCE) => at(10),
        (ONCE, _) => at(86_400),
        (CHILD, _) => json!({"schedule": "", "parent_job": name(number - 1), "retries": 0}),
        (DISABLED, _) => json!({"schedule": jobs::EACH_SECOND, "disabled": true}),
        (CRON, _) => json!({}),
        _ => json!({"concurrency": "forbid"}),
    };
    json_patch::merge(&mut job, &kind);
    job
}

fn leader(servers: &Servers<'_>) -> Result<Ipv4Addr> {
    wait_until("a leader", FORMED_WITHIN, || {
        Ok(servers.all()?.iter().filter_map(|server| server.address).find(|at| says_yes(*at, "/v1/isleader")))
    })
}

/// All jobs as dkron tells them, but for what it counts.
fn as_set(servers: &Servers<'_>) -> Result<Vec<Value>> {
    let answer = pod_client::get((leader(servers)?, DKRON_HTTP), "/v1/jobs", seconds(20))?;
    let mut jobs: Vec<Value> = serde_json::from_value(answer.json()?)?;
    for job in &mut jobs {
        for counted in ["success_count", "error_count", "last_success", "last_error", "status", "next"] {
            job[counted].take();
        }
    }
    Ok(jobs)
}

/// Processor time of the leader's label updater, and the most KiB that it ever had resident.
fn cost(servers: &Servers<'_>) -> Result<(Duration, u64)> {
    let id = servers.process(&servers.leader()?.name, "dkron-ha\0label")?;
    let number = |file: &str, after: &str| -> Result<u64> {
        let text = fs::read_to_string(format!("/proc/{id}/{file}"))?;
        Ok(text.split_once(after).and_then(|(_, rest)| rest.split_whitespace().next()).context("no figure")?.parse()?)
    };
    Ok((Duration::from_nanos(number("schedstat", "")?), number("status", "VmHWM:")?))
}
