//! Checks the properties of the backup. It only observes what happens to the cluster and the Secret, and shares no code
//! with the backup.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use test_support::job_api::Job;

use super::jobs::{self, Jobs};
use super::secret::StoredSecret;

const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// That of the real sidecar with a few jobs.
pub const HEARTBEAT_LIFETIME: Duration = Duration::from_secs(35);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// A job that reached a backup ends up in the cluster, unless it was deleted. It may instead stay in `kept` for 7
    /// days if a rollback removed it, if a client deleted its parent, or if a new cluster lacked it for a day.
    NoJobIsLost,
    /// An automatic restore never creates a job whose deletion reached a backup.
    NoDeletionIsUndone,
    /// An automatic restore holds every job of a backup that another cluster has marked as out of date.
    OutdatedJobsAreHeld,
    /// An automatic restore holds a deleted job, unless the servers stopped before the heartbeat from before that deletion
    /// had expired. A sidecar that fails so shortly before the servers leaves the same records as a power loss.
    DeletedJobsAreHeld,
    /// A backup that was being kept up is enabled without a person, however long the outage lasts.
    KeptUpJobsNeedNoPerson,
    /// A restore never replaces what a client has written. dkron has no conditional write, so there is one exception: a
    /// write between the restore's GET of that job, or its listing before an upload, and its POST.
    NoWriteIsOverwritten,
    /// A one-off job runs at most once in a cluster. It may run again after a rollback, or if a user restores it.
    /// Repeating an interrupted manual restore does not count, unless a client has removed the mark `manual-complete`.
    OneOffJobsRunOnce,
    /// When a restored parent runs, each enabled child from its backup runs once, unless a client has changed it.
    ParentsRunWithChildren,
    /// In the end every job is as a client wrote it. None is still paused, and those that a user disabled are disabled.
    /// Each parent lists exactly its children, unless a client deleted one between the restore's GET and POST of that
    /// parent. The POST cannot leave the list out, because dkron up to 4.0.8 would then drop all children.
    JobsEndAsWritten,
    /// Once the failures stop, the backup becomes equal to the cluster's jobs.
    BackupCatchesUp,
}

#[derive(Debug)]
pub struct Violation {
    pub property: Property,
    pub detail: String,
}

/// A restore's POST that dkron is about to accept.
pub struct RestoreWrite<'a> {
    pub job: &'a Job,
    pub replaces: Option<&'a Job>,
    /// The step at which the restore last read this job.
    pub read_at: Option<usize>,
    /// The list that is being restored.
    pub source: &'a Jobs,
    pub is_manual: bool,
    pub is_source_outdated: bool,
}

#[derive(Default)]
pub struct Oracle {
    /// The first violation.
    pub violation: Option<Violation>,
    /// What clients have written, by revision.
    definitions: BTreeMap<u64, Job>,
    /// The step at which a client last wrote or deleted each job.
    changed_at: BTreeMap<String, usize>,
    /// The jobs that reached a backup, and were not deleted since.
    protected: BTreeSet<String>,
    /// Since when each of these protected jobs may be in `kept` instead of the cluster.
    may_be_kept: BTreeMap<String, Duration>,
    /// The jobs that were deleted, and not created again since.
    deleted: BTreeSet<String>,
    backed_up_deletions: BTreeSet<String>,
    /// When each job was deleted since the servers last stopped.
    deleted_at: BTreeMap<String, Duration>,
    /// The deleted jobs that the servers have outlived by more than a heartbeat.
    old_deletions: BTreeSet<String>,
    /// The revisions of the one-off jobs that have run in this cluster.
    finished: BTreeSet<u64>,
    /// The revisions that a user has asked to restore, and that this restore has not created yet.
    requested: BTreeSet<u64>,
    /// The jobs that a restore has created in this cluster, each with the children that must run after it.
    restored: BTreeMap<String, BTreeSet<String>>,
    /// The children whose deletion raced with the restore's POST of their parent.
    raced_children: BTreeSet<String>,
}

impl Oracle {
    pub fn require(&mut self, holds: bool, property: Property, detail: impl FnOnce() -> String) {
        if !holds {
            self.violation.get_or_insert_with(|| Violation { property, detail: detail() });
        }
    }

