//! `dkron-ha jobs dismiss`: has the leader's sidecar close misses without starting their jobs.
//!
//! A miss is an entry of `jobs missed`. Once it is closed, neither catch-up nor `jobs run --missed` starts its job for
//! it.

use std::io::Write as _;

use kube::Client;

use super::request::{CheckedRuns, Posted, find_checked_leader};
use super::run_missed::{ensure_answered, format_groups};
use crate::cli::terminal::output::stdout;
use crate::job_runs::requests::{Action, Selection};

/// Dismisses the open misses of the jobs with these `names`, or of all jobs if there is no name.
pub async fn run(client: &Client, set: Option<&str>, names: &[String]) -> anyhow::Result<()> {
    let CheckedRuns { leader, until } = find_checked_leader(client, set).await?;
    let jobs = if names.is_empty() { Selection::All } else { Selection::Named(names.iter().cloned().collect()) };
    let mut answers = None;
    let result = Posted::new(client, set, leader, until, Action::Dismiss { jobs }).complete(&mut answers).await;
    let answers = answers.unwrap_or_default();
    write!(stdout(), "{}", format_groups(&answers, until)?)?;
    result?;

    ensure_answered(client, set, names, &answers)?;
    if answers.is_empty() {
        writeln!(stdout(), "No miss is open.")?;
    }
    Ok(())
}
