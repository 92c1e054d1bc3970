//! Lets the random [operator](super::operator) loose on jobs with catch-up. `DKRON_HA_SEED` is the seed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self};
use std::time::Duration;

use anyhow::{Context, Result};
use dkron_ha::job_runs::report::Doubt;
use test_support::report::Row;
use test_support::wait::{pause, wait_until_with};
use test_support::workload::jobs::Tag;
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::network::CONTROL_PLANE_IP;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{Event, events, run_cli, runs_of};
use crate::scenarios::{is_full_run, nodes, repetitions, seconds};
use crate::servers::Servers;

use super::agents::{far_tag, start_far_agent};
use super::faults::{Disruption, Fault, wait_for_recovery};
use super::operator::{Action, Entry, Log, Operator, Profile};
use super::reports::{DECISION_DELAY, Miss, Missed, Time, is_alerting, last_alert};
use super::single_server::{POLL_INTERVAL, SingleServer};
use super::unstarted::{MAX_DELIVERY_DELAY, find_unstarted};
use super::{NEW_JOB_DELAY, first_seed, join, start_with_catch_up};

/// How far back the explanation of a wrong report or a duplicate goes.
const CONTEXT: Duration = seconds(90);

/// This only catches an audit that has stopped deciding. A tight limit would reward guessing, and so repeated runs.
const MAX_UNKNOWN_PERCENT: usize = 10;

/// How long after its dispatch a run may start and be recorded on a busy machine.
const RECORD_DELAY: Duration = seconds(2);

/// How many wrong reports are printed with the operator's actions.
const MAX_EXPLAINED: usize = 10;

/// Without a fault, dkron-ha must start nothing and report nothing as lost. Half of the jobs run on an agent in another
/// namespace. A full run uses three seeds at once.
pub fn random_operator(cluster: &Cluster) -> Result<()> {
    let seeds = (first_seed()..).take(repetitions(1, 3));
    let start = |seed| {
        let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
        start_far_agent(&server.servers)?;
        Ok((seed, server))
    };
    let clusters: Vec<_> = seeds.map(start).collect::<Result<_>>()?;
    let results: Vec<_> = thread::scope(|scope| {
        let threads: Vec<_> =
            clusters.iter().map(|(seed, server)| scope.spawn(|| operate_without_faults(server, *seed))).collect();
        threads.into_iter().map(join).collect()
    });
    results.into_iter().collect()
}

fn operate_without_faults(server: &SingleServer<'_>, seed: u64) -> Result<()> {
    let SingleServer { servers, ledger } = server;
    let (job_count, pause_millis, duration, min_due_times) =
        if is_full_run() { (120, 250, seconds(240), 2000) } else { (60, 400, seconds(60), 100) };
    let profile = Profile {
        job_count,
        frequent_percent: 25,
        pause: Duration::from_millis(pause_millis),
        targets: vec![Tag::server(), far_tag()],
    };
    let operator = Operator::start(servers, ledger.address, profile, seed)?;
    let started_at = unix_time();
    let ((log, due_times), misses) = watch_report(servers, || {
        // An unlucky seed or a busy machine needs longer to make enough due times, and to use every action.
        let log = operator.operate(|log| {
            let elapsed = unix_time().saturating_sub(started_at);
            let is_enough = || count_due_times(ledger, log) >= min_due_times && unused_actions(log).is_empty();
            elapsed > 3 * duration || (elapsed > duration && is_enough())
        })?;
        let due_times = count_due_times(ledger, &log);
        Ok((log, due_times))
    })?;

    let orphaned: BTreeSet<_> =
        misses.iter().filter(|miss| was_deleted_in_its_run(miss, ledger, &log)).map(|miss| &*miss.job).collect();
    let is_orphaned = |event: &Event| orphaned.iter().any(|job| event.names_job(job));
    let others = misses.iter().filter(|miss| !orphaned.contains(&*miss.job));
    let (unknown, wrong): (Vec<_>, Vec<_>) = others.partition(|miss| miss.outcome.state == "unknown");
    let is_alert_wrong =
        unknown.iter().any(|miss| miss.lost_at.is_some()) || (orphaned.is_empty() && is_alerting(servers)?);
    for miss in wrong.iter().chain(unknown.iter().filter(|miss| miss.lost_at.is_some())).take(MAX_EXPLAINED) {
        let actions = log.describe(&miss.job, &(miss.first_due.0.saturating_sub(CONTEXT)..miss.last_due.0 + CONTEXT));
        print!("    seed {seed} wrongly listed {miss:?}\n{actions}");
    }
    let scenario = format!("a random operator and no fault, with the seed {seed}");
    let actions: Vec<_> = all_actions().map(|action| (action, log.count_successes(action))).collect();
    let catch_up_events = events(servers, "RunCaughtUp")?.iter().filter(|event| !is_orphaned(event)).count();
    let stalls = [events(servers, "JobBlocked")?, events(servers, "RunTooLong")?, events(servers, "JobsWithoutNode")?];
    let stalls: Vec<_> =
        stalls.iter().flatten().filter(|event| !is_orphaned(event)).map(|event| &event.message).collect();
    Row::new(servers.cluster, &scenario, "no run is started or reported as lost; no alert fires")
        .measure("due times that dkron ran", due_times)
        .measure("actions", format!("{actions:?}"))
        .measure("unknown runs", format!("{:?}", count_runs(unknown, |miss| &miss.outcome.reason)))
        .measure("jobs that were deleted between a start and its record", format!("{orphaned:?}"))
        .check(due_times >= min_due_times, &format!("there were fewer than {min_due_times} due times"))
        .check(unused_actions(&log).is_empty(), &format!("{:?} never succeeded", unused_actions(&log)))
        .check(wrong.is_empty(), &format!("runs by outcome: {:?}", count_runs(wrong, |miss| &miss.outcome.state)))
        .check(!is_alert_wrong, "the alert about runs fires")
        .check(stalls.is_empty(), &format!("jobs are reported as stalled: {stalls:?}"))
        .check(catch_up_events == 0, &format!("{catch_up_events} Events report a catch-up"))
        .finish()
}

