//! If dkron's API needs TLS or credentials, the wrapper sends its requests to the sidecar's API proxy.

use test_support::mock_server::Request;
use test_support::wait::eventually;

use crate::fakes::{FakeServer, NO_LEADER, REMOTE_LEADER, start_api_proxy};
use crate::test_pod::{TestPod, pod_ip};
use crate::wrapper::RunningWrapper;

/// Starts dkron with a password that only the script knows.
const SCRIPT: &str = r#"PW='p@ss wö:rd'; exec dkron agent --server --username=u --password="$PW""#;

const LOGIN_HEADER: &str = "\r\ndkron-ha-login: u%3Ap%40ss%20w%C3%B6%3Ard\r\n";

const SOCKET: &str = "proxy.sock";

fn start_server(pod: &TestPod, ordinals: &[u8]) -> RunningWrapper {
    pod.wrapper_command(ordinals).env("DKRON_HA_DOOR", pod.path(SOCKET)).spawn()
}

#[test]
fn passes_the_login_from_the_script_with_requests_for_its_own_dkron() {
    let pod = TestPod::standalone(&[]).with_script(SCRIPT);
    let proxy = start_api_proxy(&pod.path(SOCKET), NO_LEADER);
    pod.set_desired_state(1, &[0]);
    let wrapper = start_server(&pod, &[0]);
    eventually("the wrapper to ask for dkron's members", || {
        proxy.requests().iter().any(|request| request.line() == "GET /v1/members")
    });
    for Request { head, .. } in proxy.requests() {
        assert!(head.contains(LOGIN_HEADER) && !head.contains("dkron-ha-peer"), "{head}");
    }
    let log = wrapper.read("stderr");
    assert!(!log.contains("p@ss") && !log.contains("p%40ss"), "the password must not be logged: {log}");
}

#[test]
fn polls_a_peer_without_a_wrapper_through_the_proxy() {
    let pod = TestPod::with_peers(0, &[]).with_script(SCRIPT);
    let proxy = start_api_proxy(&pod.path(SOCKET), REMOTE_LEADER);
    let peer = FakeServer::dkron(pod_ip(1), pod.dkron_port, NO_LEADER);
    pod.set_desired_state(3, &[0, 1]);
    // Only the proxy reports a leader, so dkron starts only if the wrapper uses the proxy's response.
    let launch = pod.capture_launch_and_kill(start_server(&pod, &[0, 1]));
    assert!(launch.has_arg("--join=127.0.0.11"), "{:?}", launch.args_and_env);

    let requests = proxy.requests();
    let is_peer_poll = |request: &&Request| request.head.contains("\r\ndkron-ha-peer: 127.0.0.11\r\n");
    assert!(requests.iter().filter(is_peer_poll).any(|request| request.line() == "GET /v1/leader"), "{requests:?}");
    assert!(requests.iter().all(|request| request.head.contains(LOGIN_HEADER)), "{requests:?}");
    assert_eq!(peer.connection_count(), 0, "the peer's API must not be called directly");
}
