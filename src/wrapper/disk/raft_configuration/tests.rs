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
        Stored::read(&directory.path().join("raft.db"), [directory.path().to_owned()].into_iter()).ok()?.latest();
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
    assert_eq!([describe(&unpack(RECOVERED), ""), describe(b"another engine", SNAPSHOT)], [Some(String::new()), None]);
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
    result: io::Result<bool>,
    log: Vec<u8>,
    snapshot: String,
}

fn moved(members: &[RaftServer], address: &str) -> Vec<RaftServer> {
    members.iter().map(|member| RaftServer { address: address.into(), ..member.clone() }).collect()
}

/// Gives every member this address.
fn move_to(address: &str, log: &[u8], snapshot: &str) -> Edited {
    let directory = tempfile::tempdir().unwrap();
    let [log_path, snapshot_path] = ["raft.db", "meta.json"].map(|name| directory.path().join(name));
    fs::write(&log_path, log).and_then(|()| fs::write(&snapshot_path, snapshot)).unwrap();
    let result = edit(&log_path, [directory.path().to_owned()].into_iter(), &|members| moved(members, address));
    Edited { result, log: fs::read(log_path).unwrap(), snapshot: fs::read_to_string(snapshot_path).unwrap() }
}

/// Every entry of the log, the latest first, and its offset in the file.
fn located_entries(log: &[u8]) -> Vec<Located<Entry>> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, log).unwrap();
    let mut entries = Vec::new();
    let add = |Located { offset, bytes }: Located<&[u8]>| {
        entries.push(Located { offset, bytes: decode(bytes).unwrap() });
        Ok(Continue(()))
    };
    Database::open(file.path()).unwrap().visit_backwards("logs", &[u8::MAX], add).unwrap();
    entries
}

fn entries(log: &[u8]) -> Vec<Entry> {
    located_entries(log).into_iter().map(|entry| entry.bytes).collect()
}

/// A snapshot of [`THREE_VOTERS`] up to `index`, as dkron would have taken it.
fn snapshot_at(index: u64) -> String {
    let entries = entries(&unpack(THREE_VOTERS));
    let entry = entries.iter().find(|entry| entry.index <= index && entry.r#type == CONFIGURATION_ENTRY).unwrap();
    let configuration = decode(entry.data.as_ref().unwrap()).unwrap();
    let original = serde_json::from_str(SNAPSHOT).unwrap();
    serde_json::to_string(&RaftSnapshot { index, configuration, configuration_index: entry.index, ..original }).unwrap()
}

#[test]
fn reads_no_command_that_the_snapshot_covers() {
    let mut log = unpack(THREE_VOTERS);
    let entries = located_entries(&log);
    assert!(entries.windows(2).all(|pair| pair[0].bytes.index == pair[1].bytes.index + 1));
    let covered = entries[3].bytes.index;
    for entry in entries[3..].iter().filter(|entry| entry.bytes.r#type != CONFIGURATION_ENTRY) {
        // MessagePack never uses this byte.
        log[usize::try_from(entry.offset).unwrap()] = 0xc1;
    }
    assert!(move_to("10.0.0.1:1", &log, &snapshot_at(covered)).result.unwrap());
    let error = move_to("10.0.0.1:1", &log, &snapshot_at(covered - 1)).result.unwrap_err().to_string();
    assert_eq!(error, format!("cannot read raft.db: the log entry at byte {} is invalid", entries[3].offset));
}

#[test]
fn a_damaged_snapshot_does_not_bring_the_old_addresses_back() {
    let (directory, log) = (tempfile::tempdir().unwrap(), unpack(THREE_VOTERS));
    let entries = entries(&log);
    let last_change = entries.iter().find(|entry| entry.r#type == CONFIGURATION_ENTRY).unwrap().index;
    let dirs = [entries[0].index, entries[3].index, last_change - 1].map(|index| {
        let dir = directory.path().join(index.to_string());
        fs::create_dir(&dir).and_then(|()| fs::write(dir.join("meta.json"), snapshot_at(index))).unwrap();
        dir
    });
    let path = directory.path().join("raft.db");
    fs::write(&path, log).unwrap();
    edit(&path, dirs.iter().cloned(), &|members| moved(members, "10.0.0.1:1")).unwrap();
    for damaged in 0..=dirs.len() {
        let stored = Stored::read(&path, dirs[damaged..].iter().cloned()).unwrap();
        assert_eq!(stored.latest().len(), 3);
        let logged = stored.logged.iter().map(|logged| &logged.configuration);
        for configuration in logged.chain(stored.snapshots.iter().map(|snapshot| &snapshot.configuration)) {
            assert!(configuration.servers.iter().all(|server| server.address == "10.0.0.1:1"), "{damaged}");
        }
    }
}

#[test]
fn writes_nothing_without_a_change() {
    let first = move_to("10.0.0.1:1", &unpack(THREE_VOTERS), "");
    let second = move_to("10.0.0.1:1", &first.log, "");
    assert!(first.result.unwrap() && !second.result.unwrap() && second.log == first.log);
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
    let truncated = unpack(THREE_VOTERS)[..8192].to_vec();
    for (address, log, cause) in [
        (&*"1".repeat(60), unpack(THREE_VOTERS), "cannot edit raft.db: the new addresses are too long"),
        ("10.0.0.1:1", b"another engine".to_vec(), "cannot read raft.db: it has no valid BoltDB header"),
        ("10.0.0.1:1", truncated, "cannot read raft.db: page "),
    ] {
        let snapshot = snapshot_at(40);
        let edited = move_to(address, &log, &snapshot);
        assert!(edited.log == log && edited.snapshot == snapshot, "{cause}");
        let error = edited.result.unwrap_err().to_string();
        assert!(error.starts_with(cause), "{error}");
    }
}

#[test]
fn a_log_that_dkron_has_open_is_not_edited() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, unpack(THREE_VOTERS)).and_then(|()| file.as_file().lock()).unwrap();
    let error = edit(file.path(), std::iter::empty(), &<[_]>::to_vec).unwrap_err();
    assert!(error.to_string().starts_with("cannot lock"), "{error}");
}
