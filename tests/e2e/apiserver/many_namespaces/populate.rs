//! Fills the cluster with namespaces, and waits until the controller has reconciled them.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use test_support::interrupt;
use test_support::kubernetes::api::{ApiClient, ApiRequest};
use test_support::wait::wait_until;

use super::objects;
use crate::dedicated_cluster::DedicatedCluster;
use crate::inspect::is_injected_pod;
use crate::replica::Replica;

/// How many namespaces are filled at a time. This limits the memory that the responses take.
const BATCH_SIZE: usize = 100;

const BATCH_TIMEOUT: Duration = Duration::from_secs(120);
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(1800);

/// The Services of a dkron cluster that need an address. The third one is headless.
const SERVICES_WITH_ADDRESS: [&str; 2] = ["dkron-leader", "dkron-join"];

/// The webhook's own PodDisruptionBudget.
const OTHER_BUDGETS: usize = 1;

/// What the cluster contains before the restart.
#[derive(Clone, Copy)]
pub struct Population {
    pub namespaces: usize,
    pub pods_per_set: usize,
}

impl Population {
    /// The prefix length of the largest Service range that has addresses for at most two thirds of the namespaces.
    pub fn service_prefix_length(self) -> u32 {
        u32::BITS - (SERVICES_WITH_ADDRESS.len() * self.namespaces * 2 / 3).ilog2()
    }

    pub fn names(self) -> impl Iterator<Item = String> {
        (0..self.namespaces).map(objects::existing_namespace)
    }

    /// Creates the namespaces, StatefulSets and pods. A replica without a controller injects them, because a controller
    /// would reconcile a namespace again for each new object.
    pub fn create(self, cluster: &DedicatedCluster, program: &Path) -> Result<()> {
        let mut injector = cluster.start_replica("setup-replica", program, &["--controller=never"])?;
        cluster.add_when_ready(&mut injector)?;
        let api = &cluster.api;
        for batch in self.names().collect::<Vec<_>>().chunks(BATCH_SIZE) {
            interrupt::check()?;
            let for_each_namespace = |request: fn(&str) -> ApiRequest| batch.iter().map(|name| request(name)).collect();
            create_all(api, for_each_namespace(objects::create_namespace))?;
            let sets = create_all(api, for_each_namespace(objects::create_stateful_set))?;
            let pods_of = |set| (0..self.pods_per_set).map(move |ordinal| objects::create_pod(set, ordinal));
            let pods = create_all(api, sets.iter().flat_map(pods_of).collect())?;
            ensure!(pods.iter().all(is_injected_pod), "a pod was not injected");
        }
        Ok(())
    }

    /// Waits until every namespace has its PodDisruptionBudget, which the controller applies after the Services.
    pub fn wait_until_reconciled(self, cluster: &DedicatedCluster, replica: &mut Replica) -> Result<()> {
        wait_until("the controller to reconcile every namespace", RECONCILE_TIMEOUT, || {
            replica.process.check()?;
            let budgets = count(&cluster.api, "/apis/policy/v1/poddisruptionbudgets")?;
            Ok((budgets == self.namespaces + OTHER_BUDGETS).then_some(()))
        })
    }

    /// Counts the namespaces that lack a Service because no address is left.
    pub fn count_failing(self, api: &ApiClient) -> Result<usize> {
        let [with_leader, with_join] = SERVICES_WITH_ADDRESS.map(|name| namespaces_with_service(api, name));
        let failing = self.namespaces - with_leader?.intersection(&with_join?).count();
        ensure!(failing >= self.namespaces / 3, "only {failing} namespaces lack a Service, so the range is not full");
        Ok(failing)
    }
}

fn namespaces_with_service(api: &ApiClient, name: &str) -> Result<BTreeSet<String>> {
    let path = format!("/api/v1/services?fieldSelector=metadata.name%3D{name}");
    let response = api.call(&ApiRequest::get(path.clone()))?;
    let items = response.body["items"].as_array().with_context(|| format!("GET {path}: {}", response.message()))?;
    Ok(items.iter().map(|service| service["metadata"]["namespace"].to_string()).collect())
}

/// Creates objects concurrently, and returns them in any order. Repeats the requests that fail, as they do until the
/// API server has noticed a new webhook configuration or ServiceAccount.
fn create_all(api: &ApiClient, mut pending: Vec<ApiRequest>) -> Result<Vec<Value>> {
    let mut created = Vec::new();
    let mut last_failure = String::new();
    wait_until("a batch of objects to be created", BATCH_TIMEOUT, || {
        let responses = api.send(&pending)?;
        for (request, response) in std::mem::take(&mut pending).into_iter().zip(responses) {
            if response.is_success() {
                created.push(response.body);
            } else {
                last_failure = format!("POST {}: {}", request.path, response.message());
                pending.push(request);
            }
        }
        Ok(pending.is_empty().then_some(()))
    })
    .context(last_failure)?;
    Ok(created)
}

/// Counts the objects in a collection, without fetching more than one of them.
fn count(api: &ApiClient, path: &str) -> Result<usize> {
    let response = api.call(&ApiRequest::get(format!("{path}?limit=1")))?;
    let items = response.body["items"].as_array().with_context(|| format!("GET {path}: {}", response.message()))?;
    let remaining = response.body["metadata"]["remainingItemCount"].as_u64().unwrap_or_default();
    Ok(items.len() + usize::try_from(remaining)?)
}
