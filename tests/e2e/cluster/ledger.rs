//! Reads the ledger, a file on the host to which jobs append a line on every run. It shows which runs really happened,
//! independently of dkron's own records.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// The job command that records a run, by appending the Unix time and the pod's name to a file on the host (the
/// ledger). It sleeps first because `date` reads a clock that can lag by 10 ms, and could otherwise print the second
/// before the one in which the run was due.
pub const COMMAND: &str = "sleep 0.05; echo $(date +%s) $(hostname) >> /ledger/runs";

/// A manifest of three servers that keep dkron's data on persistent volumes, and mount the host directory in which jobs
/// record their runs.
pub const MANIFEST_WITH_VOLUMES: &str = include_str!("manifests/nodes.yaml");

/// Returns a manifest of three servers that have no volume for dkron's data, and mount the host directory in which jobs
/// record their runs.
pub fn manifest_without_volumes() -> Result<String> {
    let (without_claims, _) = MANIFEST_WITH_VOLUMES
        .split_once("  volumeClaimTemplates:")
        .context("the manifest has no volumeClaimTemplates")?;
    Ok(without_claims.replace("        - {name: data, mountPath: /data}\n", ""))
}

/// The file on the host to which the jobs of one dkron cluster append a line on every run.
pub struct Ledger {
    file: PathBuf,
}

/// One run of a job, as the job itself recorded it in a line of the `Ledger` file.
pub struct Run {
    /// When the run started, in Unix seconds.
    pub second: u64,
    /// The name of the pod that ran the job. The jobs of the backup scenarios (`scenarios::jobs`) write their own name
    /// here instead.
    pub source: String,
}

impl Ledger {
    /// Returns the file in which the jobs of the dkron cluster in `namespace` record their runs. Its path must match
    /// the `hostPath` in `manifests/nodes.yaml`.
    pub fn for_namespace(namespace: &str) -> Self {
        Self { file: Path::new("/run/tier/ledgers").join(namespace).join("runs") }
    }

    /// Creates an empty file that jobs see as `/ledger/NAME`.
    pub fn create_file_beside(&self, name: &str) -> Result<()> {
        fs::write(self.file.with_file_name(name), "").context("creating a file beside the ledger")
    }

    /// Returns all runs so far, in the order in which they were written.
    pub fn runs(&self) -> Result<Vec<Run>> {
        let contents = fs::read_to_string(&self.file).context("reading the ledger")?;
        let parse = |line: &str| {
            let (second, source) = line.split_once(' ')?;
            Some(Run { second: second.parse().ok()?, source: source.to_owned() })
        };
        contents.lines().map(|line| parse(line).with_context(|| format!("invalid ledger line {line:?}"))).collect()
    }
}

/// For a job that runs every second: how many runs were due, and how many were missed or duplicated.
pub struct Ticks {
    pub expected: usize,
    pub missed: usize,
    pub duplicated: usize,
}

/// Counts the missed and duplicated runs of a job that is due every second, from its first run to its last.
///
/// A run counts for the second in which it started. If that second already has a run and the previous second has none,
/// it counts as a late run for the previous second.
pub fn count_ticks(runs: &[Run]) -> Result<Ticks> {
    let first = runs.iter().map(|run| run.second).min().context("the job never ran")?;
    let mut per_second: BTreeMap<u64, usize> = BTreeMap::new();
    for second in runs.iter().map(|run| run.second) {
        let is_late = second > first && per_second.contains_key(&second) && !per_second.contains_key(&(second - 1));
        *per_second.entry(if is_late { second - 1 } else { second }).or_default() += 1;
    }
    let last = per_second.last_key_value().map_or(first, |(second, _)| *second);
    let expected = usize::try_from(last - first + 1)?;
    let duplicated_seconds = per_second.values().filter(|count| **count > 1).count();
    Ok(Ticks { expected, missed: expected - per_second.len(), duplicated: duplicated_seconds })
}

/// Lists the runs that started in the same second as another one, so that they can be found in the logs.
pub fn describe_simultaneous_runs(runs: &[Run]) -> String {
    let shares_second = |run: &&Run| runs.iter().filter(|other| other.second == run.second).count() > 1;
    runs.iter().filter(shares_second).map(|run| format!("{} on {}; ", run.second, run.source)).collect()
}
