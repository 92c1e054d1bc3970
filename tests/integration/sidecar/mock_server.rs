//! An HTTP server that records requests and gives them all the same response. It can stand in for dkron, for the
//! wrapper, or for an API server that only receives label patches.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::body::{Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use test_support::wait::asynchronous::{DEFAULT_POLL_INTERVAL, DEFAULT_TIMEOUT, poll_until};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::net::listen_on_loopback;

/// How a [`MockServer`] handles a request.
#[derive(Clone)]
pub enum Behaviour {
    /// Responds with this status and body. An empty body is replaced by the one that an API server would send.
    Respond(u16, &'static str),
    /// Waits this long, and only then records the request and responds with this status.
    RespondAfter(Duration, u16),
    /// Records the request and never responds.
    Hang,
}

/// The response of a dkron leader to `/v1/isleader`.
pub const LEADER: Behaviour = Behaviour::Respond(200, "\"I am a leader\"");

/// The response of a dkron follower to `/v1/isleader`.
pub const FOLLOWER: Behaviour = Behaviour::Respond(404, "\"I am a follower\"");

/// The response of an API server that accepts a patch.
pub const ACCEPT_PATCH: Behaviour = Behaviour::Respond(200, "");

#[derive(Clone, Debug)]
pub struct RecordedRequest {
    pub method: String,
    pub uri: String,
    pub content_type: String,
    pub body: Bytes,
    /// When the request was handled, after any delay.
    pub handled_at: Instant,
}

impl RecordedRequest {
    /// Returns the value to which this patch sets the leader label.
    fn leader_label(&self) -> String {
        let body: Value = serde_json::from_slice(&self.body).expect("a JSON patch body");
        body["metadata"]["labels"]["dkron-ha.io/leader"].as_str().expect("a leader label in the patch").to_owned()
    }
}

struct MockState {
    behaviour: Behaviour,
    requests: Vec<RecordedRequest>,
}

type SharedState = Arc<Mutex<MockState>>;

/// A running mock server. Dropping it closes its port.
pub struct MockServer {
    pub address: SocketAddr,
    state: SharedState,
    task: JoinHandle<()>,
}

impl Drop for MockServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl MockServer {
    pub async fn start(behaviour: Behaviour) -> Self {
        let (listener, address) = listen_on_loopback().await;
        let state = Arc::new(Mutex::new(MockState { behaviour, requests: Vec::new() }));
        let router = Router::new().fallback(handle_request).with_state(Arc::clone(&state));
        let task = tokio::spawn(async move { axum::serve(listener, router).await.expect("serve HTTP") });
        Self { address, state, task }
    }

    fn state(&self) -> MutexGuard<'_, MockState> {
        self.state.lock().expect("an unpoisoned lock")
    }

    pub fn set_behaviour(&self, behaviour: Behaviour) {
        self.state().behaviour = behaviour;
    }

    pub fn requests(&self) -> Vec<RecordedRequest> {
        self.state().requests.clone()
    }

    pub fn request_count(&self) -> usize {
        self.state().requests.len()
    }

    /// Returns the value of the leader label in each patch so far, including the patches that failed.
    pub fn patched_labels(&self) -> Vec<String> {
        self.requests().iter().map(RecordedRequest::leader_label).collect()
    }

    /// Waits until the server has recorded at least `count` requests in total.
    pub async fn wait_for_requests(&self, count: usize) {
        let has_enough = poll_until(DEFAULT_TIMEOUT, DEFAULT_POLL_INTERVAL, async || self.request_count() >= count);
        assert!(has_enough.await, "timed out after {} of {count} requests", self.request_count());
    }
}

async fn handle_request(State(state): State<SharedState>, request: Request) -> Response {
    let behaviour = state.lock().expect("an unpoisoned lock").behaviour.clone();
    let (head, body) = request.into_parts();
    if head.method == Method::GET && head.uri.path().starts_with("/api") {
        // Reads of Kubernetes objects are not recorded. Tests that need them use `FakeKubernetes`.
        return (StatusCode::NOT_FOUND, api_server_body(404)).into_response();
    }
    if head.uri.path() == "/v1/notices" {
        // The sidecar's polls of the wrapper's `/v1/notices` are not recorded. Tests of that endpoint are in the module
        // `events`, which has its own fake wrapper.
        return StatusCode::NOT_FOUND.into_response();
    }
    if head.uri.path() == "/debug/vars" {
        // The scheduler never starts, so the sidecar does not monitor jobs. The module `job_monitor` tests that.
        return "{\n\"scheduler_started\": 0\n}\n".into_response();
    }
    let body = to_bytes(body, 1 << 20).await.expect("read the request body");
    if let Behaviour::RespondAfter(delay, _) = behaviour {
        sleep(delay).await;
    }
    let content_type = head.headers.get("content-type").map(|value| value.to_str().expect("an ASCII header"));
    let recorded = RecordedRequest {
        method: head.method.to_string(),
        uri: head.uri.to_string(),
        content_type: content_type.unwrap_or_default().to_owned(),
        body,
        handled_at: Instant::now(),
    };
    state.lock().expect("an unpoisoned lock").requests.push(recorded);
    let status_code = |status| StatusCode::from_u16(status).expect("a valid status code");
    match behaviour {
        Behaviour::Respond(status, "") | Behaviour::RespondAfter(_, status) => {
            (status_code(status), api_server_body(status)).into_response()
        }
        Behaviour::Respond(status, body) => (status_code(status), body).into_response(),
        Behaviour::Hang => std::future::pending().await,
    }
}

/// Returns the body that an API server sends with this status. It also suits a mock dkron, because the sidecar ignores
/// the body of `/v1/isleader`.
fn api_server_body(status: u16) -> String {
    let body = if status < 300 {
        json!({ "kind": "Pod", "apiVersion": "v1", "metadata": { "name": "dkron-0" } })
    } else {
        json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": "refused", "reason": "Unknown", "code": status,
        })
    };
    body.to_string()
}
