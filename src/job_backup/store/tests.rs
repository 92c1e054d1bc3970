//! Tests the backup and restore rules against a fake Secret. Each job is named by one letter, so `"ab"` is two jobs.

use serde_json::json;

use super::*;
use crate::job_definitions::list::tests::job_list;

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Default)]
struct FakeSecret {
    data: SecretData,
    now: Timestamp,
}

fn cluster(id: &str, names: &str) -> LiveCluster {
    let jobs: Vec<_> = names.chars().map(|name| json!({"name": name})).collect();
    LiveCluster {
        id: id.into(),
        bootstrapped: true,
        has_new_leader: false,
        predecessor_stopped_by: None,
        surroundings: Surroundings::default(),
        jobs: job_list(&jobs),
    }
}

fn names(letters: &str) -> Vec<String> {
    letters.chars().map(String::from).collect()
}

fn written(retained: Option<Retained>) -> BackupAction {
    BackupAction::Write(Losses { retained, one_off: Vec::new() })
}

/// The ID of a cluster that was bootstrapped when the tests' clock started.
fn id_with_time() -> String {
    cluster_id::new("3f2a9c1e-5b7d-4e8f-9a0b-1c2d3e4f5a6b", Duration::ZERO).unwrap()
}

impl FakeSecret {
    /// Returns a Secret with a backup of the jobs `a` and `b` from the cluster with the ID `first`.
    fn with_backup() -> Self {
        let mut secret = Self::default();
        assert_eq!(secret.observe("first", "ab"), written(None));
        secret
    }

    /// Advances the clock and reconciles. Like the sidecar, stores the data only if the result asks for a write.
    fn reconcile_after(&mut self, elapsed: Duration, live: &LiveCluster) -> Result<BackupAction, JobError> {
        self.now += elapsed;
        let mut data = self.data.clone();
        let action = ClusterBackup::open(&mut data, "billing", "dkron")?.reconcile(live, self.now)?;
        if matches!(action, BackupAction::Write(_) | BackupAction::Restore(..)) {
            self.data = data;
        }
        Ok(action)
    }

    /// Reconciles a minute later, for a cluster with this ID and these jobs.
    fn observe(&mut self, id: &str, names: &str) -> BackupAction {
        self.reconcile_after(MINUTE, &cluster(id, names)).unwrap()
    }

    /// Reconciles a minute later, and returns whether the result is a restore of two jobs.
    fn restores(&mut self, id: &str, names: &str) -> bool {
        matches!(
            self.observe(id, names),
            BackupAction::Restore(Restore { summary: ListSummary { job_count: 2, .. }, .. }, Ok(_))
        )
    }

    fn finish_restore(&mut self, id: &str) -> Result<(), JobError> {
        ClusterBackup::open(&mut self.data, "billing", "dkron")?.finish_restore(id)
    }

    /// Reconciles a second later, as a new leader of the cluster `first` that has these jobs.
    fn change_leader(&mut self, names: &str) -> BackupAction {
        let live = LiveCluster { has_new_leader: true, ..cluster("first", names) };
        self.reconcile_after(Duration::from_secs(1), &live).unwrap()
    }

    /// Returns the job names in the backup's three lists `latest`, `previous` and `kept`, with `-` for a list that does
    /// not exist.
    fn lists(&self) -> [String; 3] {
        [Version::Latest, Version::Previous, Version::Kept].map(|version| {
            let Some(compressed) = self.data.get(&list_key("dkron", version)) else { return "-".into() };
            JobSource::from_gzip(compressed.0.clone(), list::MAX_JSON_BYTES)
                .unwrap()
                .jobs
                .iter()
                .map(|job| &*job.name)
                .collect()
        })
    }
}

#[test]
fn backs_up_changes_and_keeps_the_previous_list() {
    assert_eq!(FakeSecret::default().observe("first", ""), BackupAction::UpToDate);
    let mut secret = FakeSecret::with_backup();
    assert_eq!(secret.reconcile_after(MINUTE / 2, &cluster("first", "abc")), Ok(written(None)));
    assert_eq!(secret.observe("first", "abc"), BackupAction::UpToDate);
    assert_eq!(secret.lists(), ["abc", "ab", "-"]);
}

#[test]
fn restores_to_a_new_cluster_only_once() {
    let mut secret = FakeSecret::with_backup();
    assert!(secret.restores("second", ""));
    assert!(secret.finish_restore("first").is_err(), "the former cluster must not end this restore");
    secret.finish_restore("second").unwrap();
    assert_eq!(secret.observe("second", "ab"), BackupAction::UpToDate);
    assert_eq!(secret.observe("second", ""), written(None));
}

#[test]
fn resumes_an_interrupted_restore_without_backing_up_the_partial_state() {
    let mut secret = FakeSecret::with_backup();
    for (id, names) in [("second", ""), ("second", ""), ("second", "a"), ("second", "x"), ("third", "")] {
        assert!(secret.restores(id, names), "{id} with {names}");
        assert_eq!(secret.lists(), ["ab", "-", "-"]);
    }
}

