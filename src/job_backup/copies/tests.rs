//! The life of a copy: clusters come and go, and the Secret is written as it is decided.

use serde_json::json;

use super::*;
use crate::job_backup::list::tests::list;

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Secret {
    data: Data,
    now: Timestamp,
}

fn live(id: &str, names: &str) -> Live {
    let jobs: Vec<_> = names.chars().map(|name| json!({"name": name})).collect();
    Live { id: id.into(), bootstrapped: true, list: list(&jobs) }
}

impl Secret {
    /// With the jobs `a` and `b` of the cluster `first`.
    fn filled() -> Self {
        let mut secret = Self::default();
        assert_eq!(secret.sees("first", "ab"), Next::Write(None));
        secret
    }

    fn after(&mut self, time: Duration, live: &Live) -> Result<Next, Problem> {
        self.now += time;
        let mut data = self.data.clone();
        let next = Copies::open(&mut data, "billing", "dkron")?.reconcile(live, self.now, MINUTE)?;
        if matches!(next, Next::Write(_) | Next::Restore(..)) {
            self.data = data;
        }
        Ok(next)
    }

    fn sees(&mut self, id: &str, names: &str) -> Next {
        self.after(MINUTE, &live(id, names)).unwrap()
    }

    fn restores(&mut self, id: &str, names: &str) -> bool {
        matches!(self.sees(id, names), Next::Restore(_, Summary { jobs: 2, .. }))
    }

    fn restored(&mut self, whole: bool) {
        Copies::open(&mut self.data, "billing", "dkron").unwrap().restored(whole, self.now).unwrap();
    }

    /// Names in the latest, the previous and the kept list.
    fn holds(&self) -> [String; 3] {
        [Version::Latest, Version::Previous, Version::Kept].map(|version| {
            let Some(packed) = self.data.get(&key("dkron", version)) else { return "-".into() };
            ordered(&list::unpack(&packed.0, list::LONGEST).unwrap()).unwrap().iter().map(|job| &*job.name).collect()
        })
    }
}

#[test]
fn changes_are_copied_once_a_minute_with_the_version_before() {
    assert_eq!(Secret::default().sees("first", ""), Next::Nothing);
    let mut secret = Secret::filled();
    assert_eq!(secret.after(MINUTE / 2, &live("first", "abc")), Ok(Next::Wait));
    assert_eq!(secret.after(MINUTE / 2, &live("first", "abc")), Ok(Next::Write(None)));
    assert_eq!(secret.sees("first", "abc"), Next::Nothing);
    assert_eq!(secret.holds(), ["abc", "ab", "-"]);
}

#[test]
fn a_new_cluster_gets_them_once() {
    let mut secret = Secret::filled();
    assert!(secret.restores("second", ""));
    secret.restored(true);
    assert_eq!(secret.sees("second", "ab"), Next::Nothing);
    assert_eq!(secret.sees("second", ""), Next::Write(None));
}

#[test]
fn a_restore_goes_on_and_its_half_is_never_copied() {
    let mut secret = Secret::filled();
    for (id, names) in [("second", ""), ("second", ""), ("second", "a"), ("second", "ax"), ("third", "")] {
        assert!(secret.restores(id, names), "{id} with {names}");
        assert_eq!(secret.holds(), ["ab", "-", "-"]);
    }
}

#[test]
fn what_was_deleted_stays_so_and_is_kept_for_seven_days() {
    let mut secret = Secret::filled();
    secret.sees("first", "a");
    secret.sees("first", "");
    assert_eq!(secret.sees("second", ""), Next::Nothing);
    assert_eq!(secret.after(KEPT_FOR.saturating_sub(2 * MINUTE), &live("second", "")), Ok(Next::Nothing));
    assert_eq!(secret.holds(), ["", "-", "a"]);
    assert_eq!(secret.sees("second", ""), Next::Write(None));
    assert_eq!(secret.holds(), ["", "-", "-"]);
}

