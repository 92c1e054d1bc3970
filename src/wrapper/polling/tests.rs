//! Tests of peer polling against mock servers.

use std::net::TcpListener;
use std::sync::mpsc::{self, Receiver};

use test_support::mock_server::{Behaviour, respond};

use super::*;
use crate::common::protocol::state::PROTOCOL_VERSION;
use crate::wrapper::dkron::mocks::{Handler, follower, free_port, ip, start_mock};
use crate::wrapper::model::RequestResult;
use crate::wrapper::server::AddressPoll;

const TIMEOUT: Duration = Duration::from_secs(20);

/// The state of a future wrapper, with another protocol version, an unknown phase and an unknown field.
const FUTURE_STATE: &str = r#"{"protocol":7,"version":"9","namespace":"n","cluster":"a","pod":"a-0","node":"a-0",
    "phase":"dreaming","disk":"state","formed":true,"up":true,"more":[1]}"#;

pub(super) fn ports() -> Ports {
    Ports { wrapper: free_port(), dkron: free_port() }
}

fn peer(pod: &str, host: &str) -> PeerName {
    PeerName { pod: pod.into(), host: host.into() }
}

fn wrapper_with_state(line: &str, state: &str) -> Behaviour {
    if line == "GET /v1/state?by=n/a-0" { respond(200, state) } else { Behaviour::Close }
}

fn wrapper(line: &str) -> Behaviour {
    wrapper_with_state(line, FUTURE_STATE)
}

/// Polls `a-0`, whose name resolves to 127.0.0.`dns_host`, and whose pod IP is 127.0.0.`pod_host`.
fn poll_peer(dns_host: u8, pod_host: Option<u8>, ports: Ports) -> RequestResult<Vec<AddressPoll>> {
    match peer::poll(&peer("a-0", &ip(dns_host).to_string()), pod_host.map(ip), ports, "/v1/state?by=n/a-0", None) {
        Input::PeerPolled { results: observations, .. } => observations,
        other => panic!("{other:?}"),
    }
}

/// Returns each polled address, and whether a wrapper responded there.
fn summarize(result: &RequestResult<Vec<AddressPoll>>) -> Vec<(IpAddr, bool)> {
    let observations = result.as_deref().expect("an address");
    observations.iter().map(|observation| (observation.ip, observation.wrapper.is_some())).collect()
}

#[test]
fn skips_dkron_if_the_wrapper_has_the_same_protocol() {
    let poll_with = |handler: Handler| {
        let ports = ports();
        let _wrapper = start_mock(1, ports.wrapper, handler);
        let dkron = start_mock(1, ports.dkron, follower);
        let observation = poll_peer(1, None, ports).expect("an address").remove(0);
        let Some(state) = observation.wrapper else { panic!("{observation:?}") };
        assert_eq!(observation.dkron.is_some(), !dkron.requests().is_empty());
        (state.protocol, !dkron.requests().is_empty())
    };
    let current_protocol = |line: &str| {
        wrapper_with_state(line, &FUTURE_STATE.replace("\"protocol\":7", &format!("\"protocol\":{PROTOCOL_VERSION}")))
    };
    assert_eq!(poll_with(current_protocol), (PROTOCOL_VERSION, false));
    assert_eq!(poll_with(wrapper), (7, true), "dkron is queried if the protocol version differs");
}

#[test]
fn queries_dkron_if_the_wrapper_returns_no_state() {
    let ports = ports();
    let _dkron = start_mock(1, ports.dkron, follower);
    let wrapper_result = |handler: Option<Handler>| {
        let _wrapper = handler.map(|handler| start_mock(1, ports.wrapper, handler));
        let observation = poll_peer(1, None, ports).expect("an address").remove(0);
        assert!(observation.dkron.is_some(), "{observation:?}");
        observation.wrapper
    };
    assert_eq!(wrapper_result(None), None);
    assert_eq!(wrapper_result(Some(|_| Behaviour::Close)), None);
    assert_eq!(wrapper_result(Some(|_| respond(404, ""))), None);
    assert_eq!(wrapper_result(Some(|_| respond(200, "{}"))), None);
    assert_eq!(wrapper_result(Some(|_| respond(503, FUTURE_STATE))), None);
}

