//! The sidecar and the real wrapper with a fake Dkron Pro, set up as its documentation describes: TLS with a
//! self-signed certificate, and basic authentication.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use dkron_ha::sidecar::SidecarConfig;
use fake_dkron::pro_proxy::ProProxy;
use rustix::process::Signal;
use tempfile::TempDir;
use test_support::wait::asynchronous::poll_until;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use crate::fake_kubernetes::{FakeKubernetes, server_pod};
use crate::neighbour::{Neighbour, follower};
use crate::net::{free_port, get, listen_on_loopback};
use crate::pro_server::{PASSWORD, USERNAME};
use crate::sidecar::{TestSidecar, test_config};
use crate::wrapper::{WrapperProcess, wrapper_command, wrapper_command_with_start_script};

const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The sidecar reports rejected credentials after five such intervals. The wrapper must pass on the login before that.
const NOTICE_POLL_INTERVAL: Duration = Duration::from_millis(1500);

/// The flags with which a start script passes the password in the variable `PW` to dkron.
const LOGIN_FLAGS: &str = r#"--username ops --password="$PW""#;

/// The only Serf member, as dkron's API describes it.
const MEMBER: &str = r#"{"Name":"dkron-0","Addr":"127.0.0.1","Port":8946,"Status":1,
    "Tags":{"role":"dkron","server":"true","port":"6868","rpc_addr":"127.0.0.1:6868","expect":"1","version":"4.1.2"}}"#;

/// A fake dkron executable that only prints its Raft configuration and its version, and creates `dkron.started` next
/// to itself when it starts. Its HTTP API is served separately, by [`serve_dkron_api`].
const DKRON_SCRIPT: &str = r#"#!/bin/sh
case "$*" in
*list-peers*) printf 'Node  ID  Address  State  Voter\ndkron-0  dkron-0  127.0.0.1:6868  leader  true\n' ;;
*agent*) trap 'exit 0' TERM; : > "$0.started"; while :; do sleep 0.1; done ;;
*) echo Version: 4.1.2 ;;
esac
"#;

/// Serves the API of a single dkron server that is the leader, without TLS or authentication.
async fn serve_dkron_api(listener: TcpListener) {
    loop {
        let (stream, _) = listener.accept().await.expect("accept a connection");
        tokio::spawn(respond(stream));
    }
}

async fn respond(stream: TcpStream) {
    let mut stream = BufReader::new(stream);
    let mut request_line = String::new();
    let _ = stream.read_line(&mut request_line).await;
    // Skip the headers, up to the empty line.
    let mut header = String::new();
    while stream.read_line(&mut header).await.is_ok_and(|length| length > 2) {
        header.clear();
    }
    let body = match request_line.split(' ').nth(1) {
        Some("/v1/leader") => MEMBER.to_owned(),
        Some("/v1/members") => format!("[{MEMBER}]"),
        Some("/v1/busy") => "[]".to_owned(),
        _ => "null".to_owned(),
    };
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    let _ = stream.write_all((head + &body).as_bytes()).await;
    let _ = stream.shutdown().await;
}

/// A server pod that has not been started yet. Its sidecar has no credentials.
struct Pod {
    directory: TempDir,
    kubernetes: FakeKubernetes,
    sidecar: SidecarConfig,
    /// The port on which dkron really listens.
    dkron_port: u16,
    uses_tls: bool,
}

struct RunningPod {
    wrapper: WrapperProcess,
    sidecar: TestSidecar,
    kubernetes: FakeKubernetes,
    _directory: TempDir,
}

impl Pod {
    async fn new() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let dkron_port = free_port();
        let kubernetes = FakeKubernetes::start(vec![server_pod("dkron-0", "127.0.0.1", false)]).await;
        kubernetes.state().stateful_set["spec"]["replicas"] = 1.into();
        let mut sidecar = test_config(dkron_port, free_port(), kubernetes.address, directory.path()).await;
        sidecar.dkron.pro_uses_tls = Some(Arc::default());
        sidecar.timing.notice_poll_interval = NOTICE_POLL_INTERVAL;
        Self { directory, kubernetes, sidecar, dkron_port, uses_tls: true }
    }

    fn direct_command(&self) -> Command {
        wrapper_command(self.directory.path(), DKRON_SCRIPT, self.sidecar.wrapper_port, self.sidecar.dkron.port)
    }

    fn script_command(&self, dkron_flags: &str) -> Command {
        let SidecarConfig { wrapper_port, dkron, .. } = &self.sidecar;
        let directory = self.directory.path();
        let mut command =
            wrapper_command_with_start_script(directory, DKRON_SCRIPT, dkron_flags, *wrapper_port, dkron.port);
        command.env("PW", PASSWORD);
        command
    }

    /// Starts the pod. Asserts that the wrapper becomes ready through the API proxy, that the sidecar labels the pod as
    /// the leader, and that it has not reported rejected credentials.
    async fn start_as_leader(self, mut command: Command) -> RunningPod {
        let Self { directory, kubernetes, sidecar, dkron_port, uses_tls } = self;
        let wrapper_port = sidecar.wrapper_port;
        command.env("DKRON_HA_DOOR", &sidecar.proxy_socket);
        tokio::spawn(serve_pro_once_started(directory.path().join("dkron.started"), dkron_port, uses_tls));
        let sidecar = TestSidecar::with_config(sidecar);
        // Stop the wrapper with SIGTERM at the end of the test, so that it also stops the fake dkron. SIGKILL would
        // leave the fake dkron running.
        let wrapper = WrapperProcess::spawn(command, Signal::TERM);

        let is_ready = async || {
            let response = get(wrapper_port, "/probe/ready").await;
            response.status == 200 && response.body.starts_with("leader: dkron-0")
        };
        let became_ready = poll_until(STARTUP_TIMEOUT, POLL_INTERVAL, is_ready).await;
        assert!(became_ready, "the wrapper is not ready: {}", get(wrapper_port, "/probe/ready").await.body);
        let is_labelled = async || kubernetes.is_labelled_leader("dkron-0");
        assert!(poll_until(STARTUP_TIMEOUT, POLL_INTERVAL, is_labelled).await, "the pod has no leader label");
        let pod = RunningPod { wrapper, sidecar, kubernetes, _directory: directory };
        pod.assert_no_rejection_reported();
        pod
    }
}

