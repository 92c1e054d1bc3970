//! Starts an API server and a proxy, and runs `dkron-ha` with a kubeconfig for them.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::Result;
use dkron_ha::pki::issue::LEAF_LIFETIME;
use dkron_ha::pki::{CertificateAuthority, provider};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;
use tempfile::TempDir;
use test_support::kill_with_parent;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;

use crate::api_server::ApiServer;
use crate::proxy::{Proxy, Stream};

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_dkron-ha");
pub const TOKEN: &str = "api-token";
/// A name of the API server that only the proxy can reach.
pub const SERVER_NAME: &str = "api.cluster.test";
/// An address that is not exempt from proxies as loopback is, although Linux connects it to 127.0.0.1.
pub const SERVER_ADDRESS: &str = "0.0.0.0";

/// The first byte that a TLS client sends.
const TLS_HANDSHAKE: u8 = 22;

pub struct Fixture {
    pub api_server: ApiServer,
    pub api_port: u16,
    pub proxy: Proxy,
    pub proxy_address: SocketAddr,
    /// Holds `ca.crt`, `token` and `namespace`, like the directory of a service account.
    pub directory: TempDir,
    _runtime: Runtime,
}

/// The settings of a kubeconfig's context.
#[derive(Default)]
pub struct Context {
    pub server: String,
    pub proxy_url: Option<String>,
    /// The shell script of a credential plugin, which replaces the fixed token.
    pub plugin: Option<String>,
}

impl Fixture {
    pub fn start() -> Result<Self> {
        let authority = CertificateAuthority::create("test", SystemTime::now(), LEAF_LIFETIME)?;
        let directory = TempDir::new()?;
        fs::write(directory.path().join("ca.crt"), authority.certificate_pem())?;
        fs::write(directory.path().join("token"), TOKEN)?;
        fs::write(directory.path().join("namespace"), "default")?;

        let runtime = Runtime::new()?;
        let api_server = ApiServer::default();
        let tls = tls_acceptor(&authority)?;
        let api_address = runtime.block_on(listen(tls.clone(), api_server.clone(), ApiServer::serve))?;
        let proxy = Proxy::new(api_address);
        let proxy_address = runtime.block_on(listen(tls, proxy.clone(), Proxy::serve))?;
        Ok(Self { api_server, api_port: api_address.port(), proxy, proxy_address, directory, _runtime: runtime })
    }

    /// A context that reaches the API server over HTTPS, under the name or address `host`.
    pub fn context(&self, host: &str) -> Context {
        Context { server: format!("https://{host}:{}", self.api_port), ..Context::default() }
    }

    pub fn proxy_url(&self) -> String {
        format!("http://{}", self.proxy_address)
    }

    /// A command whose environment names no proxy and no cluster.
    pub fn command(&self, program: &str) -> Result<Command> {
        let mut command = kill_with_parent::command(Path::new(program))?;
        command.env_clear().env("HOME", self.directory.path()).env("PATH", std::env::var("PATH")?);
        Ok(command)
    }

    /// Runs `dkron-ha` to its end. `arguments` are separated by spaces.
    pub fn run(&self, arguments: &str, context: &Context, environment: &[(&str, &str)]) -> Result<Output> {
        let mut command = self.command(PROGRAM)?;
        command.args(arguments.split(' ')).envs(environment.iter().copied());
        Ok(command.env("KUBECONFIG", self.write_kubeconfig(context)?).output()?)
    }

    /// Writes a kubeconfig whose current context is `context`. The context `direct` has no `proxy-url`.
    pub fn write_kubeconfig(&self, context: &Context) -> Result<PathBuf> {
        let user = match &context.plugin {
            None => json!({"token": TOKEN}),
            Some(script) => json!({"exec": {
                "apiVersion": "client.authentication.k8s.io/v1",
                "command": "sh",
                "args": ["-c", script],
                "provideClusterInfo": true,
            }}),
        };
        let Context { server, proxy_url, .. } = context;
        let ca = "ca.crt";
        let kubeconfig = json!({
            "clusters": [
                {"name": "direct", "cluster": {"server": server, "certificate-authority": ca}},
                {"name": "main", "cluster": {"server": server, "certificate-authority": ca, "proxy-url": proxy_url}},
            ],
            "users": [{"name": "user", "user": user}],
            "contexts": [
                {"name": "direct", "context": {"cluster": "direct", "user": "user"}},
                {"name": "current", "context": {"cluster": "main", "user": "user"}},
            ],
            "current-context": "current",
        });
        let path = self.directory.path().join("kubeconfig");
        fs::write(&path, kubeconfig.to_string())?;
        Ok(path)
    }
}

fn tls_acceptor(authority: &CertificateAuthority) -> Result<TlsAcceptor> {
    let hosts = [SERVER_NAME, SERVER_ADDRESS, "127.0.0.1"].map(String::from);
    let leaf = authority.sign_leaf(&hosts, SystemTime::now(), LEAF_LIFETIME)?;
    let chain = vec![CertificateDer::from_pem_slice(leaf.certificate_pem.as_bytes())?];
    let key = PrivateKeyDer::from_pem_slice(leaf.key_pem.as_bytes())?;
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    Ok(Arc::new(builder.with_no_client_auth().with_single_cert(chain, key)?).into())
}

/// Listens on a free port, and passes each connection to `serve`. Clients may connect with or without TLS.
async fn listen<S, F>(tls: TlsAcceptor, server: S, serve: fn(S, Box<dyn Stream>) -> F) -> Result<SocketAddr>
where
    S: Clone + Send + 'static,
    F: Future<Output = Result<()>> + Send + 'static,
{
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (tls, server) = (tls.clone(), server.clone());
            tokio::spawn(async move {
                let mut stream = BufReader::new(stream);
                let is_tls = stream.fill_buf().await?.first() == Some(&TLS_HANDSHAKE);
                let stream: Box<dyn Stream> =
                    if is_tls { Box::new(tls.accept(stream).await?) } else { Box::new(stream) };
                serve(server, stream).await
            });
        }
    });
    Ok(address)
}
