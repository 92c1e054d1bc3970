//! `dkron-ha jobs run --wait`: follows a run to its end, and prints its output.
//!
//! A run consists of the executions that share dkron's `group`: one for each node and attempt. [`for_end`] polls the
//! leader until all have ended, and [`print()`] prints them. `jobs logs` uses both too.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use kube::Client;
use tokio::time::sleep;

use super::request::POLL_INTERVAL;
use crate::cli::cluster::api_client::PodProxy;
use crate::cli::cluster::leader_pod::find_leader_pod;
use crate::cli::cluster::observe_health::fetch_jobs_status;
use crate::cli::exit::Exit;
use crate::cli::terminal::output::{stderr, stdout};
use crate::cli::terminal::text_wrap::printable;
use crate::dkron::types::{Execution, ExecutionWithOutput, Job};
use crate::dkron::{Dkron, if_found};

/// How long the command waits while nothing shows that the run is still going. That covers a change of leader.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);

/// dkron keeps less of a shell job's output.
const MAX_OUTPUT_BYTES: usize = 1 << 20;

enum RunState {
    Active,
    /// It has no result, but is not known to be running either.
    Silent,
    /// It has every attempt, with its output. dkron deletes them together with an `ephemeral` job that has succeeded.
    Ended(Vec<ExecutionWithOutput>),
}

/// Waits for the run that includes the execution `first`, with its retries.
pub async fn for_end(
    client: &Client,
    set: Option<&str>,
    job: &Job,
    first: &Execution,
) -> anyhow::Result<Vec<ExecutionWithOutput>> {
    let mut seen_at = Instant::now();
    loop {
        match observe(client, set, job, first).await {
            Ok(RunState::Ended(attempts)) => return Ok(attempts),
            Ok(RunState::Active) => seen_at = Instant::now(),
            _ if seen_at.elapsed() < SILENCE_TIMEOUT => {}
            Ok(RunState::Silent) => bail!("dkron has no result for the run; check whether it did its work"),
            Err(error) => return Err(error).context("the result of the run is unknown"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Asks the current leader about the run that includes the execution `first`.
async fn observe(client: &Client, set: Option<&str>, job: &Job, first: &Execution) -> anyhow::Result<RunState> {
    let pod = find_leader_pod(client, set).await?;
    let leader = PodProxy::to_dkron(client, &pod);
    let dkron = Dkron(&leader);
    let is_own = |run: &Execution| run.job_name == first.job_name && run.group == first.group;
    // `/v1/busy` is read first, because it lists a run until its last result is stored.
    let answer = dkron.dispatched_executions().await;
    let is_unanswered = answer.is_err();
    let mut dispatched = answer.unwrap_or_default();
    dispatched.retain(is_own);
    let may_be_dispatched = is_unanswered || !dispatched.is_empty();
    let Some(mut stored) = if_found(dkron.executions(&job.name).await)? else {
        // The pod proxy also answers 404 for a pod that is gone, so make sure that dkron is still there.
        dkron.own_tags().await?;
        return if job.ephemeral { Ok(RunState::Ended(Vec::new())) } else { bail!("the job was deleted") };
    };
    stored.retain(is_own);
    let are_all_stored = dispatched.iter().all(|run| stored.iter().any(|other| other.is_same(run)));
    if are_all_stored && have_ended(&stored, job, may_be_dispatched) {
        let all: Vec<ExecutionWithOutput> = dkron.executions_with_output(&job.name, MAX_OUTPUT_BYTES).await?;
        return Ok(RunState::Ended(all.into_iter().filter(|run| is_own(&run.execution)).collect()));
    }
    let is_active =
        may_be_dispatched || fetch_jobs_status(client, &pod).await?.running.iter().any(|name| **name == *job.name);
    Ok(if is_active { RunState::Active } else { RunState::Silent })
}

/// Whether the last attempt on each node has a result, and no retry can follow it.
fn have_ended(attempts: &[Execution], job: &Job, may_be_dispatched: bool) -> bool {
    for run in attempts.iter().filter(|run| is_last_attempt(run, attempts.iter())) {
        let may_be_retried = !run.success && run.attempt <= job.retries && may_be_dispatched;
        if run.ended_at().is_none() || may_be_retried {
            return false;
        }
    }
    !attempts.is_empty()
}

fn is_last_attempt<'a>(run: &Execution, mut all: impl Iterator<Item = &'a Execution>) -> bool {
    !all.any(|other| other.is_same_run(run) && other.attempt > run.attempt)
}

/// A pipe gets the output unchanged, and a terminal gets it without control characters.
pub fn print_output(output: &str) -> io::Result<()> {
    let mut stdout = stdout();
    if !io::stdout().is_terminal() {
        return stdout.write_all(output.as_bytes()).and_then(|()| stdout.flush());
    }
    output.lines().try_for_each(|line| writeln!(stdout, "{}", printable(&line.replace('\t', "    "))))
}

/// Prints the output of each attempt on stdout, and its result on stderr.
pub fn print(mut attempts: Vec<ExecutionWithOutput>) -> anyhow::Result<Exit> {
    if attempts.is_empty() {
        writeln!(stderr(), "the job and its output are gone; dkron deletes an ephemeral job when it succeeds")?;
    }
    attempts.sort_by_key(|attempt| attempt.execution.started_at);
    let mut exit = Exit::Success;
    for ExecutionWithOutput { execution, output } in &attempts {
        print_output(output)?;
        let result = if execution.success { "succeeded" } else { "failed" };
        let node = printable(&execution.node_name);
        if execution.was_stopped() {
            writeln!(stderr(), "the run on {node} was stopped")?;
        } else {
            writeln!(stderr(), "attempt {} on {node} {result}", execution.attempt)?;
        }
        if !execution.success && is_last_attempt(execution, attempts.iter().map(|other| &other.execution)) {
            exit = Exit::Failure;
        }
    }
    Ok(exit)
}
