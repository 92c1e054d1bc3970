//! `dkron-ha jobs apply` and `dkron-ha jobs diff`: check the jobs of some files against a cluster, and plan changes.
//!
//! Every applied job has an owner, such as a team, and a [`Record`](super::record::Record) says which. `--prune`
//! deletes only those jobs of the owner that are in none of the files.
//!
//! Both commands plan with [`JobFiles::check`]. `diff` and `apply --dry-run` only print the plan. `apply` holds the
//! cluster's lock, and has [`apply_steps`](super::apply_steps) carry the plan out.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::path::PathBuf;

use anyhow::ensure;
use clap::Args;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;

use super::apply_steps::Transaction;
use super::files::{self, ensure_no_mistakes, report_warnings};
use super::leader::{Session, change_jobs, note, read_jobs};
use super::record::parse_owner;
use super::{diff, parse_period, zones};
use crate::cli::exit::Exit;
use crate::cli::terminal::confirm::confirm;
use crate::cli::terminal::output::{stderr, stdout};
use crate::cli::terminal::text_wrap::printable;
use crate::common::text::{count_of, list_names};
use crate::dkron::Dkron;
use crate::job_definitions::files::check::{self, Mistake};
use crate::job_definitions::files::file::FileJob;
use crate::job_definitions::files::joined_pauses;
use crate::job_definitions::files::owners::{DEFAULT_OWNER, Owners};
use crate::job_definitions::files::wanted::{Checked, Input, find_owned};
use crate::job_definitions::files::warnings;
use crate::job_definitions::plan::{Action, Step};
use crate::job_definitions::source::JobSource;

#[derive(Debug, Args)]
pub struct JobFiles {
    /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
    set: Option<String>,
    /// A JSON or YAML file of jobs, a directory of such files, or - for stdin; can be repeated
    #[arg(short, long = "filename", value_name = "FILE", required = true)]
    filename: Vec<PathBuf>,
    /// Whose jobs these are, such as a team or a repository
    #[arg(long, value_name = "NAME", value_parser = parse_owner, default_value = DEFAULT_OWNER)]
    owner: String,
    /// Also delete the owner's jobs that are in none of the files
    #[arg(long)]
    prune: bool,
    /// Take the jobs of the files away from any other owner
    #[arg(long)]
    take_over: bool,
    /// Fail on a warning, before any job is changed
    #[arg(long)]
    strict: bool,
}

#[derive(Debug, Args)]
pub struct Apply {
    #[command(flatten)]
    files: JobFiles,
    /// Print what would change, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not ask before a prune that deletes most of the owner's jobs, or may delete another team's
    #[arg(short, long)]
    yes: bool,
    /// How long to wait for the runs of the jobs that are going to be deleted
    #[arg(long, value_name = "DURATION", value_parser = parse_period, default_value = "2m")]
    timeout: SignedDuration,
}

/// How one try to apply the files has ended.
enum Attempt {
    Applied,
    /// Nothing was changed, because the user has yet to agree that the `pruned` jobs are deleted.
    Unconfirmed {
        question: String,
        pruned: Vec<String>,
    },
}

