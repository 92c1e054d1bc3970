//! `dkron-ha jobs`: lists, exports and restores a dkron cluster's jobs, lists missed runs, and starts or unblocks a job.

mod backup;
mod control;
mod dismiss;
mod list;
mod missed;
mod request;
mod restore;
mod run_missed;

use std::io::{self, Write as _};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use k8s_openapi::jiff::SignedDuration;
use kube::Client;

use super::exit::Exit;
use super::kubernetes::ClusterFlags;
use super::output::OutputFormat;
use super::progress::with_progress;
use crate::job_backup::store::Version;
use crate::job_runs::repair::DEFAULT_PERIOD;
use run_missed::RunMissed;

/// List, export, restore, start or unblock the jobs of a dkron cluster, or list or dismiss missed runs
///
/// Reaches dkron through the Kubernetes API server. Exports are in dkron's own JSON format, without executions.
#[derive(Debug, Args)]
pub struct Jobs {
    #[command(subcommand)]
    command: JobsCommand,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Debug, Subcommand)]
enum JobsCommand {
    /// List the jobs with their state, next run and last result, those with a problem first
    List {
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// Output format
        #[arg(short, long, value_name = "FORMAT", default_value = "text")]
        output: OutputFormat,
    },
    /// Print all jobs as JSON, including any passwords in them
    Export {
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// Read the job backup in the Secret dkron-ha-jobs instead, which works even if no server is running
        #[arg(long, value_name = "VERSION", num_args = 0..=1, require_equals = true, default_missing_value = "latest")]
        copy: Option<Version>,
    },
    /// Create the jobs from a file, or decide about those that an automatic restore has held back
    ///
    /// No job runs until all have been created. If the restore of a file is interrupted, repeat it with --missing.
    Restore {
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// A JSON list of jobs, such as the output of `jobs export`, or a single job; - for stdin
        #[arg(short, long = "filename", value_name = "FILE", required_unless_present_any = ["enable", "discard"])]
        filename: Option<PathBuf>,
        /// Allow a cluster that already has jobs: create the missing jobs and leave existing ones unchanged
        #[arg(long)]
        missing: bool,
        /// Enable the jobs that `jobs list` shows as held. Those that were disabled in the backup stay disabled
        #[arg(long, conflicts_with_all = ["filename", "missing", "discard"])]
        enable: bool,
        /// Delete the jobs that an automatic restore has held back for your decision
        #[arg(long, conflicts_with_all = ["filename", "missing"])]
        discard: bool,
    },
    /// List the runs that were due but did not start, why, and whether they were caught up
    Missed {
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// Only list the runs that were due within this time, such as 90m or 48h [default: all that are stored]
        #[arg(long, value_name = "DURATION", value_parser = parse_since)]
        since: Option<SignedDuration>,
        /// Output format
        #[arg(short, long, value_name = "FORMAT", default_value = "text")]
        output: OutputFormat,
    },
    /// Start one run of a job now, or of each job that has lost a run
    ///
    /// Respects `concurrency: forbid`, and returns once the runs have started. Child jobs run afterwards, as usual.
    ///
    /// --missed leaves out the jobs that have run since or were changed, and the runs that may have started. It is safe to
    /// repeat. It exits with 1 if a start has failed. It also starts jobs that have opted out of catch-up, so read the plan of --dry-run first.
    #[command(
        override_usage = "dkron-ha jobs run [OPTIONS] <JOB> [SET]\n       dkron-ha jobs run [OPTIONS] --missed [SET]"
    )]
    Run {
        /// Name of the job
        #[arg(required_unless_present = "missed")]
        job: Option<String>,
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        #[arg(conflicts_with = "missed")]
        set: Option<String>,
        /// Start each job that has lost a run, once, in the order of their due times
        #[arg(long)]
        missed: bool,
        /// Only the runs that were due within this time, such as 90m or 48h [default: 24h]
        #[arg(long, value_name = "DURATION", value_parser = parse_since, requires = "missed")]
        since: Option<SignedDuration>,
        /// Show what --missed would do, and change nothing
        #[arg(long, requires = "missed")]
        dry_run: bool,
        /// Start a job with `concurrency: forbid` even if dkron or the leader's sidecar cannot be asked whether it is running
        #[arg(long, conflicts_with = "missed")]
        force: bool,
    },
    /// Close the misses of jobs that must not run late, or whose unknown run you have checked
    ///
    /// Starts nothing, and is safe to repeat. Neither `jobs run --missed` nor catch-up starts a job for a dismissed miss. A later miss counts again.
    Dismiss {
        /// Names of the jobs
        #[arg(value_name = "JOB", required_unless_present = "all")]
        jobs: Vec<String>,
        /// Dismiss every open miss, including those that wait for catch-up
        #[arg(long, conflicts_with = "jobs")]
        all: bool,
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        #[arg(long, value_name = "NAME")]
        set: Option<String>,
    },
    /// Record a blocked job's unfinished executions as failed, so that the job runs again
    ///
    /// First make sure that the run has really ended. Otherwise the next run will overlap with it.
    Unblock {
        /// Name of the job
        job: String,
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// Do it even if the job is not reported as blocked, or its run seems to be active
        #[arg(long)]
        force: bool,
    },
}

