//! Carries out the plan of `dkron-ha jobs apply`, so that the cluster ends up with the old jobs or with the new ones.
//!
//! 1. Record which jobs are going to be created.
//! 2. Disable the pruned jobs, and wait for their runs.
//! 3. Create the new jobs as disabled, and update the others.
//! 4. [Commit](crate::job_definitions::files::owners). A failure before this step is undone.
//! 5. Delete the pruned jobs.
//! 6. Enable the new jobs. This comes last, so a renamed job never runs under both names.
//!
//! The record is the ConfigMap that says which owner has which job. The pruned jobs are those that the apply removes. A
//! pruned job is retired, which means disabled but kept, if deleting it would make dkron erase another job's
//! executions.

use std::collections::BTreeSet;
use std::io::{self, Write as _};

use anyhow::{Context as _, anyhow, bail, ensure};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::backup_wait::wait_for_backup;
use super::event;
use super::leader::{Leader, list_settled, note, report_rejected, report_waiting, save_until_settled};
use super::pruned_runs::{self, Stopped};
use super::record::Record;
use crate::cli::exit::describe_error;
use crate::cli::terminal::output::stderr;
use crate::common::text::list_names;
use crate::job_backup::restore;
use crate::job_definitions::apply::Writer;
use crate::job_definitions::definition::JobSummary;
use crate::job_definitions::files::file::FileJob;
use crate::job_definitions::files::owners::{Owned, Owners};
use crate::job_definitions::files::wanted::{Checked, Input, RETIRED_NOTE, Wanted, find_owned};
use crate::job_definitions::plan::{self, Action, Plan};
use crate::job_definitions::source::JobSource;

const UNFINISHED: &str = "the apply is unfinished, and may have left jobs disabled; repeat it";

/// One apply, which changes the jobs through `writer`, and notes in `record` how far it has come.
pub struct Transaction<'a> {
    pub writer: &'a Writer<'a, Leader<'a>>,
    pub record: Record,
}

