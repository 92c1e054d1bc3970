//! Kubernetes watches that reconnect automatically, with a short backoff.
//!
//! kube's watcher holds a whole page of its initial list in memory, however large the objects are. This one delivers
//! the same events, but holds one object at a time.

use std::io;
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};
use futures_util::{AsyncBufReadExt as _, TryStreamExt as _};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::api::{ListParams, WatchParams};
use kube::core::{Request, Status};
use kube::runtime::watcher::Event;
use kube::{Api, Resource};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::error::describe;
use super::list::{self, Measured};

/// The API server ends each watch request after this many seconds, and the watch continues with a new one.
const REQUEST_SECONDS: u32 = 290;

/// A watch request that is still open after this time has lost its connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(REQUEST_SECONDS as u64 + 5);

/// A proxy, or an API server that is shutting down, can end every watch at once without an error.
const MIN_REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// The status of a watch whose `resourceVersion` is too old. The objects must then be listed again.
const GONE: u16 = 410;

const INTERRUPTED_MESSAGE: &str = "watch interrupted, reconnecting; if this keeps happening, run dkron-ha check";

/// The backoff for reconnecting an interrupted watch. It never gives up, and every delay is below 3 s.
///
/// The delays are short because Kubernetes clients' default of up to 30 s could leave the webhook's caches out of date,
/// and the webhook rejecting pods, for more than a minute after an API server outage has ended. A watch can wait twice:
/// the first successful reconnect is often followed by a "resource version too old" error and a second delay.
fn reconnect_backoff() -> impl Iterator<Item = Duration> {
    ExponentialBuilder::default()
        .with_min_delay(Duration::from_millis(500))
        .with_factor(2.0)
        .with_max_delay(Duration::from_millis(1_500))
        // Jitter spreads out the reconnects of many clients. It can double a delay.
        .with_jitter()
        .without_max_times()
        .build()
}

/// Watches the objects that `selection` selects, and calls `on_event` for every event. Never returns.
///
/// An interrupted watch reconnects, and then delivers the changes that it missed. Of several errors in a row, the first
/// is logged as a warning and the rest at debug level.
pub async fn watch_forever<K>(api: Api<K>, selection: ListParams, mut on_event: impl FnMut(&Event<K>))
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned,
{
    // The `resourceVersion` up to which events have been delivered. `None` means that the objects must be listed first.
    let mut version = None;
    let mut backoff = reconnect_backoff();
    let mut is_interrupted = false;
    loop {
        let version_before = version.clone();
        let result = match &mut version {
            None => match list_all(&api, &selection, &mut on_event).await {
                Ok(listed) => {
                    version = Some(listed);
                    Ok(())
                }
                Err(error) => Err(error),
            },
            Some(version) => {
                let earliest_reconnect = Instant::now() + MIN_REQUEST_INTERVAL;
                let result = timeout(REQUEST_TIMEOUT, follow(&api, &selection, version, &mut on_event)).await;
                if matches!(result, Ok(Ok(()))) {
                    sleep_until(earliest_reconnect).await;
                }
                // A request that has timed out is not reported, and the next one is sent at once.
                result.unwrap_or(Ok(()))
            }
        };
        // Any progress ends an interruption, even if the same request has failed afterwards.
        if version != version_before {
            is_interrupted = false;
            backoff = reconnect_backoff();
        }
        let Err(error) = result else { continue };
        if matches!(&error, kube::Error::Api(status) if status.code == GONE) {
            version = None;
        }
        if is_interrupted {
            tracing::debug!(error = %describe(&error), kind = %K::kind(&()), "{INTERRUPTED_MESSAGE}");
        } else {
            tracing::warn!(error = %describe(&error), kind = %K::kind(&()), "{INTERRUPTED_MESSAGE}");
        }
        is_interrupted = true;
        sleep(backoff.next().unwrap_or_default()).await;
    }
}

/// Delivers the objects that exist, and returns the `resourceVersion` from which to follow their changes.
async fn list_all<K: Resource + Clone + DeserializeOwned>(
    api: &Api<K>,
    selection: &ListParams,
    on_event: &mut impl FnMut(&Event<K>),
) -> kube::Result<String> {
    on_event(&Event::Init);
    let deliver = |Measured { object, .. }| {
        on_event(&Event::InitApply(object));
        kube::Result::<()>::Ok(())
    };
    let version = list::for_each(api, selection, deliver).await?;
    on_event(&Event::InitDone);
    Ok(version)
}

/// Delivers the changes after `version`, and advances it with each, until the API server ends the request.
async fn follow<K: Resource + Clone + DeserializeOwned>(
    api: &Api<K>,
    selection: &ListParams,
    version: &mut String,
    on_event: &mut impl FnMut(&Event<K>),
) -> kube::Result<()> {
    let params = WatchParams {
        label_selector: selection.label_selector.clone(),
        field_selector: selection.field_selector.clone(),
        ..WatchParams::default().timeout(REQUEST_SECONDS)
    };
    let collection = Request::new(api.resource_url());
    let request = if K::metadata_api() {
        collection.watch_metadata(&params, version)
    } else {
        collection.watch(&params, version)
    };
    let response = api.clone().into_client().request_stream(request.map_err(kube::Error::BuildRequest)?).await?;
    let mut lines = response.lines().map_err(|error: io::Error| kube::Error::Service(error.into()));
    while let Some(line) = lines.try_next().await? {
        let Change { kind, object } = from_json(&line)?;
        match kind {
            ChangeKind::Added | ChangeKind::Modified => on_event(&Event::Apply(list::parse(object)?.object)),
            ChangeKind::Deleted => on_event(&Event::Delete(list::parse(object)?.object)),
            ChangeKind::Bookmark => {}
            ChangeKind::Error => return Err(kube::Error::Api(from_json::<Status>(object.get())?.boxed())),
        }
        if let Some(reached) = from_json::<Versioned>(object.get())?.metadata.resource_version {
            *version = reached;
        }
    }
    Ok(())
}

/// One line of the response to a watch request.
#[derive(Deserialize)]
struct Change<'a> {
    #[serde(rename = "type")]
    kind: ChangeKind,
    #[serde(borrow)]
    object: &'a RawValue,
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum ChangeKind {
    Added,
    Modified,
    Deleted,
    Bookmark,
    Error,
}

/// Reads only the `resourceVersion` of an object.
#[derive(Deserialize)]
struct Versioned {
    metadata: ListMeta,
}

fn from_json<'a, T: Deserialize<'a>>(text: &'a str) -> kube::Result<T> {
    serde_json::from_str(text).map_err(kube::Error::SerdeError)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::future::ready;

    use axum::body::Body;
    use hyper::Response;
    use k8s_openapi::api::core::v1::Pod;
    use kube::Client;
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn pauses_after_a_watch_that_ends_at_once() {
        const LIST: &str = r#"{"metadata":{"resourceVersion":"7"},"items":[]}"#;
        let (watches, mut received) = mpsc::unbounded_channel();
        let api_server = tower::service_fn(move |request: hyper::Request<_>| {
            let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
            let _ = is_watch.then(|| watches.send(()));
            ready(io::Result::Ok(Response::new(if is_watch { Body::empty() } else { LIST.into() })))
        });
        let started = Instant::now();
        tokio::spawn(watch_forever(Api::<Pod>::all(Client::new(api_server, "default")), ListParams::default(), |_| {}));
        for _ in 0..3 {
            received.recv().await.expect("a request");
        }
        assert!(started.elapsed() >= 2 * MIN_REQUEST_INTERVAL);
    }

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
