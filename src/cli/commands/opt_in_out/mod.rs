//! `dkron-ha opt-in` and `opt-out`: replace the pods of a running cluster with injected ones, or with plain ones.
//!
//! A pod is injected when it is created, so a command changes a label, and deletes one pod after the other. It changes the
//! spec of a StatefulSet only to undo what the webhook has put there. The pods, one Secret and one annotation show how far an
//! interrupted command has come. `uninject SET` uses the same procedure.
//!
//! | module | contents | I/O |
//! | --- | --- | --- |
//! | `steps` | what to do next | no |
//! | `quiet_moment` | when to replace a pod, and which runs that has cost | no |
//! | `owners` | how the owner of an agent would have it replaced | no |
//! | `observe` | reads the pods, and asks dkron about them | yes |
//! | `preflight` | what speaks against beginning | yes |
//! | `next_pods`, `needed_objects` | the dry runs of all that will have to be created | yes |
//! | `changes` | the changes to labels and StatefulSets | yes |
//! | `set_change` | changes one StatefulSet, and holds its rollout | yes |
//! | `procedure` | makes the changes, and takes one step after the other | yes |
//! | `replace` | saves the jobs at a quiet moment, and removes one pod | yes |
//! | `replaced` | compares the jobs afterwards, and names the lost runs | yes |
//! | `removal` | evicts or deletes a pod, or restarts its owner | yes |
//! | `records` | the Secret with the saved jobs, and the records of an earlier opt-in | yes |

pub(super) mod changes;
mod needed_objects;
mod next_pods;
pub(super) mod observe;
mod owners;
pub(super) mod preflight;
pub(super) mod procedure;
mod quiet_moment;
mod records;
mod removal;
mod replace;
mod replaced;
pub(super) mod set_change;
pub(super) mod steps;

use std::io::Write as _;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;

use crate::cli::cluster::kubeconfig::ClusterFlags;
use crate::cli::exit::Exit;
use crate::cli::terminal::confirm::confirm;
use crate::cli::terminal::output::{stderr, stdout};
use crate::cli::terminal::text_wrap::wrap;
use crate::common::diagnostics::CANNOT_OPT;
use crate::common::job_error::JobError;
use changes::Changes;
use observe::Observed;
use procedure::Procedure;
pub use steps::Goal;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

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
    #[command(flatten)]
    procedure: Procedure,
    /// Go on although the plan has an objection, for example because a setting is in a configuration file
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl OptInOut {
    pub fn run(self, goal: Goal) -> anyhow::Result<Exit> {
        self.cluster.with_client(async |client| {
            let observed = Box::pin(Observed::read(&client, self.set.as_deref(), goal)).await?;
            let changes = Box::pin(Changes::plan(&client, &observed)).await?;
            let steps = Box::pin(preflight::describe(&client, &observed)).await?;
            let plan = format!("Cluster: {}/{}\n{changes}{steps}", client.default_namespace(), observed.name());
            stdout().write_all(plan.lines().map(|line| wrap(line, "")).collect::<String>().as_bytes())?;
            let (objections, pods, objects) = tokio::join!(
                Box::pin(preflight::find_objections(&client, &observed)),
                Box::pin(next_pods::prove(&client, &observed)),
                Box::pin(needed_objects::find_objections(&client, &observed)),
            );
            let pods = pods?;
            let objections = [objections?, pods.objections, objects].concat();
            for (kind, texts) in
                [("Warning", &[&changes.warnings[..], &pods.warnings].concat()), ("Objection", &objections)]
            {
                texts.iter().try_for_each(|text| write!(stderr(), "{}", wrap(&format!("{kind}: {text}"), "")))?;
            }
            let refusal = JobError::new(CANNOT_OPT, "nothing was changed; remove the objections, or pass --force");
            ensure!(objections.is_empty() || self.force, refusal);
            // A refusal of the last change must not leave the first ones behind.
            Box::pin(changes.apply(&client, observed.name(), true)).await?;
            if !self.dry_run {
                ensure!(self.yes || confirm()?, "nothing was changed");
                self.procedure.carry_out(&client, &observed, &changes).await?;
            }
            Ok(Exit::Success)
        })
    }
}