/// Whether the operator deleted the job between the start of this run and its record. dkron then stores the start but
/// refuses the result. A new job of that name inherits the unfinished execution, and really loses runs if it is `forbid`.
fn was_deleted_in_its_run(miss: &Miss, ledger: &Ledger, log: &Log) -> bool {
    let is_at_that_time = |time: Duration| time.abs_diff(miss.first_due.0) < RECORD_DELAY;
    let deletes_job =
        |entry: &&Entry| entry.job == miss.job && matches!(entry.action, Action::Delete | Action::Recreate);
    miss.outcome.reason == Doubt::ResultLost.text()
        && runs_of(ledger, &miss.job).iter().any(|run| is_at_that_time(run.started))
        && log.0.iter().filter(deletes_job).any(|entry| is_at_that_time(entry.at))
}

/// Counts the seconds in which each job started, less the runs by hand. That is a lower bound for the due times.
fn count_due_times(ledger: &Ledger, log: &Log) -> usize {
    let starts: BTreeSet<_> = ledger.runs().into_iter().map(|run| (run.job, run.started.as_secs())).collect();
    let jobs: BTreeSet<_> = starts.iter().map(|(job, _)| job).collect();
    let by_hand = jobs.into_iter().map(|job| log.count_manual_runs(job, &(Duration::ZERO..Duration::MAX))).sum();
    starts.len().saturating_sub(by_hand)
}

fn all_actions() -> impl Iterator<Item = Action> {
    Action::WEIGHTS.into_iter().map(|(action, _)| action).chain([Action::Restore])
}

/// dkron 4.0.9 cannot clear a history, so that action does not count.
fn unused_actions(log: &Log) -> Vec<Action> {
    all_actions().filter(|action| *action != Action::ClearHistory && log.count_successes(*action) == 0).collect()
}

fn count_runs<'m>(
    misses: impl IntoIterator<Item = &'m Miss>,
    key: impl Fn(&'m Miss) -> &'m str,
) -> BTreeMap<&'m str, usize> {
    let mut counts = BTreeMap::new();
    for miss in misses {
        *counts.entry(key(miss)).or_default() += miss.runs;
    }
    counts
}

