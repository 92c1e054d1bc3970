//! What is counted, as `OpenMetrics` text.

use std::borrow::Cow;
use std::time::Duration;

use axum::http::StatusCode;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Metric, Registry};

use super::readiness::REASONS;
use crate::pki::ca::Observer;
use crate::webhook::admission::{Outcome, Tally};

/// Content type of [`Metrics::text`].
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Upper bounds in seconds: from a small review to the usual `timeoutSeconds` of 3, each about twice the one before.
const BUCKETS: [f64; 16] =
    [0.0001, 0.0002, 0.0004, 0.0008, 0.0015, 0.003, 0.006, 0.0125, 0.025, 0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 3.2];

/// One series for each set of labels.
type By<const LABELS: usize, M> = Family<[(&'static str, Cow<'static, str>); LABELS], M>;

/// Everything that the server counts.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    requests: By<4, Counter>,
    duration: Histogram,
    in_flight: Gauge,
    refused: By<1, Counter>,
    expiry: Gauge,
    /// Not always there, and without labels.
    authority_expiry: By<0, Gauge>,
    not_ready: By<1, Gauge>,
    kubernetes: By<2, Counter>,
    reloads: By<1, Counter>,
    connections: Gauge,
    handshake_failures: By<1, Counter>,
}

/// Counts one while it lives.
#[derive(Debug)]
pub struct Present(Gauge);

impl Present {
    fn of(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for Present {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Metrics {
    /// All at zero.
    pub fn new() -> Self {
        fn counted<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
            registry.register(name, help, metric.clone());
            metric
        }
        fn new<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
            counted(registry, name, help, M::default())
        }
        let mut registry = Registry::with_prefix("dkron_ha");
        let all = &mut registry;
        all.register("build", "Version of dkron-ha", Info::new([("version", env!("CARGO_PKG_VERSION"))]));
        let metrics = Self {
            requests: new(all, "admission_requests", "Reviews answered with an AdmissionReview"),
            duration: counted(
                all,
                "admission_duration_seconds",
                "From a request's head to its AdmissionReview",
                Histogram::new(BUCKETS),
            ),
            in_flight: new(all, "admission_in_flight", "Requests that are being answered"),
            refused: new(all, "http_responses", "Requests answered without an AdmissionReview"),
            expiry: new(all, "certificate_expiry_seconds", "End of the served certificate, seconds since 1970"),
            authority_expiry: new(
                all,
                "authority_expiry_seconds",
                "End of the authority that is kept, seconds since 1970",
            ),
            not_ready: new(all, "not_ready", "1 for the reason why this replica is not ready"),
            kubernetes: new(
                all,
                "kubernetes_requests",
                "Requests to the API server for the registration and the authority",
            ),
            reloads: new(all, "certificate_reloads", "New certificates, served or not"),
            connections: new(all, "connections", "Open connections"),
            handshake_failures: new(all, "handshake_failures", "Connections that never got to HTTP"),
            registry: Registry::default(),
        };
        for result in ["swapped", "kept"] {
            let _ = metrics.reloads.get_or_create(&[("result", result.into())]);
        }
        Self { registry, ..metrics }
    }

    /// A review was answered.
    pub fn answered(&self, tally: &Tally, took: Duration) {
        let code = tally.code.map(|code| code.to_string()).unwrap_or_default();
        let labels = [
            ("kind", tally.kind.into()),
            ("operation", tally.operation.into()),
            ("outcome", outcome(tally.outcome).into()),
            ("code", code.into()),
        ];
        self.requests.get_or_create(&labels).inc();
        self.duration.observe(took.as_secs_f64());
    }

    /// A request was answered without a review.
    pub fn refused(&self, status: StatusCode) {
        self.refused.get_or_create(&[("status", status.as_str().to_owned().into())]).inc();
    }

    /// A request is being answered while the value lives.
    pub fn request(&self) -> Present {
        Present::of(&self.in_flight)
    }

    /// A connection is open while the value lives.
    pub fn connection(&self) -> Present {
        Present::of(&self.connections)
    }

    /// A connection never got to HTTP: the `deadline` was over, `tls` said no on either side, or the client had `closed` it, as probes do
    /// that only connect.
    pub fn handshake_failed(&self, reason: &'static str) {
        self.handshake_failures.get_or_create(&[("reason", reason.into())]).inc();
    }

    /// A certificate that ends at `not_after` (seconds since 1970) is served.
    pub fn certificate(&self, not_after: i64) {
        self.expiry.set(not_after);
    }

    /// The authority that is kept ends at `not_after` (seconds since 1970).
    pub fn authority(&self, not_after: i64) {
        self.authority_expiry.get_or_create(&[]).set(not_after);
    }

    /// This replica is not ready for this reason, one of [`REASONS`], or it is ready.
    pub fn readiness(&self, not_ready: Option<&str>) {
        for reason in REASONS {
            self.not_ready.get_or_create(&[("reason", reason.into())]).set(i64::from(not_ready == Some(reason)));
        }
    }

    /// A new certificate was found: it is served (`swapped`), or could not be, and the old one still is (`kept`).
    pub fn reloaded(&self, result: &'static str) {
        self.reloads.get_or_create(&[("result", result.into())]).inc();
    }

    /// The exposition.
    ///
    /// # Errors
    /// Never in practice: writing to a string.
    pub fn text(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::with_capacity(4 * 1024);
        encode(&mut text, &self.registry)?;
        Ok(text)
    }
}

impl Observer for Metrics {
    fn asked(&self, request: &'static str, outcome: &'static str) {
        self.kubernetes.get_or_create(&[("request", request.into()), ("outcome", outcome.into())]).inc();
    }

