//! Leader election among the webhook's replicas, so that one of them at a time runs the controller. This has nothing to
//! do with the Raft leader of a dkron cluster.
//!
//! The replicas share one Lease in dkron-ha's own namespace, and follow the same scheme as client-go's `leaderelection`
//! package, with its usual timings:
//!
//! - The holder renews the Lease every [`RETRY_INTERVAL`]. The other replicas read it every [`STANDBY_INTERVAL`], and
//!   take it if it has no holder or has expired.
//! - Each write is conditional on the `resourceVersion` that was read. If two replicas try to take the Lease at once,
//!   the API server accepts one write and answers the other with 409 Conflict.
//! - Expiry does not use the Lease's timestamps, which come from another node's clock. A replica considers the Lease
//!   expired once its `resourceVersion` has not changed for the lease duration, by the replica's own monotonic clock.
//!   So a replica that has just started waits a full duration, however long ago the holder died.
//! - A holder that cannot renew for [`RENEW_TIMEOUT`] stops the controller, before another replica can take over.
//! - A holder that shuts down clears the holder identity, so that another replica takes over at its next read.
//!
//! The Lease does not fence writes: a holder that was frozen for a while may briefly overlap with its successor. That
//! is harmless, because both plan from the API server's state, and a pod is only deleted if it has not changed since.

use std::future::Future;
use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use tokio::time::sleep;

use crate::common::k8s::request::within;
use crate::common::names::object;

/// How long the Lease stays valid without a renewal.
const LEASE_DURATION: Duration = Duration::from_secs(15);

/// How often a replica checks whether the Lease has been released. It is short, because the first pod of a new namespace
/// is rejected while no controller runs.
const STANDBY_INTERVAL: Duration = Duration::from_millis(500);

/// The delay between two attempts to renew the Lease. It is also the timeout of a renewal and of a release.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// How long the Lease holder keeps running the controller without a successful renewal. The last renewal attempt may
/// end up to two [`RETRY_INTERVAL`]s after this timeout. The sum must stay within [`LEASE_DURATION`], so that the
/// holder stops before another replica takes over.
const RENEW_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of an attempt to acquire the Lease.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);

/// The state that one replica keeps while it competes for the controller's Lease or holds it.
struct Candidate {
    identity: String,
    last_seen: Option<SeenVersion>,
}

/// A `resourceVersion` of the Lease, and when this replica first read it.
struct SeenVersion {
    resource_version: String,
    since: Instant,
}

impl Candidate {
    /// Acquires or renews `lease` in memory. Returns false if another replica holds it and it has not expired.
    ///
    /// After a successful claim, the caller must still write `lease` to the API server.
    fn try_claim(&mut self, lease: &mut Lease, now: Instant) -> bool {
        let resource_version = lease.metadata.resource_version.clone().unwrap_or_default();
        let unchanged = self.last_seen.take().filter(|seen| seen.resource_version == resource_version);
        let seen = self.last_seen.insert(unchanged.unwrap_or(SeenVersion { resource_version, since: now }));

        let spec = lease.spec.get_or_insert_default();
        let holder = spec.holder_identity.as_deref().unwrap_or_default();
        let is_holder = holder == self.identity;
        let duration_seconds = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let duration = duration_seconds.map_or(LEASE_DURATION, Duration::from_secs);
        let has_expired = now.saturating_duration_since(seen.since) >= duration;
        if !is_holder && !holder.is_empty() && !has_expired {
            return false;
        }

        let timestamp = MicroTime(Timestamp::now());
        if !is_holder {
            spec.holder_identity = Some(self.identity.clone());
            spec.acquire_time = Some(timestamp.clone());
            spec.lease_transitions = Some(spec.lease_transitions.map_or(0, |count| count.saturating_add(1)));
        }
        spec.lease_duration_seconds = i32::try_from(LEASE_DURATION.as_secs()).ok();
        spec.renew_time = Some(timestamp);
        true
    }
}

/// Starts `task` each time this replica acquires the Lease, and cancels it when the Lease is lost. Never returns.
pub async fn run_while_held<F: Future<Output = ()>>(
    client: Client,
    namespace: &str,
    identity: &str,
    task: impl Fn() -> F,
) {
    let leases = Api::<Lease>::namespaced(client, namespace);
    let mut candidate = Candidate { identity: identity.to_owned(), last_seen: None };
    loop {
        acquire(&leases, &mut candidate).await;
        tracing::info!(own = identity, "acquired the Lease; this replica now runs the controller");
        tokio::select! {
            () = renew_until_lost(&leases, &mut candidate) => tracing::warn!(
                own = identity,
                "lost the Lease or could not renew it; this replica stops the controller until it holds the Lease again"
            ),
            () = task() => {}
        }
    }
}

/// Releases the Lease if this replica holds it, so that another replica need not wait for it to expire.
pub async fn release(client: Client, namespace: &str, identity: &str) {
    let leases = Api::<Lease>::namespaced(client, namespace);
    let clear_holder = async {
        let Some(mut lease) = leases.get_opt(object::INSTALLATION).await? else { return Ok(()) };
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.take_if(|holder| holder == identity).is_some() {
            leases.replace(object::INSTALLATION, &PostParams::default(), &lease).await?;
            tracing::info!(own = identity, "released the controller's Lease");
        }
        Ok::<_, kube::Error>(())
    };
    if let Err(error) = within(RETRY_INTERVAL, clear_holder).await {
        tracing::warn!(%error, "failed to release the controller's Lease; it will expire by itself");
    }
}

