//! Makes the changes, and replaces one pod after the other.

use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail, ensure};
use clap::Args;
use k8s_openapi::jiff::SignedDuration;
use kube::Client;
use tokio::time::sleep;

use super::changes::Changes;
use super::observe::Observed;
use super::set_change::SetChange;
use super::steps::{Goal, Step};
use super::{POLL_INTERVAL, records, replace};
use crate::cli::commands::jobs::parse_period;
use crate::cli::terminal::text_wrap::wrap;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::text::count_of;

/// How long one pod may take to be replaced. That covers a grace period of five minutes, and Serf's minute for a name.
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
    pub async fn carry_out(&self, client: &Client, first: &Observed, changes: &Changes) -> anyhow::Result<()> {
        let run = async {
            if first.goal == Goal::OptIn && first.has_only_plain_servers() {
                records::forget(client, first.name()).await?;
            }
            let generation = changes.apply(client, first.name(), false).await?.or(first.set.metadata.generation);
            self.replace_pods(client, first, generation).await
        };
        Box::pin(run).await.map_err(|error| anyhow!("{error:#}; it is safe to repeat the command"))
    }

    async fn replace_pods(&self, client: &Client, first: &Observed, generation: Option<i64>) -> anyhow::Result<()> {
        let (mut progressed, mut lost, mut shown) = (Instant::now(), 0, String::new());
        let mut has_replaced = false;
        loop {
            let observed = Box::pin(Observed::read(client, Some(first.name()), first.goal)).await;
            let is_undone = |it: &Observed| !it.has_labels() || it.set.metadata.generation != generation;
            ensure!(!observed.as_ref().is_ok_and(is_undone), CHANGED_BY_OTHERS);
            let reason = match observed.map(|observed| (observed.next_step(), observed)) {
                Ok((Step::Done, observed)) => return finish(client, &observed, lost).await,
                Ok((Step::Wait(reason), _)) => reason,
                Ok((Step::Replace(pod), observed)) => {
                    if Box::pin(replace::begin(client, &observed, &pod, self.quiet_timeout)).await? {
                        (progressed, has_replaced) = (Instant::now(), true);
                    }
                    continue;
                }
                Ok((Step::Compare, observed)) => {
                    lost += Box::pin(replace::finish(client, &observed)).await?;
                    if let Some(setback) = observed.progress().find_setback().filter(|_| has_replaced) {
                        bail!(setback);
                    }
                    continue;
                }
                Err(error) => format!("{error:#}"),
            };
            ensure!(
                progressed.elapsed() < STEP_TIMEOUT,
                "gave up after {} minutes: {reason}",
                STEP_TIMEOUT.as_secs() / 60
            );
            if reason != shown {
                write!(io::stderr(), "{}", wrap(&format!("waiting: {reason}"), "  "))?;
                shown = reason;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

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
    Ok(writeln!(io::stdout(), "Every pod of {} is {}. {runs}", observed.name(), observed.direction().kind_of_pod())?)
}
