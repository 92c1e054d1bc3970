//! The sidecar watches the StatefulSet and its pods. It writes their state to `desired.json` for the wrapper, and
//! corrects their labels.

use std::fs;
use std::time::Duration;

use dkron_ha::common::clock;
use dkron_ha::common::moment::Moment;
use dkron_ha::common::protocol::desired::DesiredState;
use dkron_ha::common::protocol::desired_file;
use dkron_ha::sidecar::Timing;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::mock_server::{Behaviour, respond};
use test_support::time_limits::assert_below;
use test_support::wait::asynchronous::wait_until;
use tokio::time::{Instant, sleep};

use crate::fake_kubernetes::{FakeKubernetes, server_pod};
use crate::neighbour::{Neighbour, follower, leader};
use crate::sidecar::{TestSidecar, fast_timing, impatient_timing, test_config, wait_for_more_polls};

/// The sidecar of `dkron-0`, with one mock server that acts as both dkron and the wrapper.
struct Fixture {
    kubernetes: FakeKubernetes,
    dkron: Neighbour,
    sidecar: TestSidecar,
    directory: TempDir,
}

impl Fixture {
    #[allow(clippy::large_types_passed_by_value, reason = "the value is stored")]
    async fn start(dkron_behaviour: Behaviour, pods: Vec<Value>, timing: Timing) -> Self {
        let kubernetes = FakeKubernetes::start(pods).await;
        let dkron = Neighbour::start(dkron_behaviour);
        let directory = tempfile::tempdir().expect("a temporary directory");
        let port = dkron.address.port();
        let mut config = test_config(port, port, kubernetes.address, directory.path()).await;
        config.timing = timing;
        let sidecar = TestSidecar::with_config(config);
        Self { kubernetes, dkron, sidecar, directory }
    }

    /// Reads `desired.json` as the wrapper would. Returns its state and its timestamp, or `None` if it does not exist.
    fn read_desired_file(&self) -> Option<(DesiredState, Moment)> {
        let text = fs::read_to_string(self.directory.path().join("desired.json")).ok()?;
        let boot_id = desired_file::boot_id().expect("the boot ID");
        Some(desired_file::from_json(&text, &boot_id, clock::now().at).expect("a valid desired.json"))
    }

    async fn wait_for_polls(&self, at_least: Duration) {
        wait_for_more_polls(at_least, || self.dkron.requests().len()).await;
    }

    fn desired_timestamp(&self) -> Moment {
        let (_, timestamp) = self.read_desired_file().expect("desired.json exists");
        timestamp
    }

    async fn wait_for_desired_state(&self, description: &str, condition: impl Fn(&DesiredState) -> bool) {
        let is_met = || self.read_desired_file().is_some_and(|(desired, _)| condition(&desired));
        wait_until(&format!("desired.json to show {description}"), is_met).await;
    }

    async fn wait_for_own_leader_label(&self) {
        wait_until("dkron-0 to be labelled as the leader", || self.kubernetes.is_labelled_leader("dkron-0")).await;
    }

    async fn wait_for_sole_leader_label(&self) {
        wait_until("only dkron-0 to be labelled as the leader", || {
            self.kubernetes.is_labelled_leader("dkron-0") && !self.kubernetes.is_labelled_leader("dkron-1")
        })
        .await;
    }

    /// Sets the leader label of `dkron-0` to `"false"`, as a user could with `kubectl label`.
    fn overwrite_own_leader_label(&self) {
        self.kubernetes.update(|state| state.pods[0]["metadata"]["labels"]["dkron-ha.io/leader"] = json!("false"));
    }

    fn has_formed_annotation(&self) -> bool {
        self.kubernetes.state().pods[0]["metadata"]["annotations"]["dkron-ha.io/formed"] == "true"
    }
}

fn three_servers() -> Vec<Value> {
    vec![
        server_pod("dkron-0", "10.0.0.1", false),
        server_pod("dkron-1", "10.0.0.2", false),
        server_pod("dkron-2", "10.0.0.3", false),
    ]
}

/// Returns sidecar timing settings under which the sidecar does not periodically reread the StatefulSet and its pods,
/// so that it can only learn of a change from a watch.
fn timing_without_resync() -> Timing {
    Timing { resync_interval: Duration::from_secs(3600), ..fast_timing() }
}

