//! `dkron-ha jobs stop`: ends the runs of a shell job, by executing the wrapper's program in their containers.
//!
//! dkron cannot stop a run. So the command finds the pod of each node that has one, asks the user, and runs the
//! wrapper's program there as `kubectl exec` would. That program sends the signals, and prints a [`StopReport`]. The
//! command then waits for the result that dkron records.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use futures_util::future::{join_all, try_join_all};
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use tokio::time::{Instant, sleep, timeout};

use super::named_job::{describe, ensure_valid_name, not_found};
use super::request::POLL_INTERVAL;
use super::{node_pod, place};
use crate::cli::cluster::api_client::{PodProxy, exec};
use crate::cli::cluster::leader_pod::{announce_cluster, find_leader_pod};
use crate::cli::exit::{Exit, describe_error};
use crate::cli::terminal::confirm::confirm;
use crate::cli::terminal::output::{stderr, stdout};
use crate::cli::terminal::progress::with_progress;
use crate::cli::terminal::text_wrap::printable;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::names::path;
use crate::common::protocol::stop_runs::{GRACE_PERIOD, SUBCOMMAND, StopReport, StopRequest};
use crate::dkron::types::{Execution, Job, Member, Work};
use crate::dkron::{Dkron, if_found};
use crate::job_runs::stop::{JobRuns, start_nanos};

/// The wrapper's program stops the runs of one command at a time, and each takes up to 20 s.
const EXEC_TIMEOUT: Duration = Duration::from_secs(120);

/// How long to wait for dkron to store the result of a run that has ended.
const RESULT_TIMEOUT: Duration = Duration::from_secs(10);

const BY_HAND: &str = "kill the processes on its node whose environment has the job's name in ENV_JOB_NAME";

#[derive(Debug, Args)]
pub struct Stop {
    /// Name of the job
    job: String,
    /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
    set: Option<String>,
    /// Only the run with this ID, which `jobs describe` shows [default: every run in progress]
    #[arg(long, value_name = "ID")]
    run: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// A node with runs to stop.
struct Node {
    name: String,
    pod: Pod,
}

impl Stop {
    /// Shows which runs are going to be stopped, asks the user, and stops them.
    pub async fn run(&self, client: &Client) -> anyhow::Result<Exit> {
        let leader_pod = find_leader_pod(client, self.set.as_deref()).await?;
        announce_cluster(client, &leader_pod)?;
        let leader = PodProxy::to_dkron(client, &leader_pod);
        let dkron = Dkron(&leader);
        let (runs, members) = tokio::join!(read_runs(client, &dkron, &self.job), dkron.members());
        let (runs, members) = (runs?, members?);
        let planned = runs.in_progress(self.run.as_deref());
        let hint = format!("see `dkron-ha jobs describe {} {}`", self.job, place(client, self.set.as_deref()));
        let children =
            runs.job.dependent_jobs.as_ref().map_or("", |_| " (a hung child job is stopped by its own name)");
        ensure!(!planned.is_empty(), "{} has no such run in progress{children}; {hint}", self.job);
        ensure_shell_job(&runs.job)?;
        let names: BTreeSet<_> = planned.iter().map(|run| &*run.node_name).collect();
        let nodes = try_join_all(names.into_iter().map(|name| find_node(client, &members, name))).await?;
        for run in &planned {
            writeln!(stderr(), "Will send SIGTERM, and after {GRACE_PERIOD:?} SIGKILL, to {}", describe(run))?;
        }
        if !self.yes && !confirm()? {
            return Ok(Exit::Failure);
        }

        Box::pin(self.stop_runs(client, &nodes, &planned)).await
    }

