//! Checks that the files written by the first release (commit 43cc76b) can still be read completely.

use std::fs;
use std::path::PathBuf;

use dkron_ha::common::moment::Moment;
use dkron_ha::common::protocol::desired_file;
use dkron_ha::wrapper::disk::marker;

use serde_json::Value;

fn file(name: &str) -> PathBuf {
    crate::fixture("43cc76b").join(name)
}

fn read(name: &str) -> String {
    crate::read(file(name))
}

/// Asserts that `written` still has every field of the JSON object `before`, with the same value.
fn assert_same_fields(written: &Value, before: &str) {
    let before: Value = serde_json::from_str(before).expect("JSON");
    for (name, value) in before.as_object().expect("an object") {
        assert_eq!(&written[name], value, "{name}");
    }
}

#[test]
fn marker_files_survive_a_round_trip() {
    for (name, members) in [("dkron-ha.json", 1), ("dkron-ha-empty.json", 0)] {
        let directory = tempfile::tempdir().expect("a directory");
        fs::copy(file(name), directory.path().join(marker::FILE)).expect("a copy");
        let marker = marker::read(directory.path()).expect("no error").expect("a marker");
        assert_eq!((&*marker.owner.namespace, marker.members.len(), marker.complete), ("billing", members, false));
        assert_same_fields(&serde_json::to_value(&marker).expect("JSON"), &read(name));
    }
}

#[test]
fn the_desired_state_is_readable() {
    let boot = "6a09e667-f3bc-4c90-8b2c-2b7e151628ae";
    let (desired, written) =
        desired_file::from_json(&read("desired.json"), boot, Moment(u64::MAX)).expect("a valid desired.json");
    assert_eq!((desired.replicas, desired.pods.len(), written), (3, 1, Moment(5000)));
}
