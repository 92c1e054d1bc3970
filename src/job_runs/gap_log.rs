//! The list of a cluster's recent scheduling gaps and the runs that were missed in them. It is stored in the ConfigMap
//! `dkron-ha-missed-runs` as gzip-compressed JSON, under one key per cluster.

use std::io::{self, BufReader, BufWriter, Read as _};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// The suffix of a cluster's key in the ConfigMap. A format that older releases would misread needs a new suffix.
pub const KEY_SUFFIX: &str = ".v1.json.gz";

const MAX_GAPS: usize = 10;

/// A gap up to this length is an ordinary transfer of leadership.
const TRANSFER_LENGTH: SignedDuration = SignedDuration::from_secs(10);

/// The size limit of one cluster's compressed log. All clusters in a namespace share the ConfigMap's 1 MiB.
const MAX_COMPRESSED_BYTES: usize = 256 << 10;

/// The limit on the number of jobs in all gaps together, which bounds the sidecar's memory.
const MAX_ENTRIES: usize = 20_000;

const MAX_JSON_BYTES: u64 = 8 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GapLog {
    /// The gaps, oldest first. All but the last are [notable](Gap::is_notable).
    pub gaps: Vec<Gap>,
}

/// An interval that contains a time without a running scheduler.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// When the previous scheduler was last known to be running.
    pub start: Timestamp,
    /// When the next scheduler was first known to be running.
    pub end: Timestamp,
    pub missed: Vec<MissedRuns>,
    pub unknown: Vec<UnknownRuns>,
    /// The number of further jobs with missed or unknown runs, which did not fit into the log.
    #[serde(default)]
    pub omitted: usize,
}

/// The runs of one job that were due in a gap and have no execution.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MissedRuns {
    pub job: String,
    pub runs: usize,
    pub first_due: Timestamp,
    pub last_due: Timestamp,
    /// Whether counting stopped at `last_due`, although more runs were due in the gap.
    pub at_least: bool,
}

/// A job that may have missed a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnknownRuns {
    pub job: String,
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GapSummary {
    pub start: Timestamp,
    pub end: Timestamp,
    pub missed_runs: usize,
    pub missed_jobs: usize,
    pub unknown_jobs: usize,
}

impl Gap {
    pub fn has_findings(&self) -> bool {
        self.entries() + self.omitted > 0
    }

    /// Whether the gap deserves an Event and a lasting place in the log. A job whose schedule cannot be evaluated is
    /// unknown in every gap, so that alone does not make a short gap notable.
    pub fn is_notable(&self) -> bool {
        !self.missed.is_empty() || (self.has_findings() && self.end.duration_since(self.start) > TRANSFER_LENGTH)
    }

    pub fn summary(&self) -> GapSummary {
        GapSummary {
            start: self.start,
            end: self.end,
            missed_runs: self.missed.iter().fold(0, |sum, missed| missed.runs.saturating_add(sum)),
            missed_jobs: self.missed.len(),
            unknown_jobs: self.unknown.len() + self.omitted,
        }
    }

    fn entries(&self) -> usize {
        self.missed.len() + self.unknown.len()
    }
}

impl GapLog {
    /// Reads a stored log.
    ///
    /// # Errors
    /// Fails if the data is damaged or too large.
    pub fn decode(compressed: &[u8]) -> io::Result<Self> {
        Ok(serde_json::from_reader(BufReader::new(GzDecoder::new(compressed).take(MAX_JSON_BYTES)))?)
    }

    /// Adds a gap, and returns the data to store. If the log gets too large, the oldest gaps are dropped first, and then
    /// jobs of the new gap.
    ///
    /// # Errors
    /// Does not fail in practice, because it only writes to memory.
    pub fn append(&mut self, gap: Gap) -> io::Result<Vec<u8>> {
        self.gaps.retain(Gap::is_notable);
        self.gaps.drain(..self.gaps.len().saturating_sub(MAX_GAPS - usize::from(gap.is_notable())));
        self.gaps.push(gap);
        loop {
            if self.gaps.iter().map(Gap::entries).sum::<usize>() <= MAX_ENTRIES {
                let mut writer = BufWriter::new(GzEncoder::new(Vec::new(), Compression::default()));
                serde_json::to_writer(&mut writer, self)?;
                let compressed = writer.into_inner()?.finish()?;
                // gzip data ends with its uncompressed size.
                let json_bytes = compressed.last_chunk().map_or(0, |length| u32::from_le_bytes(*length));
                if compressed.len() <= MAX_COMPRESSED_BYTES && u64::from(json_bytes) < MAX_JSON_BYTES {
                    return Ok(compressed);
                }
            }
            if let [gap] = &mut self.gaps[..] {
                let before = gap.entries();
                gap.missed.truncate(gap.missed.len() * 3 / 4);
                gap.unknown.truncate(gap.unknown.len() / 2);
                gap.omitted += before - gap.entries();
            } else {
                self.gaps.remove(0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap(end: i64, names: impl IntoIterator<Item = String>) -> Gap {
        let end = Timestamp::from_second(end).unwrap();
        let missed = |job| MissedRuns { job, runs: 1, first_due: end, last_due: end, at_least: false };
        Gap { end, missed: names.into_iter().map(missed).collect(), ..Gap::default() }
    }

    #[test]
    fn keeps_ten_gaps_with_findings_and_the_latest_gap() {
        let mut log = GapLog::default();
        let mut stored = Vec::new();
        for end in 0..30 {
            stored = log.append(gap(end, (end < 12).then(|| "job".to_owned()))).unwrap();
        }
        let ends: Vec<_> = GapLog::decode(&stored).unwrap().gaps.iter().map(|gap| gap.end.as_second()).collect();
        assert_eq!(ends, [2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 29]);
    }

    #[test]
    fn holds_ten_thousand_jobs_and_counts_those_that_do_not_fit() {
        let mut log = GapLog::default();
        log.append(gap(1, (0..10_000).map(|number| format!("invoice-customer-{number}")))).unwrap();
        assert_eq!((log.gaps[0].missed.len(), log.gaps[0].omitted), (10_000, 0));

        let mut random = fastrand::Rng::with_seed(1);
        let stored = log.append(gap(2, (0..2000).map(|_| (0..300).map(|_| random.lowercase()).collect()))).unwrap();
        let [gap] = &GapLog::decode(&stored).unwrap().gaps[..] else { panic!("the older gap should be dropped") };
        assert!(stored.len() <= MAX_COMPRESSED_BYTES && gap.omitted > 0);
        assert_eq!(gap.missed.len() + gap.omitted, 2000);
    }

    #[test]
    fn an_unknown_job_makes_only_a_long_gap_notable() {
        let unknown = vec![UnknownRuns { job: "odd".into(), reason: String::new() }];
        assert_eq!([3, 60].map(|end| Gap { unknown: unknown.clone(), ..gap(end, []) }.is_notable()), [false, true]);
    }

    #[test]
    fn rejects_truncated_data() {
        let stored = GapLog::default().append(gap(1, ["job".to_owned()])).unwrap();
        assert!((0..stored.len()).all(|length| GapLog::decode(&stored[..length]).is_err()));
    }
}
