//! The sidecar's graceful shutdown. Its last patch must set the pod's leader label to `"false"`.

use std::time::Duration;

use test_support::mock_server::{Behaviour, respond};
use test_support::time_limits::assert_below;
use test_support::wait::DEFAULT_TIMEOUT;
use tokio::time::{sleep, timeout};

use crate::neighbour::{Neighbour, POD, follower, leader, refuse};
use crate::sidecar::{TestSidecar, fast_timing, impatient_timing};

#[tokio::test]
async fn resets_the_leader_label_immediately() {
    let dkron = Neighbour::start(leader());
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, fast_timing()).await;
    api_server.wait_for_requests(1).await;
    let elapsed = sidecar.stop().await;
    assert_eq!(api_server.patched_labels(), ["true", "false"]);
    assert_below(elapsed, Duration::from_secs(1), "the shutdown");
}

#[tokio::test]
async fn retries_the_final_patch() {
    let dkron = Neighbour::start(leader());
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, fast_timing()).await;
    api_server.wait_for_requests(1).await;
    api_server.set_behaviour(refuse(500));
    let (elapsed, ()) = tokio::join!(sidecar.stop(), async {
        api_server.wait_for_requests(2).await;
        api_server.set_behaviour(respond(200, POD));
    });
    let labels = api_server.patched_labels();
    assert_eq!(labels[0], "true");
    assert!(labels.len() >= 3 && labels[1..].iter().all(|label| label == "false"), "{labels:?}");
    assert_below(elapsed, Duration::from_secs(3), "the shutdown");
}

#[tokio::test]
async fn gives_up_on_an_unresponsive_api_server() {
    let reset_timeout = Duration::from_millis(700);
    let mut timing = impatient_timing();
    timing.label_reset_timeout = reset_timeout;
    let dkron = Neighbour::start(leader());
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, timing).await;
    api_server.wait_for_requests(1).await;
    api_server.set_behaviour(Behaviour::Hang);
    let elapsed = sidecar.stop().await;
    assert!(elapsed >= reset_timeout, "the shutdown took only {elapsed:?}");
    assert_below(elapsed, reset_timeout + Duration::from_secs(1), "the shutdown");
}

#[tokio::test]
async fn final_patch_does_not_overtake_a_patch_in_flight() {
    let mut timing = fast_timing();
    timing.label_reset_timeout = DEFAULT_TIMEOUT;
    let dkron = Neighbour::start(leader());
    let api_server = Neighbour::start(Behaviour::Hang);
    let slow_response = Behaviour::RespondAfter { delay: Duration::from_secs(1), body: POD.into() };
    let arrival = api_server.set_observed_behaviour(slow_response);
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, timing).await;
    timeout(DEFAULT_TIMEOUT, arrival.notified()).await.expect("the first patch arrives");
    // If the sidecar did not wait for the first patch, the final one would now be recorded before it.
    api_server.set_behaviour(respond(200, POD));
    sidecar.stop().await;
    assert_eq!(api_server.patched_labels(), ["true", "false"]);
}

#[tokio::test]
async fn does_not_wait_for_a_dkron_that_hangs() {
    let mut timing = fast_timing();
    // A sidecar that waited for dkron would not stop before the test gives up.
    timing.local_request_timeout = Duration::from_secs(3600);
    let dkron = Neighbour::start(Behaviour::Hang);
    let api_server = Neighbour::start(respond(200, POD));
    let sidecar = TestSidecar::start(dkron.address, dkron.address, api_server.address, timing).await;
    dkron.wait_for_requests(1).await;
    let elapsed = sidecar.stop().await;
    assert_eq!(api_server.patched_labels(), ["false"]);
    assert_below(elapsed, Duration::from_secs(1), "the shutdown");
}

/// If the sidecar is a regular container, it gets SIGTERM together with the wrapper. The wrapper's shutdown can take a
/// while, and the leader label must stay correct during that time.
#[tokio::test]
async fn keeps_updating_the_label_until_the_wrapper_exits() {
    let mut timing = fast_timing();
    timing.wrapper_exit_timeout = Duration::from_secs(60);
    let dkron = Neighbour::start(leader());
    let api_server = Neighbour::start(respond(200, POD));
    let wrapper = Neighbour::start(respond(200, "alive"));
    let sidecar = TestSidecar::start(dkron.address, wrapper.address, api_server.address, timing).await;
    api_server.wait_for_requests(1).await;
    let (elapsed, ()) = tokio::join!(sidecar.stop(), async {
        sleep(Duration::from_millis(1500)).await;
        assert_eq!(api_server.patched_labels(), ["true"], "dkron is still the leader");
        dkron.set_behaviour(follower());
        api_server.wait_for_requests(2).await;
        drop(wrapper);
    });
    assert_eq!(api_server.patched_labels(), ["true", "false", "false"]);
    assert!(elapsed >= Duration::from_millis(1500), "the shutdown took only {elapsed:?}");
}
