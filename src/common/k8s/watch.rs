//! Watches of the API server, which begin anew by themselves.

use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;

use backon::ExponentialBuilder;
use futures_util::{FutureExt as _, StreamExt as _};
use kube::runtime::reflector::{self, Store};
use kube::runtime::watcher::{Config, Event, ExponentialBackoff};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;

/// Pauses of a watch between an interruption and the next attempt: less than 3 s. Whoever waited half a minute, as clients of Kubernetes
/// do by themselves, would go on refusing pods for more than a minute after the API server is back: a first attempt that succeeds is
/// often followed by an error about a version that is too old.
pub fn pauses() -> ExponentialBackoff {
    let growing = ExponentialBuilder::default().with_min_delay(Duration::from_millis(500)).with_factor(2.0);
    // Jitter sets many apart, by up to as much again.
    growing.with_max_delay(Duration::from_millis(1_500)).with_jitter().without_max_times().into()
}

/// Watches these objects for ever. `seen` is called whenever something has come. An interruption is told once; the watch begins anew by
/// itself, and what changed meanwhile comes then.
pub async fn follow<K>(api: Api<K>, which: Config, mut seen: impl FnMut(&Event<K>))
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let mut events = pin!(watcher(api, which).backoff(pauses()));
    let mut is_interrupted = false;
    while let Some(event) = events.next().await {
        match event {
            Ok(event) => {
                is_interrupted = false;
                seen(&event);
            }
            Err(error) if !std::mem::replace(&mut is_interrupted, true) => {
                tracing::warn!(%error, kind = %K::kind(&()), "a watch was interrupted and begins anew; if this repeats, run dkron-ha check");
            }
            Err(error) => {
                tracing::debug!(%error, kind = %K::kind(&()), "a watch was interrupted and begins anew; if this repeats, run dkron-ha check");
            }
        }
    }
}

/// Keeps these objects in memory, within a runtime and for as long as that lives. A list counts once it is complete, and goes on counting
/// until the next one is.
pub fn keep<K>(api: Api<K>, which: Config) -> Store<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    let (store, mut writer) = reflector::store();
    tokio::spawn(follow(api, which, move |event| writer.apply_watcher_event(event)));
    store
}

/// Whether a first complete list has come.
pub fn is_known<K: Resource<DynamicType = ()> + Clone + 'static>(store: &Store<K>) -> bool {
    store.wait_until_ready().now_or_never().is_some()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn pauses_grow_and_stay_below_three_seconds_and_differ() {
        let pauses: Vec<_> = pauses().take(100).collect();
        assert_eq!(pauses.len(), 100, "nobody gives up");
        assert!(pauses[0] <= Duration::from_secs(1) && pauses.iter().all(|pause| *pause <= Duration::from_secs(3)));
        assert!(pauses[10..].iter().all(|pause| *pause >= Duration::from_secs(1)));
        assert!(pauses.iter().collect::<BTreeSet<_>>().len() > 50);
    }
}