impl RunningPod {
    fn assert_no_rejection_reported(&self) {
        let events = self.kubernetes.events_with_reason("CredentialsRejected");
        assert!(events.is_empty(), "{events:?}");
    }

    async fn stop(self) {
        drop(self.wrapper);
        self.sidecar.stop().await;
    }
}

/// Opens the API port only after the wrapper has started dkron, as in a real pod.
async fn serve_pro_once_started(started_file: PathBuf, port: u16, uses_tls: bool) {
    while !started_file.exists() {
        sleep(POLL_INTERVAL).await;
    }
    let (api_listener, api_address) = listen_on_loopback().await;
    let pro_proxy = ProProxy::new(uses_tls, USERNAME, PASSWORD, api_address);
    let pro_listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.expect("bind dkron's port");
    tokio::join!(serve_dkron_api(api_listener), pro_proxy.serve(pro_listener));
}

/// Only the sidecar is given the password, so the wrapper's login cannot stand in for it.
async fn assert_configured_password_works(uses_tls: bool) {
    let mut pod = Pod { uses_tls, ..Pod::new().await };
    pod.sidecar.dkron.basic_auth = Some((USERNAME.into(), PASSWORD.into()));
    let mut command = pod.direct_command();
    command.arg(format!("--username={USERNAME}"));
    pod.start_as_leader(command).await.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn works_with_a_self_signed_certificate_and_a_password() {
    assert_configured_password_works(true).await;
}

/// Dkron Pro serves plain HTTP when it is started with `--disable-http-tls`.
#[tokio::test(flavor = "multi_thread")]
async fn works_with_a_password_and_no_tls() {
    assert_configured_password_works(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn learns_the_login_from_a_start_script_and_reports_no_rejection() {
    let pod = Pod::new().await;
    let command = pod.script_command(LOGIN_FLAGS);
    let pod = pod.start_as_leader(command).await;
    // The rejections before the sidecar knew the login must not lead to an Event later either.
    sleep(NOTICE_POLL_INTERVAL * 6).await;
    pod.assert_no_rejection_reported();
    pod.stop().await;
}

/// The kubelet leaves `$(PW)` as it is if the sidecar has no such variable.
#[tokio::test(flavor = "multi_thread")]
async fn replaces_an_unexpanded_password_with_that_of_the_start_script() {
    let mut pod = Pod::new().await;
    pod.sidecar.dkron.basic_auth = Some((USERNAME.into(), "$(PW)".into()));
    let command = pod.script_command(LOGIN_FLAGS);
    pod.start_as_leader(command).await.stop().await;
}

/// With `envFrom`, only dkron's container has the variables.
#[tokio::test(flavor = "multi_thread")]
async fn learns_the_login_from_the_environment_of_dkron() {
    let pod = Pod::new().await;
    let mut command = pod.direct_command();
    command.env("DKRON_USERNAME", USERNAME).env("DKRON_PASSWORD", PASSWORD);
    pod.start_as_leader(command).await.stop().await;
}

/// Both containers are told a port on which another program serves plain HTTP.
async fn assert_port_of_start_script_is_used(uses_tls: bool) {
    let mut pod = Pod { uses_tls, ..Pod::new().await };
    let other_server = Neighbour::start(follower());
    pod.sidecar.dkron.port = other_server.address.port();
    let command = pod.script_command(&format!("{LOGIN_FLAGS} --http-addr=:{}", pod.dkron_port));
    pod.start_as_leader(command).await.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn learns_the_http_port_from_a_start_script() {
    assert_port_of_start_script_is_used(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn detects_tls_again_on_the_port_of_a_start_script() {
    assert_port_of_start_script_is_used(true).await;
}
