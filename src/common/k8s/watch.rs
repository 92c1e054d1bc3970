//! Kubernetes watches that reconnect automatically, with a short backoff.

use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;

use backon::ExponentialBuilder;
use futures_util::StreamExt as _;
use kube::runtime::watcher::{Config, Event, ExponentialBackoff};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;

use super::error::describe_watch;

/// The most objects per page of a watch's initial list. A page is held in memory both as text and parsed.
const PAGE_SIZE: u32 = 200;

const INTERRUPTED_MESSAGE: &str = "watch interrupted, reconnecting; if this keeps happening, run dkron-ha check";

/// The backoff for reconnecting an interrupted watch. It never gives up, and every delay is below 3 s.
///
/// The delays are short because Kubernetes clients' default of up to 30 s could leave the webhook's caches out of date,
/// and the webhook rejecting pods, for more than a minute after an API server outage has ended. A watch can wait twice:
/// the first successful reconnect is often followed by a "resource version too old" error and a second delay.
pub fn reconnect_backoff() -> ExponentialBackoff {
    ExponentialBuilder::default()
        .with_min_delay(Duration::from_millis(500))
        .with_factor(2.0)
        .with_max_delay(Duration::from_millis(1_500))
        // Jitter spreads out the reconnects of many clients. It can double a delay.
        .with_jitter()
        .without_max_times()
        .into()
}

/// Watches the objects that `config` selects, and calls `on_event` for every event. Never returns.
///
/// An interrupted watch reconnects, and then delivers the changes that it missed. Of several errors in a row, the first
/// is logged as a warning and the rest at debug level.
pub async fn watch_forever<K>(api: Api<K>, config: Config, mut on_event: impl FnMut(&Event<K>))
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let page_size = config.page_size.map_or(PAGE_SIZE, |size| size.min(PAGE_SIZE));
    let mut events = pin!(watcher(api, config.page_size(page_size)).backoff(reconnect_backoff()));
    let mut is_interrupted = false;
    while let Some(event) = events.next().await {
        match event {
            Ok(event) => {
                // `Init` only announces that a list is about to be requested.
                is_interrupted &= matches!(event, Event::Init);
                on_event(&event);
            }
            Err(error) if is_interrupted => {
                tracing::debug!(error = %describe_watch(&error), kind = %K::kind(&()), "{INTERRUPTED_MESSAGE}");
            }
            Err(error) => {
                is_interrupted = true;
                tracing::warn!(error = %describe_watch(&error), kind = %K::kind(&()), "{INTERRUPTED_MESSAGE}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn backoff_grows_with_jitter_up_to_three_seconds() {
        let delays: Vec<_> = reconnect_backoff().take(100).collect();
        assert_eq!(delays.len(), 100, "the backoff should never give up");
        assert!(delays[0] <= Duration::from_secs(1));
        assert!(delays.iter().all(|delay| *delay <= Duration::from_secs(3)));
        assert!(delays[10..].iter().all(|delay| *delay >= Duration::from_secs(1)));
        assert!(delays.iter().collect::<BTreeSet<_>>().len() > 50, "jitter should make most delays distinct");
    }
}