/// Returns once this replica holds the Lease. Of several errors in a row, only the first is logged as a warning.
async fn acquire(leases: &Api<Lease>, candidate: &mut Candidate) {
    const FAILURE: &str = "failed to acquire the controller's Lease, so this replica cannot create ServiceAccounts or \
                           Services; run dkron-ha check";
    let mut has_warned = false;
    loop {
        match within(ACQUIRE_TIMEOUT, try_acquire_or_renew(leases, candidate)).await {
            Ok(true) => return,
            Ok(false) => has_warned = false,
            Err(error) if has_warned => tracing::debug!(%error, "{FAILURE}"),
            Err(error) => {
                has_warned = true;
                tracing::warn!(%error, "{FAILURE}");
            }
        }
        sleep(if has_warned { RETRY_INTERVAL } else { STANDBY_INTERVAL }).await;
    }
}

/// Returns when another replica has written the Lease, or when no renewal has succeeded for [`RENEW_TIMEOUT`].
async fn renew_until_lost(leases: &Api<Lease>, candidate: &mut Candidate) {
    let mut renewed_at = Instant::now();
    while renewed_at.elapsed() < RENEW_TIMEOUT {
        sleep(RETRY_INTERVAL).await;
        // Date a renewal from the start of the attempt rather than from the response, because other replicas may see
        // the write, and start timing the Lease's expiry, before this replica gets the response.
        let attempted_at = Instant::now();
        match within(RETRY_INTERVAL, try_acquire_or_renew(leases, candidate)).await {
            Ok(true) => renewed_at = attempted_at,
            Ok(false) => return,
            Err(error) => tracing::debug!(%error, "failed to renew the controller's Lease"),
        }
    }
}

/// Reads the Lease, and writes it if this replica may hold it. Returns whether this replica now holds it.
async fn try_acquire_or_renew(leases: &Api<Lease>, candidate: &mut Candidate) -> Result<bool, kube::Error> {
    let existing = leases.get_opt(object::INSTALLATION).await?;
    let exists = existing.is_some();
    let mut lease = existing.unwrap_or_default();
    if !candidate.try_claim(&mut lease, Instant::now()) {
        return Ok(false);
    }
    let result = if exists {
        leases.replace(object::INSTALLATION, &PostParams::default(), &lease).await
    } else {
        lease.metadata = ObjectMeta { name: Some(object::INSTALLATION.into()), ..ObjectMeta::default() };
        leases.create(&PostParams::default(), &lease).await
    };
    match result {
        Ok(_) => Ok(true),
        // Another replica created or updated the Lease first.
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::coordination::v1::LeaseSpec;
    use kube::client::Body;

    use super::*;

    fn lease(holder: Option<&str>, resource_version: &str) -> Lease {
        let metadata = ObjectMeta { resource_version: Some(resource_version.into()), ..ObjectMeta::default() };
        let spec = LeaseSpec { holder_identity: holder.map(str::to_owned), ..LeaseSpec::default() };
        Lease { metadata, spec: Some(spec) }
    }

    fn candidate(identity: &str) -> Candidate {
        Candidate { identity: identity.into(), last_seen: None }
    }

    #[test]
    fn the_holder_renews_and_another_replica_waits_for_expiry() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut holder = candidate("a");
        let mut standby = candidate("b");

        let mut renewed = lease(Some("a"), "1");
        assert!(holder.try_claim(&mut renewed, at(0)));
        assert_eq!(renewed.spec.as_ref().unwrap().lease_transitions, None, "a renewal is not a transition");

        assert!(!standby.try_claim(&mut lease(Some("a"), "1"), at(0)));
        assert!(!standby.try_claim(&mut lease(Some("a"), "2"), at(14)));
        assert!(!standby.try_claim(&mut lease(Some("a"), "2"), at(28)), "the Lease changed only 14 s ago");

        let mut expired = lease(Some("a"), "2");
        assert!(standby.try_claim(&mut expired, at(29)));
        let spec = expired.spec.unwrap();
        assert_eq!(spec.holder_identity.as_deref(), Some("b"));
        assert_eq!(spec.lease_transitions, Some(0));
        assert!(RENEW_TIMEOUT + 2 * RETRY_INTERVAL < LEASE_DURATION, "the holder must stop before the Lease expires");
    }

    #[test]
    fn a_released_lease_is_acquired_immediately() {
        for holder in [None, Some("")] {
            assert!(candidate("b").try_claim(&mut lease(holder, "7"), Instant::now()));
        }
    }

    #[tokio::test]
    async fn a_request_that_is_never_answered_does_not_keep_a_replica_from_taking_over() {
        let mut requests = 0;
        let api_server = tower::service_fn(move |_: hyper::Request<Body>| {
            requests += 1;
            let is_lost = requests == 1;
            async move {
                if is_lost {
                    std::future::pending::<()>().await;
                }
                serde_json::to_vec(&lease(None, "1")).map(|json| hyper::Response::new(Body::from(json)))
            }
        });
        let leases = Api::namespaced(Client::new(api_server, "dkron-ha"), "dkron-ha");
        assert!(tokio::time::timeout(Duration::from_secs(120), acquire(&leases, &mut candidate("a"))).await.is_ok());
    }
}