#[test]
fn falls_back_to_dns_if_the_peer_is_not_at_its_pod_ip() {
    let ports = ports();
    let _wrapper = start_mock(7, ports.wrapper, wrapper);
    let _other_pod = start_mock(8, ports.wrapper, |line| wrapper_with_state(line, &FUTURE_STATE.replace("a-0", "b-0")));
    assert_eq!(summarize(&poll_peer(9, Some(7), ports)), [(ip(7), true)]);
    assert_eq!(
        summarize(&poll_peer(7, Some(9), ports)),
        [(ip(9), false), (ip(7), true)],
        "nothing listens at the pod IP"
    );
    assert_eq!(summarize(&poll_peer(7, Some(8), ports)), [(ip(8), true), (ip(7), true)], "another pod has the pod IP");
    let unresolvable = peer("a-0", &format!("{}.", "a".repeat(70)));
    let without_pod_ip = peer::poll(&unresolvable, None, ports, "/v1/state?by=n/a-0", None);
    assert!(matches!(without_pod_ip, Input::PeerPolled { results: Err(_), .. }), "{without_pod_ip:?}");
    let with_pod_ip = peer::poll(&unresolvable, Some(ip(9)), ports, "/v1/state?by=n/a-0", None);
    assert!(matches!(with_pod_ip, Input::PeerPolled { results: Ok(_), .. }), "{with_pod_ip:?}");
}

/// Returns a poller, and a channel that receives the pod name of each finished peer poll.
fn new_poller(wrapper: u16) -> (Poller, Receiver<Name>) {
    let (sender, finished) = mpsc::channel();
    let send_input: InputSender = Arc::new(move |input| {
        if let Input::PeerPolled { pod, .. } = input {
            drop(sender.send(pod));
        }
    });
    let status = Arc::new(SharedStatus::new(crate::wrapper::http_server::routes::tests::snapshot()));
    let ports = Ports { wrapper, dkron: free_port() };
    (Poller::new(ports, Arc::new(LocalDkron::new(ports.dkron, None, None)), status, send_input), finished)
}

#[test]
fn polls_each_peer_at_its_interval_without_overlap() {
    let listener = TcpListener::bind(("127.0.0.7", 0)).expect("a port");
    let (mut poller, finished) = new_poller(listener.local_addr().expect("its address").port());
    let peers = || vec![(peer("a-0", "127.0.0.7"), None), (peer("a-1", "127.0.0.8"), None)];
    let intervals = |peers| PollIntervals { peers, local: Duration::from_secs(3600) };
    poller.poll_due(peers(), intervals(Duration::ZERO));
    assert_eq!(&*finished.recv_timeout(TIMEOUT).expect("a poll result"), "a-1", "a-0 does not respond");
    for _ in 0..5 {
        poller.poll_due(peers(), intervals(Duration::ZERO));
        assert_eq!(
            &*finished.recv_timeout(TIMEOUT).expect("a poll result"),
            "a-1",
            "the poll of a-0 is still in flight"
        );
    }
    let until_next = poller.poll_due(peers(), intervals(Duration::from_secs(1000)));
    assert!((Duration::from_secs(900)..Duration::from_secs(1000)).contains(&until_next), "{until_next:?}");
    // `poll_all_now` starts a second poll of the silent peer `a-0`, without waiting for the first one to time out.
    let silent = listener.accept().expect("the first poll");
    poller.poll_all_now(peers());
    let (stream, _) = listener.accept().expect("a concurrent second poll");
    drop(stream);
    let mut both = [(); 2].map(|()| finished.recv_timeout(TIMEOUT).expect("a poll result"));
    both.sort();
    assert_eq!(both.map(|pod| pod.to_string()), ["a-0", "a-1"]);
    drop(silent);
}
