//! `dkron-ha jobs validate`: makes the checks of `jobs apply` without a cluster, and prints the next runs of each job.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::thread;

use clap::Args;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;

use super::files::{self, ensure_no_mistakes, report_warnings};
use super::zones;
use crate::cli::terminal::output::stdout;
use crate::cli::terminal::text_wrap::printable;
use crate::common::text::list_names;
use crate::dkron::types::Job;
use crate::job_definitions::files::check::Mistake;
use crate::job_definitions::files::file::FileJob;
use crate::job_definitions::files::owners::Owned;
use crate::job_definitions::files::schema::schema;
use crate::job_definitions::files::wanted::Input;
use crate::job_definitions::files::warnings;
use crate::job_definitions::source::JobSource;
use crate::job_runs::upcoming::{SHOWN_RUNS, Upcoming};
use crate::job_runs::zones::Zones;

#[derive(Debug, Args)]
pub struct Validate {
    /// A JSON or YAML file of jobs, a directory of such files, or - for stdin; can be repeated
    #[arg(short, long = "filename", value_name = "FILE", required_unless_present = "schema")]
    filename: Vec<PathBuf>,
    /// Also fail on a warning
    #[arg(long)]
    strict: bool,
    /// Print the JSON Schema of job files instead, for an editor
    #[arg(long, conflicts_with_all = ["filename", "strict"])]
    schema: bool,
}

impl Validate {
    pub fn run(&self) -> anyhow::Result<()> {
        if self.schema {
            return Ok(writeln!(stdout(), "{:#}", schema())?);
        }
        let (files, now) = (files::read_wanted(&self.filename, false)?, Timestamp::now());
        let names: BTreeSet<_> = files.iter().map(|job| job.text("name")).collect();
        let is_orphan = |job: &&FileJob| !job.text("parent_job").is_empty() && !names.contains(job.text("parent_job"));
        // The cluster may have such a parent, so the check takes it for granted.
        let parents: BTreeSet<_> = files.iter().filter(is_orphan).map(|job| job.text("parent_job")).collect();
        let parents: Vec<_> = parents.into_iter().map(|name| json!({ "name": name })).collect();
        let existing = JobSource::from_json(serde_json::to_vec(&parents)?)?;
        let input = Input { files: &files, existing: &existing, owned: &Owned::default(), prunes: false, now };
        // Finding the next runs takes about as long as all checks together.
        let (mistakes, mut warnings, next_runs) = thread::scope(|scope| {
            let next_runs = scope.spawn(|| format_next_runs(&files, now));
            (find_mistakes(&input), warnings::find(&files, None, now), next_runs.join())
        });
        ensure_no_mistakes(&mistakes?)?;
        stdout().write_all(next_runs.unwrap_or_else(|panic| resume_unwind(panic)).as_bytes())?;
        for job in files.iter().filter(is_orphan) {
            let parent = list_names([job.text("parent_job")]);
            warnings.push(Mistake::new(job, format!("its parent {parent} is in none of these files")));
        }
        report_warnings(&warnings, self.strict)
    }
}

fn find_mistakes(input: &Input<'_>) -> anyhow::Result<Vec<Mistake>> {
    let wanted = input.wanted()?;
    Ok(input.check(&wanted, &input.plan(&wanted), zones::is_built_in)?)
}

fn format_next_runs(files: &[FileJob], now: Timestamp) -> String {
    let format = |job: Job| {
        let state = if job.disabled { " (disabled)" } else { "" };
        format!("{}{state}: {}\n", printable(&job.name), Upcoming::of(&job, &Zones::UTC, now, SHOWN_RUNS))
    };
    files.iter().filter_map(FileJob::to_job).map(format).collect()
}
