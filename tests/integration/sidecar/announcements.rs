//! The leader's sidecar tells the agents in its namespace where the leader is.

use dkron_ha::common::names::env;
use dkron_ha::common::protocol::announcement::Announcement;
use serde_json::json;
use test_support::wait::asynchronous::wait_until;

use crate::fake_kubernetes::{FakeKubernetes, server_pod};
use crate::neighbour::{Neighbour, follower, leader, refuse};
use crate::sidecar::{TestSidecar, fast_timing};

#[tokio::test]
async fn only_the_leader_announces_itself() {
    let agent = json!({
        "metadata": {"name": "worker", "namespace": "jobs", "labels": {"dkron-ha.io/injected": "true"}},
        "spec": {"containers": [{"name": "dkron", "env": [{"name": env::ROLE, "value": "agent"}]}]},
        "status": {
            "phase": "Running", "podIP": "127.0.0.1",
            "containerStatuses": [{"name": "dkron", "state": {"running": {"startedAt": "2026-06-01T09:00:00Z"}}}]
        }
    });
    let kubernetes = FakeKubernetes::start(vec![server_pod("dkron-0", "127.0.0.9", false), agent]).await;
    let dkron = Neighbour::start(follower());
    // All wrappers use the same port, so this mock is both the sidecar's own wrapper and the agent's.
    let wrapper = Neighbour::start(refuse(404));
    let sidecar = TestSidecar::start(dkron.address, wrapper.address, kubernetes.address, fast_timing()).await;
    let find_announcement = || wrapper.requests().into_iter().find(|request| request.line().starts_with("POST "));

    dkron.wait_for_requests(10).await;
    assert!(find_announcement().is_none());
    dkron.set_behaviour(leader());
    wait_until("an announcement", || find_announcement().is_some()).await;

    let uri = find_announcement().expect("an announcement").path().to_owned();
    let announcement = Announcement::from_query(uri.strip_prefix("/v1/announce?").expect(&uri)).expect(&uri);
    assert_eq!((&*announcement.cluster.namespace, &*announcement.cluster.cluster), ("jobs", "dkron"));
    assert_eq!(announcement.ip.to_string(), "127.0.0.9");
    assert_eq!(announcement.labels["app"], "dkron");
    sidecar.stop().await;
}
