//! How the sidecar reaches dkron's API. If dkron requires TLS and credentials, the sidecar supplies them, and serves an
//! API proxy on a Unix socket through which the wrapper can reach dkron without either.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use dkron_ha::pki::{development, install_provider};
use dkron_ha::sidecar::SidecarConfig;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tempfile::TempDir;
use test_support::http::Response;
use test_support::mock_server::respond;
use test_support::wait::asynchronous::wait_until;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;

use crate::fake_kubernetes::{FakeKubernetes, server_pod};
use crate::neighbour::{Neighbour, POD, leader};
use crate::net::{ask_proxy, free_port, listen_on_loopback, send_to_proxy};
use crate::sidecar::{TestSidecar, test_config};

/// The fake dkron's response as the leader. It includes a cookie, which the API proxy must not pass on.
const LEADER_RESPONSE: &[u8] =
    b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 8\r\nSet-Cookie: x=1\r\n\r\n\"I lead\"";

const UNAUTHORIZED_RESPONSE: &[u8] = b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n";

/// A fake dkron leader that requires TLS and the credentials `Bearer secret`.
struct TlsDkron {
    address: SocketAddr,
    request_heads: Arc<Mutex<Vec<String>>>,
}

impl TlsDkron {
    /// Writes new certificates, including `ca.crt`, into `directory`, and starts the server with them.
    async fn start(directory: &Path) -> Self {
        let files = development::write(directory, &[], SystemTime::now()).expect("write the certificates");
        let certificates = CertificateDer::pem_file_iter(&files.chain).expect("open the certificate chain");
        let chain = certificates.collect::<Result<_, _>>().expect("a valid certificate chain");
        let key = PrivateKeyDer::from_pem_file(&files.key).expect("a valid private key");
        install_provider();
        let config = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key);
        let acceptor = TlsAcceptor::from(Arc::new(config.expect("a key that matches the certificate")));
        let (listener, address) = listen_on_loopback().await;
        let request_heads = Arc::<Mutex<Vec<String>>>::default();
        let recorder = Arc::clone(&request_heads);
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.expect("accept a connection");
                // The handshake fails if the client does not speak TLS or trusts another CA.
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let head = read_request_head(&mut stream).await;
                let is_authorized = head.contains("authorization: Bearer secret\r\n");
                recorder.lock().expect("an unpoisoned lock").push(head);
                let response = if is_authorized { LEADER_RESPONSE } else { UNAUTHORIZED_RESPONSE };
                // The client may disconnect before it has read the whole response.
                let _ = stream.write_all(response).await;
                let _ = stream.shutdown().await;
            }
        });
        Self { address, request_heads }
    }

    fn requests_starting_with(&self, prefix: &str) -> Vec<String> {
        let heads = self.request_heads.lock().expect("an unpoisoned lock");
        heads.iter().filter(|head| head.starts_with(prefix)).cloned().collect()
    }
}

async fn read_request_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => break,
        }
    }
    String::from_utf8(head).expect("a UTF-8 request head")
}

/// A sidecar next to a [`TlsDkron`].
struct Fixture {
    kubernetes: FakeKubernetes,
    dkron: TlsDkron,
    sidecar: TestSidecar,
    proxy_socket: PathBuf,
    directory: TempDir,
}

impl Fixture {
    async fn start(credentials: &str) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| directory.path().join(name);
        fs::write(path("credentials"), credentials).expect("write the credentials");
        let kubernetes = FakeKubernetes::start(vec![server_pod("dkron-0", "10.0.0.1", false)]).await;
        let dkron = TlsDkron::start(directory.path()).await;
        let proxy_socket = path("dkron.sock");
        // The sidecar must replace a file that an earlier container left at the socket's path.
        fs::write(&proxy_socket, "").expect("write the stale file");
        let wrapper_port = free_port();
        let mut config = test_config(dkron.address.port(), wrapper_port, kubernetes.address, directory.path()).await;
        config.dkron.ca_file = Some(path("ca.crt"));
        config.dkron.credentials_file = Some(path("credentials"));
        let sidecar = TestSidecar::with_config(config);
        Self { kubernetes, dkron, sidecar, proxy_socket, directory }
    }

    /// Sends a request to the API proxy, as the wrapper would.
    async fn send_to_proxy(&self, request: &str) -> Response {
        send_to_proxy(&self.proxy_socket, request).await
    }
}

#[tokio::test]
async fn polls_dkron_over_tls_and_picks_up_new_credentials() {
    let fixture = Fixture::start("Bearer old").await;
    sleep(Duration::from_millis(300)).await;
    assert!(!fixture.kubernetes.is_labelled_leader("dkron-0"), "HTTP 401 must not count as being the leader");
    fs::write(fixture.directory.path().join("credentials"), "Bearer secret\n").expect("replace the credentials");
    wait_until("the leader label", || fixture.kubernetes.is_labelled_leader("dkron-0")).await;
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn sends_an_acl_token_instead_of_the_password() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kubernetes = FakeKubernetes::start(vec![server_pod("dkron-0", "127.0.0.1", false)]).await;
    let dkron = TlsDkron::start(directory.path()).await;
    let mut config = test_config(dkron.address.port(), free_port(), kubernetes.address, directory.path()).await;
    let socket = config.proxy_socket.clone();
    let get_env = |name: &str| match name {
        "POD_NAME" => Some("dkron-0".into()),
        "STATEFULSET_NAMESPACE" => Some("jobs".into()),
        "DKRON_HA_DOOR" => Some(socket.display().to_string()),
        "DKRON_HA_DKRON_PORT" => Some(dkron.address.port().to_string()),
        "DKRON_HA_DKRON_USERNAME" => Some("ops".into()),
        // A Secret that was created from a file usually ends with a line break.
        "DKRON_HA_DKRON_TOKEN" => Some("secret\n".into()),
        _ => None,
    };
    config.dkron = SidecarConfig::from_env(get_env, config.kube_config.clone()).expect("a valid configuration").dkron;
    config.dkron.ca_file = Some(directory.path().join("ca.crt"));
    let sidecar = TestSidecar::with_config(config);

    assert_eq!(ask_proxy(&socket, "GET /v1/busy", &[]).await.status, 200);
    let forwarded = dkron.requests_starting_with("GET /v1/busy");
    assert!(matches!(&*forwarded, [head] if head.contains("authorization: Bearer secret\r\n")), "{forwarded:?}");
    wait_until("the leader label", || kubernetes.is_labelled_leader("dkron-0")).await;
    sidecar.stop().await;
}

