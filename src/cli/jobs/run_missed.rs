//! `dkron-ha jobs run --missed`: has the leader's sidecar start the jobs that have lost a run, and says what it did.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::bail;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;
use tokio::signal::ctrl_c;
use tokio::time::sleep;

use super::request::{POLL_INTERVAL, Posted, wait_until_checked};
use crate::cli::exit::Exit;
use crate::cli::progress::with_progress;
use crate::cli::text_wrap::{printable, wrap};
use crate::common::text::count_of;
use crate::job_runs::repair::{Action, Answer, JobAnswer, Request};

/// How long the command waits without any progress. That covers an election, and a claim that stays unconfirmed.
const STALL_TIMEOUT: Duration = Duration::from_secs(150);

/// The command ends before its request [expires](crate::job_runs::repair::LIFETIME).
const TOTAL_TIMEOUT: Duration = Duration::from_secs(600);

pub struct RunMissed<'a> {
    pub set: Option<&'a str>,
    pub since: SignedDuration,
    pub is_dry_run: bool,
}

impl RunMissed<'_> {
    pub async fn run(&self, client: &Client) -> anyhow::Result<Exit> {
        let until = with_progress("Waiting for the check of the runs", wait_until_checked(client, self.set)).await?;
        let since = until.checked_sub(self.since).unwrap_or(Timestamp::UNIX_EPOCH);
        let action = if self.is_dry_run { Action::Plan { since } } else { Action::RunMissed { since } };
        let mut posted = Posted::new(client, self.set, Request { id: fastrand::u32(..), until, action });
        let mut answers = None;
        let result = tokio::select! {
            result = follow(&mut posted, &mut answers) => result,
            _ = ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        };
        posted.withdraw().await;

        let place = super::place(client, self.set);
        if let Some(answers) = &answers {
            write!(io::stdout(), "{}", Summary { answers, since, place: &place }.format()?)?;
        }
        if let Err(error) = result {
            bail!("{error:#}; it is safe to repeat the command");
        }
        let has_failed = |job: &JobAnswer| matches!(job.answer, Answer::Failed | Answer::Unconfirmed | Answer::NoNode);
        Ok(if !self.is_dry_run && answers.iter().flatten().any(has_failed) { Exit::Failure } else { Exit::Success })
    }
}

/// Keeps `answers` up to date until all are final. Prints each start on stderr.
async fn follow(posted: &mut Posted<'_>, answers: &mut Option<Vec<JobAnswer>>) -> anyhow::Result<()> {
    let began = Instant::now();
    let mut progressed = began;
    // A failure of the first poll is not due to a change of leader, but usually to a missing permission.
    let mut result = Ok(posted.poll().await?);
    loop {
        match result {
            Ok(Some(reply)) if answers.as_ref() != Some(&reply.jobs) => {
                progressed = Instant::now();
                let before = answers.iter().flatten().filter(|job| job.answer == Answer::Started).count();
                let count =
                    |is_counted: fn(Answer) -> bool| reply.jobs.iter().filter(|job| is_counted(job.answer)).count();
                let (started, open) = (count(|answer| answer == Answer::Started), count(|answer| !answer.is_final()));
                if started > before && open > 0 {
                    _ = writeln!(io::stderr(), "{started} started, {open} to go");
                }
                *answers = Some(reply.jobs);
                if open == 0 {
                    return Ok(());
                }
            }
            Err(error) if progressed.elapsed() > STALL_TIMEOUT => return Err(error),
            _ if progressed.elapsed() > STALL_TIMEOUT => bail!("the leader's sidecar makes no progress"),
            _ => {}
        }
        if began.elapsed() > TOTAL_TIMEOUT {
            bail!("not finished after {} minutes", TOTAL_TIMEOUT.as_secs() / 60);
        }
        sleep(POLL_INTERVAL).await;
        result = posted.poll().await;
    }
}

struct Summary<'a> {
    answers: &'a [JobAnswer],
    since: Timestamp,
    /// The arguments that select the cluster in a hint.
    place: &'a str,
}

impl Summary<'_> {
    fn format(&self) -> Result<String, fmt::Error> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for JobAnswer { job, answer, .. } in self.answers {
            groups.entry(*answer).or_default().push(printable(job));
        }
        let mut text = String::new();
        if groups.is_empty() {
            writeln!(text, "No job has lost a run since {:.0}.", self.since)?;
        }
        for (answer, jobs) in &groups {
            let heading = heading(*answer, &count_of(jobs.len(), "job"));
            // On a repeat, those names would bury the jobs that are still open.
            if *answer == Answer::AlreadyStarted {
                writeln!(text, "{heading}.")?;
            } else {
                write!(text, "{heading}:\n{}", wrap(&jobs.join(", "), "  "))?;
            }
        }
        let mut undecided =
            [Answer::InDoubt, Answer::Unconfirmed].iter().filter_map(|answer| groups.get(answer)).flatten();
        if let Some(job) = undecided.next() {
            writeln!(text, "\nCheck whether the jobs in doubt have run. For the reasons, and to start one:")?;
            writeln!(text, "  dkron-ha jobs missed {0}\n  dkron-ha jobs run {job} {0}", self.place)?;
        }
        Ok(text)
    }
}

fn heading(answer: Answer, jobs: &str) -> String {
    let reason = match answer {
        Answer::Pending => return format!("Did not get to {jobs}"),
        Answer::Starting => return format!("Was still starting {jobs}"),
        Answer::Started => return format!("Started {jobs}"),
        Answer::WouldStart => return format!("Would start {jobs}, in this order"),
        Answer::NoNode => return format!("Cannot start {jobs} (no live node has the tags)"),
        Answer::Failed => return format!("Failed to start {jobs} (dkron did not deliver the run to a node)"),
        Answer::Unconfirmed => return format!("In doubt about {jobs} (dkron has recorded no execution for the start)"),
        Answer::InDoubt => return format!("In doubt about {jobs} (the run may have started, so it is left to you)"),
        Answer::AlreadyStarted => "already started by hand",
        Answer::RanSince => "ran since",
        Answer::Deleted => "deleted",
        Answer::Disabled => "disabled",
        Answer::Rescheduled => "rescheduled or expired",
        Answer::LeftToParent => "left to the parent job; if that fails, repeat this",
        Answer::LeftToCatchUp => "left to automatic catch-up",
        Answer::Busy => "about to run, or still running with concurrency: forbid; repeat this later",
        Answer::TooOld => "due before the period of --since",
    };
    format!("Left out {jobs} ({reason})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_names_every_job_under_its_reason_and_gives_commands_for_those_in_doubt() {
        let due = Timestamp::UNIX_EPOCH;
        let answers = [
            ("odd", Answer::InDoubt),
            ("b", Answer::Started),
            ("tick", Answer::RanSince),
            ("a\u{1b}", Answer::Started),
        ]
        .map(|(job, answer)| JobAnswer { job: job.into(), due, answer });
        let format = |answers| Summary { answers, since: due, place: "-n billing" }.format().unwrap();
        let expected = "\
Started 2 jobs:
  b, a
Left out 1 job (ran since):
  tick
In doubt about 1 job (the run may have started, so it is left to you):
  odd

Check whether the jobs in doubt have run. For the reasons, and to start one:
  dkron-ha jobs missed -n billing
  dkron-ha jobs run odd -n billing
";
        assert_eq!(format(&answers), expected);
        assert_eq!(format(&[]), "No job has lost a run since 1970-01-01T00:00:00Z.\n");
    }
}
