//! `dkron-ha jobs apply` and `dkron-ha jobs diff`: make a cluster's jobs equal to those of some files, or compare them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use similar::TextDiff;

use super::files::{self, ensure_no_mistakes};
use super::leader::{Leader, MAX_SAVES, change_jobs, list_settled, note, report_rejected, report_waiting};
use crate::cli::exit::Exit;
use crate::cli::terminal::text_wrap::printable;
use crate::common::k8s::manifest;
use crate::common::names::object::APPLIED_JOBS_CONFIG_MAP;
use crate::job_backup::apply::Writer;
use crate::job_backup::file::{self, Fields, FileJob};
use crate::job_backup::list::{BACKUP_DEPENDENTS_FIELD, DEPENDENTS_FIELD};
use crate::job_backup::managed::{Input, Managed, Wanted};
use crate::job_backup::pause::Mark;
use crate::job_backup::plan::{Action, Plan, Step};
use crate::job_backup::restore;
use crate::job_backup::source::JobSource;

#[derive(Debug, Args)]
pub struct JobFiles {
    /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
    set: Option<String>,
    /// A JSON or YAML file of jobs, a directory of such files, or - for stdin; can be repeated
    #[arg(short, long = "filename", value_name = "FILE", required = true)]
    filename: Vec<PathBuf>,
    /// Also delete the jobs that an earlier apply has managed, and that are in none of the files
    #[arg(long)]
    prune: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Diff,
    DryRun,
    Apply,
}

impl JobFiles {
    pub async fn run(&self, client: &Client, mode: Mode) -> anyhow::Result<Exit> {
        let mut files = files::read(&self.filename)?;
        ensure!(!files.is_empty(), "the input has no job");
        if self.prune {
            files::ensure_no_skipped_directory(&self.filename)?;
        }
        for job in &mut files {
            job.fields = file::without_marks(std::mem::take(&mut job.fields));
        }
        let records = Api::<ConfigMap>::default_namespaced(client.clone());
        let stored = tokio::spawn({
            let records = records.clone();
            async move { records.get_opt(APPLIED_JOBS_CONFIG_MAP).await }
        });
        change_jobs(client, self.set.as_deref(), async |writer, existing| {
            let context = || format!("cannot read the ConfigMap {APPLIED_JOBS_CONFIG_MAP}");
            let mut stored = stored.await?.with_context(context)?.and_then(|stored| stored.data).unwrap_or_default();
            let managed = stored.remove(&key(writer)).map(|json| serde_json::from_str(&json)).transpose();
            let managed: Managed = managed.with_context(context)?.unwrap_or_default();
            let input = Input {
                files: &files,
                existing: &existing,
                managed: &managed,
                prunes: self.prune,
                now: Timestamp::now(),
            };
            let wanted = input.wanted()?;
            let plan = input.plan(&wanted);
            ensure_no_mistakes(&input.check(&wanted, &plan)?)?;
            let finished = wanted.finished.iter().map(String::as_str).chain(plan.finished.iter().copied());
            note(
                finished,
                "not created, because this ephemeral job has probably run; to run it, give it a new schedule",
            )?;
            note(plan.not_children.iter().copied(), "listed as a dependent, but only parent_job makes a job a child")?;
            match mode {
                Mode::Diff => return print_diff(&input, &wanted, &plan),
                Mode::DryRun => {}
                Mode::Apply => {
                    let result = Box::pin(carry_out(writer, &records, &input, &wanted, &plan)).await;
                    result.context("not all changes were made; it is safe to repeat the command")?;
                }
            }
            print_plan(&input, &wanted, &plan, if mode == Mode::DryRun { " (dry run)" } else { "" })?;
            Ok(Exit::Success)
        })
        .await
    }
}

fn key(writer: &Writer<'_, Leader<'_>>) -> String {
    format!("{}.json", writer.dkron.cluster)
}

fn steps<'a>(plan: &'a Plan<'a>) -> impl Iterator<Item = &'a Step<'a>> + Clone {
    plan.saves.iter().chain(&plan.deletions).flatten()
}

/// The jobs that an interrupted `apply` has created, but not enabled.
fn left_disabled<'a>(input: &Input<'a>) -> BTreeSet<&'a str> {
    let names: BTreeSet<_> = input.files.iter().map(|job| job.text("name")).collect();
    let marked = input.existing.jobs.iter().filter(|job| job.mark == Some(Mark::Manual));
    marked.map(|job| &*job.name).filter(|name| names.contains(name)).collect()
}

