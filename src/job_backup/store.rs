//! The format of the Secret `dkron-ha-jobs`, and the rules for when to back up and when to restore. Does no I/O.
//!
//! [`ClusterBackup::open`] reads one cluster's part of the Secret, and [`ClusterBackup::reconcile`] applies the rules.
//!
//! # Format
//!
//! All clusters of a namespace share the Secret. Every release must be able to read it, so the keys and the JSON fields
//! must not change.
//!
//! | key | contents |
//! | --- | --- |
//! | `<cluster>_record.json` | the record: a cluster ID, the UIDs of the StatefulSet and the Secret, whether a restore is in progress, and a summary of each list |
//! | `<cluster>_latest.json.gz` | the jobs at the last backup; the only list that is restored automatically |
//! | `<cluster>_previous.json.gz` | the list before `latest` |
//! | `<cluster>_kept.json.gz` | jobs that would otherwise be lost, [retained](super::kept) for a manual restore |
//!
//! # Rules
//!
//! A job that is in `latest` but not in the cluster was either deleted or lost.
//!
//! 1. **A new cluster has lost it.** The record names the ID of the cluster that `latest` belongs to. A newly
//!    bootstrapped cluster has another ID, and gets the jobs of `latest` that it lacks. No backup is written until they
//!    all exist, which the record's `restoring` flag tracks. They are only enabled with a
//!    [proof](restore_proof).
//! 2. **It was deleted if the same leader has seen it.** The next backup no longer has it.
//! 3. **In every other case the cause is unknown,** so the job moves to `kept` and is not restored. That covers a
//!    change of leader, a job that dkron rejects, and a cluster that has another ID but is not new. The jobs also move
//!    to `kept` when all of them are deleted.
//! 4. **A [one-off job](crate::job_definitions::one_off) that may have run must not run again.** It is restored as disabled, and does not
//!    move to `kept`.
//!
//! If the Secret would exceed its size limit, lists are dropped: first `kept`, provided that the cluster has all of that
//! list's jobs again, and then `previous`. If that is not enough, nothing is written, and the last complete backup stays,
//! [marked as out of date](super::sync).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::kept;
use super::restore_proof::{self, Doubt, Installation, Proof, Surroundings};
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::protocol::cluster_id;
use crate::job_definitions::list::{self, JobList};
use crate::job_definitions::one_off::{Outage, Unobserved};
use crate::job_definitions::source::JobSource;
use crate::job_runs::overview::response::OtherBackup;

/// The format version of `<cluster>_record.json` and of the job lists in the Secret. Adding a field does not change the
/// version.
const FORMAT: u32 = 1;

/// The size limit of a Secret in Kubernetes.
const MAX_SECRET_BYTES: usize = 1 << 20;

/// How long after its bootstrap a cluster that already has jobs still counts as new. An older one has been running while
/// the backup was off, and its users may have deleted the backup's jobs on purpose since then.
const NEW_CLUSTER_AGE: Duration = Duration::from_secs(24 * 3600);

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
    /// Jobs that vanished, were not restored, or were the last to be deleted; kept for 7 days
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
    /// Whether a restore to the cluster `cluster_id` has started, but has not created all jobs yet.
    restoring: bool,
    versions: BTreeMap<Version, ListSummary>,
    /// When a job was last added to the `kept` list.
    kept_since: Option<Timestamp>,
    /// Where the cluster ran when `latest` last matched its jobs. A restore leaves it as it is, so that an interrupted
    /// one gets the same verdict again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    installation: Option<Installation>,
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
    /// Whether the current leader has not seen the backup match its jobs yet.
    pub has_new_leader: bool,
    /// By when the scheduler of the cluster before this one had stopped, if that is known.
    pub predecessor_stopped_by: Option<Timestamp>,
    pub surroundings: Surroundings,
    pub jobs: JobList,
}

impl LiveCluster {
    /// Whether the cluster lacks the backup's jobs only because it has just started on empty disks.
    /// `backup_id` is the ID of the cluster that the backup belongs to.
    fn is_new(&self, backup_id: &str, now: Timestamp) -> bool {
        // A cluster that is older than the backup's has come back from a snapshot of its volumes.
        let created_at = creation_time(&self.id).filter(|time| Some(*time) >= creation_time(backup_id));
        let is_young = created_at.is_some_and(|created_at| !has_elapsed(created_at, now, NEW_CLUSTER_AGE));
        self.bootstrapped && (is_young || self.jobs.names.is_empty())
    }
}

