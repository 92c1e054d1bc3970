//! A mock that gives every request the same response. It stands in for dkron, for the wrapper, or for an API server that
//! only receives label patches.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use serde_json::Value;
use test_support::mock_server::{Behaviour, Handler, MockServer, Request, respond};
use test_support::wait::asynchronous::{DEFAULT_POLL_INTERVAL, DEFAULT_TIMEOUT, poll_until};
use tokio::sync::Notify;

use crate::net::free_port;

/// The body of an API server that accepts a patch.
pub const POD: &str = r#"{"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "dkron-0"}}"#;

pub fn leader() -> Behaviour {
    respond(200, r#""I am a leader""#)
}

pub fn follower() -> Behaviour {
    respond(404, r#""I am a follower""#)
}

pub fn refuse(status: u16) -> Behaviour {
    respond(status, format!(r#"{{"kind": "Status", "status": "Failure", "message": "refused", "code": {status}}}"#))
}

/// Answers the sidecar's requests for Kubernetes objects, notices and the scheduler's state, which other modules test.
fn answer_unrelated(request: &Request) -> Option<Behaviour> {
    if request.line().starts_with("GET /api") || request.path().starts_with("/v1/notices") {
        return Some(refuse(404));
    }
    (request.path() == "/debug/vars").then(|| respond(200, "{\n\"scheduler_started\": 0\n}\n"))
}

fn handler(behaviour: Behaviour) -> impl Handler {
    move |request: &Request| answer_unrelated(request).unwrap_or_else(|| behaviour.clone())
}

pub struct Neighbour {
    pub address: SocketAddr,
    server: MockServer,
}

impl Neighbour {
    pub fn start(behaviour: Behaviour) -> Self {
        // Once this mock is dropped, its port must stay closed. Another test could be given an ephemeral one again.
        let server = MockServer::start((Ipv4Addr::LOCALHOST, free_port()), handler(behaviour)).expect("a free port");
        Self { address: server.address, server }
    }

    pub fn set_behaviour(&self, behaviour: Behaviour) {
        self.server.set_handler(handler(behaviour));
    }

    /// Like [`Self::set_behaviour`]. The result is notified when a request arrives, even if its response is delayed.
    pub fn set_observed_behaviour(&self, behaviour: Behaviour) -> Arc<Notify> {
        let arrival = Arc::new(Notify::new());
        let notifier = Arc::clone(&arrival);
        self.server.set_handler(move |request: &Request| {
            answer_unrelated(request).unwrap_or_else(|| {
                notifier.notify_one();
                behaviour.clone()
            })
        });
        arrival
    }

    pub fn requests(&self) -> Vec<Request> {
        self.server.requests().into_iter().filter(|request| answer_unrelated(request).is_none()).collect()
    }

    /// Returns the value of the leader label in each patch so far, including the patches that failed.
    pub fn patched_labels(&self) -> Vec<Value> {
        let patches = self.requests().into_iter().map(|it| serde_json::from_slice::<Value>(&it.body).expect("a patch"));
        patches.map(|patch| patch["metadata"]["labels"]["dkron-ha.io/leader"].clone()).collect()
    }

    pub async fn wait_for_requests(&self, count: usize) {
        let has_enough = poll_until(DEFAULT_TIMEOUT, DEFAULT_POLL_INTERVAL, async || self.requests().len() >= count);
        assert!(has_enough.await, "timed out after {} of {count} requests", self.requests().len());
    }
}
