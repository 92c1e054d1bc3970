//! The format of the Secret `dkron-ha-jobs`, and the rules for when to back up and when to restore. Does no I/O.
//!
//! # Format
//!
//! All clusters of a namespace share the Secret. Every release must be able to read it, so the keys and the JSON fields
//! must not change.
//!
//! | key | contents |
//! | --- | --- |
//! | `<cluster>_record.json` | the record: a cluster ID, whether a restore is in progress, and a summary of each list |
//! | `<cluster>_latest.json.gz` | the jobs at the last backup; the only list that is restored automatically |
//! | `<cluster>_previous.json.gz` | the list before `latest` |
//! | `<cluster>_kept.json.gz` | jobs that would otherwise be lost, retained for 7 days for a manual restore |
//!
//! # Rules
//!
//! A cluster without jobs has either lost its disks, or a user has deleted the jobs. The cluster ID tells the two
//! apart. The record names the ID of the cluster that the jobs were backed up from or restored to. If that cluster has
//! no jobs now, they were deleted on purpose. A cluster with another ID is a new one.
//!
//! | the record names | the cluster has jobs | the cluster has no jobs |
//! | --- | --- | --- |
//! | this ID | back up changes; old `latest` to `previous` | back up the empty list; old `latest` to `kept` |
//! | another ID | back up; old `latest` to `kept`, if it differs | restore `latest` |
//! | this ID, `restoring` | resume if any job is in `latest`; else as for another ID | restore `latest` |
//!
//! - A cluster that ran without dkron-ha before it was injected has not lost its disks, so no restore is started for
//!   it. If it has no jobs, the empty list is backed up, and the old `latest` moves to `kept`.
//! - The record's `restoring` flag is written before a restore creates its first job. A new leader can then resume the
//!   restore, and does not back up a half-restored cluster.
//! - A list never replaces a `kept` list that has more jobs. It goes to `previous` instead.
//! - If the Secret would exceed its size limit, lists are dropped: first `kept`, provided that the cluster has all of
//!   that list's jobs again, and then `previous`. If that is not enough, nothing is written, and the last complete
//!   backup stays.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::BackupError;
use super::list::{self, JobList};
use super::order::parse_in_restore_order;
use crate::common::diagnostics;

/// The format version of `<cluster>_record.json` and of the job lists in the Secret. Adding a field does not change the
/// version.
const FORMAT: u32 = 1;

/// The size limit of a Secret in Kubernetes.
const MAX_SECRET_BYTES: usize = 1 << 20;

/// How long the Secret retains the `kept` list, which holds deleted or unrestored jobs for a manual restore.
const KEPT_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The Secret's `data`, with the backups of all clusters in the namespace.
pub type SecretData = BTreeMap<String, ByteString>;

/// One of the three job lists in a cluster's backup. The comments on the variants appear in `--help`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "camelCase")]
pub enum Version {
    /// The most recent backup
    Latest,
    /// The backup before the most recent one
    Previous,
    /// The last jobs before all were deleted, or jobs that were not restored to a new cluster; kept for 7 days
    Kept,
}

/// The metadata of a backed-up job list. It is stored in `<cluster>_record.json`, so it can be read without
/// decompressing the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListSummary {
    #[serde(rename = "at")]
    pub created_at: Timestamp,
    #[serde(rename = "jobs")]
    pub job_count: usize,
}

/// The contents of `<cluster>_record.json`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    format: u32,
    /// The cluster's `namespace/name`. If the Secret is copied to a cloned namespace, the mismatch keeps the clone from
    /// restoring the jobs and running them a second time.
    cluster: String,
    /// The ID of the cluster that the `latest` job list was backed up from or restored to.
    cluster_id: String,
    /// Whether a restore to the cluster `cluster_id` has started but not finished.
    restoring: bool,
    versions: BTreeMap<Version, ListSummary>,
    /// When the retention period of the `kept` job list (`KEPT_RETENTION`) last started.
    kept_since: Option<Timestamp>,
}

/// A compressed job list, with its summary from `<cluster>_record.json`.
struct StoredList {
    summary: ListSummary,
    compressed: Vec<u8>,
}

/// The running cluster, as its leader sees it.
#[derive(Debug)]
pub struct LiveCluster {
    /// The cluster ID, which changes whenever the cluster is bootstrapped again.
    pub id: String,
    /// Whether the cluster started on empty disks, rather than with the data of a dkron cluster that ran without
    /// dkron-ha.
    pub bootstrapped: bool,
    pub jobs: JobList,
}

/// What the caller must do after `ClusterBackup::reconcile`.
#[derive(Debug, PartialEq, Eq)]
pub enum BackupAction {
    /// The Secret needs no change.
    UpToDate,
    /// The jobs have changed, but the last backup is too recent to write another one. Reconcile again later.
    Wait,
    /// Write the Secret. The summary, if present, describes backed-up jobs that were not restored to this cluster.
    Write(Option<ListSummary>),
    /// Write the Secret, create the jobs in this JSON list, and then call `ClusterBackup::finish_restore`.
    Restore(Vec<u8>, ListSummary),
}

