//! Carries out `opt-in`, `opt-out` or `uninject`: makes the [`Changes`], and replaces one pod after the other.
//!
//! It is a loop that observes the cluster, asks [`steps`](super::steps) what to do, and does that. It fails if a new
//! pod does not join, if someone else changes the label or the StatefulSet, or if nothing progresses for too long.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Args;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::SignedDuration;
use kube::Client;
use tokio::time::{sleep, timeout};

use super::changes::Changes;
use super::observe::Observed;
use super::set_change::SetChange;
use super::steps::{Goal, Progress, Step};
use super::{POLL_INTERVAL, records, replace, replaced};
use crate::cli::commands::jobs::parse_period;
use crate::cli::exit::describe_error;
use crate::cli::terminal::output::{stderr, stdout};
use crate::cli::terminal::text_wrap::{printable, wrap};
use crate::common::k8s::metadata::{MetadataExt as _, find_by_name};
use crate::common::k8s::pod::{Obstacle, PodExt as _};
use crate::common::text::count_of;

/// How long one pod may take to be replaced. That covers a grace period of five minutes, and the minute for which Serf
/// keeps a name under its old address.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);

const CHANGED_BY_OTHERS: &str = "the label or the StatefulSet has been changed; if a GitOps tool manages this \
    namespace, change the label in Git, or suspend the tool";

#[derive(Debug, Args)]
pub struct Procedure {
    /// How long to wait for a quiet moment before each pod
    #[arg(long, value_name = "DURATION", value_parser = parse_period, default_value = "3m")]
    quiet_timeout: SignedDuration,
}

impl Procedure {
    /// Applies the `changes`, and replaces the pods. `first` is the observation from which they were planned.
    pub async fn carry_out(&self, client: &Client, first: &Observed, changes: &Changes) -> anyhow::Result<()> {
        let run = async {
            if first.goal == Goal::OptIn && first.has_only_plain_servers() {
                records::forget(client, first.name()).await?;
            }
            let generation = changes.apply(client, first.name(), false).await?.or(first.set.metadata.generation);
            self.replace_pods(client, first, generation).await
        };
        Box::pin(run).await.map_err(|error| anyhow!("{}; it is safe to repeat the command", describe_error(&error)))
    }