pub(super) fn creation_time(cluster_id: &str) -> Option<Timestamp> {
    Timestamp::UNIX_EPOCH.checked_add(cluster_id::created_at(cluster_id)?).ok()
}

/// The names of the jobs that have moved to `kept`, and that the user must be told about.
#[derive(Debug, PartialEq, Eq)]
pub enum Retained {
    /// The cluster had them under an earlier leader.
    Vanished(Vec<String>),
    /// They belong to an earlier cluster, and the current one is not new.
    NotRestored(Vec<String>),
}

/// The missing jobs that the user must be told about after a backup.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Losses {
    pub retained: Option<Retained>,
    /// The one-off jobs that may have run.
    pub one_off: Vec<String>,
}

/// What the caller must do after `ClusterBackup::reconcile`.
#[derive(Debug, PartialEq, Eq)]
pub enum BackupAction {
    /// The Secret needs no change.
    UpToDate,
    /// Write the Secret.
    Write(Losses),
    /// Write the Secret, create the missing jobs, and then call `ClusterBackup::finish_restore`.
    Restore(Restore, Result<Proof, Doubt>),
}

/// The most recent backup, prepared for an automatic restore.
#[derive(Debug, PartialEq, Eq)]
pub struct Restore {
    pub source: JobSource,
    pub summary: ListSummary,
    /// The one-off jobs that may have run, and which `source` therefore has as disabled.
    pub one_off: Vec<String>,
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

/// Whether this key of the Secret is a part of the backup of `cluster`.
pub fn is_key_of(key: &str, cluster: &str) -> bool {
    key.split_once('_').is_some_and(|(owner, _)| owner == cluster)
}

fn record_key(cluster: &str) -> String {
    format!("{cluster}_record.json")
}

/// Lists the backups with jobs that other clusters have made in this namespace, the most recent first.
pub fn other_backups(data: &mut SecretData, namespace: &str, own_name: &str) -> Vec<OtherBackup> {
    let names = data.keys().filter_map(|key| key.strip_suffix(&record_key("")));
    let names: Vec<_> = names.filter(|name| *name != own_name).map(str::to_owned).collect();
    let summarize = |cluster: String| {
        let latest = ClusterBackup::open(data, namespace, &cluster).ok()?.latest()?;
        (latest.job_count > 0).then_some(OtherBackup { cluster, at: latest.created_at, jobs: latest.job_count })
    };
    let mut backups: Vec<_> = names.into_iter().filter_map(summarize).collect();
    backups.sort_by_key(|backup| Reverse(backup.at));
    backups
}

impl<'a> ClusterBackup<'a> {
    /// Loads the cluster's backup metadata from `<cluster>_record.json`, or starts an empty record if there is none.
    ///
    /// # Errors
    /// Fails if the record belongs to another cluster, is damaged or has another format. The caller must then leave the
    /// Secret unchanged.
    pub fn open(data: &'a mut SecretData, namespace: &str, cluster: &'a str) -> Result<Self, JobError> {
        let qualified_name = format!("{namespace}/{cluster}");
        let key = record_key(cluster);
        let Some(ByteString(bytes)) = data.get(&key) else {
            let record = Record { format: FORMAT, cluster: qualified_name, ..Record::default() };
            return Ok(Self { data, cluster, record });
        };
        match serde_json::from_slice::<Record>(bytes).ok().filter(|record| record.format == FORMAT) {
            Some(record) if record.cluster == qualified_name => Ok(Self { data, cluster, record }),
            Some(record) => Err(JobError::new(diagnostics::BACKUP_FROM_OTHER_CLUSTER, record.cluster)),
            None => Err(JobError::new(
                diagnostics::BACKUP_UNREADABLE,
                format!("{key} is damaged or not in format {FORMAT}"),
            )),
        }
    }

    /// Returns the time and size of the most recent backup, if there is one.
    pub fn latest(&self) -> Option<ListSummary> {
        self.record.versions.get(&Version::Latest).copied()
    }

    /// The ID of the cluster that the most recent backup was made of, or restored to.
    pub fn cluster_id(&self) -> &str {
        &self.record.cluster_id
    }