/// One cluster's backup within the Secret's data. Its methods only change the data in memory.
#[derive(Debug)]
pub struct ClusterBackup<'a> {
    data: &'a mut SecretData,
    cluster: &'a str,
    record: Record,
}

/// Returns the Secret key of a job list. Cluster names contain no underscore, so keys of two clusters cannot collide.
pub fn list_key(cluster: &str, version: Version) -> String {
    let version = match version {
        Version::Latest => "latest",
        Version::Previous => "previous",
        Version::Kept => "kept",
    };
    format!("{cluster}_{version}.json.gz").to_lowercase()
}

fn record_key(cluster: &str) -> String {
    format!("{cluster}_record.json")
}

impl<'a> ClusterBackup<'a> {
    /// Loads the cluster's backup metadata from `<cluster>_record.json`, or starts an empty record if there is none.
    ///
    /// # Errors
    /// Fails if the record belongs to another cluster, is damaged or has another format. The caller must then leave the
    /// Secret unchanged.
    pub fn open(data: &'a mut SecretData, namespace: &str, cluster: &'a str) -> Result<Self, BackupError> {
        let qualified_name = format!("{namespace}/{cluster}");
        let key = record_key(cluster);
        let Some(ByteString(bytes)) = data.get(&key) else {
            let record = Record { format: FORMAT, cluster: qualified_name, ..Record::default() };
            return Ok(Self { data, cluster, record });
        };
        let json: Value = serde_json::from_slice(bytes).unwrap_or_default();
        let record = Record::deserialize(&json).ok().filter(|record| record.format == FORMAT);
        match record {
            Some(record) if record.cluster == qualified_name => Ok(Self { data, cluster, record }),
            Some(record) => Err(BackupError::new(diagnostics::BACKUP_FROM_OTHER_CLUSTER, record.cluster)),
            None => Err(BackupError::new(
                diagnostics::BACKUP_UNREADABLE,
                format!("{key} is damaged or not in format {FORMAT}"),
            )),
        }
    }

    /// Returns the time and size of the most recent backup, if there is one.
    pub fn latest(&self) -> Option<ListSummary> {
        self.record.versions.get(&Version::Latest).copied()
    }

    /// Decides whether to back up the cluster's jobs, restore them or do nothing, and updates the in-memory Secret data
    /// to what the caller must write. Changed jobs are backed up no sooner than `min_interval` after the last backup.
    ///
    /// # Errors
    /// Fails if the jobs do not fit into the Secret, or if the list to restore is unreadable. The caller must not write
    /// the data then.
    pub fn reconcile(
        mut self,
        live: &LiveCluster,
        now: Timestamp,
        min_interval: Duration,
    ) -> Result<BackupAction, BackupError> {
        let kept_expired = self.expire_kept(now);
        let latest = self.latest();
        // Whether the most recent backup (`latest`) was taken from this cluster, or has been fully restored to it.
        let is_own_backup = self.record.cluster_id == live.id && !self.record.restoring;
        let unrestored = latest.filter(|latest| !is_own_backup && latest.job_count > 0);
        if let Some(summary) = unrestored
            && let Some(json) = self.jobs_to_restore(live)?
        {
            self.record.cluster_id.clone_from(&live.id);
            self.record.restoring = true;
            self.save_record()?;
            return Ok(BackupAction::Restore(json, summary));
        }

        let has_no_jobs = live.jobs.names.is_empty();
        let is_unchanged = latest.is_some() && self.compressed_list(Version::Latest) == live.jobs.compressed;
        // Do not back up an empty job list if the Secret shows no sign that the cluster ever had jobs. The signs are a
        // backup from this cluster, or a backup with jobs that is not restored to it, for example because the cluster
        // ran without dkron-ha before it was injected.
        let never_had_jobs = !is_own_backup && has_no_jobs && unrestored.is_none();
        if (is_own_backup && is_unchanged) || never_had_jobs {
            if !kept_expired {
                return Ok(BackupAction::UpToDate);
            }
            self.save_record()?;
            return Ok(BackupAction::Write(None));
        }
        if is_own_backup && latest.is_some_and(|latest| !has_elapsed(latest.created_at, now, min_interval)) {
            return Ok(BackupAction::Wait);
        }

        if !is_unchanged {
            match self.remove_list(Version::Latest).filter(|old| old.summary.job_count > 0) {
                Some(old) if has_no_jobs || !is_own_backup => self.keep_list(old, now),
                Some(old) => self.insert_list(Version::Previous, old),
                None => {}
            }
            let summary = ListSummary { created_at: now, job_count: live.jobs.names.len() };
            self.insert_list(Version::Latest, StoredList { summary, compressed: live.jobs.compressed.clone() });
        }
        if self.exceeds_size_limit() && self.has_all_kept_jobs(live) {
            self.remove_list(Version::Kept);
        }
        self.record.cluster_id.clone_from(&live.id);
        self.record.restoring = false;
        self.save_record()?;
        Ok(BackupAction::Write(unrestored.filter(|_| !is_unchanged)))
    }