/// While every kind of fault occurs, each due run must start or be listed, and catch-up must repeat none. A third of the
/// jobs each run on the servers, on agents beside them, and on an agent in another namespace. The agents are also
/// replaced during every other fault.
pub fn random_operator_and_faults(cluster: &Cluster) -> Result<()> {
    nodes::ensure_three_nodes(cluster)?;
    let servers = start_with_catch_up(cluster)?;
    let far_agent = start_far_agent(&servers)?;
    let ledger = Ledger::start(CONTROL_PLANE_IP)?;
    let seed = first_seed();
    // Most jobs are rarely due and are left alone for a minute or two, so that there is something to catch up.
    let profile = Profile {
        job_count: 160,
        frequent_percent: 4,
        pause: Duration::from_millis(600),
        targets: vec![Tag::agent(), Tag::server(), far_tag()],
    };
    let operator = Operator::start(&servers, ledger.address, profile, seed)?;
    let ((disruptions, log), misses) = watch_report(&servers, || {
        in_background(|is_over| operator.operate(|_| is_over()), || cause_faults(&servers, &far_agent, seed))
    })?;

    let catch_ups = latest_miss_of_each_catch_up(&misses);
    let mut duplicated = Vec::new();
    for (&(job, Time(caught_up_at)), miss) in &catch_ups {
        let due = miss.last_due.0;
        let Some(start) = find_earlier_start(&ledger, &log, job, due..caught_up_at) else { continue };
        duplicated.push(job);
        let around = due.saturating_sub(CONTEXT)..caught_up_at;
        print!("    started at {start:.1?}, and again for {miss:?}\n{}", log.describe(job, &around));
        for Disruption { fault, until_recovery, crashed_at } in &disruptions {
            if until_recovery.start < around.end && around.start < until_recovery.end {
                println!("      {until_recovery:.1?} {fault:?}, crash at {crashed_at:.1?}");
            }
        }
    }
    let unknown = || misses.iter().filter(|miss| miss.outcome.state == "unknown");
    let (due_times, unknown_runs) = (count_due_times(&ledger, &log), unknown().map(|miss| miss.runs).sum::<usize>());
    for Miss { job, runs, first_due, cause, outcome, .. } in unknown() {
        println!("    unknown: {runs} of {job} from {}, {cause}: {:.40}", first_due.0.as_secs(), outcome.reason);
    }
    let alerted_at = last_alert(&servers)?;
    let never_started = find_unstarted(&ledger, &log, &disruptions);
    let silent: Vec<_> = never_started.iter().filter(|run| !run.is_covered_by(&misses, alerted_at)).collect();
    for run in silent.iter().take(MAX_EXPLAINED) {
        let listed: Vec<_> = misses.iter().filter(|miss| miss.job == run.job).collect();
        let actions = log.describe(&run.job, &(run.due.saturating_sub(CONTEXT)..run.due + CONTEXT));
        print!("    {run:?} never started, and the job is listed as {listed:?}\n{actions}");
    }
    let scenario = format!("a random operator and every kind of fault, with the seed {seed}");
    Row::new(cluster, &scenario, "each run starts, or is listed and alerted; none is repeated")
        .measure("due times that ran", due_times)
        .measure("due times that never started", never_started.len())
        .measure("unknown runs for every 1,000 of those that ran", unknown_runs * 1000 / due_times.max(1))
        .measure("catch-ups", catch_ups.len())
        .measure("runs by outcome", format!("{:?}", count_runs(&misses, |miss| &miss.outcome.state)))
        .measure("unknown runs", format!("{:?}", count_runs(unknown(), |miss| &miss.outcome.reason)))
        .check(!never_started.is_empty(), "the faults cost no run")
        .check(silent.is_empty(), &format!("{} runs neither started nor were reported", silent.len()))
        .check(unknown_runs * 100 <= due_times * MAX_UNKNOWN_PERCENT, &format!("{unknown_runs} runs are unknown"))
        .check(!catch_ups.is_empty(), "no job was caught up")
        .check(unused_actions(&log).is_empty(), &format!("{:?} never succeeded", unused_actions(&log)))
        .check(duplicated.is_empty(), &format!("catch-up repeated a run of {duplicated:?}"))
        .finish()
}

