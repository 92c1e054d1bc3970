//! The webhook's Prometheus metrics.

use std::borrow::Cow;
use std::time::Duration;

use axum::http::StatusCode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use super::readiness::REASONS;
use crate::common::metrics::{register, register_with};
use crate::pki::ca::ReconcileMetrics;
use crate::webhook::admission::{AdmissionResult, ReviewLabels};

/// The bucket bounds of the request duration histogram, in seconds. Each is roughly twice the previous one. They range
/// from the time that a small admission request takes to the webhook's usual `timeoutSeconds` of 3.
const DURATION_BUCKETS: [f64; 16] =
    [0.0001, 0.0002, 0.0004, 0.0008, 0.0015, 0.003, 0.006, 0.0125, 0.025, 0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 3.2];

/// A metric of type `M` with `LABELS` labels.
type Labeled<const LABELS: usize, M> = Family<[(&'static str, Cow<'static, str>); LABELS], M>;

#[derive(Debug)]
pub struct Metrics {
    pub registry: Registry,
    requests: Labeled<4, Counter>,
    duration: Histogram,
    in_flight: Gauge,
    http_errors: Labeled<1, Counter>,
    certificate_expiry: Gauge,
    /// When the built-in CA expires. This is a `Family` without labels instead of a plain gauge, so that the series is
    /// absent unless the built-in CA is used.
    ca_expiry: Labeled<0, Gauge>,
    not_ready: Labeled<1, Gauge>,
    kubernetes_requests: Labeled<2, Counter>,
    reloads: Labeled<1, Counter>,
    connections: Gauge,
    handshake_failures: Labeled<1, Counter>,
}

/// Increments a gauge, and decrements it again when dropped.
#[derive(Debug)]
pub struct GaugeGuard(Gauge);

impl GaugeGuard {
    fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Returns an empty registry, which adds the common prefix to the name of each metric.
pub fn new_registry() -> Registry {
    Registry::with_prefix("dkron_ha")
}

impl Metrics {
    /// Adds the webhook's metrics to those that `registry` already has.
    pub fn new(mut registry: Registry) -> Self {
        registry.register("build", "Version of dkron-ha", Info::new([("version", env!("CARGO_PKG_VERSION"))]));
        let metrics = Self {
            requests: register(
                &mut registry,
                "admission_requests",
                "Admission requests answered with an AdmissionReview",
            ),
            duration: register_with(
                &mut registry,
                "admission_duration_seconds",
                "Time from receiving the headers of an admission request to having its response",
                Histogram::new(DURATION_BUCKETS),
            ),
            in_flight: register(&mut registry, "admission_in_flight", "Admission requests currently being handled"),
            http_errors: register(
                &mut registry,
                "http_responses",
                "Requests answered with an HTTP error instead of an AdmissionReview",
            ),
            certificate_expiry: register(
                &mut registry,
                "certificate_expiry_seconds",
                "Expiry of the serving certificate, as a Unix timestamp",
            ),
            ca_expiry: register(
                &mut registry,
                "authority_expiry_seconds",
                "Expiry of the built-in CA certificate, as a Unix timestamp",
            ),
            not_ready: register(
                &mut registry,
                "not_ready",
                "1 if this replica is not ready for the given reason, otherwise 0",
            ),
            kubernetes_requests: register(
                &mut registry,
                "kubernetes_requests",
                "API server requests for the webhook configuration and the CA Secret",
            ),
            reloads: register(
                &mut registry,
                "certificate_reloads",
                "Attempts to load a new serving certificate, by result",
            ),
            connections: register(&mut registry, "connections", "Open connections to the HTTPS port"),
            handshake_failures: register(&mut registry, "handshake_failures", "Failed TLS handshakes, by reason"),
            registry,
        };
        // Export the certificate reload counter for both of its `result` values from the start, with a value of zero.
        for result in ["swapped", "kept"] {
            let _ = metrics.reloads.get_or_create(&[("result", result.into())]);
        }
        metrics
    }

    /// Counts a request that was answered with an `AdmissionReview`.
    pub fn record_review(&self, review: &ReviewLabels, duration: Duration) {
        let code = review.code.map(|code| code.to_string()).unwrap_or_default();
        let labels = [
            ("kind", review.kind.into()),
            ("operation", review.operation.into()),
            ("outcome", outcome_label(review.outcome).into()),
            ("code", code.into()),
        ];
        self.requests.get_or_create(&labels).inc();
        self.duration.observe(duration.as_secs_f64());
    }

