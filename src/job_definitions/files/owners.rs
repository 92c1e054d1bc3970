//! The record of which owner has applied which job, and of what an unfinished `dkron-ha jobs apply` has begun. Does no I/O.
//!
//! An *owner* is the name given with `--owner`, usually a team's. `--prune` only deletes that owner's jobs. The record
//! is kept outside of dkron. A mark in every job would need a save, which restarts an `@every` period.
//!
//! An apply writes its owner's part up to three times:
//!
//! 1. [`Owned::begin`] comes before the first change. If the command dies after it, the next one undoes the new jobs.
//! 2. [`Owned::commit`] comes once dkron has accepted every job, and before any is deleted or enabled. If the command dies
//!    after it, the next one finishes its work.
//! 3. [`Owned::finish`] forgets the deleted jobs.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::file::FileJob;

/// The owner of the jobs that were applied without `--owner`.
pub const DEFAULT_OWNER: &str = "default";

/// The whole record. Its two parts are stored separately, so that an apply by release 0.9.0, which replaces `default`,
/// cannot erase `named`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owners {
    pub default: Owned,
    pub named: BTreeMap<String, Owned>,
}

/// One owner's jobs. A name is in at most one of `jobs`, `creating` and `deleting`, unless a deleted job is being
/// created again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Owned {
    pub jobs: BTreeSet<String>,
    /// The schedules of the `ephemeral` jobs. If such a job is missing, it has run and deleted itself.
    pub ephemeral: BTreeMap<String, String>,
    /// The new jobs of an apply that has not committed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub creating: BTreeSet<String>,
    /// The pruned jobs of an apply that has committed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub deleting: BTreeSet<String>,
    /// Whether files with none of the owner's jobs were applied since the last prune, as when two teams share the owner.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_separate_files: bool,
}

impl Owners {
    /// 0.9.0 puts every job that it applies into the `default` list, even one of a `named` owner.
    pub fn new(mut default: Owned, named: BTreeMap<String, Owned>) -> Self {
        named.values().flat_map(|owned| &owned.jobs).for_each(|job| default.remove(job));
        Self { default, named }
    }

    pub fn all(&self) -> impl Iterator<Item = (&str, &Owned)> {
        [(DEFAULT_OWNER, &self.default)].into_iter().chain(self.named.iter().map(|(name, owned)| (&**name, owned)))
    }

    pub fn get(&self, owner: &str) -> Option<&Owned> {
        if owner == DEFAULT_OWNER { Some(&self.default) } else { self.named.get(owner) }
    }

    /// Replaces the part of `owner`, and drops the named owners whose part is empty.
    #[must_use]
    pub fn with(mut self, owner: &str, owned: Owned) -> Self {
        if owner == DEFAULT_OWNER {
            self.default = owned;
        } else {
            self.named.insert(owner.into(), owned);
        }
        self.named.retain(|_, owned| *owned != Owned::default());
        self
    }

    /// The owner, other than `own`, of a job that exists, or that has run and deleted itself.
    pub fn find_other(&self, own: &str, job: &str, exists: bool) -> Option<&str> {
        let has_job = |owned: &Owned| (exists && owned.has(job)) || owned.ephemeral.contains_key(job);
        self.all().find(|(owner, owned)| *owner != own && has_job(owned)).map(|(owner, _)| owner)
    }

    /// Gives `owner` whatever the others have recorded about the jobs of the `files`.
    #[must_use]
    pub fn claim(mut self, owner: &str, files: &[FileJob]) -> Self {
        let mut own = self.get(owner).cloned().unwrap_or_default();
        for other in self.named.values_mut().chain([&mut self.default]) {
            for name in files.iter().map(|job| job.text("name")) {
                own.jobs.extend(other.jobs.take(name));
                own.creating.extend(other.creating.take(name));
                own.deleting.extend(other.deleting.take(name));
                own.ephemeral.extend(other.ephemeral.remove_entry(name));
            }
        }
        self.with(owner, own)
    }
}

impl Owned {
    pub fn has(&self, job: &str) -> bool {
        self.jobs.contains(job) || self.is_unsettled(job)
    }

    /// Whether an interrupted apply was creating or deleting the job.
    pub fn is_unsettled(&self, job: &str) -> bool {
        self.creating.contains(job) || self.deleting.contains(job)
    }

    /// Forgets the jobs that are gone. If a new job of an interrupted apply is not among the `dormant` ones, a client has
    /// created or enabled it, so it is forgotten too.
    #[must_use]
    pub fn as_found(mut self, existing: &BTreeSet<&str>, dormant: &BTreeSet<&str>) -> Self {
        self.jobs.retain(|name| existing.contains(name.as_str()));
        self.creating.retain(|name| dormant.contains(name.as_str()) || !existing.contains(name.as_str()));
        self
    }

    /// Records the jobs that an apply is about to create.
    #[must_use]
    pub fn begin<'a>(mut self, created: impl Iterator<Item = &'a str>) -> Self {
        self.creating.extend(created.map(String::from));
        self
    }

    /// Records that the `applied` jobs now exist as their files say, and that the `pruned` ones are going to be
    /// deleted. A pruned job that is `retired` is only disabled, so the owner keeps it.
    #[must_use]
    pub fn commit<'a>(
        mut self,
        applied: impl Iterator<Item = &'a FileJob>,
        pruned: impl Iterator<Item = &'a String>,
        retired: impl Fn(&str) -> bool,
    ) -> Self {
        for job in applied {
            let name = job.text("name");
            self.remove(name);
            self.jobs.insert(name.into());
            if job.fields.get("ephemeral").is_some_and(|value| value == true) {
                self.ephemeral.insert(name.into(), job.text("schedule").into());
            }
        }
        for name in pruned {
            self.remove(name);
            if retired(name) {
                self.jobs.insert(name.clone());
            } else {
                self.deleting.insert(name.clone());
            }
        }
        self
    }

    /// Forgets the deleted jobs. `remaining` are those that could not be deleted.
    #[must_use]
    pub fn finish(mut self, remaining: &BTreeSet<&str>) -> Self {
        self.deleting.retain(|name| remaining.contains(name.as_str()));
        self
    }

    fn remove(&mut self, job: &str) {
        self.jobs.remove(job);
        self.ephemeral.remove(job);
        self.creating.remove(job);
        self.deleting.remove(job);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_0_9_0_belongs_to_the_default_owner_and_is_written_as_it_was() {
        let json = r#"{"jobs":["a","once"],"ephemeral":{"once":"@daily"}}"#;
        let owners = Owners { default: serde_json::from_str(json).unwrap(), ..Owners::default() };
        assert_eq!(serde_json::to_string(&owners.default).unwrap(), json);
        assert_eq!(["a", "once"].map(|job| owners.find_other("payments", job, true)), [Some(DEFAULT_OWNER); 2]);
        assert_eq!(["a", "once"].map(|job| owners.find_other("payments", job, false)), [None, Some(DEFAULT_OWNER)]);
        let payments = Owned { jobs: ["a".into()].into(), ..Owned::default() };
        assert!(!Owners::new(owners.default, [("payments".into(), payments)].into()).default.has("a"));
    }
}
