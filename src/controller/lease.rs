//! The Lease in the webhook's own namespace: one replica acts at a time.
//!
//! Clocks of others are not compared with the own one: a lease has run out when it has not changed for as long as it says, by the
//! own clock, since it was first seen as it is.

use std::future::Future;
use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use tokio::time::{sleep, timeout};

use crate::common::names::object;

/// How long a lease holds without being renewed.
const HOLDS: Duration = Duration::from_secs(15);

/// How often it is renewed, and looked at.
const PACE: Duration = Duration::from_secs(2);

/// Whoever could not renew for so long does nothing any more, well before another one begins.
const GIVES_UP: Duration = Duration::from_secs(10);

/// What one replica knows of the lease.
struct Election {
    own: String,
    /// Its version, and since when it has been seen so.
    seen: Option<(String, Instant)>,
}

impl Election {
    /// Whether it is this replica's turn; then the lease says so, once it is written.
    fn claim(&mut self, lease: &mut Lease, now: Instant) -> bool {
        let version = lease.metadata.resource_version.clone().unwrap_or_default();
        let known = self.seen.take().filter(|(known, _)| *known == version);
        let (_, since) = self.seen.insert(known.unwrap_or((version, now)));
        let spec = lease.spec.get_or_insert_default();
        let holder = spec.holder_identity.as_deref().unwrap_or_default();
        let is_ours = holder == self.own;
        let holds = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let holds = holds.map_or(HOLDS, Duration::from_secs);
        if !is_ours && !holder.is_empty() && now.saturating_duration_since(*since) < holds {
            return false;
        }
        let written = MicroTime(Timestamp::now());
        if !is_ours {
            spec.holder_identity = Some(self.own.clone());
            spec.acquire_time = Some(written.clone());
            spec.lease_transitions = Some(spec.lease_transitions.map_or(0, |count| count.saturating_add(1)));
        }
        spec.lease_duration_seconds = i32::try_from(HOLDS.as_secs()).ok();
        spec.renew_time = Some(written);
        true
    }
}

/// Does `act` while this replica holds the lease, and begins anew whenever it has got it again; for ever.
pub async fn while_held<F: Future<Output = ()>>(client: Client, namespace: &str, own: &str, act: impl Fn() -> F) {
    let leases = Api::<Lease>::namespaced(client, namespace);
    let mut election = Election { own: own.to_owned(), seen: None };
    loop {
        until_held(&leases, &mut election).await;
        tracing::info!(own, "this replica is the controller now");
        tokio::select! {
            () = until_lost(&leases, &mut election) => tracing::warn!(own, "another replica is the controller now, or nobody can say"),
            () = act() => {}
        }
    }
}

/// Gives the lease back, so that another replica need not wait until it has run out.
pub async fn give_back(client: Client, namespace: &str, own: &str) {
    let leases = Api::<Lease>::namespaced(client, namespace);
    let given = async {
        let Some(mut lease) = leases.get_opt(object::INSTALLATION).await? else { return Ok(()) };
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.take_if(|holder| holder == own).is_some() {
            leases.replace(object::INSTALLATION, &PostParams::default(), &lease).await?;
            tracing::info!(own, "the lease of the controller is given back");
        }
        Ok::<_, kube::Error>(())
    };
    match timeout(PACE, given).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "the lease of the controller is not given back: it runs out"),
        Err(_) => tracing::warn!("the lease of the controller is not given back in time: it runs out"),
    }
}

async fn until_held(leases: &Api<Lease>, election: &mut Election) {
    let mut told = false;
    loop {
        match step(leases, election).await {
            Ok(true) => return,
            Ok(false) => told = false,
            Err(error) if !std::mem::replace(&mut told, true) => {
                tracing::warn!(%error, "the lease cannot be had, so this replica makes no accounts or Services; run dkron-ha check");
            }
            Err(error) => {
                tracing::debug!(%error, "the lease cannot be had, so this replica makes no accounts or Services; run dkron-ha check");
            }
        }
        sleep(PACE).await;
    }
}

async fn until_lost(leases: &Api<Lease>, election: &mut Election) {
    let mut renewed = Instant::now();
    while renewed.elapsed() < GIVES_UP {
        sleep(PACE).await;
        let begun = Instant::now();
        match timeout(PACE, step(leases, election)).await {
            Ok(Ok(true)) => renewed = begun,
            Ok(Ok(false)) => return,
            Ok(Err(error)) => tracing::debug!(%error, "the lease is not renewed"),
            Err(_) => tracing::debug!("the lease is not renewed in time"),
        }
    }
}

/// Looks at the lease and writes it where it is our turn. Tells whether it is ours.
async fn step(leases: &Api<Lease>, election: &mut Election) -> Result<bool, kube::Error> {
    let found = leases.get_opt(object::INSTALLATION).await?;
    let (is_there, mut lease) = (found.is_some(), found.unwrap_or_default());
    if !election.claim(&mut lease, Instant::now()) {
        return Ok(false);
    }
    let written = if is_there {
        leases.replace(object::INSTALLATION, &PostParams::default(), &lease).await
    } else {
        lease.metadata = ObjectMeta { name: Some(object::INSTALLATION.into()), ..ObjectMeta::default() };
        leases.create(&PostParams::default(), &lease).await
    };
    match written {
        Ok(_) => Ok(true),
        // Whoever else wrote first has it.
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::coordination::v1::LeaseSpec;

    use super::*;

    fn lease(holder: Option<&str>, version: &str) -> Lease {
        let metadata = ObjectMeta { resource_version: Some(version.into()), ..ObjectMeta::default() };
        let spec = LeaseSpec { holder_identity: holder.map(str::to_owned), ..LeaseSpec::default() };
        Lease { metadata, spec: Some(spec) }
    }

    fn replica(own: &str) -> Election {
        Election { own: own.into(), seen: None }
    }

    #[test]
    fn the_holder_renews_and_others_wait_until_it_has_not_for_long() {
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        let (mut a, mut b) = (replica("a"), replica("b"));
        let mut renewed = lease(Some("a"), "1");
        assert!(a.claim(&mut renewed, at(0)));
        assert_eq!(renewed.spec.as_ref().unwrap().lease_transitions, None, "it was its own before");
        assert!(!b.claim(&mut lease(Some("a"), "1"), at(0)));
        assert!(!b.claim(&mut lease(Some("a"), "2"), at(14)));
        assert!(!b.claim(&mut lease(Some("a"), "2"), at(28)), "14 s since it changed");
        let mut taken = lease(Some("a"), "2");
        assert!(b.claim(&mut taken, at(29)));
        let spec = taken.spec.unwrap();
        assert_eq!((spec.holder_identity.as_deref(), spec.lease_transitions), (Some("b"), Some(0)));
        assert!(GIVES_UP + PACE < HOLDS, "the one before does nothing any more");
    }

    #[test]
    fn a_lease_that_was_given_back_is_taken_at_once() {
        for holder in [None, Some("")] {
            assert!(replica("b").claim(&mut lease(holder, "7"), Instant::now()));
        }
    }
}
