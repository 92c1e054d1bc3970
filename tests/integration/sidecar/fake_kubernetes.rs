//! A fake API server for namespace `jobs`. It holds the StatefulSet `dkron`, pods, Events and the objects that the sidecar
//! writes, and supports the reads, watches and writes that the sidecar uses.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use test_support::wait::asynchronous::wait_until;
use tokio::sync::broadcast;
use tokio::task::JoinHandle;

use crate::net::listen_on_loopback;

const SECRET_PATH: &str = "/secrets/dkron-ha-jobs";

pub struct ClusterState {
    pub stateful_set: Value,
    pub pods: Vec<Value>,
    pub events: Vec<Value>,
    pub backup_secret: Option<Value>,
    /// While this is set, RBAC refuses every request for the backup Secret.
    pub is_secret_forbidden: bool,
    /// If this is set, only that many more writes to the backup Secret succeed. Later ones fail with a conflict.
    pub secret_writes_left: Option<usize>,
    /// The Leases and ConfigMaps, by their path.
    pub applied: BTreeMap<String, Value>,
    /// A write to this path fails with HTTP 403.
    pub forbidden_write: Option<&'static str>,
    /// Every request fails with HTTP 403 if its path contains this text.
    pub forbidden_resource: Option<&'static str>,
    /// The next write to this path fails with a conflict.
    pub conflicting_write: Option<&'static str>,
    /// While this is set, every request except a watch hangs.
    pub is_unresponsive: bool,
    /// The next request for an Event fails with this status.
    pub next_event_failure: Option<StatusCode>,
    /// The number of requests so far, not counting watches.
    pub request_count: usize,
}

#[derive(Clone)]
struct Shared {
    state: Arc<Mutex<ClusterState>>,
    /// Carries lines of JSON to all open watches.
    watch_events: broadcast::Sender<String>,
}

/// A running fake API server. Dropping it closes its port.
pub struct FakeKubernetes {
    pub address: SocketAddr,
    shared: Shared,
    task: JoinHandle<()>,
}

impl Drop for FakeKubernetes {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns a running pod of the StatefulSet `dkron`.
pub fn server_pod(name: &str, ip: &str, leader_label: bool) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": name, "namespace": "jobs", "uid": format!("uid of {name}"), "resourceVersion": "1",
            "labels": {
                "app": "dkron", "dkron-ha.io/server-of": "dkron", "dkron-ha.io/leader": leader_label.to_string(),
                "dkron-ha.io/injected": "true"
            },
            "ownerReferences": [{
                "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "dkron", "uid": "set-1", "controller": true
            }]
        },
        "status": {"phase": "Running", "podIP": ip}
    })
}

impl FakeKubernetes {
    pub async fn start(pods: Vec<Value>) -> Self {
        let stateful_set = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet",
            "metadata": {"name": "dkron", "namespace": "jobs", "uid": "set-1", "resourceVersion": "1"},
            "spec": {
                "replicas": 3, "podManagementPolicy": "Parallel", "serviceName": "dkron", "template": {},
                "selector": {"matchLabels": {"app": "dkron"}}
            }
        });
        let state = ClusterState {
            stateful_set,
            pods,
            events: Vec::new(),
            backup_secret: None,
            is_secret_forbidden: false,
            secret_writes_left: None,
            applied: BTreeMap::new(),
            forbidden_write: None,
            forbidden_resource: None,
            conflicting_write: None,
            is_unresponsive: false,
            next_event_failure: None,
            request_count: 0,
        };
        let shared = Shared { state: Arc::new(Mutex::new(state)), watch_events: broadcast::channel(64).0 };
        let (listener, address) = listen_on_loopback().await;
        let router = Router::new().fallback(handle_request).with_state(shared.clone());
        let task = tokio::spawn(async move { axum::serve(listener, router).await.expect("serve HTTP") });
        Self { address, shared, task }
    }

    /// Locks the state. A change made through the guard triggers no watch event, unlike [`Self::update`].
    pub fn state(&self) -> MutexGuard<'_, ClusterState> {
        self.shared.state.lock().expect("an unpoisoned lock")
    }

    /// Changes the state and sends an event to every watch. The event always carries the first pod, whatever changed.
    pub fn update(&self, change: impl FnOnce(&mut ClusterState)) {
        change(&mut self.state());
        let object = self.state().pods.first().cloned().unwrap_or_default();
        // Ignore a failure to send the watch event, which only means that no watch is open yet.
        let _ = self.shared.watch_events.send(format!("{}\n", json!({"type": "MODIFIED", "object": object})));
    }

    /// Waits until this many watches are open. Unlike a real API server, this one does not send a watch earlier changes.
    pub async fn wait_for_watches(&self, count: usize) {
        wait_until("the watches to open", || self.shared.watch_events.receiver_count() >= count).await;
    }

    /// Waits for this many further requests, not counting watches.
    pub async fn wait_for_more_requests(&self, count: usize) {
        let total = self.state().request_count + count;
        wait_until("more requests", || self.state().request_count >= total).await;
    }

    pub fn events_with_reason(&self, reason: &str) -> Vec<Value> {
        self.state().events.iter().filter(|event| event["reason"] == reason).cloned().collect()
    }

    pub fn is_labelled_leader(&self, pod_name: &str) -> bool {
        let state = self.state();
        let pod = state.pods.iter().find(|pod| pod["metadata"]["name"] == pod_name).expect("a pod with that name");
        pod["metadata"]["labels"]["dkron-ha.io/leader"] == "true"
    }
}