    /// Whether no job remains to be created in the cluster with this ID, so that paused jobs may be enabled.
    pub fn has_created_all_jobs(&self, cluster_id: &str) -> bool {
        self.record.cluster_id == cluster_id && !self.record.restoring
    }

    /// Reads the most recent backup.
    ///
    /// # Errors
    /// Fails if that list is unreadable.
    pub fn prepare_restore(&self, now: Timestamp, outage: Option<Outage>) -> Result<Restore, JobError> {
        let mut source = self.parse_list(Version::Latest)?;
        let summary = self.latest().unwrap_or(ListSummary { created_at: now, job_count: 0 });
        let one_off = source.disable_one_off_jobs(Unobserved { backed_up_at: summary.created_at, now, outage });
        Ok(Restore { source, summary, one_off })
    }

    /// Decides whether to back up the cluster's jobs, restore them or do nothing, and updates the in-memory Secret data
    /// to what the caller must write.
    ///
    /// # Errors
    /// Fails if the jobs do not fit into the Secret, or if the list to restore is unreadable. The caller must not write
    /// the data then.
    pub fn reconcile(mut self, live: &LiveCluster, now: Timestamp) -> Result<BackupAction, JobError> {
        let kept_expired = self.expire_kept(now);
        let latest = self.latest();
        let is_same_cluster = self.record.cluster_id == live.id;
        let needs_restore =
            if is_same_cluster { self.record.restoring } else { live.is_new(&self.record.cluster_id, now) };
        if let Some(summary) = latest.filter(|latest| needs_restore && latest.job_count > 0) {
            return self.begin_restore(live, summary, now);
        }

        let has_new_uids = self.record_installation(&live.surroundings.installation);
        let is_unchanged = latest.is_some() && self.compressed_list(Version::Latest) == live.jobs.compressed;
        let has_nothing_to_save = live.jobs.names.is_empty() && latest.is_none_or(|latest| latest.job_count == 0);
        if (is_same_cluster && is_unchanged) || has_nothing_to_save {
            let must_save_record = kept_expired || (has_new_uids && !has_nothing_to_save);
            if !must_save_record {
                return Ok(BackupAction::UpToDate);
            }
            self.save_record()?;
            return Ok(BackupAction::Write(Losses::default()));
        }

        let losses = if is_unchanged { Losses::default() } else { self.replace_latest(live, now)? };
        if self.exceeds_size_limit() && self.has_all_kept_jobs(live) {
            self.remove_list(Version::Kept);
        }
        self.record.cluster_id.clone_from(&live.id);
        self.record.restoring = false;
        self.save_record()?;
        Ok(BackupAction::Write(losses))
    }

    /// Reads and judges `latest`, whose summary is `summary`, and records that its restore to `live` is in progress.
    fn begin_restore(
        mut self,
        live: &LiveCluster,
        summary: ListSummary,
        now: Timestamp,
    ) -> Result<BackupAction, JobError> {
        let outage = live.predecessor_stopped_by.zip(creation_time(&live.id)).map(|(start, end)| Outage { start, end });
        let restore = self.prepare_restore(now, outage)?;
        let is_same_cluster = self.record.cluster_id == live.id;
        // A restore that has begun has either proved that the servers did not outlive the backup, or has marked the
        // backup as out of date.
        let is_backup_outlived = live.surroundings.is_backup_outlived && !is_same_cluster;
        let surroundings = Surroundings { is_backup_outlived, ..live.surroundings.clone() };
        let verdict = restore_proof::judge(self.record.installation.as_ref(), summary.created_at, &surroundings);
        self.record.cluster_id.clone_from(&live.id);
        self.record.restoring = true;
        self.save_record()?;
        Ok(BackupAction::Restore(restore, verdict))
    }

    /// Records that the restore to the cluster with this ID has created all jobs, so that none is created again.
    ///
    /// # Errors
    /// Fails if the backup now belongs to another cluster.
    pub fn finish_restore(mut self, cluster_id: &str) -> Result<(), JobError> {
        if self.record.cluster_id != cluster_id {
            return Err(JobError::transient("the backup changed during the restore"));
        }
        self.record.restoring = false;
        self.save_record()
    }

