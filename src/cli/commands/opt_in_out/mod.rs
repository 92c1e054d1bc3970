//! `dkron-ha opt-in` and `opt-out`: replace the pods of a running cluster with injected ones, or with plain ones.
//!
//! A pod is injected when it is created, so neither command changes a pod template or an update strategy. It changes a
//! label, and deletes one pod after the other. The pods and one Secret show how far an interrupted command has come.
//!
//! | module | contents | I/O |
//! | --- | --- | --- |
//! | `steps` | what to do next | no |
//! | `quiet_moment` | when to replace a pod, and which runs that has cost | no |
//! | `observe` | reads the pods, and asks dkron about them | yes |
//! | `preflight` | what speaks against beginning | yes |
//! | `replace` | replaces one pod, and compares the jobs afterwards | yes |
//! | `records` | the Secret with the saved jobs, and the records of an earlier opt-in | yes |

mod observe;
mod preflight;
mod quiet_moment;
mod records;
mod replace;
mod steps;

use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Args;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::jiff::SignedDuration;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;
use tokio::time::sleep;

use super::jobs::parse_period;
use crate::cli::cluster::kubeconfig::ClusterFlags;
use crate::cli::exit::Exit;
use crate::cli::terminal::text_wrap::wrap;
use crate::common::diagnostics::CANNOT_OPT;
use crate::common::job_error::JobError;
use crate::common::names::label;
use crate::common::text::count_of;
use observe::Observed;
pub use steps::Direction;
use steps::Step;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long one pod may take to be replaced. That covers a grace period of five minutes, and Serf's minute for a name.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);

const CHANGED_BY_OTHERS: &str = "the label or the StatefulSet has been changed; if a GitOps tool manages this \
    namespace, change the label in Git, or suspend the tool";

#[derive(Debug, Args)]
pub struct OptInOut {
    /// Name of the servers' StatefulSet [default: the only one in the namespace]
    #[arg(value_name = "STATEFULSET")]
    set: Option<String>,
    /// Print the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before the first change
    #[arg(short, long)]
    yes: bool,
    /// How long to wait for a quiet moment before each pod
    #[arg(long, value_name = "DURATION", value_parser = parse_period, default_value = "3m")]
    quiet_timeout: SignedDuration,
    /// Go on although the plan has an objection, for example because a setting is in a configuration file
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl OptInOut {
    pub fn run(self, direction: Direction) -> anyhow::Result<Exit> {
        self.cluster.with_client(async |client| {
            let observed = Box::pin(Observed::read(&client, self.set.as_deref(), direction)).await?;
            let plan = Box::pin(preflight::describe(&client, &observed)).await?;
            io::stdout().write_all(plan.lines().map(|line| wrap(line, "")).collect::<String>().as_bytes())?;
            let objections = Box::pin(preflight::find_objections(&client, &observed)).await?;
            objections
                .iter()
                .try_for_each(|text| write!(io::stderr(), "{}", wrap(&format!("Objection: {text}"), "")))?;
            let refusal = JobError::new(CANNOT_OPT, "nothing was changed; remove the objections, or pass --force");
            ensure!(objections.is_empty() || self.force, refusal);
            if !self.dry_run {
                ensure!(self.yes || confirm()?, "nothing was changed");
                let result = Box::pin(self.carry_out(&client, observed)).await;
                result.map_err(|error| anyhow!("{error:#}; it is safe to repeat the command"))?;
            }
            Ok(Exit::Success)
        })
    }

    async fn carry_out(&self, client: &Client, first: Observed) -> anyhow::Result<()> {
        let (name, direction) = (first.name().to_owned(), first.direction);
        if direction == Direction::In && first.has_only_plain_servers() {
            records::forget(client, &name).await?;
        }
        set_labels(client, &first).await?;
        let (mut progressed, mut lost, mut shown) = (Instant::now(), 0, String::new());
        let mut has_replaced = false;
        loop {
            let observed = Box::pin(Observed::read(client, Some(&name), direction)).await;
            let is_undone =
                |it: &Observed| !it.has_labels() || it.set.metadata.generation != first.set.metadata.generation;
            ensure!(!observed.as_ref().is_ok_and(is_undone), CHANGED_BY_OTHERS);
            let reason = match observed.map(|observed| (observed.next_step(), observed)) {
                Ok((Step::Done, observed)) => {
                    if observed.has_only_plain_servers() {
                        records::forget(client, &name).await?;
                    }
                    let runs = if lost == 0 {
                        "No lost run was found.".into()
                    } else {
                        format!("Lost: {}, as listed above.", count_of(lost, "run"))
                    };
                    return Ok(writeln!(io::stdout(), "Every pod of {name} is {}. {runs}", direction.goal())?);
                }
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

fn confirm() -> anyhow::Result<bool> {
    ensure!(io::stdin().is_terminal(), "standard input is no terminal, so pass --yes to go on");
    write!(io::stderr(), "Go on? [y/N] ")?;
    let answer = io::stdin().lines().next().transpose()?.unwrap_or_default();
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

/// The namespace keeps its label as long as another cluster in it is injected. This StatefulSet then gets one of its own.
async fn set_labels(client: &Client, observed: &Observed) -> anyhow::Result<()> {
    let (is_in, params) = (observed.direction == Direction::In, PatchParams::default());
    let labels = |key: &str, value: Option<&str>| Patch::Merge(json!({"metadata": {"labels": {key: value}}}));
    let opts_out_alone = !is_in && observed.has_other_injected_servers;
    if opts_out_alone || (is_in && observed.is_set_opted_out()) {
        let (sets, patch) = (
            Api::<StatefulSet>::default_namespaced(client.clone()),
            labels(label::INJECT, opts_out_alone.then_some("false")),
        );
        sets.patch_metadata(observed.name(), &params, &patch).await.context("cannot label the StatefulSet")?;
    }
    if !opts_out_alone && observed.is_opted_in != is_in {
        let (namespaces, patch) = (
            Api::<Namespace>::all(client.clone()),
            labels(label::INJECTION, is_in.then_some(label::INJECTION_ENABLED)),
        );
        namespaces
            .patch_metadata(client.default_namespace(), &params, &patch)
            .await
            .context("cannot label the namespace")?;
    }
    Ok(())
}
