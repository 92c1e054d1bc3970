//! The sidecar and the real wrapper with a fake Dkron Pro, set up as its documentation describes: TLS with a
//! self-signed certificate, and basic authentication.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::fake_dkron_pro::ProProxy;
use crate::fake_kubernetes::{FakeKubernetes, server_pod};
use crate::net::{free_port, listen_on_loopback};
use crate::sidecar::{TestSidecar, test_config};
use crate::wait::{poll_until, wait_until};
use crate::wrapper::{WrapperProcess, try_get, wrapper_command};

const READINESS_TIMEOUT: Duration = Duration::from_secs(20);

const USERNAME: &str = "ops";
const PASSWORD: &str = "a secret";

/// The only Serf member, as dkron's API describes it.
const MEMBER: &str = r#"{"Name":"dkron-0","Addr":"127.0.0.1","Port":8946,"Status":1,
    "Tags":{"role":"dkron","server":"true","port":"6868","rpc_addr":"127.0.0.1:6868","expect":"1","version":"4.1.2"}}"#;

/// A fake dkron executable that only prints its Raft configuration and its version. Its HTTP API is served separately,
/// by [`serve_dkron_api`].
const DKRON_SCRIPT: &str = r#"#!/bin/sh
case "$*" in
*list-peers*) printf 'Node  ID  Address  State  Voter\ndkron-0  dkron-0  127.0.0.1:6868  leader  true\n' ;;
*agent*) trap 'exit 0' TERM; while :; do sleep 0.1; done ;;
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

/// Asserts that the sidecar labels the pod as the leader, and that the wrapper becomes ready through the API proxy.
async fn assert_labelled_and_ready(use_tls: bool) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let wrapper_port = free_port().await;
    let dkron_port = free_port().await;
    let (api_listener, api_address) = listen_on_loopback().await;
    let pro_proxy = ProProxy::new(use_tls, USERNAME, PASSWORD, api_address);
    let pro_listener = TcpListener::bind((Ipv4Addr::LOCALHOST, dkron_port)).await.expect("bind dkron's port");
    let dkron = tokio::spawn(async { tokio::join!(serve_dkron_api(api_listener), pro_proxy.serve(pro_listener)) });
    let kubernetes = FakeKubernetes::start(vec![server_pod("dkron-0", "127.0.0.1", false)]).await;
    kubernetes.state().stateful_set["spec"]["replicas"] = 1.into();

    let mut config = test_config(dkron_port, wrapper_port, kubernetes.address, directory.path()).await;
    config.dkron.pro_uses_tls = Some(Arc::default());
    config.dkron.basic_auth = Some((USERNAME.into(), PASSWORD.into()));
    let proxy_socket = config.proxy_socket.clone();
    let sidecar = TestSidecar::with_config(config);

    let mut command = wrapper_command(directory.path(), DKRON_SCRIPT, wrapper_port, dkron_port);
    command.arg(format!("--username={USERNAME}")).env("DKRON_HA_DOOR", proxy_socket);
    // Stop the wrapper with SIGTERM at the end of the test, so that it also stops the fake dkron. SIGKILL would leave
    // the fake dkron running.
    let wrapper = WrapperProcess::spawn(command, Signal::TERM);

    wait_until("the leader label", || kubernetes.is_labelled_leader("dkron-0")).await;
    let reports_leader = async || try_get(wrapper_port, "/probe/ready").await.contains("\r\n\r\nleader: dkron-0");
    let has_leader = poll_until(READINESS_TIMEOUT, Duration::from_millis(50), reports_leader).await;
    let response = try_get(wrapper_port, "/probe/ready").await;
    assert!(has_leader && response.starts_with("HTTP/1.1 200"), "the wrapper is not ready: {response}");
    drop(wrapper);
    sidecar.stop().await;
    dkron.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn works_with_a_self_signed_certificate_and_a_password() {
    assert_labelled_and_ready(true).await;
}

/// Dkron Pro serves plain HTTP when it is started with `--disable-http-tls`.
#[tokio::test(flavor = "multi_thread")]
async fn works_with_a_password_and_no_tls() {
    assert_labelled_and_ready(false).await;
}