    pub fn has_backed_up_deletions(&self) -> bool {
        !self.backed_up_deletions.is_empty()
    }

    pub fn was_restored(&self, name: &str) -> bool {
        self.restored.contains_key(name)
    }

    pub fn client_wrote(&mut self, job: &Job, step: usize) {
        let mut definition = Job { dependent_jobs: None, ..job.clone() };
        if jobs::mark(job).is_some() {
            // The client edited another field of a paused job. It still expects the restore to enable that job.
            jobs::remove_mark(&mut definition);
            definition.disabled = jobs::mark(job) == Some("held-disabled");
        } else {
            self.release_from_restore(&job.name);
        }
        self.definitions.insert(jobs::revision(job), definition);
        self.changed_at.insert(job.name.clone(), step);
        self.job_exists(&job.name);
    }

    /// Records that a client deleted a job, or that a one-off job deleted itself.
    pub fn job_deleted(&mut self, name: &str, step: usize, now: Duration) {
        self.deleted_at.insert(name.into(), now);
        self.changed_at.insert(name.into(), step);
        self.deleted.insert(name.into());
        self.protected.remove(name);
        self.may_be_kept.remove(name);
        self.release_from_restore(name);
    }

    pub fn servers_stopped(&mut self, now: Duration) {
        let deletions = std::mem::take(&mut self.deleted_at).into_iter();
        self.old_deletions.extend(deletions.filter(|(_, at)| *at + HEARTBEAT_LIFETIME < now).map(|(name, _)| name));
    }

    fn job_exists(&mut self, name: &str) {
        self.deleted_at.remove(name);
        self.old_deletions.remove(name);
        self.deleted.remove(name);
        self.backed_up_deletions.remove(name);
    }

    fn release_from_restore(&mut self, name: &str) {
        self.restored.remove(name);
        for children in self.restored.values_mut() {
            children.remove(name);
        }
    }

    pub fn restore_writes(&mut self, write: &RestoreWrite<'_>) {
        let name = &write.job.name;
        let is_race = write.read_at.is_some_and(|read_at| self.changed_at.get(name).is_some_and(|at| *at > read_at));
        for child in write.job.dependent_jobs.iter().flatten().filter(|child| self.deleted.contains(*child)) {
            if write.read_at.is_some_and(|read_at| self.changed_at[child] > read_at) {
                self.raced_children.insert(child.clone());
            }
        }
        let revision = jobs::revision(write.job);
        let is_same_revision = write.replaces.is_some_and(|old| jobs::revision(old) == revision);
        if write.is_manual && !is_same_revision && self.requested.remove(&revision) {
            self.finished.remove(&revision);
        }
        if let Some(old) = write.replaces {
            self.require(is_same_revision || is_race, Property::NoWriteIsOverwritten, || {
                format!("{} was replaced by {}", jobs::describe(old), jobs::describe(write.job))
            });
            return;
        }
        let is_allowed = write.is_manual || is_race || !self.backed_up_deletions.contains(name);
        self.require(is_allowed, Property::NoDeletionIsUndone, || format!("{name} was created again"));
        let may_run = !write.is_manual && !is_race && !jobs::is_held(write.job);
        self.require(!(may_run && write.is_source_outdated), Property::OutdatedJobsAreHeld, || {
            jobs::describe(write.job)
        });
        let is_old_deletion = self.old_deletions.contains(name);
        self.require(!(may_run && is_old_deletion), Property::DeletedJobsAreHeld, || jobs::describe(write.job));
        self.job_exists(name);
        if is_race && !write.job.disabled {
            // The POST was meant to enable the job that a client has just deleted, so it does not come from the backup.
            return;
        }
        let children = write.source.values().filter(|child| child.parent_job == *name && !child.disabled);
        let children = children.map(|child| child.name.clone());
        let is_expected = |child: &String| (write.is_manual && !is_race) || !self.deleted.contains(child);
        let children = children.filter(is_expected).collect();
        self.restored.insert(name.clone(), children);
    }

    /// Records that dkron refused to restore a job, because its parent does not exist.
    pub fn restore_rejected(&mut self, job: &Job, now: Duration) {
        if !self.protected.contains(&job.parent_job) || self.may_be_kept.contains_key(&job.parent_job) {
            self.allow_in_kept(&job.name, now);
            self.release_from_restore(&job.name);
        }
    }

