//! The stored form of the report: gzip-compressed JSON, under one key per cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, BufReader, BufWriter, Read as _};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use k8s_openapi::ByteString;
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Doubt, KnownJobs, NodeHistory, Outcome, Report, is_caused_by};

/// The suffix of a cluster's key for the report. A format that older releases would misread needs a new suffix.
const REPORT_SUFFIX: &str = ".v2.json.gz";

/// The suffix of a cluster's key for the [gap log](super::GapLog), which is only read.
const GAP_LOG_SUFFIX: &str = ".v1.json.gz";

/// The size limit of a compressed report. All clusters in a namespace share the ConfigMap's 1 MiB.
pub(super) const MAX_COMPRESSED_BYTES: usize = 384 << 10;

/// The limit on the number of misses, which bounds the sidecar's memory.
const MAX_MISSES: usize = 20_000;

const MAX_JSON_BYTES: u64 = 16 << 20;

/// A low level, because the sidecar has a tenth of a CPU and compresses the report for every batch of catch-ups.
const COMPRESSION_LEVEL: u32 = 3;

/// The values of a cluster's keys in the ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    pub report: Option<Vec<u8>>,
    pub gap_log: Option<Vec<u8>>,
}

impl Stored {
    /// Picks a cluster's keys from the ConfigMap's `binaryData`.
    pub fn from_keys(mut keys: BTreeMap<String, ByteString>, cluster: &str) -> Self {
        let mut take = |suffix| keys.remove(&format!("{cluster}{suffix}")).map(|value| value.0);
        Self { report: take(REPORT_SUFFIX), gap_log: take(GAP_LOG_SUFFIX) }
    }

    /// The key of a cluster's report.
    pub fn key(cluster: &str) -> String {
        format!("{cluster}{REPORT_SUFFIX}")
    }

    /// The cluster that a key of the ConfigMap belongs to.
    pub fn cluster_of(key: &str) -> Option<&str> {
        key.strip_suffix(REPORT_SUFFIX).or_else(|| key.strip_suffix(GAP_LOG_SUFFIX))
    }

    /// Reads the report, with the gaps that a sidecar of an earlier release has added.
    ///
    /// # Errors
    /// Fails if the data is damaged or too large.
    pub fn decode(&self) -> io::Result<Report> {
        let mut report: Report = self.report.as_deref().map(decompress).transpose()?.unwrap_or_default();
        for miss in &mut report.misses {
            if let Outcome::Unknown { reason, doubt: doubt @ Doubt::Other } = &mut miss.outcome {
                *doubt = Doubt::from_text(reason);
            }
        }
        report.import(self.gap_log.as_deref().map(decompress).transpose()?.unwrap_or_default());
        Ok(report)
    }
}

impl Report {
    /// Drops what is too old or does not fit, and returns the data to store.
    ///
    /// # Errors
    /// Fails if the report is too large even without its misses.
    pub fn encode(&mut self, now: Timestamp) -> io::Result<Stored> {
        self.prune(now);
        self.drop_misses(self.misses.len().saturating_sub(MAX_MISSES));
        loop {
            let report = compress(self)?;
            // gzip data ends with its uncompressed size.
            let json_bytes = report.last_chunk().map_or(0, |length| u32::from_le_bytes(*length));
            if report.len() <= MAX_COMPRESSED_BYTES && u64::from(json_bytes) < MAX_JSON_BYTES {
                return Ok(Stored { report: Some(report), gap_log: None });
            }
            let had_lines = !std::mem::take(&mut self.lines).is_empty();
            let has_shrunk = had_lines || self.drop_proofs() || self.drop_misses(self.misses.len().div_ceil(4)) > 0;
            if !has_shrunk && !self.drop_observations() {
                return Err(io::Error::other("too many jobs have undecided runs to store the report"));
            }
        }
    }

    /// A proof only explains a miss, so it must not take the place of another. Returns whether there was any.
    fn drop_proofs(&mut self) -> bool {
        self.misses.iter_mut().filter_map(|miss| miss.proof.take()).count() > 0
    }

    /// Forgets all but the undecided runs. Returns whether there was anything to forget.
    fn drop_observations(&mut self) -> bool {
        let marks = self.marks.len();
        self.marks.retain(|_, mark| mark.checked_until.is_some());
        let had_jobs = std::mem::take(&mut self.known_jobs) != KnownJobs::default();
        let had_nodes = std::mem::take(&mut self.nodes) != NodeHistory::default();
        had_jobs || had_nodes || self.marks.len() < marks
    }

    /// Drops up to `count` misses, the oldest first, and returns how many it has dropped. A claim is never dropped, and
    /// a miss that waits for catch-up only after all others.
    fn drop_misses(&mut self, count: usize) -> usize {
        if count == 0 {
            return 0;
        }
        let is_claimed = |outcome: &Outcome| matches!(outcome, Outcome::Claimed { .. });
        self.misses.sort_unstable_by_key(|miss| {
            (is_claimed(&miss.outcome), miss.outcome.deadline().is_some(), miss.last_due, Reverse(miss.runs))
        });
        let count = self.misses.iter().take(count).filter(|miss| !is_claimed(&miss.outcome)).count();
        for miss in self.misses.drain(..count) {
            let gap = self.gaps.iter_mut().find(|gap| is_caused_by(&miss, gap));
            let omitted = gap.map_or(&mut self.omitted, |gap| &mut gap.omitted);
            *omitted = omitted.saturating_add(1);
        }
        self.sort_misses();
        count
    }
}

pub(super) fn compress(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut writer = BufWriter::new(GzEncoder::new(Vec::new(), Compression::new(COMPRESSION_LEVEL)));
    serde_json::to_writer(&mut writer, value)?;
    writer.into_inner()?.finish()
}

fn decompress<V: DeserializeOwned>(compressed: &[u8]) -> io::Result<V> {
    Ok(serde_json::from_reader(BufReader::new(GzDecoder::new(compressed).take(MAX_JSON_BYTES)))?)
}