impl Transaction<'_> {
    /// Takes the six steps. `timeout` limits the wait for the runs of the pruned jobs.
    pub async fn carry_out(mut self, checked: &Checked<'_>, timeout: SignedDuration) -> anyhow::Result<()> {
        let Checked { owner, owners, input, wanted, plan } = *checked;

        // Step 1: record the new jobs, so that the next apply can undo them if this one dies.
        let owners_before = self.record.owners.clone();
        let begun = input.owned.clone().begin(plan.jobs_to(Action::Create));
        let has_steps = plan.steps().next().is_some();
        if has_steps {
            self.record.write(owners.clone().with(owner, begun.clone())).await.context("nothing was changed")?;
        }

        // Steps 2 and 3: make the changes that can still be undone.
        let mut stopped = Stopped::new();
        let prepare = async {
            pruned_runs::stop(self.writer, checked, timeout.unsigned_abs(), &mut stopped).await?;
            self.save(&input, wanted, plan).await
        };
        let settled = match prepare.await {
            Ok(settled) => settled,
            Err(error) => {
                let cause = describe_error(&error);
                if let Err(failure) = Box::pin(self.undo(checked, begun, owners_before)).await {
                    event::publish_failure(self.writer.dkron, checked).await;
                    bail!("{cause}; undoing the changes has failed too: {}; {UNFINISHED}", describe_error(&failure));
                }
                pruned_runs::report_skipped(self.writer.dkron, input.existing, &stopped).await?;
                bail!("{cause}; the changes were undone, so the cluster runs its old jobs");
            }
        };

        // Step 4: commit. Meanwhile, list the jobs again if the last list is from before the saves.
        let committed = input.commit(wanted, plan);
        let relist = async {
            let is_current = settled.is_some() || !has_steps;
            if is_current { Ok(settled) } else { restore::list(self.writer.dkron).await.map(Some) }
        };
        let (written, listed) = tokio::join!(self.record.write(owners.clone().with(owner, committed.clone())), relist);
        written.context(UNFINISHED)?;

        // Steps 5 and 6: delete and enable. If this fails, the next apply finishes the work.
        let complete = async {
            let listed = listed?;
            let listed = listed.as_ref().unwrap_or(input.existing);
            let relisted = self.delete(wanted, listed).await?;
            let listed = relisted.as_ref().unwrap_or(listed);
            let enabled = restore::enable(self.writer, listed, input.enables(wanted)).await?;
            report_waiting(&enabled)
        };
        let (completed, ()) = tokio::join!(complete, event::publish_changes(self.writer.dkron, checked));
        completed.context(UNFINISHED)?;
        pruned_runs::report_delay(self.writer.dkron, checked, &stopped).await?;
        self.forget_deleted(checked, committed).await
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
        let save_again = async |listed: &JobSource| {
            let input = Input { existing: listed, ..*input };
            let mut undone = input.plan(wanted).saves;
            for sequence in &mut undone {
                sequence.retain(|step| step.action == Action::Update && updated.contains(&*step.job.name));
            }
            Ok(self.writer.apply(&undone, &wanted.source).await?.planned > 0)
        };
        Ok(Some(save_until_settled(self.writer.dkron, save_again).await?))
    }

    /// Deletes the pruned jobs. Returns the new list if there were any.
    async fn delete(&self, wanted: &Wanted, listed: &JobSource) -> anyhow::Result<Option<JobSource>> {
        let is_deleted =
            |job: &JobSummary| wanted.pruned.contains(&*job.name) && !wanted.retired.contains_key(&*job.name);
        if !listed.jobs.iter().any(is_deleted) {
            return Ok(None);
        }
        report_rejected(&restore::delete(self.writer, listed, is_deleted).await?)?;
        let relisted = restore::list(self.writer.dkron).await?;
        let left = list_names(relisted.jobs.iter().filter(|job| is_deleted(job)).map(|job| &*job.name));
        ensure!(left.is_empty(), "another client has changed {left} meanwhile");
        Ok(Some(relisted))
    }

    /// Brings back the old jobs, and the record from `before` the apply had `begun`.
    async fn undo(&mut self, checked: &Checked<'_>, begun: Owned, before: Owners) -> anyhow::Result<()> {
        let listed = list_settled(self.writer.dkron).await?;
        let owned = find_owned(begun, &listed.jobs);
        self.revert_updates(checked, &owned, &listed).await?;

        // Without files, the plan deletes the new jobs and enables the pruned ones.
        let listed = restore::list(self.writer.dkron).await?;
        let input = Input { files: &[], existing: &listed, owned: &owned, prunes: false, now: checked.input.now };
        let wanted = input.wanted()?;
        let relisted = self.delete(&wanted, &listed).await?;
        let (listed, enables) = (relisted.as_ref().unwrap_or(&listed), input.enables(&wanted));
        // dkron knows the runs of these jobs, so none has to wait for an earlier one.
        let marked: Vec<_> =
            listed.jobs.iter().filter(|job| job.mark.is_some_and(|it| enables(it, &job.name))).collect();
        let applied = self.writer.apply_all(&plan::change_marks(&listed.jobs, &marked, |_| None), listed).await?;
        ensure!(applied.count == applied.planned, "some jobs could not be enabled");

        // A new job stays in the record while the cluster or its backup has it, so that a later apply removes it.
        let existing = plan::by_name(&listed.jobs);
        let created = checked.plan.jobs_to(Action::Create);
        let (mut kept, deleted): (BTreeSet<_>, BTreeSet<_>) = created.partition(|name| existing.contains_key(name));
        let retired = kept.iter().copied().filter(|name| wanted.retired.contains_key(*name));
        note(retired, RETIRED_NOTE)?;
        if !self.has_left_backup(&deleted).await? {
            kept.extend(deleted);
        }
        let owned = before.get(checked.owner).cloned().unwrap_or_default().begin(kept.into_iter());
        self.record.write(before.with(checked.owner, owned)).await
    }

    /// Saves the old definition of each job that the apply has updated.
    async fn revert_updates(&self, checked: &Checked<'_>, owned: &Owned, listed: &JobSource) -> anyhow::Result<()> {
        let (current, now) = (plan::by_name(&listed.jobs), Timestamp::now());
        let updated: BTreeSet<_> = checked.plan.jobs_to(Action::Update).filter(|it| !owned.is_unsettled(it)).collect();
        let is_changed = |old: &&JobSummary| {
            updated.contains(&*old.name) && current.get(&*old.name).is_some_and(|job| job.digest != old.digest)
        };
        let would_repeat_run = |old: &&JobSummary| old.repeats_from.is_some_and(|due| due <= now);
        let changed = checked.input.existing.jobs.iter().filter(is_changed);
        let (repeating, reverted): (Vec<_>, Vec<_>) = changed.partition(would_repeat_run);
        let repeating = repeating.into_iter().map(|job| &*job.name);
        note(repeating, "keeps its new definition, because saving the old @after job could repeat its run")?;
        // Apply the old definitions as if they came from a file.
        let old = checked.input.existing.fields(reverted.into_iter())?;
        let files: Vec<_> = old.into_values().map(|fields| FileJob { file: String::new(), line: 0, fields }).collect();
        let input = Input { files: &files, existing: listed, owned, prunes: false, now };
        let wanted = input.wanted()?;
        self.save(&input, &wanted, &input.plan(&wanted)).await.map(drop)
    }

    /// Waits until the backup lacks the deleted jobs, and then removes them from the record. It also removes them if
    /// that wait fails, because the next apply would otherwise delete any new job of the same name.
    async fn forget_deleted(&mut self, checked: &Checked<'_>, committed: Owned) -> anyhow::Result<()> {
        let existing = plan::by_name(&checked.input.existing.jobs);
        let is_left = |name: &&str| existing.contains_key(name) && !checked.wanted.pruned.contains(*name);
        let (left, deleted) = committed.deleting.iter().map(String::as_str).partition(is_left);
        self.has_left_backup(&deleted).await?;
        let finished = checked.owners.clone().with(checked.owner, committed.clone().finish(&left));
        self.record
            .write(finished)
            .await
            .map_err(|error| anyhow!("all jobs are applied, but {}", describe_error(&error)))
    }

    /// Waits until the backup lacks the `deleted` jobs, because servers without volumes could restore them from it.
    /// Prints a warning and returns false if the wait fails.
    async fn has_left_backup(&self, deleted: &BTreeSet<&str>) -> io::Result<bool> {
        let lacks_them = |backup: &JobSource| Ok(backup.jobs.iter().all(|job| !deleted.contains(&*job.name)));
        if !deleted.is_empty()
            && let Err(error) = wait_for_backup(self.writer.dkron, lacks_them).await
        {
            writeln!(stderr(), "Warning: a restore could bring the deleted jobs back: {}", describe_error(&error))?;
            return Ok(false);
        }
        Ok(true)
    }
}
