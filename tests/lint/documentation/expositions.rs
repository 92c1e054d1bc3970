//! The `/metrics` page of each component, with every metric on it. A metric only appears once it has a sample.

use std::time::Duration;

use dkron_ha::common::diagnostics;
use dkron_ha::common::job_error::JobError;
use dkron_ha::common::metrics::render;
use dkron_ha::controller::observed::ObservedState;
use dkron_ha::controller::outage;
use dkron_ha::dkron::types::Job;
use dkron_ha::job_runs::Jobs;
use dkron_ha::job_runs::overview::response::{AuditStatus, JobsStatus};
use dkron_ha::pki::ca::ReconcileMetrics as _;
use dkron_ha::sidecar;
use dkron_ha::webhook::admission::{AdmissionResult, ReviewLabels};
use dkron_ha::webhook::server;
use dkron_ha::wrapper::http_server::shared_status::{Counters, Snapshot};
use dkron_ha::wrapper::model::Health;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;

pub fn webhook() -> String {
    let mut registry = server::new_registry();
    let set = |name: &str, replicas: u32| {
        let template =
            json!({"spec": {"containers": [{"name": "dkron", "image": "dkron/dkron", "args": ["agent", "--server"]}]}});
        json!({"metadata": {"name": name}, "spec": {"replicas": replicas, "selector": {}, "template": template}})
    };
    let sets = serde_json::from_value(json!([set("down", 3), set("off", 0)])).expect("StatefulSets");
    let clusters = outage::find_states(&ObservedState { sets, opted_in: true, ..ObservedState::default() }, &[]);
    dkron_ha::controller::Metrics::register(&mut registry).update_clusters("billing", &[], &clusters);
    let metrics = server::Metrics::new(registry);
    metrics.record_review(
        &ReviewLabels { kind: "Pod", operation: "CREATE", outcome: AdmissionResult::Patched, code: None },
        Duration::ZERO,
    );
    metrics.record_http_error(hyper::StatusCode::NOT_FOUND);
    metrics.record_handshake_failure("tls");
    metrics.set_ca_expiry(0);
    metrics.set_readiness(None);
    metrics.record_api_request("read_secret", "done");
    render(&metrics.registry).expect("a text")
}

pub fn sidecar() -> String {
    let metrics = sidecar::Metrics::default();
    metrics.record_poll(None);
    metrics.record_patch(true, true);
    metrics.record_read(true);
    metrics.record_event("written");
    metrics.record_catch_ups("started", 1);
    metrics.set_findings(&dkron_ha::health::findings(&dkron_ha::health::Cluster::default()));
    let job = Job::from_definition(r#"{"name": "bill", "schedule": "0 0 9 * * *", "timezone": "UTC"}"#).expect("a job");
    metrics.jobs_by_name.set(&Jobs::new(vec![job], Timestamp::UNIX_EPOCH), None);
    let recent_losses = vec![JobError::new(diagnostics::JOBS_REJECTED, "bill")];
    metrics.set_jobs_status(&JobsStatus {
        recent_losses,
        audit: Some(AuditStatus::default()),
        ..JobsStatus::default()
    });
    render(&metrics.registry).expect("a text")
}

pub fn wrapper() -> String {
    let state = json!({
        "protocol": 1, "version": "0", "namespace": "billing", "cluster": "dkron", "pod": "dkron-0", "node": "dkron-0",
        "phase": "serving", "disk": "state", "formed": true, "up": true, "voterFor": 1000, "raft": [],
    });
    dkron_ha::wrapper::http_server::metrics::render(&Snapshot {
        health: Health { live: Ok(String::new()), ready: Ok(String::new()) },
        state: Some(serde_json::from_value(state).expect("a state")),
        counters: Counters::default(),
    })
}

/// The names of the metrics on a `/metrics` page, as they are written in a Prometheus query.
pub fn names(page: &str) -> impl Iterator<Item = &str> {
    page.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split([' ', '{']).next())
}

#[test]
fn the_metrics_of_releases_still_exist() {
    let pages = [webhook(), sidecar(), wrapper()];
    // The release's names come from its documentation, which lists a histogram without the suffixes of its series.
    let current: Vec<_> =
        pages.iter().flat_map(|page| names(page)).map(|name| name.trim_end_matches("_bucket")).collect();
    let released: String = crate::files("tests/fixtures/releases", "metrics.txt").iter().map(crate::read).collect();
    let removed: Vec<_> = released.lines().filter(|name| !current.contains(name)).collect();
    assert!(!released.is_empty() && removed.is_empty(), "users of the release depend on these metrics: {removed:#?}");
}
