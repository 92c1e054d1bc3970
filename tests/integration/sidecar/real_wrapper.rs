//! Tests the sidecar together with the real wrapper. The wrapper passes notices (messages for operators) to the
//! sidecar, which publishes them as Events. The sidecar passes the StatefulSet's state to the wrapper in
//! `desired.json`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use test_support::wait::asynchronous::{DEFAULT_TIMEOUT, poll_until, wait_until};

use crate::fake_kubernetes::{FakeKubernetes, server_pod};
use crate::net::{free_port, get};
use crate::sidecar::{TestSidecar, test_config};
use crate::wrapper::{WrapperProcess, wrapper_command};

/// The wrapper never starts a server in this test, so the fake dkron only has to report its version.
const DKRON_SCRIPT: &str = "#!/bin/sh\necho Version: 4.0.9\n";

/// Creates Raft state that belongs to the cluster `old`. The wrapper then reports DKHA-301 and waits for an operator.
fn create_foreign_raft_state(data_dir: &Path) {
    fs::create_dir_all(data_dir.join("raft")).expect("create the Raft directory");
    fs::write(data_dir.join("raft/raft.db"), "").expect("write raft.db");
    let marker = json!({
        "namespace": "jobs", "cluster": "old", "setUid": null, "former": [],
        "members": [{"id": "dkron-0", "address": "10.0.0.1:6868", "voter": true}],
    });
    fs::write(data_dir.join("dkron-ha.json"), marker.to_string()).expect("write the marker file");
}

#[tokio::test]
async fn publishes_the_wrappers_notice_and_passes_it_the_desired_state() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let wrapper_port = free_port();
    let dkron_port = free_port();
    let kubernetes = FakeKubernetes::start(vec![server_pod("dkron-0", "127.0.0.1", true)]).await;
    create_foreign_raft_state(&directory.path().join("data"));
    let command = wrapper_command(directory.path(), DKRON_SCRIPT, wrapper_port, dkron_port);
    let _wrapper = WrapperProcess::spawn(command, Signal::KILL);
    let config = test_config(dkron_port, wrapper_port, kubernetes.address, directory.path()).await;
    let sidecar = TestSidecar::with_config(config);

    wait_until("an Event", || !kubernetes.state().events.is_empty()).await;
    let event = kubernetes.state().events[0].clone();
    assert_eq!(event["reason"], "DiskOfAnotherCluster");
    assert_eq!(event["type"], "Warning");
    let note = event["note"].as_str().expect("the Event's note");
    assert!(note.starts_with("DKHA-301: ") && note.contains("jobs/old"), "{note}");
    wait_until("the leader label to be reset", || !kubernetes.is_labelled_leader("dkron-0")).await;

    // Check that the wrapper has read the sidecar's `desired.json`: it must report the StatefulSet's UID, which it can
    // only have learned from that file.
    let reports_set_uid = async || get(wrapper_port, "/v1/state").await.body.contains(r#""setUid":"set-1""#);
    let has_set_uid = poll_until(DEFAULT_TIMEOUT, Duration::from_millis(20), reports_set_uid).await;
    assert!(has_set_uid, "timed out waiting for the wrapper to report the StatefulSet's UID");
    sidecar.stop().await;
}