#[test]
fn deleted_jobs_are_not_restored_but_kept_for_seven_days() {
    let mut secret = FakeSecret::with_backup();
    secret.observe("first", "a");
    secret.observe("first", "");
    assert_eq!(secret.observe("second", ""), BackupAction::UpToDate);
    assert_eq!(
        secret.reconcile_after(kept::RETENTION.saturating_sub(2 * MINUTE), &cluster("second", "")),
        Ok(BackupAction::UpToDate)
    );
    assert_eq!(secret.lists(), ["", "-", "a"]);
    assert_eq!(secret.observe("second", ""), written(None));
    assert_eq!(secret.lists(), ["", "-", "-"]);
}

#[test]
fn restores_to_a_new_cluster_in_which_a_client_has_created_jobs() {
    assert!(FakeSecret::with_backup().restores(&id_with_time(), "ax"));
}

#[test]
fn does_not_restore_to_an_earlier_cluster_whose_volumes_were_put_back() {
    let mut secret = FakeSecret::default();
    secret.observe(&cluster_id::postpone(&id_with_time(), MINUTE), "ab");
    assert_eq!(secret.observe(&id_with_time(), "a"), written(Some(Retained::NotRestored(names("b")))));
}

#[test]
fn does_not_restore_to_a_cluster_that_has_long_had_other_jobs() {
    for id in [id_with_time(), "without a time".into()] {
        let mut secret = FakeSecret::with_backup();
        let action = secret.reconcile_after(NEW_CLUSTER_AGE, &cluster(&id, "ax"));
        assert_eq!(action, Ok(written(Some(Retained::NotRestored(names("b"))))));
        secret.observe(&id, "y");
        secret.observe(&id, "z");
        assert_eq!(secret.lists(), ["z", "y", "b"]);
        secret.observe(&id, "");
        assert_eq!(secret.lists(), ["", "-", "zb"]);
    }
}

#[test]
fn retains_jobs_that_vanish_across_a_change_of_leader() {
    let mut secret = FakeSecret::with_backup();
    assert_eq!(secret.change_leader("abc"), written(None));
    assert_eq!(secret.change_leader("a"), written(Some(Retained::Vanished(names("bc")))));
    secret.observe("first", "ax");
    secret.observe("first", "ay");
    assert_eq!(secret.lists(), ["ay", "ax", "bc"]);
}

#[test]
fn each_retained_job_stays_for_seven_days() {
    let four_days = Duration::from_secs(4 * 24 * 3600);
    let mut secret = FakeSecret::default();
    secret.observe("first", "abcd");
    for (remaining, kept) in [("bcd", "a"), ("cd", "ba"), ("d", "cb")] {
        secret.now += four_days;
        secret.change_leader(remaining);
        assert_eq!(secret.lists()[2], kept);
    }
    secret.reconcile_after(kept::RETENTION, &cluster("first", "d")).unwrap();
    assert_eq!(secret.lists(), ["d", "cd", "-"]);
}

#[test]
fn does_not_warn_if_a_user_has_restored_the_same_jobs() {
    let mut secret = FakeSecret::with_backup();
    assert_eq!(secret.observe("second", "ab"), written(None));
    assert!(!secret.restores("second", ""));
}

#[test]
fn does_not_restore_to_an_adopted_cluster() {
    let adopted = LiveCluster { bootstrapped: false, ..cluster("second", "") };
    let mut secret = FakeSecret::with_backup();
    secret.reconcile_after(MINUTE, &adopted).unwrap();
    assert_eq!(secret.lists(), ["", "-", "ab"]);
    assert!(!secret.restores("third", ""));
}

#[test]
fn drops_the_kept_list_for_space_only_if_its_jobs_exist_again() {
    let mut secret = FakeSecret::with_backup();
    secret.observe("first", "");
    let used_bytes: usize = secret.data.values().map(|value| value.0.len()).sum();
    secret.data.insert("other".into(), ByteString(vec![0; MAX_SECRET_BYTES - used_bytes]));
    assert_eq!(
        secret.reconcile_after(MINUTE, &cluster("first", "ax")).unwrap_err().code,
        diagnostics::BACKUP_TOO_LARGE
    );
    secret.observe("first", "ab");
    assert_eq!(secret.lists(), ["ab", "-", "-"]);
}

#[test]
fn drops_the_previous_list_for_space_but_never_the_latest() {
    let cluster_of_size = |bytes| LiveCluster {
        jobs: JobList { compressed: vec![0; bytes], names: ["a".into()].into(), marks: BTreeMap::new() },
        ..cluster("first", "")
    };
    let mut secret = FakeSecret::default();
    for bytes in [600_000, 700_000] {
        assert_eq!(secret.reconcile_after(MINUTE, &cluster_of_size(bytes)), Ok(written(None)));
    }
    assert_eq!(secret.data.keys().collect::<Vec<_>>(), ["dkron_latest.json.gz", "dkron_record.json"]);
    assert_eq!(
        secret.reconcile_after(MINUTE, &cluster_of_size(MAX_SECRET_BYTES)).unwrap_err().code,
        diagnostics::BACKUP_TOO_LARGE
    );
}

