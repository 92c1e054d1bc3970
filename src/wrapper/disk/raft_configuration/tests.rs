//! Tests reading and editing, on files that real dkron has written.

use std::io::Read as _;

use super::*;

/// Written by a follower of dkron 4.1.2, in a cluster that grew from one server to three and then stored 30 jobs.
const THREE_VOTERS: &[u8] = include_bytes!("../../../../tests/fixtures/raft/three-voters.db.gz");

/// The same log after dkron has applied a `peers.json`, which leaves the configuration in [`SNAPSHOT`].
const RECOVERED: &[u8] = include_bytes!("../../../../tests/fixtures/raft/recovered.db.gz");
const SNAPSHOT: &str = include_str!("../../../../tests/fixtures/raft/meta.json");

fn unpack(compressed: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(compressed).read_to_end(&mut bytes).unwrap();
    bytes
}

fn describe(log: &[u8], snapshot: &str) -> Option<String> {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("raft.db"), log).unwrap();
    fs::write(directory.path().join("meta.json"), snapshot).unwrap();
    let servers =
        Stored::read(&directory.path().join("raft.db"), [directory.path().to_owned()].into_iter())?.latest()?;
    let voters = servers.iter().filter(|server| server.voter);
    Some(voters.map(|server| format!("{}={}", server.id, server.address)).collect::<Vec<_>>().join(" "))
}

#[test]
fn reads_the_later_of_the_configurations_in_the_log_and_the_snapshot() {
    let in_log = Some("dkron-0=127.0.0.2:6868 dkron-1=127.0.0.3:6868 dkron-2=127.0.0.4:6868");
    let in_snapshot = Some("dkron-0=127.0.0.1:0 dkron-1=127.0.0.3:6868");
    let log = unpack(THREE_VOTERS);
    assert_eq!(describe(&log, "").as_deref(), in_log);
    assert_eq!(describe(&log, &SNAPSHOT.replace(r#""Index":56"#, r#""Index":2"#)).as_deref(), in_log);
    assert_eq!(describe(&log, SNAPSHOT).as_deref(), in_snapshot);
    assert_eq!(describe(&unpack(RECOVERED), SNAPSHOT).as_deref(), in_snapshot);
    assert_eq!([describe(&unpack(RECOVERED), ""), describe(b"another engine", SNAPSHOT)], [None, None]);
}

#[test]
fn a_damaged_log_causes_no_panic() {
    let (log, mut random) = (unpack(THREE_VOTERS), fastrand::Rng::with_seed(1));
    let mut is_unreadable = |_: &_| {
        let mut damaged = log.clone();
        // The structure of a page is at its start.
        (0..20).for_each(|_| damaged[random.usize(..log.len() / 4096) * 4096 + random.usize(..64)] = random.u8(..));
        describe(&damaged, "").is_none()
    };
    assert!((1..300).contains(&(0..300).filter(&mut is_unreadable).count()));
}

struct Edited {
    result: io::Result<()>,
    log: Vec<u8>,
    snapshot: String,
}

/// Gives every member this address.
fn move_to(address: &str, log: &[u8], snapshot: &str) -> Edited {
    let directory = tempfile::tempdir().unwrap();
    let [log_path, snapshot_path] = ["raft.db", "meta.json"].map(|name| directory.path().join(name));
    fs::write(&log_path, log).and_then(|()| fs::write(&snapshot_path, snapshot)).unwrap();
    let result = edit(&log_path, [directory.path().to_owned()].into_iter(), &|members| {
        members.iter().map(|member| RaftServer { address: address.into(), ..member.clone() }).collect()
    });
    Edited { result, log: fs::read(log_path).unwrap(), snapshot: fs::read_to_string(snapshot_path).unwrap() }
}

fn entries(log: &[u8]) -> Vec<Entry> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, log).unwrap();
    let mut entries = Vec::new();
    let end = Database::open(file.path()).unwrap().visit_backwards(b"logs", |_, value| {
        entries.push(decode(value.bytes).unwrap());
        Continue::<()>(())
    });
    assert!(end.is_some());
    entries
}

#[test]
fn an_edit_changes_only_the_servers_of_the_last_two_configurations() {
    let (log, longest) = (unpack(THREE_VOTERS), "[fd00:1111:2222:3333:4444:5555:6666:7777]:65535");
    let edited = move_to(longest, &move_to("10.0.0.1:1", &log, "").log, "");
    edited.result.unwrap();
    assert_eq!(describe(&edited.log, "").unwrap(), format!("dkron-0={longest} dkron-1={longest} dkron-2={longest}"));
    let (before, after) = (entries(&log), entries(&edited.log));
    let identity = |entry: &Entry| (entry.index, entry.term, entry.r#type);
    assert!(before.iter().map(identity).eq(after.iter().map(identity)));
    let changed = before.iter().zip(&after).filter(|(old, new)| old.data != new.data);
    assert_eq!(changed.map(|(old, _)| old.r#type).collect::<Vec<_>>(), [CONFIGURATION_ENTRY; 2]);
}

#[test]
fn an_edit_keeps_the_other_fields_of_a_snapshot() {
    let edited = move_to("10.0.0.1:1", &unpack(RECOVERED), SNAPSHOT);
    assert_eq!(describe(&edited.log, &edited.snapshot).unwrap(), "dkron-0=10.0.0.1:1 dkron-1=10.0.0.1:1");
    let [before, mut after] = [SNAPSHOT, &edited.snapshot].map(|text| text.parse::<serde_json::Value>().unwrap());
    after["Configuration"] = before["Configuration"].clone();
    assert_eq!(after, before);
}

#[test]
fn an_edit_that_cannot_succeed_changes_nothing() {
    for (address, log) in [("1".repeat(60), unpack(THREE_VOTERS)), ("10.0.0.1:1".into(), b"another engine".to_vec())] {
        let edited = move_to(&address, &log, SNAPSHOT);
        assert!(edited.result.is_err() && edited.log == log && edited.snapshot == SNAPSHOT, "{address}");
    }
}

#[test]
fn a_log_that_dkron_has_open_is_not_edited() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, unpack(THREE_VOTERS)).and_then(|()| file.as_file().lock()).unwrap();
    let error = edit(file.path(), std::iter::empty(), &<[_]>::to_vec).unwrap_err();
    assert!(error.to_string().starts_with("cannot lock"), "{error}");
}
