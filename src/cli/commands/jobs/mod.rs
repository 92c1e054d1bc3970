//! `dkron-ha jobs`: the commands for a dkron cluster's jobs and their runs.

mod all_clusters;
mod apply;
mod apply_steps;
mod backup_wait;
mod describe;
mod diff;
mod dismiss;
mod due_in_pause;
mod event;
mod export;
mod files;
mod interrupts;
pub(super) mod leader;
mod list;
mod lock;
mod logs;
mod missed;
mod named_job;
mod node_pod;
mod pause;
mod pruned_runs;
pub mod read;
mod record;
mod request;
mod restore;
mod run;
mod run_in_turn;
mod run_missed;
mod start;
mod stop;
mod unblock;
mod validate;
mod wait;
mod zones;

use std::fmt;
use std::io::Write as _;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use k8s_openapi::jiff::SignedDuration;
use kube::Client;
use serde::Serialize;

use crate::cli::cluster::kubeconfig::ClusterFlags;
use crate::cli::exit::{self, Exit};
use crate::cli::terminal::output::{OutputFormat, stdout};
use crate::cli::terminal::progress::with_progress;
use crate::common::config::options::parse_duration;
use crate::job_backup::store::Version;
use all_clusters::AllClusters;
use apply::{Apply, JobFiles};
use export::ExportFormat;
use logs::Logs;
use pause::PauseTarget;
use record::parse_owner;
use run::RunArgs;
use stop::Stop;
use validate::Validate;

/// List, apply, export, pause, start or stop the jobs of a dkron cluster, or deal with missed runs
///
/// Reaches dkron through the Kubernetes API server.
#[derive(Debug, Args)]
#[command(after_long_help = include_str!("../../../../docs/help/jobs.txt"))]
pub struct Jobs {
    #[command(subcommand)]
    command: JobsCommand,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Debug, Subcommand)]