    /// Stops the `planned` runs on all `nodes` at once. A failure on one node does not hide the results of the others.
    async fn stop_runs(&self, client: &Client, nodes: &[Node], planned: &[Execution]) -> anyhow::Result<Exit> {
        // The leader and the runs may have changed while the user was thinking.
        let leader_pod = find_leader_pod(client, self.set.as_deref()).await?;
        let leader = PodProxy::to_dkron(client, &leader_pod);
        let dkron = Dkron(&leader);
        let (current, leader_tags) = tokio::join!(read_runs(client, &dkron, &self.job), dkron.own_tags());
        let (current, leader_tags) = (current?, leader_tags?);
        let stop_on = async |node: &Node| {
            let report = send(client, node, &current.request(&node.name, planned, &leader_tags)).await?;
            let on_node = planned.iter().filter(|run| run.node_name == node.name);
            let lines = try_join_all(on_node.map(|run| conclude(&dkron, node, run, &report))).await?;
            anyhow::Ok(lines.into_iter().chain(describe_spared(node, &report)).collect::<Vec<_>>())
        };
        let mut exit = Exit::Success;
        for result in with_progress("Stopping the job", join_all(nodes.iter().map(stop_on))).await {
            match result {
                Ok(lines) => writeln!(stdout(), "{}", lines.join("\n"))?,
                Err(error) => {
                    writeln!(stderr(), "{}", describe_error(&error))?;
                    exit = Exit::Failure;
                }
            }
        }
        Ok(exit)
    }
}

async fn read_runs(client: &Client, dkron: &Dkron<'_, PodProxy<'_>>, name: &str) -> anyhow::Result<JobRuns> {
    ensure_valid_name(client, name)?;
    let (job, stored, dispatched) =
        tokio::join!(dkron.job(name), dkron.executions_with_causes(name), dkron.dispatched_with_output(name));
    // dkron cannot list its runs for some seconds after a server has died.
    let dispatched = dispatched.unwrap_or_default();
    match (if_found(job)?, dispatched.first()) {
        (Some(job), _) => Ok(JobRuns::new(job, stored?, dispatched)),
        (None, Some(run)) => {
            bail!("{name} was deleted, but {} goes on; to end it, {BY_HAND}", describe(&run.execution))
        }
        (None, None) => Err(not_found(client, name).into()),
    }
}

fn ensure_shell_job(job: &Job) -> anyhow::Result<()> {
    let Work::Remote { timeout } = job.work() else { return Ok(()) };
    let limit = timeout.map(|timeout| format!(", or wait for the job's timeout of {timeout:#}")).unwrap_or_default();
    bail!(
        "{} uses the executor {}, whose runs have no process of their own; cancel the work in the service that it \
         calls{limit}. `dkron-ha jobs pause` prevents further runs",
        job.name,
        printable(&job.executor)
    )
}

async fn find_node(client: &Client, members: &[Member], name: &str) -> anyhow::Result<Node> {
    let shown = printable(name);
    let Some(member) = members.iter().find(|member| member.name == name && !member.has_failed()) else {
        bail!(
            "the node {shown} is gone, so its run cannot be reached; if that blocks the job, see `dkron-ha jobs \
             unblock`"
        );
    };
    let pod = node_pod::find(client, member).await?.with_context(|| {
        format!(
            "the node {shown} is not in an injected pod that you may list, so nothing was stopped; pause the job so \
             that no retry follows, and {BY_HAND}"
        )
    })?;
    Ok(Node { name: name.into(), pod })
}

/// Runs the wrapper's program in the node's dkron container, with `request` as its input. Fails if a process survives.
async fn send(client: &Client, node: &Node, request: &StopRequest) -> anyhow::Result<StopReport> {
    if request.runs.is_empty() {
        return Ok(StopReport::default());
    }
    let pod = node.pod.metadata.name();
    let container = node.pod.dkron_container().with_context(|| format!("{pod} has no dkron container"))?;
    let (argv, input) = ([path::WRAPPER, SUBCOMMAND], serde_json::to_string(request)? + "\n");
    let output = timeout(EXEC_TIMEOUT, exec(client, &node.pod, &container.name, &argv, &input)).await;
    let output = output.with_context(|| format!("{pod} does not answer; it is safe to repeat the command"))??;
    ensure!(
        !output.stderr.contains("unknown subcommand"),
        "the wrapper in {pod} is from a release that cannot stop a run; pause the job so that no retry follows, and \
         {BY_HAND}"
    );
    let cause = output.stderr.trim().trim_start_matches("dkron-ha: ");
    ensure!(output.has_succeeded, "the run on {pod} goes on: {}", printable(cause));
    let report: StopReport = serde_json::from_str(&output.stdout).with_context(|| format!("{pod} sent no report"))?;
    ensure!(
        report.survivors.is_empty(),
        "the processes {:?} in {pod} have outlasted SIGKILL, so they probably wait for a volume",
        report.survivors
    );
    Ok(report)
}

/// Says what dkron has recorded for the run. Fails if the run has no result, or has succeeded despite the signal.
async fn conclude(
    dkron: &Dkron<'_, PodProxy<'_>>,
    node: &Node,
    run: &Execution,
    report: &StopReport,
) -> anyhow::Result<String> {
    let result = wait_for_result(dkron, run).await?;
    // This is `None` if dkron has no result.
    let has_succeeded = result.as_ref().map(|it| it.success);
    let was_stopped = result.is_some_and(|it| it.was_stopped());
    let (text, signal) = (describe(run), if report.has_killed { "SIGKILL" } else { "SIGTERM" });
    let got_signal = report.signalled.contains(&start_nanos(run));
    match (got_signal, has_succeeded) {
        (true, Some(false)) => Ok(format!("stopped {text} with {signal}; it is recorded as failed")),
        (true, Some(true)) => bail!("{text} exited with 0 on SIGTERM, and dkron has recorded a success"),
        (true, None) => bail!("sent {signal} to {text}, but dkron has no result for it yet"),
        (false, Some(true)) => Ok(format!("{text} has succeeded meanwhile, so it got no signal")),
        (false, Some(false)) if was_stopped => Ok(format!("{text} has already been stopped")),
        (false, Some(false)) => Ok(format!("{text} has failed meanwhile, so it got no signal from this command")),
        (false, None) => bail!(
            "no process in {} is proven to belong to {text}, so none got a signal. If the run has ended and blocks the \
             job, see `dkron-ha jobs unblock`. If its command clears its environment, use `kubectl exec` to end it",
            node.pod.metadata.name()
        ),
    }
}

/// Returns `None` if the run has no result in time.
async fn wait_for_result(dkron: &Dkron<'_, PodProxy<'_>>, run: &Execution) -> anyhow::Result<Option<Execution>> {
    let deadline = Instant::now() + RESULT_TIMEOUT;
    while Instant::now() < deadline {
        match dkron.executions_with_causes(&run.job_name).await?.iter().find(|other| other.is_same(run)) {
            Some(stored) if !stored.lacks_result() => return Ok(Some(stored.clone())),
            // dkron deletes the executions together with an ephemeral job that has succeeded.
            None if dkron.job_json(&run.job_name).await?.is_none() => {
                return Ok(Some(Execution { success: true, ..run.clone() }));
            }
            _ => sleep(POLL_INTERVAL / 5).await,
        }
    }
    Ok(None)
}

fn describe_spared(node: &Node, report: &StopReport) -> Option<String> {
    let (pids, pod) = (&report.spared, node.pod.metadata.name());
    (!pids.is_empty()).then(|| format!("left the detached processes {pids:?} in {pod}, which may be from another run"))
}