    /// Counts a request that was answered with an HTTP error.
    pub fn record_http_error(&self, status: StatusCode) {
        self.http_errors.get_or_create(&[("status", status.as_str().to_owned().into())]).inc();
    }

    /// Counts a request as in flight until the guard is dropped.
    pub fn track_request(&self) -> GaugeGuard {
        GaugeGuard::new(&self.in_flight)
    }

    /// Counts a connection as open until the guard is dropped.
    pub fn track_connection(&self) -> GaugeGuard {
        GaugeGuard::new(&self.connections)
    }

    /// Counts a failed TLS handshake. `reason` is `deadline` for a timeout, `tls` for a TLS error on either side, or
    /// `closed` if the client disconnected, as TCP probes do.
    pub fn record_handshake_failure(&self, reason: &'static str) {
        self.handshake_failures.get_or_create(&[("reason", reason.into())]).inc();
    }

    /// Sets the expiry of the served certificate, in seconds since the Unix epoch.
    pub fn set_certificate_expiry(&self, not_after: i64) {
        self.certificate_expiry.set(not_after);
    }

    /// Sets the expiry of the built-in CA, in seconds since the Unix epoch.
    pub fn set_ca_expiry(&self, not_after: i64) {
        self.ca_expiry.get_or_create(&[]).set(not_after);
    }

    /// Sets why this replica is not ready: one of [`REASONS`], or `None` if it is ready.
    pub fn set_readiness(&self, not_ready: Option<&str>) {
        for reason in REASONS {
            self.not_ready.get_or_create(&[("reason", reason.into())]).set(i64::from(not_ready == Some(reason)));
        }
    }

    /// Counts a certificate reload. `result` is `swapped` if the new certificate is now served, or `kept` if it was
    /// unusable and the old one is still served.
    pub fn record_reload(&self, result: &'static str) {
        self.reloads.get_or_create(&[("result", result.into())]).inc();
    }
}

impl ReconcileMetrics for Metrics {
    fn record_api_request(&self, request: &'static str, outcome: &'static str) {
        self.kubernetes_requests.get_or_create(&[("request", request.into()), ("outcome", outcome.into())]).inc();
    }

    fn record_certificate_swap(&self) {
        self.record_reload("swapped");
    }
}

/// Returns the name of an outcome in metrics and logs.
pub fn outcome_label(outcome: AdmissionResult) -> &'static str {
    match outcome {
        AdmissionResult::Patched => "patched",
        AdmissionResult::Unchanged => "unchanged",
        AdmissionResult::Skipped => "skipped",
        AdmissionResult::Rejected => "rejected",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::diagnostics;
    use crate::common::metrics::render;

    #[test]
    fn renders_every_series_under_its_documented_name() {
        let metrics = Metrics::new(new_registry());
        let review = ReviewLabels {
            kind: "Pod",
            operation: "CREATE",
            outcome: AdmissionResult::Rejected,
            code: Some(diagnostics::UNKNOWN_ANNOTATION),
        };
        metrics.record_review(&review, Duration::from_micros(150));
        metrics.record_http_error(StatusCode::PAYLOAD_TOO_LARGE);
        metrics.set_certificate_expiry(1_800_000_000);
        assert!(
            !render(&metrics.registry).unwrap().contains("dkron_ha_authority_expiry_seconds{"),
            "no CA expiry has been set"
        );
        metrics.set_ca_expiry(1_900_000_000);
        metrics.set_readiness(Some("untrusted"));
        metrics.record_api_request("read_secret", "failed");
        metrics.record_reload("kept");
        metrics.record_handshake_failure("deadline");
        let open = metrics.track_connection();
        let text = render(&metrics.registry).unwrap();
        for line in [
            "dkron_ha_admission_requests_total{kind=\"Pod\",operation=\"CREATE\",\
             outcome=\"rejected\",code=\"DKHA-001\"} 1",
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
            assert!(text.lines().any(|actual| actual == line), "missing {line:?} in\n{text}");
        }
        assert!(text.ends_with("# EOF\n"));
        drop(open);
        assert!(render(&metrics.registry).unwrap().contains("dkron_ha_connections 0\n"));
    }

    #[test]
    fn a_review_without_a_code_has_an_empty_label() {
        let metrics = Metrics::new(new_registry());
        let review = ReviewLabels { kind: "other", operation: "other", outcome: AdmissionResult::Skipped, code: None };
        metrics.record_review(&review, Duration::ZERO);
        assert!(render(&metrics.registry).unwrap().contains("outcome=\"skipped\",code=\"\"} 1"));
    }
}
