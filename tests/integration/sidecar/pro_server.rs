//! Fake Dkron Pro servers with TLS and a password, and a sidecar without a wrapper next to them.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;

use fake_dkron::pro_proxy::ProProxy;
use serde_json::Value;
use tempfile::TempDir;
use test_support::http::Response;
use test_support::mock_server::Behaviour;
use tokio::net::TcpListener;

use crate::fake_kubernetes::FakeKubernetes;
use crate::neighbour::Neighbour;
use crate::net::{ask_proxy, free_port};
use crate::sidecar::{TestSidecar, test_config};

pub const USERNAME: &str = "ops";
/// Has characters that must be encoded in the login header.
pub const PASSWORD: &str = "a secret: 100%41 é";

pub const LOGIN_HEADER: &str = "dkron-ha-login";
/// [`USERNAME`] and [`PASSWORD`], as the wrapper sends them.
pub const LOGIN: &str = "ops%3Aa%20secret%3A%20100%2541%20%C3%A9";

/// Starts a Dkron Pro, and returns the server behind it, which only receives the authorized requests.
pub async fn start_pro(ip: Ipv4Addr, port: u16, password: &str, behaviour: Behaviour) -> Neighbour {
    let dkron = Neighbour::start(behaviour);
    let listener = TcpListener::bind((ip, port)).await.expect("bind dkron's port");
    tokio::spawn(ProProxy::new(true, USERNAME, password, dkron.address).serve(listener));
    dkron
}

/// The sidecar of a Dkron Pro pod. The test sends the wrapper's requests.
pub struct ProSidecar {
    pub kubernetes: FakeKubernetes,
    sidecar: TestSidecar,
    proxy_socket: PathBuf,
    _directory: TempDir,
}

impl ProSidecar {
    pub async fn start(dkron_port: u16, password: Option<&str>, pods: Vec<Value>) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let kubernetes = FakeKubernetes::start(pods).await;
        let mut config = test_config(dkron_port, free_port(), kubernetes.address, directory.path()).await;
        config.dkron.pro_uses_tls = Some(Arc::default());
        config.dkron.basic_auth = password.map(|password| (USERNAME.into(), password.into()));
        let proxy_socket = config.proxy_socket.clone();
        Self { kubernetes, sidecar: TestSidecar::with_config(config), proxy_socket, _directory: directory }
    }

    pub async fn ask(&self, request_line: &str, headers: &[(&str, &str)]) -> Response {
        ask_proxy(&self.proxy_socket, request_line, headers).await
    }

    pub async fn stop(self) {
        self.sidecar.stop().await;
    }
}
