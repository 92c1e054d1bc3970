//! The controller's Prometheus metrics. There can be thousands of namespaces, so only a cluster that has no running
//! server gets a series of its own.

use std::mem::discriminant;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use super::outage::{Availability, ClusterState};
use super::queue::Backlog;

type GaugeByCluster = Family<[(&'static str, String); 2], Gauge>;

/// A handle to the metrics. Clones share their values.
#[derive(Clone, Debug)]
pub struct Metrics {
    successes: Counter,
    errors: Counter,
    duration: Histogram,
    queue_length: Gauge,
    failing_namespaces: Gauge,
    running_clusters: Gauge,
    without_servers: GaugeByCluster,
    scaled_to_zero: GaugeByCluster,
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
            running_clusters: Gauge::default(),
            without_servers: Family::default(),
            scaled_to_zero: Family::default(),
        };
        let Self {
            duration, queue_length, failing_namespaces, running_clusters, without_servers, scaled_to_zero, ..
        } = metrics.clone();
        registry.register("reconciles", "Reconciles of a namespace, by result", reconciles);
        registry.register("reconcile_duration_seconds", "Duration of one reconcile of a namespace", duration);
        registry.register("reconcile_queue_length", "Namespaces that are due and wait for a reconcile", queue_length);
        registry.register("failing_namespaces", "Namespaces whose last reconcile failed", failing_namespaces);
        registry.register("running_clusters", "dkron clusters that have a running server", running_clusters);
        let help = "1 for a cluster that should have servers, and has none running";
        registry.register("cluster_without_servers", help, without_servers);
        registry.register(
            "cluster_scaled_to_zero",
            "1 for a cluster whose StatefulSet has no replicas",
            scaled_to_zero,
        );
        metrics
    }

    /// Replaces the series of one namespace. The new ones are set before the old ones are removed, so that a scrape
    /// never misses a series that stays.
    pub fn update_clusters(&self, namespace: &str, before: &[ClusterState], after: &[ClusterState]) {
        let labels =
            |state: &ClusterState| [("namespace", namespace.to_owned()), ("dkron_cluster", state.name.clone())];
        for state in after {
            match self.family_of(state) {
                Some(family) => family.get_or_create(&labels(state)).set(1),
                None => self.running_clusters.inc(),
            };
        }
        for state in before {
            let is_same = |new: &ClusterState| {
                new.name == state.name && discriminant(&new.servers) == discriminant(&state.servers)
            };
            match self.family_of(state) {
                Some(_) if after.iter().any(is_same) => {}
                Some(family) => _ = family.remove(&labels(state)),
                None => _ = self.running_clusters.dec(),
            }
        }
    }

    /// The metric in which the cluster has a series of its own. A running cluster has none, and is only counted.
    fn family_of(&self, state: &ClusterState) -> Option<&GaugeByCluster> {
        match state.servers {
            Availability::Running => None,
            Availability::ScaledToZero => Some(&self.scaled_to_zero),
            Availability::Down(_) => Some(&self.without_servers),
        }
    }

    pub(super) fn record_reconcile(&self, succeeded: bool, duration: Duration) {
        let counter = if succeeded { &self.successes } else { &self.errors };
        counter.inc();
        self.duration.observe(duration.as_secs_f64());
    }

    pub(super) fn set_backlog(&self, backlog: Backlog) {
        self.queue_length.set(backlog.waiting.try_into().unwrap_or(i64::MAX));
        self.failing_namespaces.set(backlog.failing.try_into().unwrap_or(i64::MAX));
    }
}