/// New jobs are enabled last. So a renamed job never runs under both names, and a one-off job is in the list of managed
/// jobs before it can delete itself.
async fn carry_out(
    writer: &Writer<'_, Leader<'_>>,
    records: &Api<ConfigMap>,
    input: &Input<'_>,
    wanted: &Wanted,
    plan: &Plan<'_>,
) -> anyhow::Result<()> {
    let mut applied = writer.apply(&plan.saves, &wanted.source).await?;
    if applied.rejected.is_empty() {
        applied.extend(writer.apply(&plan.deletions, input.existing).await?);
    }
    let updated: BTreeSet<_> =
        steps(plan).filter(|step| step.action == Action::Update).map(|it| &*it.job.name).collect();
    let mut relisted = None;
    if !updated.is_empty() && applied.rejected.is_empty() {
        relisted = Some(repeat_undone(writer, input, wanted, &updated).await?);
    } else if applied.planned > 0 {
        relisted = Some(restore::list(writer.dkron).await?);
    }
    let listed = relisted.as_ref().unwrap_or(input.existing);
    let mut managed = input.managed.after(input.files, &listed.jobs);
    if input.prunes {
        managed.prune(input.files);
    }
    if managed != *input.managed {
        let mut record =
            ConfigMap { data: Some([(key(writer), serde_json::to_string(&managed)?)].into()), ..ConfigMap::default() };
        record.metadata.name = Some(APPLIED_JOBS_CONFIG_MAP.into());
        let params = PatchParams::apply(&format!("dkron-ha-apply-{}", writer.dkron.cluster)).force();
        let result = records.patch_metadata(APPLIED_JOBS_CONFIG_MAP, &params, &Patch::Apply(record)).await;
        result.with_context(|| format!("cannot write the ConfigMap {APPLIED_JOBS_CONFIG_MAP}"))?;
    }
    let names: BTreeSet<_> = input.files.iter().map(|job| job.text("name")).collect();
    report_waiting(&restore::enable(writer, listed, |mark, name| mark == Mark::Manual && names.contains(name)).await?)?;
    report_rejected(&applied)?;
    ensure!(applied.count == applied.planned, "another client has changed some of the jobs meanwhile");
    Ok(())
}

/// Saves the `updated` jobs again that dkron has changed back, and returns the final list.
async fn repeat_undone(
    writer: &Writer<'_, Leader<'_>>,
    input: &Input<'_>,
    wanted: &Wanted,
    updated: &BTreeSet<&str>,
) -> anyhow::Result<JobSource> {
    for _ in 1..MAX_SAVES {
        let listed = list_settled(writer.dkron).await?;
        let input = Input { existing: &listed, ..*input };
        let mut undone = input.plan(wanted).saves;
        for sequence in &mut undone {
            sequence.retain(|step| step.action == Action::Update && updated.contains(&*step.job.name));
        }
        if writer.apply(&undone, &wanted.source).await?.planned == 0 {
            return Ok(listed);
        }
    }
    bail!("some jobs keep changing back; check whether another client saves them")
}

fn print_plan(input: &Input<'_>, wanted: &Wanted, plan: &Plan<'_>, suffix: &str) -> io::Result<()> {
    let mut verbs: BTreeMap<_, _> = left_disabled(input).into_iter().map(|name| (name, "enabled".to_owned())).collect();
    for Step { job, action, .. } in steps(plan) {
        let verb = match (action, wanted.retired.get(&*job.name)) {
            (_, Some(other)) => {
                format!("disabled, because deleting it would make dkron erase the executions of {other}")
            }
            (Action::Create, _) => "created".into(),
            (Action::Delete, _) => "deleted".into(),
            _ => "updated".into(),
        };
        verbs.insert(&job.name, verb);
    }
    for (name, verb) in &verbs {
        writeln!(io::stdout(), "{}{suffix}", printable(&format!("{name} {verb}")))?;
    }
    let is_unchanged = |job: &&FileJob| !verbs.contains_key(job.text("name"));
    writeln!(
        io::stdout(),
        "{} changed, {} unchanged{suffix}",
        verbs.len(),
        input.files.iter().filter(is_unchanged).count()
    )?;
    let paused: BTreeSet<_> = input.existing.jobs.iter().filter(|job| job.has_pause).map(|job| &job.name).collect();
    let is_enabled = |step: &&Step<'_>| step.action != Action::Delete && !step.job.disabled;
    let running = steps(plan).filter(is_enabled).filter(|step| !paused.is_empty() && !paused.contains(&step.job.name));
    note(running.map(|step| &*step.job.name), "not part of the current pause; `dkron-ha jobs pause` adds a job to it")
}

fn print_diff(input: &Input<'_>, wanted: &Wanted, plan: &Plan<'_>) -> anyhow::Result<Exit> {
    let left_disabled = left_disabled(input);
    let names: BTreeSet<_> = steps(plan).map(|step| &*step.job.name).chain(left_disabled.iter().copied()).collect();
    let mut live = input.existing.fields(input.existing.jobs.iter().filter(|job| names.contains(&*job.name)))?;
    let mut new = wanted.source.fields(wanted.source.jobs.iter().filter(|job| names.contains(&*job.name)))?;
    let format = |job: Option<Fields>| {
        let Some(mut job) = job else { return anyhow::Ok(String::new()) };
        job.retain(|key, _| key != DEPENDENTS_FIELD && key != BACKUP_DEPENDENTS_FIELD);
        Ok(manifest::to_yaml(&serde_json::to_string(&file::readable(job))?)?)
    };
    for &name in &names {
        if let Some(job) = live.get_mut(name).filter(|_| left_disabled.contains(name)) {
            job.insert("disabled".into(), true.into());
        }
        let (before, after) = (format(live.remove(name))?, format(new.remove(name))?);
        let (old_label, new_label) = (format!("live/{name}"), format!("files/{name}"));
        let diff = TextDiff::from_lines(&before, &after).unified_diff().header(&old_label, &new_label).to_string();
        diff.lines().try_for_each(|line| writeln!(io::stdout(), "{}", printable(line)))?;
    }
    Ok(if names.is_empty() { Exit::Success } else { Exit::Failure })
}
