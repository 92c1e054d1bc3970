//! `dkron-ha jobs run --missed`: has the leader's sidecar start the jobs that have lost a run, and says what it did.
//!
//! The command sends a [request](super::request), and the sidecar gives one [`Answer`] for each job. With `--dry-run`
//! it asks only for a plan. With `--wait` it asks for a plan too, and then starts those jobs [in turn](InTurn).

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::io::Write as _;

use anyhow::ensure;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;

use super::request::{CheckedRuns, Posted, find_checked_leader};
use super::run_in_turn::InTurn;
use crate::cli::exit::Exit;
use crate::cli::terminal::output::stdout;
use crate::cli::terminal::text_wrap::{printable, wrap};
use crate::common::diagnostics::JOB_NOT_AVAILABLE;
use crate::common::job_error::JobError;
use crate::common::text::{count_of, list_names};
use crate::job_runs::requests::{Action, Answer, Caution, JobAnswer, since_flag};

pub struct RunMissed<'a> {
    pub set: Option<&'a str>,
    /// Empty for all jobs.
    pub jobs: &'a [String],
    pub since: SignedDuration,
    pub is_dry_run: bool,
    pub waits: bool,
}

impl RunMissed<'_> {
    pub async fn run(&self, client: &Client) -> anyhow::Result<Exit> {
        let CheckedRuns { leader, until } = find_checked_leader(client, self.set).await?;
        let since = until.checked_sub(self.since).unwrap_or(Timestamp::UNIX_EPOCH);
        let wants_plan = self.is_dry_run || self.waits;
        let action = match (self.jobs, wants_plan) {
            ([], true) => Action::Plan { since },
            ([], false) => Action::RunMissed { since },
            (jobs, is_plan) => Action::Named { since, jobs: jobs.iter().cloned().collect(), is_plan },
        };
        let mut answers = None;
        let mut result = Posted::new(client, self.set, leader, until, action).complete(&mut answers).await;
        if let Some(plan) = answers.as_mut().filter(|_| self.waits && result.is_ok()) {
            result = Box::pin(InTurn { client, set: self.set, since, until }.start_all(plan)).await;
        }

        // The answers are printed even after a failure, because some jobs may have been started.
        let place = super::place(client, self.set);
        if let Some(answers) = &answers {
            write!(stdout(), "{}", Summary { answers, since, now: Timestamp::now(), place: &place }.format()?)?;
        }
        result?;
        ensure_answered(client, self.set, self.jobs, answers.as_deref().unwrap_or_default())?;
        let has_failed = |job: &JobAnswer| {
            matches!(job.answer, Answer::Failed | Answer::Unconfirmed | Answer::NoNode | Answer::Unchecked)
        };
        Ok(if !self.is_dry_run && answers.iter().flatten().any(has_failed) { Exit::Failure } else { Exit::Success })
    }
}

/// Fails if the sidecar knows no miss of a job that the user has named.
pub fn ensure_answered(
    client: &Client,
    set: Option<&str>,
    names: &[String],
    answers: &[JobAnswer],
) -> anyhow::Result<()> {
    let unknown: Vec<_> =
        names.iter().map(String::as_str).filter(|name| answers.iter().all(|it| it.job != *name)).collect();
    let list = format!("dkron-ha jobs missed {}", super::place(client, set));
    ensure!(
        unknown.is_empty(),
        JobError::new(JOB_NOT_AVAILABLE, format!("no miss is recorded for {}; see `{list}`", list_names(unknown)))
    );
    Ok(())
}

/// The command's output: the answers, and the commands that deal with what is left.
struct Summary<'a> {
    answers: &'a [JobAnswer],
    since: Timestamp,
    now: Timestamp,
    /// The arguments that select the cluster in a hint.
    place: &'a str,
}

impl Summary<'_> {
    fn format(&self) -> Result<String, fmt::Error> {
        let mut text = format_groups(self.answers, self.now)?;
        if self.answers.is_empty() {
            writeln!(text, "No job has an open miss since {:.0}.", self.since)?;
        }
        let first =
            |is_meant: fn(&JobAnswer) -> bool| self.answers.iter().find(|it| is_meant(it)).map(|it| printable(&it.job));
        if let Some(job) = first(|it| it.caution.is_some()) {
            writeln!(
                text,
                "\nThe marked jobs would be started too. To leave one out:\n  {}",
                super::dismiss_command(&job, self.place)
            )?;
        }
        if let Some(oldest) = self.answers.iter().find(|it| it.answer == Answer::TooOld) {
            let (place, since) = (super::flag_place(self.place), since_flag(Some(oldest.due), self.now));
            let command = format!("dkron-ha jobs run --missed {place}{since}");
            writeln!(text, "\nTo see a plan that includes the older runs:\n  {command} --dry-run")?;
        }
        if let Some(job) = first(|it| matches!(it.answer, Answer::InDoubt | Answer::Unconfirmed)) {
            writeln!(
                text,
                "\nCheck whether the jobs in doubt have run. For the reasons, to start one, or to dismiss it:"
            )?;
            writeln!(text, "  dkron-ha jobs missed {0}\n  dkron-ha jobs run {job} {0}", self.place)?;
            writeln!(text, "  {}", super::dismiss_command(&job, self.place))?;
        }
        Ok(text)
    }
}

