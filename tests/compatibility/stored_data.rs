//! Checks that the current build completely reads the files, annotations and Secrets that an earlier release wrote
//! (recorded in `tests/fixtures/releases`), and writes them back in a form that the release can read.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::SystemTime;

use dkron_ha::common::k8s::manifest;
use dkron_ha::common::moment::Moment;
use dkron_ha::common::protocol::desired_file;
use dkron_ha::common::protocol::diagnosis::Diagnosis;
use dkron_ha::common::protocol::notices::Notices;
use dkron_ha::common::protocol::state::{RaftServer, WrapperState};
use dkron_ha::job_backup::store::{self, Version};
use dkron_ha::job_definitions::list;
use dkron_ha::pki::ca::ca_set::{self, CaSet};
use dkron_ha::pki::issue::{CertificateAuthority, LONG_CA_LIFETIME};
use dkron_ha::wrapper::agent::MemberReport;
use dkron_ha::wrapper::disk::{DataDir, marker};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::observe::Build;
use crate::{fixture, read, read_json, recorded};

/// Asserts that the JSON form of `after` has every field of `before`, with the same value. It may have more fields.
#[track_caller]
pub fn assert_keeps(before: &Value, after: &impl Serialize) {
    let difference = json_patch::diff(before, &serde_json::to_value(after).expect("JSON"));
    assert!(difference.iter().all(|change| matches!(change, json_patch::PatchOperation::Add(_))), "{difference}");
}

#[test]
fn the_file_beside_the_raft_state() {
    for file in recorded("dkron-ha.json") {
        let directory = tempfile::tempdir().expect("a directory");
        fs::copy(&file, directory.path().join("dkron-ha.json")).expect("a copy");
        assert_keeps(&read_json(file), &marker::read(directory.path()).expect("readable").expect("found"));
    }
}

#[test]
fn a_raft_configuration_that_the_release_has_edited() {
    for archive in recorded("edited-data-directory.tar.gz") {
        let directory = tempfile::tempdir().expect("a directory");
        let unpacked = Command::new("tar").arg("-xzf").arg(archive).current_dir(&directory).status();
        assert!(unpacked.expect("tar").success());
        let data_dir = DataDir::new(directory.path());
        let stored = data_dir.raft_configuration().expect("readable");
        let mut voters: Vec<_> = stored.iter().filter(|server| server.voter).map(|server| &*server.id).collect();
        voters.sort_unstable();
        assert_eq!(voters, ["dkron-0", "dkron-1", "dkron-2"]);
        assert!(stored.iter().any(|server| server.address.ends_with(":0")), "no address was replaced: {stored:?}");

        let with_long_addresses = |members: &[RaftServer]| -> Vec<_> {
            let address = |number| format!("192.168.100.{number}:16868").into();
            (100..).zip(members).map(|(number, it)| RaftServer { address: address(number), ..it.clone() }).collect()
        };
        assert!(data_dir.edit_raft_configuration(&with_long_addresses).expect("room for the addresses"));
        assert_eq!(data_dir.raft_configuration().expect("readable"), with_long_addresses(&stored));
    }
}

#[test]
fn the_desired_state_from_the_sidecar() {
    for before in recorded("desired.json").iter().map(read_json::<Value>) {
        let boot = before["written"]["boot"].as_str().expect("a boot ID");
        let (state, written) = desired_file::from_json(&before.to_string(), boot, Moment(u64::MAX)).expect("readable");
        let after = desired_file::to_json(&state, boot, written).expect("JSON");
        assert_keeps(&before, &serde_json::from_str::<Value>(&after).expect("JSON"));
    }
}

#[test]
fn the_responses_of_the_wrapper() {
    fn assert_round_trips<T: Serialize + DeserializeOwned>(name: &str) {
        for file in recorded(name) {
            let mut released: Value = read_json(&file);
            if name == "state.json" {
                // This key was always false.
                released.as_object_mut().expect("an object").shift_remove("complete");
            }
            assert_keeps(&released, &read_json::<T>(&file));
        }
    }
    assert_round_trips::<WrapperState>("state.json");
    assert_round_trips::<MemberReport>("member.json");
    assert_round_trips::<Notices>("notices.json");
    assert_round_trips::<Diagnosis>("diagnosis.json");
}