impl Jobs {
    pub fn run(self) -> anyhow::Result<Exit> {
        match &self.command {
            JobsCommand::List { set, output } => {
                let read = async |client| with_progress("Reading the jobs", list::read(&client, set.as_deref())).await;
                let list = self.cluster.with_client(read)?;
                match output {
                    OutputFormat::Text => write!(io::stdout(), "{}", list.format()?)?,
                    OutputFormat::Json => writeln!(io::stdout(), "{}", serde_json::to_string_pretty(&list)?)?,
                }
            }
            JobsCommand::Export { set, copy } => backup::export(&self.cluster, set.as_deref(), *copy)?,
            JobsCommand::Restore { set, filename: Some(file), missing, .. } => {
                restore::from_file(&self.cluster, set.as_deref(), file, *missing)?;
            }
            JobsCommand::Restore { set, enable: true, .. } => restore::enable_held(&self.cluster, set.as_deref())?,
            JobsCommand::Restore { set, .. } => restore::discard_held(&self.cluster, set.as_deref())?,
            JobsCommand::Missed { set, since, output } => {
                let missed =
                    self.cluster.with_client(async |client| missed::read(&client, set.as_deref(), *since).await)?;
                match output {
                    OutputFormat::Text => write!(io::stdout(), "{}", missed.format()?)?,
                    OutputFormat::Json => writeln!(io::stdout(), "{}", serde_json::to_string_pretty(&missed)?)?,
                }
            }
            // With --missed, the only argument names the cluster.
            JobsCommand::Run { job: set, missed: true, since, dry_run, .. } => {
                let command =
                    RunMissed { set: set.as_deref(), since: since.unwrap_or(DEFAULT_PERIOD), is_dry_run: *dry_run };
                return self.cluster.with_client(async |client| command.run(&client).await);
            }
            JobsCommand::Run { job, set, force, .. } => {
                let job = job.as_deref().unwrap_or_default();
                self.print_outcome("Starting the job", async |client| {
                    control::run(client, set.as_deref(), job, *force).await
                })?;
            }
            JobsCommand::Dismiss { jobs, set, .. } => {
                self.cluster.with_client(async |client| dismiss::run(&client, set.as_deref(), jobs).await)?;
            }
            JobsCommand::Unblock { job, set, force } => {
                let unblock = async |client: &Client| control::unblock(client, set.as_deref(), job, *force).await;
                self.print_outcome("Unblocking the job", unblock)?;
            }
        }
        Ok(Exit::Success)
    }

    /// Runs `action` with a progress message, and prints the message that it returns.
    fn print_outcome(
        &self,
        progress: &'static str,
        action: impl AsyncFnOnce(&Client) -> anyhow::Result<String>,
    ) -> anyhow::Result<()> {
        let message = self.cluster.with_client(async |client| with_progress(progress, action(&client)).await)?;
        Ok(writeln!(io::stdout(), "{message}")?)
    }
}

fn parse_since(text: &str) -> Result<SignedDuration, &'static str> {
    text.parse().ok().filter(SignedDuration::is_positive).ok_or("use a duration such as 90m or 48h")
}

/// The arguments with which a command in a hint selects the same cluster.
fn place(client: &Client, set: Option<&str>) -> String {
    format!("{}-n {}", set.map(|set| format!("{set} ")).unwrap_or_default(), client.default_namespace())
}

/// `jobs dismiss` takes several jobs, so it needs a flag for the set in [`place`].
fn dismiss_command(job: &str, place: &str) -> String {
    format!("dkron-ha jobs dismiss {job} {}{place}", if place.starts_with("-n ") { "" } else { "--set " })
}