fn cause_faults(servers: &Servers<'_>, far_agent: &Servers<'_>, seed: u64) -> Result<Vec<Disruption>> {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut faults = Fault::ALL;
    random.shuffle(&mut faults);
    pause(seconds(NEW_JOB_DELAY))?;
    // Any fault may be the loss of all disks. The backup is never exact, because the operator keeps changing the jobs.
    wait_until_with("a backup of the jobs", seconds(100), POLL_INTERVAL, || {
        let backup = run_cli(servers, &["jobs", "export", "--copy"])?.json().unwrap_or_default();
        Ok(backup.get(0).map(drop))
    })?;
    let cause = |(index, fault): (usize, Fault)| {
        pause(Duration::from_millis(random.u64(5_000..30_000)))?;
        let began_at = unix_time();
        // These faults act on one particular agent, or on the API server that a rollout needs.
        let allows_rollout = !matches!(
            fault,
            Fault::AgentKilled
                | Fault::AgentLost
                | Fault::AgentVanishesInADrain
                | Fault::AgentDeployment
                | Fault::ApiServerDown
        );
        if allows_rollout && index.is_multiple_of(2) {
            for home in [servers, far_agent] {
                home.run_kubectl(&["rollout", "restart", "deployment/dkron-agent"])?;
            }
        }
        let crashed_at = fault.cause(servers).with_context(|| format!("causing {fault:?}"))?;
        wait_for_recovery(servers, 3).with_context(|| format!("recovering from {fault:?}"))?;
        println!("    {fault:?} from {} to {}", began_at.as_secs(), unix_time().as_secs());
        Ok(Disruption { fault, until_recovery: began_at..unix_time(), crashed_at })
    };
    faults.into_iter().enumerate().map(cause).collect()
}

/// One start catches up all of a job's misses. The keys are the job and the time of that start.
fn latest_miss_of_each_catch_up(misses: &[Miss]) -> BTreeMap<(&str, Time), &Miss> {
    let mut caught_up: Vec<_> = misses.iter().filter(|miss| miss.outcome.state == "caughtUp").collect();
    caught_up.sort_by_key(|miss| miss.last_due);
    caught_up.into_iter().filter_map(|miss| Some(((&*miss.job, miss.outcome.at?), miss))).collect()
}

/// Looks for a start between a due time and its catch-up that is neither for the next due time, nor requested by hand.
fn find_earlier_start(ledger: &Ledger, log: &Log, job: &str, until_catch_up: Range<Duration>) -> Option<Duration> {
    let Range { start: due, end: caught_up_at } = until_catch_up;
    let period = log.definition_at(job, due).and_then(|definition| definition.timing.period());
    let end = period.map_or(caught_up_at, |period| caught_up_at.min(due + seconds(period)));
    let starts = runs_of(ledger, job).into_iter().map(|run| run.started);
    let (before, candidates): (Vec<_>, Vec<_>) = starts.filter(|start| *start < end).partition(|start| *start < due);
    // A request that was followed by a start before the due time has been served already.
    let served_until = before.into_iter().fold(due.saturating_sub(MAX_DELIVERY_DELAY), Duration::max);
    let by_hand = log.count_manual_runs(job, &(served_until..end));
    candidates.first().copied().filter(|_| candidates.len() > by_hand)
}

/// Runs `work`, and waits until the audit has decided the runs that were due by its end. Returns the last state of each
/// entry that `jobs missed` has listed meanwhile.
fn watch_report<T>(servers: &Servers<'_>, work: impl FnOnce() -> Result<T>) -> Result<(T, Vec<Miss>)> {
    let mut entries = BTreeMap::new();
    let mut poll = || {
        // The report cannot be read while the API server is down.
        let missed = Missed::read(servers).unwrap_or_default();
        // Held-back runs can give an entry for the missed ones and one for the unknown ones, with the same times.
        let is_left_undecided = |miss: &Miss| miss.outcome.reason == Doubt::LeftUndecided.text();
        let key = |miss: &Miss| (miss.job.clone(), miss.trigger.clone(), miss.first_due, is_left_undecided(miss));
        entries.extend(missed.misses.iter().map(|miss| (key(miss), miss.clone())));
        missed
    };
    let watch = |is_over: &dyn Fn() -> bool| {
        wait_until_with("the end of the scenario", Duration::MAX, POLL_INTERVAL, || {
            poll();
            Ok(is_over().then_some(()))
        })
    };
    let (result, ()) = in_background(watch, work)?;
    let decided_at = unix_time() + DECISION_DELAY;
    wait_until_with("the audit to decide all due times", 3 * DECISION_DELAY, POLL_INTERVAL, || {
        Ok(poll().is_checked_until(decided_at).then_some(()))
    })?;
    Ok((result, entries.into_values().collect()))
}

/// Runs `work` on this thread and `background` on another, whose argument tells whether `work` is over.
fn in_background<T, B: Send>(
    background: impl FnOnce(&dyn Fn() -> bool) -> Result<B> + Send,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, B)> {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let thread = scope.spawn(|| background(&|| is_over.load(Ordering::Relaxed)));
        let result = work();
        is_over.store(true, Ordering::Relaxed);
        let background_result = join(thread);
        Ok((result?, background_result?))
    })
}
