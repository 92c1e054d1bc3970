//! The wrapper answers probes, its peers and the sidecar whatever other clients of its port do.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr};

use rustix::process::Signal;
use test_support::http;
use test_support::leaky_client::{
    MAX_CONNECTIONS, assert_answered_beside_leaks, assert_slow_request_outlasts_leaks, leak,
};
use test_support::wait::eventually;

use crate::http::{connect, get_status};
use crate::test_pod::TestPod;
use crate::wrapper::RunningWrapper;

/// The wrapper's own threads and files come and go with its polls.
const MAX_OWN_THREADS: usize = 16;
const MAX_OWN_FILES: usize = 32;

struct Serving {
    wrapper: RunningWrapper,
    address: SocketAddr,
    _pod: TestPod,
}

impl Serving {
    fn server() -> Self {
        let pod = TestPod::standalone(&["--server"]).with_data_dir();
        pod.set_desired_state(1, &[0]);
        let wrapper = pod.wrapper_command(&[0]).spawn();
        Self::once_started(pod, wrapper)
    }

    fn agent() -> Self {
        let pod = TestPod::standalone(&[]);
        let wrapper = pod.wrapper_command_without_peers("agent").spawn();
        Self::once_started(pod, wrapper)
    }

    fn once_started(pod: TestPod, wrapper: RunningWrapper) -> Self {
        pod.wait_for_dkron_start();
        wrapper.wait_for_text("stderr", "serving state and probes");
        Self { wrapper, address: (Ipv4Addr::LOCALHOST, pod.wrapper_port).into(), _pod: pod }
    }

    /// Counts the entries of a directory in `/proc/PID`.
    fn count(&self, directory: &str) -> usize {
        let path = format!("/proc/{}/{directory}", self.wrapper.pid().as_raw_nonzero());
        fs::read_dir(path).expect("a directory of the process").count()
    }
}

#[test]
fn a_server_answers_beside_leaked_connections() {
    let server = Serving::server();
    eventually("the server's state", || get_status(server.address.port(), "/v1/state") == 200);
    for path in ["/probe/live", "/v1/state", "/v1/runs/job"] {
        assert_answered_beside_leaks(server.address, path);
    }
}

#[test]
fn an_agent_answers_beside_leaked_connections() {
    let agent = Serving::agent();
    for path in ["/probe/live", "/v1/runs/job"] {
        assert_answered_beside_leaks(agent.address, path);
    }
}

#[test]
fn a_slow_probe_outlasts_the_leaks_of_another_address() {
    let server = Serving::server();
    assert_slow_request_outlasts_leaks(server.address, "/probe/live");
}

#[test]
fn answers_a_probe_that_arrives_in_a_burst_of_connections() {
    let server = Serving::server();
    server.wrapper.signal(Signal::STOP);
    let mut probe = connect(server.address.port());
    probe.write_all(b"GET /probe/live HTTP/1.0\r\n\r\n").expect("send the probe");
    let _leaked = leak(server.address, "");
    server.wrapper.signal(Signal::CONT);
    assert_eq!(http::exchange(probe, b"").expect("a response").status, 200);
}

#[test]
fn clients_cost_no_threads_and_a_bounded_number_of_files() {
    let server = Serving::server();
    let mut leaked = Vec::new();
    for request in ["", "GET /v1/runs/job HTTP/1.0\r\n\r\n", "GET /v1/zones/ HTTP/1.0\r\n\r\n"] {
        leaked.push(leak(server.address, request));
        assert_eq!(get_status(server.address.port(), "/probe/live"), 200, "beside {request:?}");
        let threads = server.count("task");
        assert!(threads <= MAX_OWN_THREADS, "{threads} threads beside {request:?}");
        let files = server.count("fd");
        assert!(files <= MAX_OWN_FILES + MAX_CONNECTIONS, "{files} open files beside {request:?}");
    }
}

#[test]
fn closes_a_connection_that_stays_idle() {
    let agent = Serving::agent();
    assert_eq!(connect(agent.address.port()).read(&mut [0]).expect("the end of the connection"), 0);
}
