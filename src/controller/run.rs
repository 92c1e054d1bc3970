//! The controller's main loop. It reconciles a namespace whenever a watched object in it changes, and periodically.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Namespace;
use kube::Client;
use tokio::time::{sleep, timeout};
use tracing::field::Empty;
use tracing::{Instrument as _, Span, error_span};

use super::act::Executor;
use super::failure::Failure;
use super::limited_list::ReadError;
use super::metrics::Metrics;
use super::observed::ObservedState;
use super::outage::{self, Availability, ClusterState};
use super::plan::{PlannedEvent, plan};
use super::queue::{Backlog, HealthChange, Reconciled};
use super::watches::{ActiveNamespace, Watches};
use super::{lease, read};
use crate::clusters::explain_uninjected;
use crate::common::config::settings::Settings;
use crate::common::job_error::JobError;
use crate::common::mutex::lock;
use crate::common::text::list_names;
use crate::common::{clock, diagnostics};
use crate::injection::{Engine, NoClusters};

/// A reconcile is cancelled after this long, because only a few can run at once and a stuck request would hold up
/// other namespaces. Its retry continues with what is still missing.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(60);

/// The configuration of the controller.
#[derive(Clone, Debug)]
pub struct ControllerConfig {
    /// The namespace that dkron-ha is installed in. It contains the leader-election Lease, and is never reconciled.
    pub namespace: String,
    /// The unique name of this replica, used as the Lease's holder identity and in Events.
    pub identity: String,
    /// The webhook's injection settings, which include the default rollout strategy.
    pub settings: Settings,
    pub metrics: Metrics,
}

/// Runs the controller whenever this replica holds the leader-election Lease. When `shutdown` completes, releases the
/// Lease and returns.
pub async fn run(client: Client, config: ControllerConfig, shutdown: impl Future<Output = ()>) {
    let controller = lease::run_while_held(client.clone(), &config.namespace, &config.identity, || {
        watch_and_reconcile(client.clone(), config.clone())
    });
    tokio::select! {
        () = shutdown => {}
        () = controller => {}
    }
    lease::release(client, &config.namespace, &config.identity).await;
}

/// The state that all reconciles share. It is created again each time this replica acquires the leader-election Lease.
struct Controller {
    client: Client,
    executor: Executor,
    config: ControllerConfig,
    engine: Engine,
    watches: Watches,
    /// The clusters of each namespace, as its last reconcile has found them.
    clusters: Mutex<BTreeMap<String, Vec<ClusterState>>>,
}

impl Drop for Controller {
    /// A replica that has lost the Lease has no backlog, and watches no cluster.
    fn drop(&mut self) {
        for (namespace, states) in lock(&self.clusters).iter() {
            self.config.metrics.update_clusters(namespace, states, &[]);
        }
        self.config.metrics.set_backlog(Backlog::default());
    }
}

async fn watch_and_reconcile(client: Client, config: ControllerConfig) {
    let executor = Executor::new(client.clone(), &config.identity);
    let engine = Engine::new(config.settings.clone(), Box::new(NoClusters));
    let controller =
        Controller { client, executor, config, engine, watches: Watches::default(), clusters: Mutex::default() };
    tokio::join!(controller.watches.run(&controller.client), controller.work_through_queue());
}

impl Controller {
    /// Starts each reconcile when the queue says so. Never returns.
    async fn work_through_queue(&self) {
        while !self.watches.has_synced() {
            self.watches.queued.notified().await;
        }
        let mut running = FuturesUnordered::new();
        loop {
            while let Some(namespace) = self.start_next() {
                let span = error_span!("reconcile", namespace = namespace.name, clusters = Empty);
                running.push(self.reconcile_and_report(namespace).instrument(span));
            }
            let now = clock::now().at;
            self.config.metrics.set_backlog(lock(&self.watches.queue).backlog(now));
            let until_next = lock(&self.watches.queue).next_start().map_or(Duration::MAX, |start| start.since(now));
            tokio::select! {
                Some(()) = running.next() => {}
                () = self.watches.queued.notified() => {}
                () = sleep(until_next) => {}
            }
        }
    }

