//! Carries out the plan of `dkron-ha jobs apply`, so that the cluster ends up with the old jobs or with the new ones.
//!
//! 1. Record which jobs are going to be created.
//! 2. Disable the pruned jobs, and wait for their runs.
//! 3. Create the new jobs as disabled, and update the others.
//! 4. [Commit](crate::job_backup::owners). A failure before this step is undone.
//! 5. Delete the pruned jobs.
//! 6. Enable the new jobs. This comes last, so a renamed job never runs under both names.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use k8s_openapi::jiff::SignedDuration;
use tokio::time::sleep;

use super::apply::Checked;
use super::backup::wait_for_backup;
use super::event;
use super::leader::{Leader, MAX_SAVES, RUN_DELAY, list_settled, report_rejected, report_waiting};
use super::record::Record;
use crate::cli::exit::describe_error;
use crate::common::text::list_names;
use crate::job_backup::apply::Writer;
use crate::job_backup::definition::JobSummary;
use crate::job_backup::file::FileJob;
use crate::job_backup::managed::{Input, Wanted, find_owned};
use crate::job_backup::owners::Owned;
use crate::job_backup::pause::Mark;
use crate::job_backup::plan::{self, Action, Plan};
use crate::job_backup::restore;
use crate::job_backup::source::JobSource;

const UNFINISHED: &str = "the apply is unfinished, and may have left jobs disabled; repeat it";

pub struct Transaction<'a> {
    pub writer: &'a Writer<'a, Leader<'a>>,
    pub record: Record,
}