impl Apply {
    /// Runs `jobs apply`. Asks first if the prune is large, which means that it deletes most of the owner's jobs, or
    /// may delete those of another team.
    pub async fn run(&self, client: &Client) -> anyhow::Result<()> {
        let (set, jobs) = (self.files.set.as_deref(), self.files.read()?);
        if self.dry_run {
            let show = async |session: Session<'_>| {
                self.files.check(&jobs, session, async |checked, _| self.show_dry_run(checked)).await
            };
            return read_jobs(client, set, show).await;
        }
        // The question is asked without the lock, so the plan is made again afterwards.
        let mut confirmed = BTreeSet::new();
        let command = format!("apply --owner {}", self.files.owner);
        loop {
            let apply = async |checked: &Checked<'_>, transaction: Transaction<'_>| {
                self.try_apply(checked, transaction, &confirmed).await
            };
            let check = async |session: Session<'_>| self.files.check(&jobs, session, apply).await;
            match change_jobs(client, set, &command, check).await? {
                Attempt::Applied => return Ok(()),
                Attempt::Unconfirmed { question, pruned } => {
                    writeln!(stderr(), "{question}")?;
                    ensure!(confirm()?, "nothing was changed");
                    confirmed.extend(pruned);
                }
            }
        }
    }

    /// Changes nothing if a large prune would delete a job that is not `confirmed`.
    async fn try_apply(
        &self,
        checked: &Checked<'_>,
        transaction: Transaction<'_>,
        confirmed: &BTreeSet<String>,
    ) -> anyhow::Result<Attempt> {
        let large = checked.input.find_large_prune(checked.wanted, checked.plan);
        if !self.yes && !large.iter().all(|job| confirmed.contains(*job)) {
            let question = describe_large_prune(checked, &large);
            return Ok(Attempt::Unconfirmed { question, pruned: large.into_iter().map(String::from).collect() });
        }
        Box::pin(transaction.carry_out(checked, self.timeout)).await?;
        print_plan(checked, "")?;
        Ok(Attempt::Applied)
    }

    fn show_dry_run(&self, checked: &Checked<'_>) -> anyhow::Result<()> {
        print_plan(checked, " (dry run)")?;
        if !self.yes {
            warn_of_large_prune(checked)?;
        }
        Ok(())
    }
}

impl JobFiles {
    /// Runs `jobs diff`.
    pub async fn diff(&self, client: &Client, shows_secrets: bool) -> anyhow::Result<Exit> {
        let jobs = self.read()?;
        let print = async |checked: &Checked<'_>, _: Transaction<'_>| {
            let exit = diff::print(checked, shows_secrets)?;
            warn_of_large_prune(checked)?;
            Ok(exit)
        };
        let show = async |session: Session<'_>| self.check(&jobs, session, print).await;
        read_jobs(client, self.set.as_deref(), show).await
    }

    fn read(&self) -> anyhow::Result<Vec<FileJob>> {
        files::read_wanted(&self.filename, self.prune)
    }

    /// Plans the changes, and passes them to `act` unless it finds a mistake.
    async fn check<T>(
        &self,
        files: &[FileJob],
        Session { writer, listed: existing, record }: Session<'_>,
        act: impl AsyncFnOnce(&Checked<'_>, Transaction<'_>) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let record = record?;
        let mut mistakes = self.find_foreign_jobs(files, &existing, &record.owners);

        // From here on, the jobs of the files count as this owner's.
        let owners = record.owners.clone().claim(&self.owner, files);
        let owned = find_owned(owners.get(&self.owner).cloned().unwrap_or_default(), &existing.jobs);
        let mut input = Input { files, existing: &existing, owned: &owned, prunes: self.prune, now: Timestamp::now() };
        let mut wanted = input.wanted()?;
        // A job that is created or enabled during a pause joins it. That changes its definition, and so what is wanted.
        let files_with_pauses = joined_pauses::add_to_files(&input, &wanted, &self.owner)?;
        if let Some(files) = &files_with_pauses {
            input.files = files;
            wanted = input.wanted()?;
        }
        let plan = input.plan(&wanted);

        // Check the plan against the time zones and the nodes that the cluster has.
        let zones = input.changed_files(&wanted).flat_map(check::zones_of).collect();
        let dkron = Dkron(writer.dkron);
        let (has_zone, nodes) = tokio::join!(zones::ask(writer.dkron, zones), dkron.nodes());
        mistakes.extend(input.check(&wanted, &plan, has_zone)?);
        ensure_no_mistakes(&mistakes)?;
        report_warnings(&warnings::find(files, nodes.ok().as_ref(), input.now), self.strict)?;
        let finished = wanted.finished.iter().map(String::as_str).chain(plan.finished.iter().copied());
        note(finished, "not created, because this ephemeral job has probably run; to run it, give it a new schedule")?;
        note(plan.not_children.iter().copied(), "listed as a dependent, but only parent_job makes a job a child")?;
        if self.owner != DEFAULT_OWNER {
            let names = input.names();
            let existing = input.existing.jobs.iter().map(|job| &*job.name);
            let adopted = existing.filter(|name| names.contains(name) && !input.owned.has(name));
            note(adopted, &format!("exists without an owner, and passes to {}, who can then prune it", self.owner))?;
        }

        let checked = Checked { owner: &self.owner, owners: &owners, input, wanted: &wanted, plan: &plan };
        act(&checked, Transaction { writer, record }).await
    }

