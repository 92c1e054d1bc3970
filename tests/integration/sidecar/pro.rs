//! dkron Pro as its own documentation starts it: TLS with a certificate that it has made for itself, a name and a password. The built wrapper
//! and the label updater speak with it all the same.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use dkron_ha::sidecar::{DkronApi, LabelConfig};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::fake_dkron_pro::End;
use crate::kubernetes::{Kubernetes, pod};
use crate::neighbours::{Updater, config, free_port};

const PATIENCE: Duration = Duration::from_secs(20);

const ME: &str = r#"{"Name":"dkron-0","Addr":"127.0.0.1","Port":8946,"Status":1,
    "Tags":{"role":"dkron","server":"true","port":"6868","rpc_addr":"127.0.0.1:6868","expect":"1","version":"4.1.2"}}"#;

/// The API of a server that leads alone.
async fn serve(listener: TcpListener) {
    loop {
        let (stream, _) = listener.accept().await.expect("a connection");
        tokio::spawn(answer(stream));
    }
}

async fn answer(stream: TcpStream) {
    let mut stream = BufReader::new(stream);
    let (mut asked, mut line) = (String::new(), String::new());
    let _ = stream.read_line(&mut asked).await;
    while stream.read_line(&mut line).await.is_ok_and(|length| length > 2) {
        line.clear();
    }
    let body = match asked.split(' ').nth(1) {
        Some("/v1/leader") => ME.to_owned(),
        Some("/v1/members") => format!("[{ME}]"),
        Some("/v1/busy") => "[]".to_owned(),
        _ => "null".to_owned(),
    };
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    let _ = stream.write_all((head + &body).as_bytes()).await;
    let _ = stream.shutdown().await;
}

/// What runs in the place of dkron's program: it serves nothing itself, and knows its raft.
const PROGRAM: &str = r#"#!/bin/sh
case "$*" in
*list-peers*) printf 'Node  ID  Address  State  Voter\ndkron-0  dkron-0  127.0.0.1:6868  leader  true\n' ;;
*agent*) trap 'exit 0' TERM; while :; do sleep 0.1; done ;;
*) echo Version: 4.1.2 ;;
esac
"#;

struct Wrapper(Child);

impl Wrapper {
    fn start(directory: &TempDir, port: u16, dkron_port: u16) -> Self {
        let at = |name: &str| directory.path().join(name);
        fs::create_dir(at("run")).expect("a directory");
        fs::write(at("dkron"), PROGRAM).expect("a program");
        fs::set_permissions(at("dkron"), fs::Permissions::from_mode(0o755)).expect("a program");
        let mut command = Command::new(env!("CARGO_BIN_EXE_dkron-ha-init"));
        command.args(["run", "--"]).arg(at("dkron")).args(["agent", "--server", "--username=ops"]);
        command.arg(format!("--data-dir={}", at("data").display()));
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        let names = [
            ("DKRON_HA_ROLE", "server"),
            ("DKRON_HA_CLUSTER", "dkron"),
            ("STATEFULSET_NAMESPACE", "jobs"),
            ("INITIAL_CLUSTER_SIZE", "1"),
            ("POD_NAME", "dkron-0"),
            ("POD_IP", "127.0.0.1"),
        ];
        command.envs(names).env("DKRON_HA_DOOR", at("dkron.sock"));
        command.env("DKRON_HA_RUN", at("run")).env("DKRON_HA_DESIRED", at("desired.json"));
        command.env("DKRON_HA_DKRON_PORT", dkron_port.to_string()).env("DKRON_HA_WRAPPER_PORT", port.to_string());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Self(command.spawn().expect("the wrapper"))
    }
}

impl Drop for Wrapper {
    fn drop(&mut self) {
        // In good order, so that nothing of it is left. Failing means: gone already.
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}

/// What the wrapper's probe says; nothing while it is not there yet.
async fn readiness(port: u16) -> String {
    let mut text = String::new();
    if let Ok(mut stream) = TcpStream::connect(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).await {
        let _ = stream.write_all(b"GET /probe/ready HTTP/1.0\r\n\r\n").await;
        let _ = stream.read_to_string(&mut text).await;
    }
    text
}

async fn becomes_ready_and_labelled(secured: bool) {
    let directory = tempfile::tempdir().expect("a directory");
    let (wrapper_port, dkron_port) = (free_port().await, free_port().await);
    let plain = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    let end = End::new(secured, "ops", "a secret", plain.local_addr().expect("an address"));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, dkron_port)).await.expect("a port");
    let dkron = tokio::spawn(async { tokio::join!(serve(plain), end.serve(listener)) });
    let kubernetes = Kubernetes::start(vec![pod("dkron-0", "127.0.0.1", false)]).await;
    kubernetes.world().set["spec"]["replicas"] = 1.into();
    let updater = Updater::with(LabelConfig {
        dkron: DkronApi {
            pro: Some(Arc::default()),
            login: Some(("ops".into(), "a secret".into())),
            ..DkronApi::plain(dkron_port)
        },
        door: directory.path().join("dkron.sock"),
        ..config(free_port().await, dkron_port, wrapper_port, kubernetes.address, directory.path())
    });
    let wrapper = Wrapper::start(&directory, wrapper_port, dkron_port);
    kubernetes.until("the label", |kubernetes| kubernetes.leads("dkron-0")).await;
    let ready = async {
        while !readiness(wrapper_port).await.contains("\r\n\r\nleader: dkron-0") {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let came = timeout(PATIENCE, ready).await;
    let text = readiness(wrapper_port).await;
    assert!(came.is_ok() && text.starts_with("HTTP/1.1 200"), "{text}");
    drop(wrapper);
    updater.stop().await;
    dkron.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_of_its_own_and_a_password_are_in_nobodys_way() {
    becomes_ready_and_labelled(true).await;
}

/// `--disable-http-tls`.
#[tokio::test(flavor = "multi_thread")]
async fn without_tls_the_password_is_enough() {
    becomes_ready_and_labelled(false).await;
}