async fn handle_request(State(shared): State<Shared>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let body = to_bytes(body, 2 << 20).await.expect("read the request body");
    let query = head.uri.query().unwrap_or_default();
    if query.contains("watch=true") {
        return stream_watch_events(&shared);
    }
    {
        let mut state = shared.state.lock().expect("an unpoisoned lock");
        state.request_count += 1;
        if head.uri.path().contains("/events")
            && let Some(status) = state.next_event_failure.take()
        {
            return failure(status);
        }
        if let Some(resource) = state.forbidden_resource.filter(|resource| head.uri.path().contains(resource)) {
            return failure_with_message(StatusCode::FORBIDDEN, &format!("{resource} is forbidden"));
        }
        if head.method != Method::GET && state.forbidden_write == Some(head.uri.path()) {
            return failure(StatusCode::FORBIDDEN);
        }
        if head.method != Method::GET && state.conflicting_write.take_if(|path| *path == head.uri.path()).is_some() {
            return failure(StatusCode::CONFLICT);
        }
        if head.uri.path().ends_with(SECRET_PATH)
            && let Some(refusal) = refuse_secret_request(&mut state, &head.method)
        {
            return refusal;
        }
        if !state.is_unresponsive {
            let object = route(&mut state, &head.method, head.uri.path(), query, &body);
            return object.map_or_else(not_found, |object| object.to_string().into_response());
        }
    }
    std::future::pending().await
}

fn refuse_secret_request(state: &mut ClusterState, method: &Method) -> Option<Response> {
    if state.is_secret_forbidden {
        let message = "secrets \"dkron-ha-jobs\" is forbidden: User \"system:serviceaccount:jobs:dkron\" cannot get \
                       resource \"secrets\" in API group \"\" in the namespace \"jobs\"";
        return Some(failure_with_message(StatusCode::FORBIDDEN, message));
    }
    let writes_left = state.secret_writes_left.as_mut().filter(|_| method == Method::PUT)?;
    if *writes_left == 0 {
        return Some(failure_with_message(StatusCode::CONFLICT, "the object has been modified"));
    }
    *writes_left -= 1;
    None
}

fn failure(status: StatusCode) -> Response {
    failure_with_message(status, "")
}

fn failure_with_message(status: StatusCode, message: &str) -> Response {
    let body =
        json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": status.as_u16(), "message": message});
    (status, body.to_string()).into_response()
}

fn not_found() -> Response {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": "not found", "reason": "NotFound", "code": 404,
    });
    (StatusCode::NOT_FOUND, status.to_string()).into_response()
}