    /// Returns a mistake for each job of the files that belongs to another owner, unless `--take-over` allows that.
    fn find_foreign_jobs(&self, files: &[FileJob], existing: &JobSource, owners: &Owners) -> Vec<Mistake> {
        if self.take_over {
            return Vec::new();
        }
        let existing: BTreeSet<_> = existing.jobs.iter().map(|job| &*job.name).collect();
        let describe = |job: &FileJob| {
            let other = owners.find_other(&self.owner, job.text("name"), existing.contains(job.text("name")))?;
            let fix = format!("check --owner, give it another name, or pass --take-over to move it to {}", self.owner);
            Some(Mistake::new(job, format!("it belongs to the owner {}; {fix}", list_names([other]))))
        };
        files.iter().filter_map(describe).collect()
    }
}

fn warn_of_large_prune(checked: &Checked<'_>) -> anyhow::Result<()> {
    let large = checked.input.find_large_prune(checked.wanted, checked.plan);
    if !large.is_empty() {
        writeln!(stderr(), "{} A real apply asks first, or needs --yes.", describe_large_prune(checked, &large))?;
    }
    Ok(())
}

fn describe_large_prune(checked: &Checked<'_>, jobs: &BTreeSet<&str>) -> String {
    format!(
        "--prune deletes {} of the {} of the owner {}, with their history: {}. If some are another team's, give each \
         team its own --owner.",
        jobs.len(),
        count_of(checked.input.owned.jobs.len(), "job"),
        checked.owner,
        list_names(jobs.iter().copied()),
    )
}

/// Prints a line such as `billing updated` for each changed job, the totals, and how a pause affects the saved jobs.
fn print_plan(checked: &Checked<'_>, suffix: &str) -> io::Result<()> {
    let Checked { input, plan, .. } = checked;
    let verbs = verbs_by_job(checked);
    for (name, verb) in &verbs {
        writeln!(stdout(), "{}{suffix}", printable(&format!("{name} {verb}")))?;
    }
    let unchanged = input.files.iter().filter(|job| !verbs.contains_key(job.text("name"))).count();
    writeln!(stdout(), "{} changed, {unchanged} unchanged{suffix}", verbs.len())?;

    let joined = plan.saves.iter().flatten().filter(|step| step.job.has_pause).map(|step| &*step.job.name);
    note(joined, "paused like the jobs around it, until `dkron-ha jobs resume`")?;
    let has_pause = input.existing.jobs.iter().any(|job| job.has_pause);
    let new = plan.steps().filter(|step| has_pause && step.action == Action::Create && !step.job.disabled);
    note(new.map(|step| &*step.job.name), "not part of the current pause; `dkron-ha jobs pause` adds a job to it")
}

/// Says what happens to each job that the apply changes, such as `created`.
fn verbs_by_job<'a>(checked: &'a Checked<'_>) -> BTreeMap<&'a str, String> {
    let Checked { input, wanted, plan, .. } = checked;
    // A mark keeps a job disabled, so removing it enables the job, unless something else does so too.
    let mut verbs: BTreeMap<_, _> = checked.unmarked().map(|name| (name, "enabled".to_owned())).collect();
    for job in input.existing.jobs.iter().filter(|job| job.disabled) {
        if let Some(verb) = verbs.get_mut(&*job.name) {
            *verb = "released, but still paused or disabled".into();
        }
    }
    for Step { job, action, .. } in plan.steps() {
        let verb = if let Some(other) = wanted.retired.get(&*job.name) {
            format!("disabled, because deleting it would make dkron erase the executions of {other}")
        } else {
            match action {
                Action::Create => "created".into(),
                Action::Delete => "deleted".into(),
                _ => "updated".into(),
            }
        };
        verbs.insert(&job.name, verb);
    }
    verbs
}