    /// Records that a user has asked for these jobs. Each may be created and run once, even if it has run before.
    pub fn manual_restore_requested(&mut self, jobs: &Jobs) {
        self.requested = jobs.values().map(jobs::revision).collect();
    }

    /// Records a run of `job`, after which dkron ran `children`.
    pub fn job_ran(&mut self, job: &Job, children: &[String]) {
        let is_repeated = job.ephemeral && !self.finished.insert(jobs::revision(job));
        self.require(!is_repeated, Property::OneOffJobsRunOnce, || format!("{} ran again", jobs::describe(job)));
        for child in self.restored.get(&job.name).cloned().unwrap_or_default() {
            let runs = children.iter().filter(|name| **name == child).count();
            self.require(
                runs == 1 || (runs > 1 && self.raced_children.contains(&child)),
                Property::ParentsRunWithChildren,
                || format!("{child} ran {runs} times after {}", job.name),
            );
        }
    }

    /// Records a write to the Secret by a server that listed the jobs at step `listed_at`.
    pub fn secret_written(&mut self, secret: &StoredSecret, cluster: &Jobs, listed_at: usize) {
        for name in secret.latest.keys().filter(|name| cluster.contains_key(*name)) {
            self.protected.insert(name.clone());
            self.may_be_kept.remove(name);
        }
        let is_backed_up = |name: &&String| self.changed_at[*name] < listed_at && !secret.latest.contains_key(*name);
        self.backed_up_deletions.extend(self.deleted.iter().filter(is_backed_up).cloned());
        self.require_protected_jobs(secret, &secret.latest, "the backup");
    }

    /// Records that the cluster now has other disks, which contain `cluster`.
    pub fn disks_replaced(&mut self, cluster: &Jobs) {
        self.finished.clear();
        self.restored.clear();
        for name in cluster.keys() {
            self.job_exists(name);
        }
    }

    /// Allows the jobs that are not in `existing` to end up in `kept`.
    pub fn allow_missing_in_kept(&mut self, existing: &BTreeSet<String>, now: Duration) {
        for name in self.protected.clone().difference(existing) {
            self.allow_in_kept(name, now);
        }
    }

    fn allow_in_kept(&mut self, name: &str, now: Duration) {
        self.may_be_kept.entry(name.into()).or_insert(now);
    }

    pub fn clock_advanced(&mut self, now: Duration) {
        for (name, _) in self.may_be_kept.iter().filter(|(_, since)| now >= **since + RETENTION) {
            self.protected.remove(name);
        }
    }

    fn require_protected_jobs(&mut self, secret: &StoredSecret, jobs: &Jobs, place: &str) {
        let is_kept = |name: &String| self.may_be_kept.contains_key(name) && secret.kept.contains_key(name);
        let lost: Vec<_> =
            self.protected.iter().filter(|name| !jobs.contains_key(*name) && !is_kept(name)).cloned().collect();
        self.require(lost.is_empty(), Property::NoJobIsLost, || format!("{place} lacks {lost:?}"));
    }

    /// Checks a cluster that has had time to recover.
    pub fn check_settled(&mut self, secret: &StoredSecret, cluster: &Jobs) {
        self.require_protected_jobs(secret, cluster, "the cluster");
        for job in cluster.values() {
            let definition = Job { dependent_jobs: None, ..job.clone() };
            let is_as_written = definition == self.definitions[&jobs::revision(job)];
            let mut listed = job.dependent_jobs.clone().unwrap_or_default();
            listed.retain(|child| !self.raced_children.contains(child));
            listed.sort();
            let children = cluster.values().filter(|child| child.parent_job == job.name).map(|child| &child.name);
            let children = children.filter(|child| !self.raced_children.contains(*child));
            self.require(is_as_written && children.eq(&listed), Property::JobsEndAsWritten, || format!("{job:?}"));
        }
        let is_equal = secret.latest.values().map(jobs::describe).eq(cluster.values().map(jobs::describe));
        self.require(is_equal, Property::BackupCatchesUp, || format!("the backup has {:?}", secret.latest.keys()));
    }
}