    fn swapped(&self) {
        self.reloaded("swapped");
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

/// The label of an outcome; also what the log says.
pub fn outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Patched => "patched",
        Outcome::Unchanged => "unchanged",
        Outcome::Skipped => "skipped",
        Outcome::Rejected => "rejected",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::diagnostics;

    #[test]
    fn the_text_holds_every_series_under_its_documented_name() {
        let metrics = Metrics::new();
        let tally = Tally {
            kind: "Pod",
            operation: "CREATE",
            outcome: Outcome::Rejected,
            code: Some(diagnostics::UNKNOWN_ANNOTATION),
        };
        metrics.answered(&tally, Duration::from_micros(150));
        metrics.refused(StatusCode::PAYLOAD_TOO_LARGE);
        metrics.certificate(1_800_000_000);
        assert!(!metrics.text().unwrap().contains("dkron_ha_authority_expiry_seconds{"), "none is kept");
        metrics.authority(1_900_000_000);
        metrics.readiness(Some("untrusted"));
        metrics.asked("read_secret", "failed");
        metrics.reloaded("kept");
        metrics.handshake_failed("deadline");
        let open = metrics.connection();
        let text = metrics.text().unwrap();
        for line in [
            "dkron_ha_admission_requests_total{kind=\"Pod\",operation=\"CREATE\",outcome=\"rejected\",code=\"DKHA-001\"} 1",
            "dkron_ha_admission_duration_seconds_bucket{le=\"0.0001\"} 0",
            "dkron_ha_admission_duration_seconds_bucket{le=\"0.0002\"} 1",
            "dkron_ha_admission_duration_seconds_bucket{le=\"3.2\"} 1",
            "dkron_ha_admission_duration_seconds_count 1",
            "dkron_ha_admission_in_flight 0",
            "dkron_ha_http_responses_total{status=\"413\"} 1",
            "dkron_ha_certificate_expiry_seconds 1800000000",
            "dkron_ha_authority_expiry_seconds{} 1900000000",
            "dkron_ha_not_ready{reason=\"untrusted\"} 1",
            "dkron_ha_not_ready{reason=\"shutting_down\"} 0",
            "dkron_ha_kubernetes_requests_total{request=\"read_secret\",outcome=\"failed\"} 1",
            "dkron_ha_certificate_reloads_total{result=\"kept\"} 1",
            "dkron_ha_certificate_reloads_total{result=\"swapped\"} 0",
            "dkron_ha_connections 1",
            "dkron_ha_handshake_failures_total{reason=\"deadline\"} 1",
            concat!("dkron_ha_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"} 1"),
        ] {
            assert!(text.lines().any(|have| have == line), "no {line:?} in\n{text}");
        }
        assert!(text.ends_with("# EOF\n"));
        drop(open);
        assert!(metrics.text().unwrap().contains("dkron_ha_connections 0\n"));
    }

    #[test]
    fn a_review_without_a_code_has_an_empty_label() {
        let metrics = Metrics::new();
        let tally = Tally { kind: "other", operation: "other", outcome: Outcome::Skipped, code: None };
        metrics.answered(&tally, Duration::ZERO);
        assert!(metrics.text().unwrap().contains("outcome=\"skipped\",code=\"\"} 1"));
    }
}