    /// Records the UIDs of the StatefulSet and the Secret, and returns whether they have changed. Orphaned pods keep
    /// the UID of their former StatefulSet.
    fn record_installation(&mut self, current: &Installation) -> bool {
        let set_uid = current.set_uid.clone().or_else(|| self.record.installation.as_ref()?.set_uid.clone());
        let installation = Installation { set_uid, ..current.clone() };
        let has_changed = self.record.installation.as_ref() != Some(&installation);
        self.record.installation = Some(installation);
        has_changed
    }

    /// Saves the cluster's jobs as `latest`, and retains the jobs of the old `latest` that may have been lost.
    fn replace_latest(&mut self, live: &LiveCluster, now: Timestamp) -> Result<Losses, JobError> {
        let is_same_cluster = self.record.cluster_id == live.id;
        let has_no_jobs = live.jobs.names.is_empty();
        let mut missing = kept::Missing::default();
        if !is_same_cluster || live.has_new_leader || has_no_jobs {
            missing = self.keep_missing(live, now)?;
        }
        match self.remove_list(Version::Latest).filter(|old| old.summary.job_count > 0) {
            // Without jobs there are no further backups, so `previous` would hold the deleted jobs forever.
            Some(_) if has_no_jobs => drop(self.remove_list(Version::Previous)),
            Some(old) => self.insert_list(Version::Previous, old),
            None => {}
        }
        let summary = ListSummary { created_at: now, job_count: live.jobs.names.len() };
        self.insert_list(Version::Latest, StoredList { summary, compressed: live.jobs.compressed.clone() });
        if is_same_cluster && !live.has_new_leader {
            return Ok(Losses::default());
        }
        let kind = if is_same_cluster { Retained::Vanished } else { Retained::NotRestored };
        let retained = Some(missing.added).filter(|names| !names.is_empty()).map(kind);
        Ok(Losses { retained, one_off: missing.one_off })
    }

    /// Adds the jobs of `latest` that the cluster lacks to `kept`.
    fn keep_missing(&mut self, live: &LiveCluster, now: Timestamp) -> Result<kept::Missing, JobError> {
        let sources = kept::Sources {
            latest: self.compressed_list(Version::Latest),
            kept: self.compressed_list(Version::Kept),
            kept_since: self.record.kept_since,
        };
        let backed_up_at = self.latest().map_or(now, |latest| latest.created_at);
        let mut missing = kept::extend(&sources, &live.jobs.names, Unobserved { backed_up_at, now, outage: None })?;
        if let Some(list) = missing.list.take() {
            let summary = ListSummary { created_at: now, job_count: list.names.len() };
            self.insert_list(Version::Kept, StoredList { summary, compressed: list.compressed });
            self.record.kept_since = Some(now);
        }
        Ok(missing)
    }

    /// Removes the `kept` list if the retention of all its jobs has ended, and returns whether it has.
    fn expire_kept(&mut self, now: Timestamp) -> bool {
        let is_expired = self.record.kept_since.take_if(|since| has_elapsed(*since, now, kept::RETENTION)).is_some();
        if is_expired {
            self.remove_list(Version::Kept);
        }
        is_expired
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

    fn exceeds_size_limit(&self) -> bool {
        self.data.values().map(|value| value.0.len()).sum::<usize>() > MAX_SECRET_BYTES
    }

    /// Whether the cluster has a job for every name in the `kept` list.
    fn has_all_kept_jobs(&self, live: &LiveCluster) -> bool {
        let kept = self.parse_list(Version::Kept);
        kept.is_ok_and(|kept| kept.jobs.iter().all(|job| live.jobs.names.contains(&*job.name)))
    }

    fn parse_list(&self, version: Version) -> Result<JobSource, JobError> {
        JobSource::from_gzip(self.compressed_list(version).to_vec(), list::MAX_JSON_BYTES)
    }

    /// Writes `<cluster>_record.json` into the Secret's data. If the data then exceeds the size limit of a Secret,
    /// drops the `previous` job list and tries again.
    fn save_record(mut self) -> Result<(), JobError> {
        let record = serde_json::to_vec(&self.record).map_err(|error| JobError::transient(error.to_string()))?;
        self.data.insert(record_key(self.cluster), ByteString(record));
        if !self.exceeds_size_limit() {
            return Ok(());
        }
        if self.remove_list(Version::Previous).is_none() {
            return Err(JobError::new(diagnostics::BACKUP_TOO_LARGE, "the Secret would exceed its limit of 1 MiB"));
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