enum JobsCommand {
    /// List the jobs with their state, next run and last result, those with a problem first
    #[command(after_long_help = include_str!("../../../../docs/help/jobs-list.txt"))]
    List {
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// Only the jobs that were applied with this --owner
        #[arg(long, value_name = "NAME", value_parser = parse_owner)]
        owner: Option<String>,
        /// List the jobs of all injected clusters in all namespaces
        #[arg(short = 'A', long, conflicts_with_all = ["set", "owner"])]
        all_namespaces: bool,
        /// Output format
        #[arg(short, long, value_name = "FORMAT", default_value = "text")]
        output: OutputFormat,
    },
    /// Show one job's schedule, owner and state, and its recent runs and misses
    #[command(after_long_help = include_str!("../../../../docs/help/jobs-describe.txt"))]
    Describe {
        /// Name of the job
        job: String,
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// Output format
        #[arg(short, long, value_name = "FORMAT", default_value = "text")]
        output: OutputFormat,
    },
    /// Print the output of a job's latest run, or of another one
    ///
    /// dkron keeps the last 100 runs of a job, and the last 256 KB of each one's output. A pipe gets the output as dkron
    /// serves it, and a terminal gets it without control characters.
    Logs(Logs),
    /// End a shell job's runs in progress with SIGTERM, and after 10 s with SIGKILL
    ///
    /// The runs are recorded as failed, no retry follows, and the job stays scheduled. Needs the right to exec into their pods.
    #[command(after_long_help = include_str!("../../../../docs/help/jobs-stop.txt"))]
    Stop(Stop),
    /// Print all jobs without their executions, including any passwords in them
    Export {
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// Read the job backup in the Secret dkron-ha-jobs instead, which works even if no server is running
        #[arg(long, value_name = "VERSION", num_args = 0..=1, require_equals = true, default_missing_value = "latest")]
        copy: Option<Version>,
        /// Only the jobs that were applied with this --owner
        #[arg(long, value_name = "NAME", value_parser = parse_owner, conflicts_with = "copy")]
        owner: Option<String>,
        /// Output format. JSON is dkron's own, and YAML leaves out the fields that have their default
        #[arg(short, long, value_name = "FORMAT", default_value = "json")]
        output: ExportFormat,
    },
    /// Check JSON or YAML files of jobs without a cluster, and print each job's next runs
    ///
    /// Exits with 1 if a file has a mistake. A schedule without a time zone is shown in UTC, which dkron's image uses.
    #[command(after_long_help = include_str!("../../../../docs/help/jobs-apply.txt"))]
    Validate(Validate),
    /// Create and update jobs from JSON or YAML files
    ///
    /// Checks all jobs before it changes any, saves only those that differ, and undoes its changes if dkron rejects one. It is
    /// safe to repeat. A paused job stays paused.
    #[command(after_long_help = include_str!("../../../../docs/help/jobs-apply.txt"))]
    Apply(Apply),
    /// Show what `jobs apply` would change
    ///
    /// Exits with 0 if nothing differs, with 1 if something does, and with 2 after an error.
    Diff {
        #[command(flatten)]
        files: JobFiles,
        /// Also print the values that may be passwords, such as commands, URLs and headers
        #[arg(long)]
        show_secrets: bool,
    },
    /// Keep jobs from running until `jobs resume`
    ///
    /// The runs that are due meanwhile are listed by `jobs missed`, but fire no alert and are not caught up. It is safe to repeat, which also sets a new --for.
    #[command(after_long_help = include_str!("../../../../docs/help/jobs-pause.txt"))]
    Pause {
        #[command(flatten)]
        target: PauseTarget,
        /// Alert if the pause lasts longer than this. It never ends by itself
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_period, default_value = "1h")]
        period: SignedDuration,
        /// Return only once no run of those jobs or their children is left
        #[arg(long)]
        wait: bool,
    },
    /// End a pause, and count the runs that were due meanwhile
    ///
    /// Give it the jobs and the --reason that `jobs pause` had. A job runs again when all of its pauses have ended.
    #[command(after_long_help = include_str!("../../../../docs/help/jobs-pause.txt"))]
    Resume(PauseTarget),
    /// Create the jobs from a file, or decide about those that an automatic restore has held back
    ///
    /// No job runs until all have been created. If the restore of a file is interrupted, repeat it with --missing.
    #[command(after_long_help = include_str!("../../../../docs/help/jobs-restore.txt"))]
    Restore {
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// A JSON or YAML file of jobs, a directory of such files, or - for stdin; can be repeated
        #[arg(short, long = "filename", value_name = "FILE", required_unless_present_any = ["enable", "discard"])]
        filename: Vec<PathBuf>,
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
    #[command(after_long_help = include_str!("../../../../docs/help/jobs-missed.txt"))]
    Missed {
        /// Name of the StatefulSet, or the cluster name of bare pods [default: the only cluster in the namespace]
        set: Option<String>,
        /// Only list the runs that were due within this time, such as 90m or 48h [default: all that are stored]
        #[arg(long, value_name = "DURATION", value_parser = parse_period)]
        since: Option<SignedDuration>,
        /// List the runs of all injected clusters in all namespaces
        #[arg(short = 'A', long, conflicts_with = "set")]
        all_namespaces: bool,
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
    /// A child whose parent is being started is left out too, so repeat the command if that parent fails.
    #[command(
        override_usage = "dkron-ha jobs run [OPTIONS] <JOB> [SET]\n       dkron-ha jobs run [OPTIONS] --missed [JOB]..."
    )]
    Run(RunArgs),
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
            JobsCommand::List { all_namespaces: true, output, .. } => {
                let read = async |client: &Client, set: &str| Box::pin(list::read(client, Some(set), None)).await;
                return self.print_all(read, *output, list::format_all);
            }
            JobsCommand::List { set, owner, output, .. } => {
                let read = async |client| {
                    with_progress("Reading the jobs", list::read(&client, set.as_deref(), owner.as_deref())).await
                };
                print(&self.cluster.with_client(read)?, *output, list::List::format)?;
            }
            JobsCommand::Describe { job, set, output } => {
                let read = async |client| Box::pin(describe::read(&client, set.as_deref(), job)).await;
                print(&self.cluster.with_client(read)?, *output, describe::Description::format)?;
            }
            JobsCommand::Stop(stop) => {
                return self.cluster.with_client(async |client| Box::pin(stop.run(&client)).await);
            }
            JobsCommand::Export { set, copy, owner, output } => {
                export::export(&self.cluster, set.as_deref(), *copy, owner.as_deref(), *output)?;
            }
            JobsCommand::Logs(logs) => self.cluster.with_client(async |client| Box::pin(logs.run(&client)).await)?,
            JobsCommand::Validate(validate) => validate.run()?,
            JobsCommand::Apply(apply) => self.cluster.with_client(async |client| Box::pin(apply.run(&client)).await)?,
            JobsCommand::Diff { files, show_secrets } => return Ok(self.diff(files, *show_secrets)),
            JobsCommand::Pause { target, period, wait } => {
                self.cluster.with_client(async |client| target.pause(&client, *period, *wait).await)?;
            }
            JobsCommand::Resume(target) => self.cluster.with_client(async |client| target.resume(&client).await)?,
            JobsCommand::Restore { set, filename, missing, enable, discard } => {
                let (set, files) = (set.as_deref(), files::read(filename)?);
                self.cluster.with_client(async |client| match (enable, discard) {
                    (true, _) => restore::enable_held(&client, set).await,
                    (_, true) => restore::discard_held(&client, set).await,
                    _ => restore::from_files(&client, set, &files, *missing).await,
                })?;
            }
            JobsCommand::Missed { all_namespaces: true, since, output, .. } => {
                let read = async |client: &Client, set: &str| missed::read(client, Some(set), *since).await;
                return self.print_all(read, *output, missed::format_all);
            }
            JobsCommand::Missed { set, since, output, .. } => {
                let read = async |client| missed::read(&client, set.as_deref(), *since).await;
                print(&self.cluster.with_client(read)?, *output, missed::Missed::format)?;
            }
            JobsCommand::Run(run) => return self.cluster.with_client(async |client| run.run(&client).await),
            JobsCommand::Dismiss { jobs, set, .. } => {
                self.cluster.with_client(async |client| dismiss::run(&client, set.as_deref(), jobs).await)?;
            }
            JobsCommand::Unblock { job, set, force } => {
                let unblock = async |client| {
                    with_progress("Unblocking the job", unblock::unblock(&client, set.as_deref(), job, *force)).await
                };
                writeln!(stdout(), "{}", self.cluster.with_client(unblock)?)?;
            }
        }
        Ok(Exit::Success)
    }

    /// Like `kubectl diff`, it keeps the exit code 1 for a difference.
    fn diff(&self, files: &JobFiles, shows_secrets: bool) -> Exit {
        let result = self.cluster.with_client(async |client| files.diff(&client, shows_secrets).await);
        result.unwrap_or_else(|error| {
            exit::report(Err(error));
            Exit::Trouble
        })
    }

    fn print_all<T: Serialize>(
        &self,
        read: impl AsyncFn(&Client, &str) -> anyhow::Result<T>,
        output: OutputFormat,
        format: fn(&AllClusters<T>) -> Result<String, fmt::Error>,
    ) -> anyhow::Result<Exit> {
        let read = async |client| with_progress("Querying the clusters", AllClusters::read(&client, read)).await;
        let all = self.cluster.with_client(read)?;
        print(&all, output, format)?;
        Ok(all.report_errors()?)
    }
}

fn print<T: Serialize>(
    value: &T,
    output: OutputFormat,
    format: fn(&T) -> Result<String, fmt::Error>,
) -> anyhow::Result<()> {
    match output {
        OutputFormat::Text => write!(stdout(), "{}", format(value)?)?,
        OutputFormat::Json => writeln!(stdout(), "{}", serde_json::to_string_pretty(value)?)?,
    }
    Ok(())
}

pub(super) fn parse_period(text: &str) -> Result<SignedDuration, &'static str> {
    parse_duration(text).ok_or("use a duration such as 90m, 48h or 7d")
}

/// The arguments with which a command in a hint selects the same cluster.
fn place(client: &Client, set: Option<&str>) -> String {
    format!("{}-n {}", set.map(|set| format!("{set} ")).unwrap_or_default(), client.default_namespace())
}

/// A command that takes several jobs needs a flag for the set in [`place`].
fn flag_place(place: &str) -> String {
    format!("{}{place}", if place.starts_with("-n ") { "" } else { "--set " })
}

fn dismiss_command(job: &str, place: &str) -> String {
    format!("dkron-ha jobs dismiss {job} {}", flag_place(place))
}
