//! Where a job of each second writes down its runs: what came of it, whatever dkron believes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::pod_client::jobs::Ticks;

/// What the job runs. `date` asks a clock that may be 10 ms behind, which would be the second before.
pub const COMMAND: &str = "sleep 0.05; echo $(date +%s) $(hostname) >> /ledger/runs";

/// Three servers that mount it.
pub const WITH_DISKS: &str = include_str!("manifests/nodes.yaml");

/// The same, without a volume for dkron's data.
pub fn without_disks() -> Result<String> {
    let (without, _) = WITH_DISKS.split_once("  volumeClaimTemplates:").context("no claim in the manifest")?;
    Ok(without.replace("        - {name: data, mountPath: /data}\n", ""))
}

/// The file of one cluster.
pub struct Ledger {
    file: PathBuf,
}

/// One run.
pub struct Run {
    /// The second that it began in, since 1970.
    pub second: u64,
    pub server: String,
}

impl Ledger {
    /// As the manifest mounts it.
    pub fn of(namespace: &str) -> Self {
        Self { file: Path::new("/run/tier/ledgers").join(namespace).join("runs") }
    }

    /// All runs until now, in their order.
    pub fn runs(&self) -> Result<Vec<Run>> {
        let text = fs::read_to_string(&self.file).context("reading what the job wrote")?;
        let run = |line: &str| {
            let (second, server) = line.split_once(' ')?;
            Some(Run { second: second.parse().ok()?, server: server.to_owned() })
        };
        text.lines().map(|line| run(line).with_context(|| format!("a run written as {line:?}"))).collect()
    }
}

/// What became of each second from the first run to the last. A run belongs to the second that it began in; if that has one already, to
/// the one before, for which it is late.
pub fn ticks(runs: &[Run]) -> Result<Ticks> {
    let first = runs.iter().map(|run| run.second).min().context("the job never ran")?;
    let mut per_second: BTreeMap<u64, usize> = BTreeMap::new();
    for second in runs.iter().map(|run| run.second) {
        let late = second > first && per_second.contains_key(&second) && !per_second.contains_key(&(second - 1));
        *per_second.entry(if late { second - 1 } else { second }).or_default() += 1;
    }
    let last = per_second.last_key_value().map_or(first, |(second, _)| *second);
    let expected = usize::try_from(last - first + 1)?;
    let doubled = per_second.values().filter(|count| **count > 1).count();
    Ok(Ticks { expected, missed: expected - per_second.len(), doubled })
}

/// Seconds in which more than one run began, for whoever reads the logs.
pub fn crowded(runs: &[Run]) -> String {
    let same = |run: &&Run| runs.iter().filter(|other| other.second == run.second).count() > 1;
    runs.iter().filter(same).map(|run| format!("{} by {}; ", run.second, run.server)).collect()
}