#[test]
fn clusters_in_one_namespace_have_separate_backups() {
    let mut secret = FakeSecret::with_backup();
    for (names, action) in [("", BackupAction::UpToDate), ("x", written(None))] {
        let other = ClusterBackup::open(&mut secret.data, "billing", "other").unwrap();
        assert_eq!(other.reconcile(&cluster("other", names), secret.now), Ok(action));
    }
    assert!(secret.restores("second", ""));
}

/// The contents of `<cluster>_record.json` as existing installations store it. Every release of dkron-ha must be able
/// to read it.
const FORMAT_1: &str = concat!(
    r#"{"format":1,"cluster":"billing/dkron","clusterId":"first","restoring":false,"#,
    r#""versions":{"latest":{"at":"1970-01-01T00:01:00Z","jobs":2}},"keptSince":null}"#,
);

#[test]
fn rejects_foreign_and_unreadable_backups() {
    let with_installation = FORMAT_1.replace("null}", r#"null,"installation":{"setUid":null,"secretUid":null}}"#);
    assert_eq!(FakeSecret::with_backup().data["dkron_record.json"].0, with_installation.as_bytes());
    for (key, content, code) in [
        ("dkron_record.json", FORMAT_1.replace("billing", "staging"), diagnostics::BACKUP_FROM_OTHER_CLUSTER),
        ("dkron_record.json", FORMAT_1.replace("/dkron", "/other"), diagnostics::BACKUP_FROM_OTHER_CLUSTER),
        ("dkron_record.json", FORMAT_1.replace(":1,", ":2,"), diagnostics::BACKUP_UNREADABLE),
        ("dkron_record.json", "{".into(), diagnostics::BACKUP_UNREADABLE),
        ("dkron_latest.json.gz", "[]".into(), diagnostics::BACKUP_UNREADABLE),
    ] {
        let mut secret = FakeSecret::with_backup();
        secret.data.insert(key.into(), ByteString(content.into()));
        assert_eq!(secret.reconcile_after(MINUTE, &cluster("second", "")).unwrap_err().code, code);
    }
}

/// Returns a Secret with a backup of `a`, and of two one-off jobs: `b` is due 10 s later, and `c` in an hour.
fn with_one_off_jobs() -> FakeSecret {
    let once = |name, time| json!({"name": name, "schedule": format!("@at 1970-01-01T{time}Z"), "ephemeral": true});
    let jobs = job_list(&[json!({"name": "a"}), once("b", "00:01:10"), once("c", "01:00:00")]);
    let mut secret = FakeSecret::default();
    secret.reconcile_after(MINUTE, &LiveCluster { jobs, ..cluster("first", "") }).unwrap();
    secret.now += MINUTE;
    secret
}

#[test]
fn a_one_off_job_that_may_have_run_is_reported_instead_of_being_kept() {
    let mut secret = with_one_off_jobs();
    let losses = Losses { retained: Some(Retained::Vanished(names("c"))), one_off: names("b") };
    assert_eq!(secret.change_leader("a"), BackupAction::Write(losses));
    assert_eq!(secret.lists(), ["a", "abc", "c"]);
}

#[test]
fn a_one_off_job_that_may_have_run_is_restored_as_disabled() {
    let BackupAction::Restore(restore, _) = with_one_off_jobs().observe("second", "") else { panic!("no restore") };
    assert_eq!(restore.source.jobs.iter().map(|job| job.disabled).collect::<Vec<_>>(), [false, true, false]);
    assert_eq!(restore.one_off, ["b"]);
}

#[test]
fn the_backup_follows_a_stateful_set_that_adopts_its_cluster_but_not_one_that_restores_it() {
    let in_set = |id, names, uid: Option<&str>| {
        let installation = Installation { set_uid: uid.map(Into::into), secret_uid: None };
        LiveCluster { surroundings: Surroundings { installation, ..Surroundings::default() }, ..cluster(id, names) }
    };
    let mut secret = FakeSecret::default();
    for (uid, action) in [(Some("old"), written(None)), (None, BackupAction::UpToDate), (Some("new"), written(None))] {
        assert_eq!(secret.reconcile_after(MINUTE, &in_set("first", "ab", uid)), Ok(action));
    }
    for (uid, expected) in [("other", false), ("other", false), ("old", false), ("new", true)] {
        let action = secret.reconcile_after(MINUTE, &in_set("second", "", Some(uid)));
        assert!(matches!(action, Ok(BackupAction::Restore(_, verdict)) if verdict.is_ok() == expected), "{uid}");
    }
}