#[tokio::test]
async fn proxy_adds_tls_and_credentials_and_drops_cookies() {
    let fixture = Fixture::start("Bearer secret").await;
    let request =
        "POST /v1/leave HTTP/1.1\r\nHost: x\r\nConnection: close\r\nCookie: a=b\r\nContent-Length: 2\r\n\r\n{}";
    let Response { head, body, .. } = fixture.send_to_proxy(request).await;
    assert!(head.starts_with("HTTP/1.1 200 OK"), "{head}");
    assert!(head.contains("content-type: application/json") && !head.to_lowercase().contains("cookie"), "{head}");
    assert_eq!(body, "\"I lead\"");

    let forwarded = fixture.dkron.requests_starting_with("POST /v1/leave HTTP/1.1");
    assert_eq!(forwarded.len(), 1);
    assert!(!forwarded[0].to_lowercase().contains("cookie"), "the proxy forwarded a cookie: {}", forwarded[0]);

    let mode = fs::metadata(&fixture.proxy_socket).expect("read the socket's metadata").permissions().mode();
    assert_eq!(mode & 0o777, 0o666, "the wrapper runs as another user, and must be able to connect");
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn proxy_rejects_other_requests_and_an_untrusted_dkron() {
    let fixture = Fixture::start("Bearer secret").await;
    for request_line in [
        "GET /v1/jobs",
        "POST /v1/restore",
        "DELETE /v1/jobs/a",
        "POST /v1/members",
        "GET /v1/leader?a=b",
        "GET /v1/busy/",
    ] {
        let request = format!("{request_line} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        let head = fixture.send_to_proxy(&request).await.head;
        assert!(head.starts_with("HTTP/1.1 403 Forbidden"), "{request_line}: {head}");
        assert!(fixture.dkron.requests_starting_with(request_line).is_empty(), "{request_line} reached dkron");
    }

    // Make the sidecar trust a CA that did not sign dkron's certificate. The sidecar must not send the credentials to a
    // server whose certificate it cannot verify.
    let other_ca = tempfile::tempdir().expect("a temporary directory");
    development::write(other_ca.path(), &[], SystemTime::now()).expect("write the certificates");
    fs::copy(other_ca.path().join("ca.crt"), fixture.directory.path().join("ca.crt")).expect("replace the CA");
    let request = "GET /v1/busy HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let Response { head, body, .. } = fixture.send_to_proxy(request).await;
    assert!(head.starts_with("HTTP/1.1 502 Bad Gateway"), "{head}");
    assert!(body.contains("certificate") && !body.contains("secret"), "{body}");
    assert!(fixture.dkron.requests_starting_with("GET /v1/busy").is_empty());
    fixture.sidecar.stop().await;
}

#[tokio::test]
async fn creates_no_proxy_socket_if_dkron_uses_plain_http() {
    let dkron = Neighbour::start(leader());
    let api_server = Neighbour::start(respond(200, POD));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let port = dkron.address.port();
    let sidecar = TestSidecar::with_config(test_config(port, port, api_server.address, directory.path()).await);
    api_server.wait_for_requests(1).await;
    sleep(Duration::from_millis(200)).await;
    assert!(!directory.path().join("dkron.sock").exists());
    sidecar.stop().await;
}

#[tokio::test]
async fn reaches_a_dkron_that_listens_only_on_the_pod_ip() {
    let dkron = Neighbour::start(leader());
    let api_server = Neighbour::start(respond(200, POD));
    // Use 127.0.0.2 as the pod's IP, which works because all of 127.0.0.0/8 is local on Linux. Open a port on that
    // address only, not on 127.0.0.1, and forward it to the mock dkron.
    let pod_ip = Ipv4Addr::new(127, 0, 0, 2);
    let listener = TcpListener::bind((pod_ip, 0)).await.expect("bind a port");
    let dkron_port = listener.local_addr().expect("a local address").port();
    let upstream_address = dkron.address;
    tokio::spawn(async move {
        loop {
            let (mut client, _) = listener.accept().await.expect("accept a connection");
            let mut upstream = TcpStream::connect(upstream_address).await.expect("connect to the mock dkron");
            let _ = copy_bidirectional(&mut client, &mut upstream).await;
        }
    });
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut config = test_config(dkron_port, dkron.address.port(), api_server.address, directory.path()).await;
    config.dkron.pod_ip = Some(pod_ip.into());
    let sidecar = TestSidecar::with_config(config);
    api_server.wait_for_requests(1).await;
    assert_eq!(api_server.patched_labels()[0], "true");
    sidecar.stop().await;
}