/// Backup tools restore pods without their owner references.
#[tokio::test]
async fn follows_the_stateful_set_that_adopts_its_pod() {
    let mut bare_pods = three_servers();
    for pod in &mut bare_pods {
        pod["metadata"]["ownerReferences"] = json!([]);
    }
    let fixture = Fixture::start(leader(), bare_pods, timing_without_resync()).await;
    fixture.wait_for_own_leader_label().await;
    fixture.kubernetes.wait_for_watches(1).await;
    fixture.wait_for_polls(Duration::from_millis(300)).await;
    assert!(fixture.read_desired_file().is_none());
    fixture.kubernetes.update(|state| state.pods = three_servers());
    fixture.wait_for_desired_state("all pods", |desired| desired.replicas == 3 && desired.pods.len() == 3).await;
    fixture.kubernetes.wait_for_watches(2).await;
    fixture.kubernetes.update(|state| state.stateful_set["spec"]["replicas"] = json!(2));
    fixture.wait_for_desired_state("two replicas", |desired| desired.replicas == 2).await;
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn writes_every_change_to_the_desired_file_promptly() {
    let fixture = Fixture::start(follower(), three_servers(), timing_without_resync()).await;
    fixture.wait_for_desired_state("all pods", |desired| desired.replicas == 3 && desired.pods.len() == 3).await;
    fixture.kubernetes.wait_for_watches(2).await;
    let started_at = Instant::now();
    fixture.kubernetes.update(|state| state.pods[2]["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    fixture.wait_for_desired_state("a terminating pod", |desired| desired.pods[2].deleting).await;
    fixture.kubernetes.update(|state| state.stateful_set["spec"]["replicas"] = json!(2));
    fixture.wait_for_desired_state("two replicas", |desired| desired.replicas == 2).await;
    fixture.kubernetes.update(|state| drop(state.pods.pop()));
    fixture.wait_for_desired_state("two pods", |desired| desired.pods.len() == 2).await;
    assert_below(started_at.elapsed(), Duration::from_secs(3), "writing the changes");
    fixture.sidecar.stop().await;
}

/// If a StatefulSet existed before dkron-ha was enabled for it, the servers that have not been restarted since have no
/// dkron-ha labels. The sidecar must still find them.
#[tokio::test]
async fn finds_uninjected_servers_among_many_unrelated_pods() {
    let mut pods = three_servers();
    for uninjected in &mut pods[1..] {
        uninjected["metadata"]["labels"] = json!({"app": "dkron"});
    }
    // These pods match the StatefulSet's selector, but belong to a Job.
    let job_pod = |number: usize| {
        let mut pod = server_pod(&format!("report-{number}"), "10.0.1.1", false);
        pod["metadata"]["labels"] = json!({"app": "dkron"});
        pod["metadata"]["ownerReferences"][0]["kind"] = json!("Job");
        pod
    };
    // Put more than one page of the Job's pods between the first server and the other two, so that the sidecar has to
    // read several pages of the pod list.
    pods.splice(1..1, (0..120).map(job_pod));
    let mut unselected_pod = server_pod("postgres-0", "10.0.2.1", false);
    unselected_pod["metadata"]["labels"] = json!({"app": "postgres"});
    pods.push(unselected_pod);

    let fixture = Fixture::start(follower(), pods, fast_timing()).await;
    let lists_only_servers =
        |desired: &DesiredState| desired.pods.iter().map(|pod| &*pod.name).eq(["dkron-0", "dkron-1", "dkron-2"]);
    fixture.wait_for_desired_state("exactly the three servers", lists_only_servers).await;
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn desired_file_has_the_timestamp_of_the_last_successful_read() {
    let timing = Timing { resync_interval: Duration::from_millis(200), ..impatient_timing() };
    let fixture = Fixture::start(follower(), three_servers(), timing).await;
    fixture.wait_for_desired_state("all pods", |desired| desired.pods.len() == 3).await;
    let first = fixture.desired_timestamp();
    wait_until("a newer timestamp", || fixture.desired_timestamp() > first).await;

    fixture.kubernetes.state().is_unresponsive = true;
    // The first request may belong to a read that began before the outage.
    fixture.kubernetes.wait_for_more_requests(2).await;
    let during_outage = fixture.desired_timestamp();
    fixture.kubernetes.wait_for_more_requests(2).await;
    assert_eq!(fixture.desired_timestamp(), during_outage, "the timestamp must not advance while reads fail");

    fixture.kubernetes.state().is_unresponsive = false;
    wait_until("a newer timestamp after the outage", || fixture.desired_timestamp() > during_outage).await;
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn corrects_a_leader_label_that_was_edited() {
    let fixture = Fixture::start(leader(), three_servers(), fast_timing()).await;
    fixture.wait_for_own_leader_label().await;
    fixture.kubernetes.wait_for_watches(1).await;
    fixture.overwrite_own_leader_label();
    fixture.wait_for_own_leader_label().await;
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn only_the_leader_resets_the_stale_label_of_another_pod() {
    let mut pods = three_servers();
    pods[1] = server_pod("dkron-1", "10.0.0.2", true);
    let fixture = Fixture::start(follower(), pods, fast_timing()).await;
    fixture.wait_for_desired_state("all pods", |desired| desired.pods.len() == 3).await;
    fixture.wait_for_polls(Duration::from_millis(600)).await;
    assert!(fixture.kubernetes.is_labelled_leader("dkron-1"), "a follower cannot know that the label is stale");
    fixture.dkron.set_behaviour(leader());
    fixture.wait_for_sole_leader_label().await;
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn corrects_the_labels_of_bare_pods_but_writes_no_desired_file() {
    let bare_pod = |name: &str, leader_label| {
        let mut pod = server_pod(name, "10.0.0.1", leader_label);
        pod["metadata"]["ownerReferences"] = json!(null);
        pod
    };
    let pods = vec![bare_pod("dkron-0", false), bare_pod("dkron-1", true)];
    let fixture = Fixture::start(leader(), pods, timing_without_resync()).await;
    fixture.wait_for_sole_leader_label().await;
    fixture.kubernetes.wait_for_watches(1).await;
    fixture.overwrite_own_leader_label();
    fixture.wait_for_own_leader_label().await;
    assert!(fixture.read_desired_file().is_none(), "bare pods have no desired number of replicas");
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn annotates_the_pod_once_its_own_wrapper_reports_a_formed_cluster() {
    let formed_state = r#"{"namespace": "jobs", "pod": "dkron-0", "formed": true}"#;
    let fixture = Fixture::start(respond(200, formed_state), three_servers(), fast_timing()).await;
    wait_until("the annotation", || fixture.has_formed_annotation()).await;
    fixture.sidecar.stop().await;

    for state in [
        r#"{"namespace": "jobs", "pod": "dkron-0", "formed": false}"#,
        r#"{"namespace": "jobs", "pod": "dkron-1", "formed": true}"#,
        r#"{"namespace": "other", "pod": "dkron-0", "formed": true}"#,
    ] {
        let fixture = Fixture::start(respond(200, state), three_servers(), fast_timing()).await;
        fixture.wait_for_desired_state("all pods", |desired| desired.pods.len() == 3).await;
        fixture.wait_for_polls(Duration::from_millis(300)).await;
        assert!(!fixture.has_formed_annotation(), "the pod was annotated for {state}");
        fixture.sidecar.stop().await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_idle_sidecar_makes_fewer_than_ten_api_requests_per_minute() {
    // Each time that the sidecar periodically rereads its Kubernetes objects (a resync), it may make two requests: one
    // to read the StatefulSet, and one to list its pods.
    const MAX_REQUESTS_PER_RESYNC: usize = 2;
    let resync_interval = Timing::default().resync_interval;
    let fixture = Fixture::start(follower(), three_servers(), Timing::default()).await;
    fixture.wait_for_desired_state("all pods", |desired| desired.pods.len() == 3).await;
    // Let the sidecar's startup requests finish, and then count the API requests of one resync interval.
    sleep(Duration::from_secs(2)).await;
    let requests_before = fixture.kubernetes.state().request_count;
    sleep(resync_interval).await;
    let requests = fixture.kubernetes.state().request_count - requests_before;
    println!("{requests} requests in {resync_interval:?}");
    assert!(requests <= MAX_REQUESTS_PER_RESYNC, "{requests} requests in one resync interval");
}