/// Lists the jobs under a heading for each answer.
pub fn format_groups(answers: &[JobAnswer], now: Timestamp) -> Result<String, fmt::Error> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for job in answers {
        groups.entry(job.answer).or_default().push(job);
    }
    let mut text = String::new();
    for (answer, jobs) in groups {
        let heading = heading(answer, &count_of(jobs.len(), "job"));
        let names: Vec<_> = jobs.iter().map(|it| printable(&it.job)).collect();
        match answer {
            // On a repeat, those names would bury the jobs that are still open.
            Answer::AlreadyStarted => writeln!(text, "{heading}.")?,
            Answer::WouldStart => {
                writeln!(text, "{heading}:")?;
                for (job, name) in jobs.iter().zip(names) {
                    let late = SignedDuration::from_secs(now.duration_since(job.due).as_secs().max(0));
                    let mark = job.caution.map_or("", |caution| match caution {
                        Caution::OptedOut => " (has opted out of catch-up)",
                        Caution::PastDeadline => " (is past its catch-up deadline)",
                    });
                    writeln!(text, "  {name}, {late:#} late{mark}")?;
                }
            }
            _ => write!(text, "{heading}:\n{}", wrap(&names.join(", "), "  "))?,
        }
    }
    Ok(text)
}

fn heading(answer: Answer, jobs: &str) -> String {
    let reason = match answer {
        Answer::Pending => {
            return format!("Had not got to {jobs} (some may have started since; see `dkron-ha jobs missed`)");
        }
        Answer::Starting => return format!("Was still starting {jobs}"),
        Answer::Started => return format!("Started {jobs}"),
        Answer::WouldStart => return format!("Would start {jobs}, in this order"),
        Answer::NoNode => return format!("Cannot start {jobs} (no live node has the tags)"),
        Answer::Unchecked => return format!("Cannot start {jobs} (dkron fails to list its runs; repeat this later)"),
        Answer::Failed => return format!("Failed to start {jobs} (dkron did not deliver the run to a node)"),
        Answer::Unconfirmed => return format!("In doubt about {jobs} (dkron has recorded no execution for the start)"),
        Answer::InDoubt => return format!("In doubt about {jobs} (the run may have started, so it is left to you)"),
        Answer::Dismissed => return format!("Dismissed the misses of {jobs}"),
        Answer::AlreadyClosed => "no miss is open",
        Answer::AlreadyStarted => "already started by hand",
        Answer::RanSince => "ran since",
        Answer::Deleted => "deleted",
        Answer::Disabled => "disabled",
        Answer::Paused => "paused; repeat this after `jobs resume`",
        Answer::Rescheduled => "rescheduled or expired",
        Answer::LeftToParent => "left to the parent job; if that fails, repeat this",
        Answer::LeftToCatchUp => "left to automatic catch-up",
        Answer::Busy => "about to run, or may still be running with concurrency: forbid; repeat this later",
        Answer::TooOld => "due before the period of --since",
    };
    format!("Left out {jobs} ({reason})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_says_how_late_each_run_is_and_marks_those_that_may_be_unwanted() {
        let due = Timestamp::UNIX_EPOCH;
        let answers =
            &[JobAnswer { job: "night".into(), due, answer: Answer::WouldStart, caution: Some(Caution::OptedOut) }];
        let plan = Summary { answers, since: due, now: due + SignedDuration::from_mins(425), place: "cron -n a" }
            .format()
            .unwrap();
        assert!(plan.contains("  night, 7h 5m late (has opted out of catch-up)\n"), "{plan}");
        assert!(plan.ends_with("dkron-ha jobs dismiss night --set cron -n a\n"), "{plan}");
    }

    #[test]
    fn the_summary_says_how_to_include_an_older_run() {
        let (due, place) = (Timestamp::UNIX_EPOCH, "cron -n a");
        let answers = &[JobAnswer { job: "monthly".into(), due, answer: Answer::TooOld, caution: None }];
        let text = Summary { answers, since: due, now: due + SignedDuration::from_hours(70), place }.format().unwrap();
        assert!(text.ends_with("dkron-ha jobs run --missed --set cron -n a --since 72h --dry-run\n"), "{text}");
    }

    #[test]
    fn the_summary_names_every_job_under_its_reason_and_gives_commands_for_those_in_doubt() {
        let due = Timestamp::UNIX_EPOCH;
        let answers = [
            ("odd", Answer::InDoubt),
            ("b", Answer::Started),
            ("tick", Answer::RanSince),
            ("a\u{1b}", Answer::Started),
        ]
        .map(|(job, answer)| JobAnswer { job: job.into(), due, answer, caution: None });
        let format = |answers| Summary { answers, since: due, now: due, place: "-n billing" }.format().unwrap();
        let expected = "\
Started 2 jobs:
  b, a
Left out 1 job (ran since):
  tick
In doubt about 1 job (the run may have started, so it is left to you):
  odd

Check whether the jobs in doubt have run. For the reasons, to start one, or to dismiss it:
  dkron-ha jobs missed -n billing
  dkron-ha jobs run odd -n billing
  dkron-ha jobs dismiss odd -n billing
";
        assert_eq!(format(&answers), expected);
        assert_eq!(format(&[]), "No job has an open miss since 1970-01-01T00:00:00Z.\n");
    }
}
