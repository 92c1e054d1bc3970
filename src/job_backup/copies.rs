//! What the Secret holds of one cluster, and what is to be done next. Pure.
//!
//! The record names the cluster id that the copy was made of, or given to. A cluster of that id has had these jobs: if it has none
//! now, a person deleted them. One of another id was bootstrapped since.
//!
//! | the record names | the cluster has jobs | it has none |
//! | --- | --- | --- |
//! | this id | copy what has changed | the same; the last jobs are kept beside it |
//! | another id | copy; the old jobs are kept beside it | restore |
//! | this id, `restoring` | restore the rest, if any of them is of the copy | restore |

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Problem;
use super::list::{self, List};
use super::order::ordered;
use crate::common::diagnostics;

/// Of the record and the lists. Fields are added without raising it.
const FORMAT: u32 = 1;

/// What Kubernetes lets a Secret hold.
const ROOM: usize = 1 << 20;

/// For how long jobs are kept that the cluster has no more.
const KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// The Secret's `data`: of all clusters of a namespace.
pub type Data = BTreeMap<String, ByteString>;

/// One of the lists of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "camelCase")]
pub enum Version {
    /// The jobs as they were last seen
    Latest,
    /// The version before it
    Previous,
    /// The last jobs before all were deleted, or that a new cluster did not get; for 7 days
    Kept,
}

/// What is known of a list without unpacking it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// When it was made.
    pub at: Timestamp,
    /// How many it has.
    pub jobs: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    format: u32,
    /// `namespace/name`.
    cluster: String,
    cluster_id: String,
    restoring: bool,
    versions: BTreeMap<Version, Summary>,
    kept_since: Option<Timestamp>,
}

/// A cluster as its leader sees it.
#[derive(Debug)]
pub struct Live {
    /// Its cluster id.
    pub id: String,
    /// It began on empty disks, and was not adopted from plain servers.
    pub bootstrapped: bool,
    /// Its jobs.
    pub list: List,
}

/// What is to be done.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Nothing: the Secret is as it should be.
    Nothing,
    /// Nothing yet: it was written a moment ago.
    Wait,
    /// Write the Secret. These jobs, if any, are not put back, since the cluster has others.
    Write(Option<Summary>),
    /// Write the Secret, put the jobs of this JSON back, and say that they are [`Copies::restored`].
    Restore(Vec<u8>, Summary),
}

/// The keys of one cluster in the Secret.
#[derive(Debug)]
pub struct Copies<'a> {
    data: &'a mut Data,
    cluster: &'a str,
    record: Record,
}

/// The key of a list. No name of a cluster has an underscore.
pub fn key(cluster: &str, version: Version) -> String {
    format!("{cluster}_{version:?}.json.gz").to_lowercase()
}

fn record_key(cluster: &str) -> String {
    format!("{cluster}_record.json")
}

impl<'a> Copies<'a> {
    /// Reads what is there.
    ///
    /// # Errors
    /// It is of another cluster or of another format, and to be left as it is.
    pub fn open(data: &'a mut Data, namespace: &str, cluster: &'a str) -> Result<Self, Problem> {
        let (own, key) = (format!("{namespace}/{cluster}"), record_key(cluster));
        let Some(ByteString(text)) = data.get(&key) else {
            return Ok(Self { data, cluster, record: Record { format: FORMAT, cluster: own, ..Record::default() } });
        };
        let json: Value = serde_json::from_slice(text).unwrap_or_default();
        let record = Record::deserialize(&json).ok().filter(|record| record.format == FORMAT);
        match record {
            Some(record) if record.cluster == own => Ok(Self { data, cluster, record }),
            Some(record) => Err(Problem::new(diagnostics::COPY_OF_ANOTHER, record.cluster)),
            None => Err(Problem::new(diagnostics::COPY_UNREADABLE, format!("{key} is not of format {FORMAT}"))),
        }
    }