    /// Records that the restore has finished, so that it is never repeated for this cluster. If dkron rejected some
    /// jobs, the restored list moves from `latest` to `kept`, where it is retained for a manual restore, because the
    /// next backup will not contain the rejected jobs.
    ///
    /// # Errors
    /// Fails if the data does not fit into the Secret.
    pub fn finish_restore(mut self, all_created: bool, now: Timestamp) -> Result<(), BackupError> {
        self.record.restoring = false;
        if !all_created && let Some(latest) = self.remove_list(Version::Latest) {
            self.keep_list(latest, now);
        }
        self.save_record()
    }

    /// Removes the `kept` job list if its retention period is over, and returns whether the period was over. Also
    /// removes the `previous` list then, because [`Self::keep_list`] may have stored a list there instead of in `kept`.
    fn expire_kept(&mut self, now: Timestamp) -> bool {
        let is_expired = self.record.kept_since.take_if(|since| has_elapsed(*since, now, KEPT_RETENTION)).is_some();
        if is_expired {
            self.remove_list(Version::Kept);
            self.remove_list(Version::Previous);
        }
        is_expired
    }

    /// Returns the JSON of the most recent backup (`latest`) if a restore should start or resume. The caller has
    /// already checked that `latest` has not been fully restored to this cluster.
    fn jobs_to_restore(&self, live: &LiveCluster) -> Result<Option<Vec<u8>>, BackupError> {
        let existing = &live.jobs.names;
        let is_new_and_empty = live.bootstrapped && existing.is_empty();
        let is_restoring = self.record.cluster_id == live.id;
        if !is_new_and_empty && !is_restoring {
            return Ok(None);
        }
        let json = list::decompress(self.compressed_list(Version::Latest), list::MAX_JSON_BYTES)?;
        let is_partly_restored = parse_in_restore_order(&json)?.iter().any(|job| existing.contains(&*job.name));
        Ok((existing.is_empty() || is_partly_restored).then_some(json))
    }

    /// Returns the stored bytes of a list, which are empty if the list does not exist.
    fn compressed_list(&self, version: Version) -> &[u8] {
        self.data.get(&list_key(self.cluster, version)).map_or(&[], |bytes| &bytes.0)
    }

    /// Removes a job list from the Secret's data, and its summary from the cluster's record. Returns them only if both
    /// existed.
    fn remove_list(&mut self, version: Version) -> Option<StoredList> {
        let bytes = self.data.remove(&list_key(self.cluster, version));
        let summary = self.record.versions.remove(&version);
        Some(StoredList { summary: summary?, compressed: bytes?.0 })
    }

    fn insert_list(&mut self, version: Version, list: StoredList) {
        self.record.versions.insert(version, list.summary);
        self.data.insert(list_key(self.cluster, version), ByteString(list.compressed));
    }

    /// Retains `list` for a manual restore: stores it as the `kept` list, drops the old `previous` list, and restarts
    /// the retention period (`KEPT_RETENTION`).
    ///
    /// If the existing `kept` list has more jobs than `list`, it stays, and `list` is stored as `previous` instead.
    /// Without this rule, creating and deleting a single job would overwrite the list of all the jobs that were not
    /// restored to a new cluster.
    fn keep_list(&mut self, list: StoredList, now: Timestamp) {
        let kept_is_larger =
            self.record.versions.get(&Version::Kept).is_some_and(|kept| kept.job_count > list.summary.job_count);
        self.remove_list(Version::Previous);
        self.insert_list(if kept_is_larger { Version::Previous } else { Version::Kept }, list);
        self.record.kept_since = Some(now);
    }

    fn exceeds_size_limit(&self) -> bool {
        self.data.values().map(|value| value.0.len()).sum::<usize>() > MAX_SECRET_BYTES
    }

    /// Whether the cluster has a job for every name in the `kept` list.
    fn has_all_kept_jobs(&self, live: &LiveCluster) -> bool {
        let json = list::decompress(self.compressed_list(Version::Kept), list::MAX_JSON_BYTES).unwrap_or_default();
        parse_in_restore_order(&json).is_ok_and(|kept| kept.iter().all(|job| live.jobs.names.contains(&*job.name)))
    }

    /// Writes `<cluster>_record.json` into the Secret's data. If the data then exceeds the size limit of a Secret,
    /// drops the `previous` job list and tries again.
    fn save_record(mut self) -> Result<(), BackupError> {
        let record = serde_json::to_vec(&self.record).map_err(|error| BackupError::transient(error.to_string()))?;
        self.data.insert(record_key(self.cluster), ByteString(record));
        if !self.exceeds_size_limit() {
            return Ok(());
        }
        if self.remove_list(Version::Previous).is_none() {
            return Err(BackupError::new(diagnostics::BACKUP_TOO_LARGE, "the Secret would exceed its limit of 1 MiB"));
        }
        self.save_record()
    }
}

/// Whether `since` is at least `duration` away from `now`. The difference counts in both directions, because an earlier
/// leader may have written `since` with a clock that was ahead.
fn has_elapsed(since: Timestamp, now: Timestamp, duration: Duration) -> bool {
    now.duration_since(since).unsigned_abs() >= duration
}

#[cfg(test)]
mod tests;