/// The `spec` of the StatefulSet or the pod in a manifest.
fn spec(yaml: &str) -> Value {
    let documents = manifest::read(yaml.as_bytes()).expect("YAML");
    let mut objects = documents.iter().map(|document| serde_json::from_str::<Value>(&document.json).expect("JSON"));
    objects.find(|object| object["kind"] == "StatefulSet" || object["kind"] == "Pod").expect("a workload")["spec"]
        .take()
}

fn spec_after(command: &str, file: &Path) -> Value {
    let file = file.strip_prefix(env!("CARGO_MANIFEST_DIR")).expect("a file of the project");
    spec(&Build::current().stdout(&format!("dkron-ha {command} -f {}", file.display())))
}

#[test]
fn injecting_an_injected_set_again_does_not_roll_it() {
    for file in recorded("injected.yaml") {
        assert_eq!(spec_after("inject", &file), spec(&read(file)));
    }
}

#[test]
fn the_status_annotation_restores_the_plain_set() {
    for file in recorded("injected.yaml") {
        let mut expected = spec(&read(file.with_file_name("plain.yaml")));
        // Since commit 168adeac, a StatefulSet has no such annotation. Its only change is this field, which is immutable.
        if !read(&file).contains("dkron-ha.io/status") {
            expected["podManagementPolicy"] = json!("Parallel");
        }
        assert_eq!(spec_after("uninject", &file), expected);
    }
}

#[test]
fn the_variable_with_the_originals_restores_the_plain_pod() {
    for file in recorded("injected-pod.yaml") {
        assert!(read(&file).contains("DKRON_HA_ORIGINALS"));
        assert_eq!(spec_after("uninject", &file), spec(&read(file.with_file_name("plain-pod.yaml"))));
    }
}

/// The releases 43cc76b to 7b304a4 wrote the original values of the dkron container into the annotation itself.
#[test]
fn the_status_annotation_restores_the_plain_pod() {
    let status = r#"{"version":"0.1.0","container":"dkron","added":["initContainers/dkron-ha-install"],
        "was":{"container/command":["dkron","agent"],"container/lifecycle":{"preStop":{"exec":{"command":["leave"]}}}}}"#;
    let wrapped = json!({"name": "dkron", "command": ["/dkron-ha/dkron-ha-init", "run", "--", "dkron", "agent"]});
    let mut pod = json!({
        "kind": "Pod",
        "metadata": {"labels": {"dkron-ha.io/injected": "true"}, "annotations": {"dkron-ha.io/status": status}},
        "spec": {"initContainers": [{"name": "dkron-ha-install"}], "containers": [wrapped]},
    });
    assert_eq!(dkron_ha::injection::uninject::uninject(&mut pod), [""; 0]);
    let lifecycle = json!({"preStop": {"exec": {"command": ["leave"]}}});
    let plain = json!({"name": "dkron", "command": ["dkron", "agent"], "lifecycle": lifecycle});
    assert_eq!(pod["spec"], json!({"containers": [plain]}));
}

/// This test generates the CA keys instead of reading a recorded Secret, so that the repository holds no private key.
#[test]
fn the_secret_with_the_ca() {
    let create =
        |name| Arc::new(CertificateAuthority::create(name, SystemTime::now(), LONG_CA_LIFETIME).expect("a CA"));
    let [previous, current, next] = ["previous", "current", "next"].map(create);
    let before = ca_set::SecretData::from([
        ("ca.crt".to_owned(), current.certificate_pem().into()),
        ("ca.key".to_owned(), current.key_pem().into()),
        ("next.crt".to_owned(), next.certificate_pem().into()),
        ("next.key".to_owned(), next.key_pem().into()),
        ("previous.crt".to_owned(), previous.certificate_pem().into()),
    ]);
    let mut after = ca_set::SecretData::new();
    CaSet::from_secret_data(&before).expect("readable").write_to(&mut after);
    assert_eq!(after, before);
}

#[test]
fn the_secret_with_the_job_backup() {
    let data: store::SecretData = read_json(fixture("7f75ea3/jobs-secret.json"));
    let names = |json: &[u8]| -> Value {
        let jobs: Vec<Value> = serde_json::from_slice(json).expect("a list of jobs");
        jobs.iter().map(|job| job["name"].clone()).collect()
    };
    for (version, expected) in [(Version::Previous, json!(["invoices"])), (Version::Kept, json!(["deleted"]))] {
        let unpacked =
            list::decompress(&data[&store::list_key("dkron", version)].0, list::MAX_JSON_BYTES).expect("gzip");
        assert_eq!(names(&unpacked), expected);
    }
}
