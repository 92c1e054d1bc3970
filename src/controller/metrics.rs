//! The controller's Prometheus metrics. They have no label for the namespace, because there can be thousands.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use super::queue::Backlog;

/// A handle to the metrics. Clones share their values.
#[derive(Clone, Debug)]
pub struct Metrics {
    successes: Counter,
    errors: Counter,
    duration: Histogram,
    queue_length: Gauge,
    failing_namespaces: Gauge,
}

impl Metrics {
    /// Creates the metrics, and adds them to `registry`.
    pub fn register(registry: &mut Registry) -> Self {
        let reconciles = Family::<[(&'static str, &'static str); 1], Counter>::default();
        let with_result = |result| reconciles.get_or_create(&[("result", result)]).clone();
        let metrics = Self {
            successes: with_result("success"),
            errors: with_result("error"),
            // From 10 ms to 41 s.
            duration: Histogram::new(exponential_buckets(0.01, 2.0, 13)),
            queue_length: Gauge::default(),
            failing_namespaces: Gauge::default(),
        };
        let Self { duration, queue_length, failing_namespaces, .. } = metrics.clone();
        registry.register("reconciles", "Reconciles of a namespace, by result", reconciles);
        registry.register("reconcile_duration_seconds", "Duration of one reconcile of a namespace", duration);
        registry.register("reconcile_queue_length", "Namespaces that are due and wait for a reconcile", queue_length);
        registry.register("failing_namespaces", "Namespaces whose last reconcile failed", failing_namespaces);
        metrics
    }

    pub(super) fn record_reconcile(&self, succeeded: bool, duration: Duration) {
        if succeeded { &self.successes } else { &self.errors }.inc();
        self.duration.observe(duration.as_secs_f64());
    }

    pub(super) fn set_backlog(&self, backlog: Backlog) {
        self.queue_length.set(backlog.waiting.try_into().unwrap_or(i64::MAX));
        self.failing_namespaces.set(backlog.failing.try_into().unwrap_or(i64::MAX));
    }
}
