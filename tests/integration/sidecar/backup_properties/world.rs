//! The dkron cluster, and everything that happens to it apart from the backup: clients, job runs, time and failures.

use std::time::Duration;

use dkron_ha::common::k8s::backup_heartbeat::{BackupHeartbeat, ServersStopped};
use dkron_ha::common::protocol::cluster_id;
use fastrand::Rng;
use k8s_openapi::jiff::Timestamp;
use test_support::job_api::{Job, JobApi};

use super::coverage::{Coverage, Situation};
use super::jobs::{self, FAMILY, REVISION_FIELD};
use super::oracle::Oracle;
use super::secret::StoredSecret;

const START_TIME: Duration = Duration::from_secs(1_800_000_000);
const BOOTSTRAP_TIME: Duration = Duration::from_secs(10);
const POWER_LOSS: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// A deliberate flaw in the model, which the oracle must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    LeaderSurvivesRollback,
    FormerLeaderIsConfirmed,
    /// A new cluster reads the Secret as it was before the last write.
    SecretReadsAreOutdated,
    SecretWritesAreDropped,
    LeaseReadsAreEmpty,
    HeartbeatsAreIgnored,
    StopsAreNotRecorded,
    /// A GET of a single job only finds paused jobs.
    ClientJobsAreHidden,
    PausedJobsRun,
    MarksAreDropped,
}

/// Whether the sidecars can keep the backup up. dkron and its clients go on in any case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sidecars {
    #[default]
    Working,
    /// Their token is revoked, or they cannot reach the API server.
    CutOff,
    /// They are frozen or dead.
    Frozen,
}

/// The contents of the cluster's volumes.
#[derive(Clone, Default)]
pub struct Disks {
    pub cluster_id: String,
    pub bootstrapped_at: Duration,
    pub api: JobApi,
}

/// A `dkron-ha jobs restore` that has not succeeded yet. The user repeats it until it does.
pub struct ManualRestore {
    pub file: Vec<u8>,
    /// Whether a client has removed the mark which records that all jobs were created.
    pub has_lost_progress: bool,
}

#[derive(Default)]
pub struct World {
    pub random: Rng,
    pub defect: Option<Defect>,
    /// The percentage of requests that fail.
    pub failure_percent: u8,
    /// Whether one request may be answered.
    pub has_free_turn: bool,
    /// The number of backup rounds that found nothing to do.
    pub idle_rounds: usize,
    /// The time since the Unix epoch.
    pub now: Duration,
    pub disks: Disks,
    pub secret: StoredSecret,
    /// The ID of the cluster that has marked the backup as out of date.
    pub outdated_by: Option<String>,
    pub heartbeat: Option<BackupHeartbeat>,
    pub servers_stopped: Option<ServersStopped>,
    pub sidecars: Sidecars,
    /// Whether nothing had failed for a while when the disks were last lost.
    pub was_kept_up: bool,
    pub manual_restore: Option<ManualRestore>,
    /// The jobs at the end of each past Raft term. The leader of that term still sees them.
    pub past_terms: Vec<JobApi>,
    pub oracle: Oracle,
    pub coverage: Coverage,
    pub history: Vec<String>,
    snapshots: Vec<Disks>,
}

impl World {
    pub fn new(seed: u64, defect: Option<Defect>) -> Self {
        let mut world = Self { random: Rng::with_seed(seed), defect, now: START_TIME, ..Self::default() };
        world.lose_disks();
        for (name, parent) in FAMILY {
            let job = jobs::generate(name, parent, &mut world.random);
            world.save_as_client(job);
        }
        world
    }

    pub fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    /// The position in the history, which orders all events.
    pub fn step(&self) -> usize {
        self.history.len()
    }

    pub fn log(&mut self, event: impl Into<String>) {
        self.history.push(event.into());
    }

    fn choose_job(&mut self, is_eligible: impl Fn(&Job) -> bool) -> Option<Job> {
        let eligible: Vec<&Job> = self.disks.api.jobs.values().filter(|job| is_eligible(job)).collect();
        self.random.choice(eligible).cloned()
    }

    /// Creates or replaces a job, as an application does that registers its jobs.
    pub fn register_job(&mut self) {
        let (name, parent) = self.random.choice(FAMILY).expect("a job name");
        let job = jobs::generate(name, parent, &mut self.random);
        self.save_as_client(job);
    }

    /// Reads a job and writes it back with one changed field, as dkron's web interface does.
    pub fn edit_job(&mut self) {
        if let Some(job) = self.choose_job(|_| true) {
            self.save_as_client(job);
        }
    }

    fn save_as_client(&mut self, mut job: Job) {
        job.other_fields.insert(REVISION_FIELD.into(), self.step().into());
        let old = self.disks.api.jobs.get(&job.name).cloned();
        if self.disks.api.save(job.clone()) {
            self.log(format!("a client writes {}", jobs::describe(&job)));
            self.oracle.client_wrote(&job, self.step());
            if let Some(old) = old.filter(|_| jobs::mark(&job).is_none()) {
                self.note_removed_mark(&old);
            }
        }
    }

    /// Deletes a job. dkron refuses to delete one that has children.
    pub fn delete_job(&mut self) {
        if let Some(job) = self.choose_job(|job| job.dependent_jobs.is_none()) {
            self.log(format!("a client deletes {}", jobs::describe(&job)));
            self.remove(&job);
        }
    }

    fn remove(&mut self, job: &Job) {
        self.disks.api.delete(&job.name);
        self.oracle.job_deleted(&job.name, self.step(), self.now);
        self.note_removed_mark(job);
    }

    fn note_removed_mark(&mut self, job: &Job) {
        if let Some(restore) = &mut self.manual_restore {
            restore.has_lost_progress |= jobs::mark(job) == Some("manual-complete");
        }
    }