fn stream_watch_events(shared: &Shared) -> Response {
    let receiver = shared.watch_events.subscribe();
    let stream = futures_util::stream::unfold(receiver, |mut receiver| async move {
        let line = receiver.recv().await.ok()?;
        Some((Ok::<_, std::io::Error>(line), receiver))
    });
    Body::from_stream(stream).into_response()
}

/// Carries out a request. Returns the object to respond with, or `None` if the object does not exist.
fn route(state: &mut ClusterState, method: &Method, path: &str, query: &str, body: &[u8]) -> Option<Value> {
    let parse_body = || serde_json::from_slice::<Value>(body).expect("a JSON request body");
    if path.starts_with("/apis/events.k8s.io/v1/namespaces/jobs/events") {
        return create_or_patch_event(state, method, path, parse_body());
    }
    if path.ends_with(SECRET_PATH) {
        let secret = state.backup_secret.as_mut()?;
        if method == Method::PUT {
            *secret = parse_body();
        }
        return Some(secret.clone());
    }
    if path.contains("/leases/") || path.contains("/configmaps/") {
        if method == Method::PATCH {
            let mut object: Value = parse_body();
            // The sidecar takes an object without a version for a missing one, and creates it again, empty.
            object["metadata"]["resourceVersion"] = "1".into();
            // Each annotation of the Lease has a field manager of its own.
            if let Some(lease) = state.applied.get_mut(path).filter(|_| path.contains("/leases/")) {
                json_patch::merge(lease, &object);
            } else {
                state.applied.insert(path.into(), object);
            }
        }
        return state.applied.get(path).cloned();
    }
    if path.ends_with("/statefulsets/dkron") {
        return Some(state.stateful_set.clone());
    }
    if path.contains("/statefulsets/") || path.ends_with("/endpointslices") {
        return None;
    }
    if path.ends_with("/statefulsets") {
        return Some(list_object("StatefulSetList", std::slice::from_ref(&state.stateful_set)));
    }
    let Some((_, pod_name)) = path.split_once("/pods/") else { return Some(list_pods(state, query)) };
    let pod_name = pod_name.trim_end_matches("/status");
    let pod = state.pods.iter_mut().find(|pod| pod["metadata"]["name"] == pod_name)?;
    if method == Method::PATCH {
        json_patch::merge(pod, &parse_body());
    }
    Some(pod.clone())
}

fn list_object(kind: &str, items: &[Value]) -> Value {
    json!({"kind": kind, "apiVersion": "v1", "metadata": {"resourceVersion": "1"}, "items": items})
}

/// Returns one page of the selected pods. The `continue` token is the index of the first pod on the next page.
fn list_pods(state: &ClusterState, query: &str) -> Value {
    let selected: Vec<Value> = state.pods.iter().filter(|pod| matches_selector(pod, query)).cloned().collect();
    let number = |name| query_parameter(query, name).and_then(|value| value.parse().ok());
    let start = number("continue").unwrap_or(0);
    let end = selected.len().min(start + number("limit").unwrap_or(usize::MAX - start));
    let mut page = list_object("PodList", &selected[start..end]);
    if end < selected.len() {
        page["metadata"]["continue"] = json!(end.to_string());
    }
    page
}

fn query_parameter(query: &str, name: &str) -> Option<String> {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(key, _)| *key == name)?;
    Some(value.replace("%3D", "=").replace("%2C", ",").replace("%2F", "/"))
}

/// Checks a pod against the query's `labelSelector`. Only `key=value` requirements are supported.
fn matches_selector(pod: &Value, query: &str) -> bool {
    let selector = query_parameter(query, "labelSelector").unwrap_or_default();
    let mut requirements = selector.split(',').filter_map(|requirement| requirement.split_once('='));
    requirements.all(|(key, value)| pod["metadata"]["labels"][key] == value)
}

fn create_or_patch_event(state: &mut ClusterState, method: &Method, path: &str, body: Value) -> Option<Value> {
    if method == Method::POST {
        state.events.push(body.clone());
        return Some(body);
    }
    let name = path.rsplit('/').next().expect("an Event name in the path");
    let event = state.events.iter_mut().find(|event| event["metadata"]["name"] == name)?;
    json_patch::merge(event, &body);
    Some(event.clone())
}