impl Transaction<'_> {
    /// `timeout` limits the wait for the runs of the pruned jobs.
    pub async fn carry_out(mut self, checked: &Checked<'_>, timeout: SignedDuration) -> anyhow::Result<()> {
        let Checked { owner, owners, input, wanted, plan } = *checked;
        let (before, begun) = (self.record.owners.clone(), input.owned.clone().begin(plan.jobs_to(Action::Create)));
        if plan.steps().next().is_some() {
            self.record.write(owners.clone().with(owner, begun.clone())).await.context("nothing was changed")?;
        }
        let prepare = async {
            self.stop_pruned(checked, timeout.unsigned_abs()).await?;
            self.save(&input, wanted, plan).await
        };
        let settled = match prepare.await {
            Ok(settled) => settled,
            Err(error) => {
                let cause = describe_error(&error);
                if let Err(failure) = Box::pin(self.undo(checked, begun)).await {
                    event::publish_failure(self.writer.dkron, checked).await;
                    bail!("{cause}; undoing the changes has failed too: {}; {UNFINISHED}", describe_error(&failure));
                }
                // The new names stay in the record, because the backup may have such a job, or it may have been retired.
                let kept = before.get(owner).cloned().unwrap_or_default().begin(plan.jobs_to(Action::Create));
                self.record.write(before.with(owner, kept)).await.context(cause.clone())?;
                bail!("{cause}; all changes were undone, so the cluster has its old jobs");
            }
        };
        let committed = input.commit(wanted, plan);
        let relist = async {
            let is_current = settled.is_some() || plan.steps().next().is_none();
            if is_current { Ok(settled) } else { restore::list(self.writer.dkron).await.map(Some) }
        };
        let (written, listed) = tokio::join!(self.record.write(owners.clone().with(owner, committed.clone())), relist);
        written.context(UNFINISHED)?;
        let complete = async {
            let listed = listed?;
            self.complete(&input, wanted, listed.as_ref().unwrap_or(input.existing)).await
        };
        let (completed, ()) = tokio::join!(complete, event::publish_changes(self.writer.dkron, checked));
        completed.context(UNFINISHED)?;
        self.forget_deleted(checked, committed).await
    }

    /// Only the topmost jobs are disabled, so that a run in progress still starts its children.
    async fn stop_pruned(
        &self,
        Checked { input, wanted, plan, .. }: &Checked<'_>,
        timeout: Duration,
    ) -> anyhow::Result<()> {
        let removed: BTreeSet<_> =
            plan.steps().map(|step| &*step.job.name).filter(|it| wanted.pruned.contains(*it)).collect();
        let (began, mut was_idle, mut has_told, mut saves) = (Instant::now(), false, false, 0);
        let mut relisted = None;
        while !removed.is_empty() {
            let listed = relisted.as_ref().unwrap_or(input.existing);
            let pruned: Vec<_> = listed.jobs.iter().filter(|job| removed.contains(&*job.name)).collect();
            // Enabling an `@after` job again would repeat its run.
            let can_start = |job: &&JobSummary| {
                (!job.disabled && matches!(job.mark, None | Some(Mark::Overridden)) && !removed.contains(&*job.parent))
                    && job.repeats_from.is_none_or(|due| due > input.now)
            };
            let enabled: Vec<_> = pruned.iter().copied().filter(can_start).collect();
            if enabled.is_empty() {
                let running = self.writer.dkron.find_running(&plan::with_descendants(&listed.jobs, &pruned)).await?;
                match &running {
                    None if was_idle => break,
                    Some(running) if began.elapsed() > timeout => {
                        bail!("{running}; wait for the end, or raise --timeout")
                    }
                    Some(running) if !std::mem::replace(&mut has_told, true) => {
                        writeln!(io::stderr(), "Waiting before the prune, because {running}")?;
                    }
                    _ => {}
                }
                was_idle = running.is_none();
                sleep(RUN_DELAY).await;
            } else {
                (was_idle, saves) = (false, saves + 1);
                ensure!(
                    saves <= MAX_SAVES,
                    "cannot keep {} disabled",
                    list_names(enabled.iter().map(|job| &*job.name))
                );
                let phases = plan::change_marks(&listed.jobs, &enabled, |_| Some(Mark::Applying));
                report_rejected(&self.writer.apply_all(&phases, listed).await?)?;
            }
            relisted = Some(list_settled(self.writer.dkron).await?);
        }
        Ok(())
    }

    /// Saves the jobs, and again those that dkron has changed back. Returns the final list if it had to read one.
    async fn save(&self, input: &Input<'_>, wanted: &Wanted, plan: &Plan<'_>) -> anyhow::Result<Option<JobSource>> {
        let applied = self.writer.apply(&plan.saves, &wanted.source).await?;
        report_rejected(&applied)?;
        ensure!(applied.count == applied.planned, "another client has changed some of the jobs meanwhile");
        let updated: BTreeSet<_> = plan.jobs_to(Action::Update).collect();
        if updated.is_empty() {
            return Ok(None);
        }
        for _ in 1..MAX_SAVES {
            let listed = list_settled(self.writer.dkron).await?;
            let input = Input { existing: &listed, ..*input };
            let mut undone = input.plan(wanted).saves;
            for sequence in &mut undone {
                sequence.retain(|step| step.action == Action::Update && updated.contains(&*step.job.name));
            }
            if self.writer.apply(&undone, &wanted.source).await?.planned == 0 {
                return Ok(Some(listed));
            }
        }
        bail!("some jobs keep changing back; check whether another client saves them")
    }

    /// Deletes the pruned jobs, and then enables the others.
    async fn complete(&self, input: &Input<'_>, wanted: &Wanted, listed: &JobSource) -> anyhow::Result<()> {
        let is_deleted =
            |job: &JobSummary| wanted.pruned.contains(&*job.name) && !wanted.retired.contains_key(&*job.name);
        let mut relisted = None;
        if listed.jobs.iter().any(is_deleted) {
            report_rejected(&restore::delete(self.writer, listed, is_deleted).await?)?;
            let left =
                relisted.insert(restore::list(self.writer.dkron).await?).jobs.iter().filter(|job| is_deleted(job));
            let left = list_names(left.map(|job| &*job.name));
            ensure!(left.is_empty(), "another client has changed {left} meanwhile");
        }
        report_waiting(&restore::enable(self.writer, relisted.as_ref().unwrap_or(listed), input.enables(wanted)).await?)
    }

    /// Applies the old definitions of the updated jobs. That also deletes the new jobs, and enables the pruned ones.
    async fn undo(&self, Checked { input, plan, .. }: &Checked<'_>, begun: Owned) -> anyhow::Result<()> {
        let listed = list_settled(self.writer.dkron).await?;
        let (owned, existing) = (find_owned(begun, &listed.jobs), plan::by_name(&listed.jobs));
        let updated: BTreeSet<_> = plan
            .jobs_to(Action::Update)
            .filter(|name| existing.contains_key(name) && !owned.is_unsettled(name))
            .collect();
        let old = input.existing.fields(input.existing.jobs.iter().filter(|job| updated.contains(&*job.name)))?;
        let files: Vec<_> = old.into_values().map(|fields| FileJob { file: String::new(), fields }).collect();
        let input = Input { files: &files, existing: &listed, owned: &owned, prunes: false, now: input.now };
        let wanted = input.wanted()?;
        self.save(&input, &wanted, &input.plan(&wanted)).await?;
        // Without files, no held job is enabled, and a new job that has lost its moved child is deleted.
        let listed = restore::list(self.writer.dkron).await?;
        let input = Input { files: &[], existing: &listed, ..input };
        self.complete(&input, &input.wanted()?, &listed).await
    }

    /// Servers without volumes may yet restore the deleted jobs, so those stay in the record until the backup lacks them.
    async fn forget_deleted(&mut self, checked: &Checked<'_>, committed: Owned) -> anyhow::Result<()> {
        let existing = plan::by_name(&checked.input.existing.jobs);
        let is_left = |name: &&str| existing.contains_key(name) && !checked.wanted.pruned.contains(*name);
        let (left, deleted): (BTreeSet<_>, BTreeSet<_>) =
            committed.deleting.iter().map(String::as_str).partition(is_left);
        if !deleted.is_empty()
            && let Err(error) = wait_for_backup(self.writer.dkron, |backup| {
                Ok(backup.jobs.iter().all(|job| !deleted.contains(&*job.name)))
            })
            .await
        {
            writeln!(io::stderr(), "Warning: a restore could bring the deleted jobs back: {}", describe_error(&error))?;
        }
        let finished = checked.owners.clone().with(checked.owner, committed.clone().finish(&left));
        self.record
            .write(finished)
            .await
            .map_err(|error| anyhow!("all jobs are applied, but {}", describe_error(&error)))
    }
}
