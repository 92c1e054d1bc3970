//! The sidecar publishes the wrapper's notices as Events on its own pod. A notice is a message for operators that the
//! wrapper queues at `/v1/notices`, because it cannot talk to the API server itself.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use dkron_ha::common::clock;
use dkron_ha::common::protocol::notices::Notices;
use dkron_ha::sidecar::Timing;
use dkron_ha::wrapper::server::{Reason, RestartCause};
use serde_json::Value;
use tempfile::TempDir;
use test_support::wait::asynchronous::wait_until;
use tokio::time::sleep;

use crate::fake_kubernetes::{FakeKubernetes, server_pod};
use crate::net::listen_on_loopback;
use crate::sidecar::{TestSidecar, fast_timing, impatient_timing, test_config, wait_for_more_polls};

/// The sidecar of `dkron-0`, next to a fake wrapper that serves a real notice queue.
struct Fixture {
    kubernetes: FakeKubernetes,
    notices: Arc<Mutex<Notices>>,
    poll_count: Arc<AtomicUsize>,
    sidecar: TestSidecar,
    _directory: TempDir,
}

impl Fixture {
    async fn start() -> Self {
        Self::with_wrapper_of("dkron-0", &fast_timing()).await
    }

    /// Starts the fixture with a wrapper that belongs to the pod `wrapper_pod`.
    async fn with_wrapper_of(wrapper_pod: &str, timing: &Timing) -> Self {
        let kubernetes = FakeKubernetes::start(vec![server_pod("dkron-0", "10.0.0.1", false)]).await;
        let notices = Arc::new(Mutex::new(Notices::new("jobs".into(), wrapper_pod.into(), clock::now().at)));
        let poll_count = Arc::default();
        let port = serve_notices(Arc::clone(&notices), Arc::clone(&poll_count)).await.port();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut config = test_config(port, port, kubernetes.address, directory.path()).await;
        config.timing = *timing;
        let sidecar = TestSidecar::with_config(config);
        Self { kubernetes, notices, poll_count, sidecar, _directory: directory }
    }

    fn queue_notice(&self, reason: &Reason) {
        assert!(self.notices.lock().expect("an unpoisoned lock").record(reason, clock::now().at));
    }

    async fn wait_for_polls(&self, at_least: Duration) {
        wait_for_more_polls(at_least, || self.poll_count.load(Ordering::Relaxed)).await;
    }

    /// Waits until at least `count` Events exist, and returns all of them.
    async fn wait_for_events(&self, count: usize) -> Vec<Value> {
        wait_until(&format!("{count} Events"), || self.kubernetes.state().events.len() >= count).await;
        self.kubernetes.state().events.clone()
    }
}

/// Starts a fake wrapper whose only route is `/v1/notices`.
async fn serve_notices(notices: Arc<Mutex<Notices>>, poll_count: Arc<AtomicUsize>) -> SocketAddr {
    let handler = move || {
        poll_count.fetch_add(1, Ordering::Relaxed);
        let body = serde_json::to_string(&*notices.lock().expect("an unpoisoned lock")).expect("serializable notices");
        async move { body }
    };
    let router = Router::new().route("/v1/notices", get(handler)).fallback(|| async { StatusCode::NOT_FOUND });
    let (listener, address) = listen_on_loopback().await;
    tokio::spawn(async move { axum::serve(listener, router).await.expect("serve HTTP") });
    address
}

#[tokio::test]
async fn event_carries_the_notice_and_refers_to_the_pod_and_stateful_set() {
    let fixture = Fixture::start().await;
    let reason = Reason::WaitingForQuorum { remaining: 1, required: 2 };
    fixture.queue_notice(&reason);
    let event = fixture.wait_for_events(1).await.remove(0);
    assert_eq!(event["reason"], "StopHeld");
    assert_eq!(event["type"], "Warning");
    assert_eq!(event["note"], reason.to_string());
    assert_eq!(event["regarding"]["kind"], "Pod");
    assert_eq!(event["regarding"]["name"], "dkron-0");
    assert_eq!(event["regarding"]["uid"], "uid of dkron-0");
    assert_eq!(event["related"]["kind"], "StatefulSet");
    assert_eq!(event["related"]["uid"], "set-1");
    assert_eq!(event["reportingController"], "dkron-ha.io/dkron-ha-label-updater");
    assert_eq!(event["reportingInstance"], "dkron-0");
    assert!(event["action"].is_string() && event["eventTime"].is_string(), "{event}");
    assert!(event["series"].is_null(), "{event}");
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn publishes_a_repeated_notice_as_one_event() {
    let fixture = Fixture::start().await;
    let crash = Reason::Crashed { code: 1, backoff: Duration::ZERO };
    for _ in 0..5 {
        fixture.queue_notice(&crash);
    }
    let events = fixture.wait_for_events(1).await;
    fixture.wait_for_polls(Duration::from_millis(200)).await;
    for _ in 0..5 {
        fixture.queue_notice(&crash);
    }
    fixture.wait_for_polls(Duration::from_millis(500)).await;
    assert_eq!(fixture.kubernetes.state().events.len(), 1, "repetitions must not create more Events");
    assert!(events[0]["series"]["count"].as_u64().is_none_or(|count| count <= 5), "{}", events[0]);
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn publishes_a_notice_after_the_api_server_recovers() {
    let fixture = Fixture::with_wrapper_of("dkron-0", &impatient_timing()).await;
    fixture.queue_notice(&Reason::Restarting(RestartCause::EmptyRaft));
    fixture.wait_for_events(1).await;
    fixture.kubernetes.state().is_unresponsive = true;
    fixture.queue_notice(&Reason::Restarting(RestartCause::UnseenByPeers));
    sleep(impatient_timing().api_timeout * 3 / 2).await;
    fixture.kubernetes.state().is_unresponsive = false;
    let events = fixture.wait_for_events(2).await;
    assert!(events.iter().any(|event| event["reason"] == "ZombieRestarted"), "{events:?}");
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn retries_an_event_after_a_temporary_error() {
    for status in [StatusCode::INTERNAL_SERVER_ERROR, StatusCode::SERVICE_UNAVAILABLE, StatusCode::TOO_MANY_REQUESTS] {
        let fixture = Fixture::start().await;
        fixture.kubernetes.state().next_event_failure = Some(status);
        fixture.queue_notice(&Reason::Restarting(RestartCause::UnseenByPeers));
        assert_eq!(fixture.wait_for_events(1).await[0]["reason"], "ZombieRestarted", "{status}");
        assert_eq!(fixture.kubernetes.state().next_event_failure, None, "the first attempt must have failed");
        fixture.sidecar.stop().await;
    }
}

/// The sidecar must not publish Events for messages (notices) that the wrapper of another pod has queued. It can reach
/// such a wrapper on the loopback interface if the two pods share a network namespace.
#[tokio::test]
async fn ignores_notices_from_the_wrapper_of_another_pod() {
    let fixture = Fixture::with_wrapper_of("dkron-1", &fast_timing()).await;
    fixture.queue_notice(&Reason::Restarting(RestartCause::EmptyRaft));
    fixture.wait_for_polls(Duration::from_millis(500)).await;
    assert!(fixture.kubernetes.state().events.is_empty());
    fixture.sidecar.stop().await;
}