    /// Takes the next namespace that is due from the queue. Forgets those on the way that need no reconcile.
    fn start_next(&self) -> Option<ActiveNamespace> {
        let mut queue = lock(&self.watches.queue);
        loop {
            let name = queue.start_next(clock::now().at)?;
            let namespace = self.watches.namespace_to_reconcile(&name).filter(|_| name != self.config.namespace);
            if namespace.is_some() {
                return namespace;
            }
            queue.skip(&name);
            let states = lock(&self.clusters).remove(&name).unwrap_or_default();
            self.config.metrics.update_clusters(&name, &states, &[]);
        }
    }

    async fn reconcile_and_report(&self, namespace: ActiveNamespace) {
        let started = Instant::now();
        let result = timeout(RECONCILE_TIMEOUT, self.reconcile(&namespace)).await.unwrap_or_else(|_| {
            let cause = format!("the API server's responses took more than {} s", RECONCILE_TIMEOUT.as_secs());
            Err(Failure { attempt: "finish the reconcile".into(), cause })
        });
        if result.is_err() {
            self.forget_scaled_to_zero(&namespace.name);
        }
        let outcome = result.unwrap_or_else(|failure| Reconciled { requeue_soon: false, failure: Some(failure) });
        self.config.metrics.record_reconcile(outcome.failure.is_none(), started.elapsed());
        let namespace = namespace.name;
        match lock(&self.watches.queue).finish(&namespace, outcome, fastrand::f64(), clock::now().at) {
            Some(HealthChange::Failing(error)) => tracing::warn!(
                namespace, %error,
                "failed to reconcile a namespace; will retry; run dkron-ha check to see what is missing"
            ),
            Some(HealthChange::Recovered) => tracing::info!(namespace, "reconciled a namespace that had been failing"),
            None => {}
        }
    }

    /// Updates the metrics of the namespace's clusters, and returns the Events about those without a server. Adds to
    /// `observed` when their servers last ran.
    fn record_clusters(&self, observed: &mut ObservedState) -> Vec<PlannedEvent> {
        let mut clusters = lock(&self.clusters);
        let states = clusters.entry(observed.namespace.clone()).or_default();
        let before = std::mem::take(states);
        *states = outage::find_states(observed, &before);
        observed.last_running =
            before.iter().filter_map(|state| Some((state.name.clone(), state.last_running?))).collect();
        self.config.metrics.update_clusters(&observed.namespace, &before, states);
        Span::current().record("clusters", list_names(states.iter().map(|state| &*state.name)));
        states.iter().filter_map(|state| state.event(observed.now)).collect()
    }

    /// Removes the namespace's series `cluster_scaled_to_zero` after a failed reconcile. That series silences an alert,
    /// so it needs a current reading. An outage stays reported.
    fn forget_scaled_to_zero(&self, namespace: &str) {
        if let Some(states) = lock(&self.clusters).get_mut(namespace) {
            let stale: Vec<_> = states.extract_if(.., |state| state.servers == Availability::ScaledToZero).collect();
            self.config.metrics.update_clusters(namespace, &stale, &[]);
        }
    }

    /// Reads one namespace, plans the changes that it needs, and makes them. Fails if the namespace cannot be read.
    async fn reconcile(&self, namespace: &ActiveNamespace) -> Result<Reconciled, Failure> {
        let ActiveNamespace { name, opted_in, .. } = namespace;
        let explain = |set: &StatefulSet| explain_uninjected(&self.engine, name, set);
        match read::observe(&self.client, name, *opted_in, &self.config.settings.options, explain).await {
            Ok(mut observed) => {
                let events = self.record_clusters(&mut observed);
                let mut outcome = self.executor.execute(name, &plan(&observed)).await;
                // These are published even if a write has failed. The quota that stops the pods can stop those too.
                for event in &events {
                    outcome.failure = outcome.failure.or(self.executor.publish(event).await.err());
                }
                Ok(outcome)
            }
            Err(ReadError::Failed(failure)) => Err(failure),
            Err(ReadError::TooLarge(detail)) => {
                let cause = JobError::new(diagnostics::NAMESPACE_TOO_LARGE, detail).to_string();
                self.executor.warn_about::<Namespace>(name, name, "NamespaceTooLarge", cause.clone()).await?;
                Err(Failure { attempt: "read the namespace".into(), cause })
            }
        }
    }
}