#[test]
fn a_cluster_that_has_jobs_gets_none_and_the_old_ones_outlast_its_changes() {
    for has_failed_before in [false, true] {
        let mut secret = Secret::filled();
        assert!(!has_failed_before || secret.restores("second", ""));
        assert!(matches!(secret.sees("second", "x"), Next::Write(Some(Summary { jobs: 2, .. }))));
        secret.sees("second", "y");
        secret.sees("second", "z");
        assert_eq!(secret.holds(), ["z", "y", "ab"]);
        secret.sees("second", "");
        assert_eq!(secret.holds(), ["", "z", "ab"]);
    }
}

#[test]
fn jobs_that_a_person_put_back_are_worth_no_warning() {
    let mut secret = Secret::filled();
    assert_eq!(secret.sees("second", "ab"), Next::Write(None));
    assert!(!secret.restores("second", ""));
}

#[test]
fn an_adopted_cluster_gets_none() {
    let adopted = Live { bootstrapped: false, ..live("second", "") };
    let mut secret = Secret::filled();
    secret.after(MINUTE, &adopted).unwrap();
    assert_eq!(secret.holds(), ["", "-", "ab"]);
    assert!(!secret.restores("third", ""));
}

#[test]
fn kept_jobs_give_way_only_when_they_are_back() {
    let mut secret = Secret::filled();
    secret.sees("first", "");
    let taken: usize = secret.data.values().map(|value| value.0.len()).sum();
    secret.data.insert("other".into(), ByteString(vec![0; ROOM - taken]));
    assert_eq!(secret.after(MINUTE, &live("first", "ax")).unwrap_err().code, diagnostics::COPY_TOO_LARGE);
    secret.sees("first", "ab");
    assert_eq!(secret.holds(), ["ab", "-", "-"]);
}

#[test]
fn jobs_that_dkron_refused_are_kept() {
    let mut secret = Secret::filled();
    assert!(secret.restores("second", ""));
    secret.restored(false);
    secret.sees("second", "a");
    assert_eq!(secret.holds(), ["a", "-", "ab"]);
}

#[test]
fn the_version_before_gives_way_and_the_last_whole_copy_does_not() {
    let sized = |bytes| Live { list: List { packed: vec![0; bytes], names: ["a".into()].into() }, ..live("first", "") };
    let mut secret = Secret::default();
    for bytes in [600_000, 700_000] {
        assert_eq!(secret.after(MINUTE, &sized(bytes)), Ok(Next::Write(None)));
    }
    assert_eq!(secret.data.keys().collect::<Vec<_>>(), ["dkron_latest.json.gz", "dkron_record.json"]);
    assert_eq!(secret.after(MINUTE, &sized(ROOM)).unwrap_err().code, diagnostics::COPY_TOO_LARGE);
}

#[test]
fn clusters_of_one_namespace_keep_apart() {
    let mut secret = Secret::filled();
    for (names, next) in [("", Next::Nothing), ("x", Next::Write(None))] {
        let other = Copies::open(&mut secret.data, "billing", "other").unwrap();
        assert_eq!(other.reconcile(&live("other", names), secret.now, MINUTE), Ok(next));
    }
    assert!(secret.restores("second", ""));
}

/// The record as it is stored in people's clusters: it stays readable.
const FORMAT_1: &str = r#"{"format":1,"cluster":"billing/dkron","clusterId":"first","restoring":false,"versions":{"latest":{"at":"1970-01-01T00:01:00Z","jobs":2}},"keptSince":null}"#;

#[test]
fn copies_of_others_and_of_other_formats_are_refused() {
    assert_eq!(Secret::filled().data["dkron_record.json"].0, FORMAT_1.as_bytes());
    for (key, content, code) in [
        ("dkron_record.json", FORMAT_1.replace("billing", "staging"), diagnostics::COPY_OF_ANOTHER),
        ("dkron_record.json", FORMAT_1.replace("/dkron", "/other"), diagnostics::COPY_OF_ANOTHER),
        ("dkron_record.json", FORMAT_1.replace(":1,", ":2,"), diagnostics::COPY_UNREADABLE),
        ("dkron_record.json", "{".into(), diagnostics::COPY_UNREADABLE),
        ("dkron_latest.json.gz", "[]".into(), diagnostics::COPY_UNREADABLE),
    ] {
        let mut secret = Secret::filled();
        secret.data.insert(key.into(), ByteString(content.into()));
        assert_eq!(secret.after(MINUTE, &live("second", "")).unwrap_err().code, code);
    }
}