    async fn replace_pods(&self, client: &Client, first: &Observed, generation: Option<i64>) -> anyhow::Result<()> {
        let limit = STEP_TIMEOUT.saturating_add(self.quiet_timeout.unsigned_abs());
        let mut run = Run { client, generation, quiet_timeout: self.quiet_timeout, replaced: BTreeSet::new(), lost: 0 };
        let mut progressed_at = Instant::now();
        let mut fewest_queued = usize::MAX;
        let mut shown_reason = String::new();
        loop {
            let step = async {
                match Box::pin(Observed::read(client, Some(first.name()), first.goal)).await {
                    Ok(observed) => {
                        let count = observed.progress().queue().len();
                        // A shorter queue is progress too, as when a rollout replaces the agents.
                        if count < fewest_queued {
                            progressed_at = Instant::now();
                            fewest_queued = count;
                        }
                        Box::pin(run.take_step(&observed)).await
                    }
                    Err(error) => Ok(Outcome::Wait(describe_error(&error))),
                }
            };
            let outcome = timeout(limit, step).await.context("the API server or dkron has stopped answering")??;
            let reason = match outcome {
                Outcome::Finished => return Ok(()),
                Outcome::Progressed => {
                    progressed_at = Instant::now();
                    continue;
                }
                Outcome::Wait(reason) => reason,
            };
            ensure!(progressed_at.elapsed() < limit, "gave up after {} minutes: {reason}", limit.as_secs() / 60);
            if reason != shown_reason {
                write!(stderr(), "{}", wrap(&format!("waiting: {reason}"), "  "))?;
                shown_reason = reason;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

enum Outcome {
    Progressed,
    Wait(String),
    Finished,
}

/// What one command has done so far.
struct Run<'a> {
    client: &'a Client,
    /// The generation of the servers' StatefulSet, after the command's own changes.
    generation: Option<i64>,
    quiet_timeout: SignedDuration,
    /// The names of the pods that it has replaced. None is replaced twice.
    replaced: BTreeSet<String>,
    /// The number of runs that the replacements have cost.
    lost: usize,
}

impl Run<'_> {
    async fn take_step(&mut self, observed: &Observed) -> anyhow::Result<Outcome> {
        ensure!(observed.has_labels() && observed.set.metadata.generation == self.generation, CHANGED_BY_OTHERS);
        let progress = observed.progress();
        match observed.next_step() {
            Step::Done => finish(self.client, observed, self.lost).await.map(|()| Outcome::Finished),
            Step::Wait(reason) => self.wait_or_give_up(observed, &progress, reason).await,
            Step::Replace(pod) => {
                ensure!(!self.replaced.contains(&pod), explain_straggler(observed, &pod));
                if let Some(obstacle) =
                    Box::pin(replace::begin(self.client, observed, &pod, self.quiet_timeout)).await?
                {
                    return Ok(Outcome::Wait(obstacle));
                }
                self.replaced.insert(pod);
                Ok(Outcome::Progressed)
            }
            Step::Compare => self.compare(observed).await,
        }
    }

    /// Waits for `reason`, unless a rollout has failed or a new pod has had its time to join.
    async fn wait_or_give_up(
        &mut self,
        observed: &Observed,
        progress: &Progress<'_>,
        reason: String,
    ) -> anyhow::Result<Outcome> {
        if let Some(failure) = progress.find_failed_rollout() {
            bail!(printable(&failure));
        }
        let has_replaced = !self.replaced.is_empty();
        let late_pod = progress.find_straggler().or_else(|| progress.find_late_server(&self.replaced));
        match late_pod {
            Some(node) if has_replaced => bail!(explain_straggler(observed, &node.pod)),
            // An earlier command has stopped for this agent, and the user has decided to go on.
            Some(node) if !node.is_server && observed.leader().is_some() => self.compare(observed).await,
            _ => Ok(Outcome::Wait(reason)),
        }
    }

    /// Finishes the pending replacement. Fails if this command has replaced a pod, and the result shows that the next
    /// replacement would not work.
    async fn compare(&mut self, observed: &Observed) -> anyhow::Result<Outcome> {
        self.lost += Box::pin(replaced::finish(self.client, observed)).await?;
        match observed.progress().find_setback().filter(|_| !self.replaced.is_empty()) {
            Some(setback) => bail!(setback),
            None => Ok(Outcome::Progressed),
        }
    }
}

fn explain_straggler(observed: &Observed, name: &str) -> String {
    let pod = find_by_name(&observed.pods, name);
    let cause = pod.and_then(|pod| pod.obstacles().find_map(Obstacle::describe_if_unusual));
    let cause = cause.unwrap_or_else(|| {
        let state = if pod.is_some_and(Pod::is_ready) { "its dkron has not joined" } else { "it is not ready" };
        format!("{state}; see `kubectl -n {} logs {name}`", observed.set.metadata.namespace())
    });
    format!("the new pod {name} has not become a member, so no further pod was replaced: {}", printable(&cause))
}

/// Ends the command: deletes the sidecar's records after an opt-out, gives each StatefulSet its update strategy back,
/// and prints the result.
async fn finish(client: &Client, observed: &Observed, lost: usize) -> anyhow::Result<()> {
    if observed.goal == Goal::OptOut && observed.has_only_plain_servers() {
        records::forget(client, observed.name()).await?;
    }
    for set in observed.sets().filter(|set| set.metadata.is_rollout_held()) {
        let mut change = SetChange::read(client, set.metadata.name()).await?;
        change.release_rollout()?;
        change.apply(client, false).await?;
    }
    let runs = if lost == 0 {
        "No lost run was found.".into()
    } else {
        format!("Lost: {}, as listed above.", count_of(lost, "run"))
    };
    let pods = if observed.reasons_to_leave.is_empty() { "pod" } else { "server" };
    Ok(writeln!(stdout(), "Every {pods} of {} is {}. {runs}", observed.name(), observed.direction().kind_of_pod())?)
}
