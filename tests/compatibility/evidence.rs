//! Checks that the Leases and the ConfigMaps of commit 2c341dd and later releases open completely.

use dkron_ha::job_runs::report::{Heartbeat, Stored};
use json_patch::PatchOperation;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use serde::de::DeserializeOwned;

use crate::catch_up::json;
use crate::{read_json, recorded};

/// The objects in the releases' lists of special cases, and the one that was recorded from each release.
fn objects<T: DeserializeOwned>(list: &str, file: &str) -> Vec<T> {
    let cases: Vec<T> = recorded(list).iter().flat_map(read_json::<Vec<T>>).collect();
    assert!(!cases.is_empty(), "{list} is empty");
    cases.into_iter().chain(recorded(file).iter().map(read_json)).collect()
}

#[test]
fn each_heartbeat_is_read_and_written_without_a_change() {
    for Lease { metadata, .. } in objects("leases.json", "dkron-ha-scheduler.json") {
        let heartbeat = Heartbeat::from_lease(&metadata, "dkron").expect("a heartbeat");
        let original = &metadata.annotations.expect("annotations")[&Heartbeat::key("dkron")];
        assert_eq!(&serde_json::to_string(&heartbeat).expect("JSON"), original);
    }
}

/// Commit 2c341dd noted for 15 minutes which gRPC ports it could not reach. Nothing uses that any more.
#[test]
fn each_report_keeps_every_value_but_the_probes_of_ports() {
    for ConfigMap { binary_data, .. } in objects("config-maps.json", "dkron-ha-missed-runs.json") {
        let stored = Stored::from_keys(binary_data.expect("data"), "dkron");
        let mut report = stored.decode().expect("readable");
        let written = report.encode(report.checked_until).expect("small enough");
        // Since commit 168adeac, the gaps are only in the report itself.
        if stored.gap_log.is_some() {
            assert_eq!(serde_json::json!(report.gap_log()), json(stored.gap_log.as_deref()));
        }
        let differences = json_patch::diff(&json(stored.report.as_deref()), &json(written.report.as_deref())).0;
        let is_probe = |operation: &PatchOperation| operation.path().as_str().ends_with("/unreachable");
        let is_new_key = |operation: &PatchOperation| {
            matches!(operation, PatchOperation::Add(_)) && operation.path().as_str().ends_with("/doubt")
        };
        assert!(differences.iter().all(|change| is_probe(change) || is_new_key(change)), "{differences:?}");
    }
}