    /// Runs one of the scheduled jobs for which `is_due` is true, and then its descendants.
    pub fn run_scheduled_job(&mut self, is_due: impl Fn(&Job) -> bool) {
        let runs_paused = self.has(Defect::PausedJobsRun);
        let is_enabled = |job: &Job| !job.disabled || (runs_paused && jobs::mark(job).is_some());
        let mut due = self
            .choose_job(|job| job.parent_job.is_empty() && is_enabled(job) && is_due(job))
            .into_iter()
            .collect::<Vec<_>>();
        while let Some(job) = due.pop() {
            let children = job.dependent_jobs.iter().flatten().filter_map(|name| self.disks.api.jobs.get(name));
            let children: Vec<Job> = children.filter(|child| is_enabled(child)).cloned().collect();
            let names: Vec<String> = children.iter().map(|child| child.name.clone()).collect();
            self.log(format!("dkron runs {}", jobs::describe(&job)));
            let was_restored = self.oracle.was_restored(&job.name);
            self.coverage.count_if(was_restored && job.ephemeral, Situation::RestoredOneOffJobRan);
            self.coverage.count_if(was_restored && !names.is_empty(), Situation::RestoredParentRan);
            self.oracle.job_ran(&job, &names);
            if job.ephemeral {
                self.remove(&job);
            }
            due.extend(children);
        }
    }

    pub fn advance_clock(&mut self, duration: Duration) {
        self.log(format!("{} s pass", duration.as_secs()));
        self.now += duration;
        self.oracle.clock_advanced(self.now);
    }

    /// Whether the cluster is a day old, and the backup is still that of another cluster.
    pub fn is_too_old_for_a_restore(&self) -> bool {
        self.now >= self.disks.bootstrapped_at + DAY && self.secret.record.cluster_id != self.disks.cluster_id
    }

    pub fn touch_secret(&mut self) {
        self.log("another cluster writes to the Secret");
        self.secret.resource_version += 1;
    }

    pub fn end_term(&mut self) {
        self.past_terms.push(self.disks.api.clone());
        self.log(format!("server {} becomes the leader", self.past_terms.len()));
    }

    pub fn lose_disks(&mut self) {
        self.oracle.servers_stopped(self.now);
        // The controller can miss an outage, but only one that it has seen can be told from a broken sidecar.
        if self.was_kept_up || self.random.bool() {
            let at = Timestamp::UNIX_EPOCH + self.now;
            self.servers_stopped = Some(ServersStopped {
                at,
                noticed_at: at,
                ran_again_for: k8s_openapi::jiff::SignedDuration::ZERO,
                resumed_at: None,
            });
        } else {
            self.servers_stopped = None;
        }
        let outage = if self.random.u8(..4) == 0 { POWER_LOSS } else { BOOTSTRAP_TIME };
        self.advance_clock(outage);
        let random_uuid = format!("00000000-0000-4000-8000-{:012x}", self.step());
        let cluster_id = cluster_id::new(&random_uuid, self.now).expect("a cluster ID");
        self.log(format!("all disks are lost, and cluster {cluster_id} bootstraps"));
        self.coverage.count_if(self.oracle.has_backed_up_deletions(), Situation::DisksLostAfterDeletion);
        self.replace_disks(Disks { cluster_id, bootstrapped_at: self.now, api: JobApi::default() });
    }

    /// Takes a snapshot of the volumes. There is none during a manual restore, because after a rollback to it the user
    /// would not know that this restore has to be repeated.
    pub fn take_snapshot(&mut self) {
        if self.manual_restore.is_none() {
            self.log(format!("snapshot {} is taken", self.snapshots.len()));
            self.snapshots.push(self.disks.clone());
        }
    }

    /// Rolls the volumes back to a snapshot, which may be of an earlier cluster. Returns `false` if there is none.
    pub fn roll_back(&mut self) -> bool {
        let Some(newest) = self.snapshots.len().checked_sub(1) else { return false };
        let index = if self.random.bool() { newest } else { self.random.usize(..=newest) };
        self.log(format!("the volumes are rolled back to snapshot {index}"));
        self.oracle.servers_stopped(self.now);
        self.replace_disks(self.snapshots[index].clone());
        self.oracle.allow_missing_in_kept(&self.disks.api.jobs.keys().cloned().collect(), self.now);
        true
    }

    fn replace_disks(&mut self, disks: Disks) {
        self.disks = disks;
        self.manual_restore = None;
        self.oracle.disks_replaced(&self.disks.api.jobs);
    }

    /// Lets a user restore the `kept` list, or repeat an interrupted restore of it. Returns the file to restore. The
    /// user first waits for an automatic restore to finish.
    pub fn request_manual_restore(&mut self) -> Option<Vec<u8>> {
        let marks: Vec<&str> = self.disks.api.jobs.values().filter_map(jobs::mark).collect();
        let record = &self.secret.record;
        if record.cluster_id != self.disks.cluster_id || record.restoring || marks.contains(&"automatic") {
            return None;
        }
        // A manual restore records its progress in the mark of one job. If a client has replaced or deleted that job, a
        // repeated restore is indistinguishable from a new one, and creates the one-off jobs that have run since.
        let (file, is_new) = match self.manual_restore.take() {
            Some(restore) => (restore.file, restore.has_lost_progress),
            None if self.secret.kept.is_empty() => return None,
            None => (self.secret.export("kept"), true),
        };
        if is_new {
            self.oracle.manual_restore_requested(&jobs::parse(&file));
        }
        self.log(format!("a user restores {:?}", jobs::parse(&file).keys()));
        self.manual_restore = Some(ManualRestore { file: file.clone(), has_lost_progress: false });
        Some(file)
    }
}
