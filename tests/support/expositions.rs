//! The `/metrics` page of each component, with every metric on it. A metric only appears once it has a sample.

use std::time::Duration;

use dkron_ha::common::diagnostics;
use dkron_ha::pki::ca::Observer as _;
use dkron_ha::sidecar;
use dkron_ha::webhook::admission::{Outcome, Tally};
use dkron_ha::webhook::server;
use dkron_ha::wrapper::http_server::board::{Counters, Snapshot};
use dkron_ha::wrapper::state_machine::Health;
use serde_json::json;

pub fn webhook() -> String {
    let metrics = server::Metrics::new();
    metrics
        .answered(&Tally { kind: "Pod", operation: "CREATE", outcome: Outcome::Patched, code: None }, Duration::ZERO);
    metrics.refused(hyper::StatusCode::NOT_FOUND);
    metrics.handshake_failed("tls");
    metrics.authority(0);
    metrics.readiness(None);
    metrics.asked("read_secret", "done");
    metrics.text().expect("a text")
}

pub fn sidecar() -> String {
    let metrics = sidecar::Metrics::default();
    metrics.polled(None);
    metrics.patched(true, true);
    metrics.read(true);
    metrics.told("written");
    metrics.copy_problem(Some(diagnostics::COPY_TOO_LARGE));
    metrics.text().expect("a text")
}

pub fn wrapper() -> String {
    let state = json!({
        "protocol": 1, "version": "0", "namespace": "billing", "cluster": "dkron", "pod": "dkron-0", "node": "dkron-0",
        "phase": "serving", "disk": "state", "formed": true, "up": true, "voterFor": 1000, "raft": [],
    });
    dkron_ha::wrapper::http_server::metrics::text(&Snapshot {
        health: Health { live: Ok(String::new()), ready: Ok(String::new()) },
        state: Some(serde_json::from_value(state).expect("a state")),
        counters: Counters::default(),
    })
}

/// The metric names of a page, as a query spells them.
pub fn names(page: &str) -> impl Iterator<Item = &str> {
    page.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split([' ', '{']).next())
}