    /// Decides, and changes the data to what is to be written. A change is copied no sooner than `pause` after the last.
    ///
    /// # Errors
    /// The jobs have no room, or those to be put back cannot be read. Nothing is to be written then.
    pub fn reconcile(mut self, live: &Live, now: Timestamp, pause: Duration) -> Result<Next, Problem> {
        // Clocks of two leaders may differ either way.
        let is_older = |since: Timestamp, age| now.duration_since(since).unsigned_abs() >= age;
        let expired = self.record.kept_since.take_if(|since| is_older(*since, KEPT_FOR)).is_some();
        if expired {
            self.take(Version::Kept);
            self.take(Version::Previous);
        }
        let latest = self.record.versions.get(&Version::Latest).copied();
        let (has_had_them, is_empty) =
            (self.record.cluster_id == live.id && !self.record.restoring, live.list.names.is_empty());
        let owed = latest.filter(|latest| !has_had_them && latest.jobs > 0);
        if let Some(owed) = owed
            && let Some(list) = self.to_restore(live)?
        {
            (self.record.cluster_id, self.record.restoring) = (live.id.clone(), true);
            return self.close().map(|()| Next::Restore(list, owed));
        }
        let is_same = latest.is_some() && self.list(Version::Latest) == live.list.packed;
        // An empty list is a copy only of a cluster that has had jobs, if only while it was plain.
        if has_had_them && is_same || !has_had_them && is_empty && owed.is_none() {
            return if expired { self.close().map(|()| Next::Write(None)) } else { Ok(Next::Nothing) };
        }
        if has_had_them && latest.is_some_and(|latest| !is_older(latest.at, pause)) {
            return Ok(Next::Wait);
        }
        if !is_same {
            match self.take(Version::Latest).filter(|(before, _)| before.jobs > 0) {
                Some(before) if is_empty || !has_had_them => self.keep(before, now),
                Some(before) => self.put(Version::Previous, before),
                None => {}
            }
            self.put(Version::Latest, (Summary { at: now, jobs: live.list.names.len() }, live.list.packed.clone()));
        }
        if self.is_full() && self.are_kept_back(live) {
            self.take(Version::Kept);
        }
        (self.record.cluster_id, self.record.restoring) = (live.id.clone(), false);
        self.close().map(|()| Next::Write(owed.filter(|_| !is_same)))
    }

    /// The restore is over, and never done again. Unless dkron took the `whole` list, that is kept: the next copy lacks the rest.
    ///
    /// # Errors
    /// There is no room.
    pub fn restored(mut self, whole: bool, now: Timestamp) -> Result<(), Problem> {
        self.record.restoring = false;
        if !whole && let Some(latest) = self.take(Version::Latest) {
            self.keep(latest, now);
        }
        self.close()
    }

    /// The latest list, for a new cluster without jobs, or one in which somebody has begun to put them back.
    fn to_restore(&self, live: &Live) -> Result<Option<Vec<u8>>, Problem> {
        let names = &live.list.names;
        if !(live.bootstrapped && names.is_empty() || self.record.cluster_id == live.id) {
            return Ok(None);
        }
        let list = list::unpack(self.list(Version::Latest), list::LONGEST)?;
        let is_begun = ordered(&list)?.iter().any(|job| names.contains(&*job.name));
        Ok((names.is_empty() || is_begun).then_some(list))
    }

    fn list(&self, version: Version) -> &[u8] {
        self.data.get(&key(self.cluster, version)).map_or(&[], |list| &list.0)
    }

    fn take(&mut self, version: Version) -> Option<(Summary, Vec<u8>)> {
        let list = self.data.remove(&key(self.cluster, version));
        self.record.versions.remove(&version).zip(list.map(|list| list.0))
    }

    fn put(&mut self, version: Version, (summary, list): (Summary, Vec<u8>)) {
        self.record.versions.insert(version, summary);
        self.data.insert(key(self.cluster, version), ByteString(list));
    }

    /// Never in the place of more jobs: one that comes and goes would push out all that a new cluster did not get.
    fn keep(&mut self, version: (Summary, Vec<u8>), now: Timestamp) {
        let has_more = self.record.versions.get(&Version::Kept).is_some_and(|kept| kept.jobs > version.0.jobs);
        self.take(Version::Previous);
        self.put(if has_more { Version::Previous } else { Version::Kept }, version);
        self.record.kept_since = Some(now);
    }

    fn is_full(&self) -> bool {
        self.data.values().map(|value| value.0.len()).sum::<usize>() > ROOM
    }

    /// Whether the cluster has a job of each name that is kept.
    fn are_kept_back(&self, live: &Live) -> bool {
        let list = list::unpack(self.list(Version::Kept), list::LONGEST).unwrap_or_default();
        ordered(&list).is_ok_and(|kept| kept.iter().all(|job| live.list.names.contains(&*job.name)))
    }

    /// Puts the record beside the lists. Where there is no room for all, the version before gives way.
    fn close(mut self) -> Result<(), Problem> {
        let record = serde_json::to_vec(&self.record).map_err(|error| Problem::failed(error.to_string()))?;
        self.data.insert(record_key(self.cluster), ByteString(record));
        if !self.is_full() {
            return Ok(());
        }
        self.take(Version::Previous)
            .ok_or_else(|| Problem::new(diagnostics::COPY_TOO_LARGE, "the Secret would have more than 1 MiB"))?;
        self.close()
    }
}

#[cfg(test)]
mod tests;
