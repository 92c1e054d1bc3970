//! The programs in a pod, which must ignore the proxy variables that some platforms set in every container, unless
//! they have a kubeconfig.

use std::net::{Ipv4Addr, TcpListener};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dkron_ha::common::names::{env, path};
use hyper::header::AUTHORIZATION;

use crate::fixture::{Fixture, PROGRAM, SERVER_ADDRESS, SERVER_NAME};

const UNSHARE_FLAGS: [&str; 3] = ["--user", "--map-root-user", "--mount"];
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub fn is_supported() -> bool {
    let mount = Command::new("unshare").args(UNSHARE_FLAGS).args(["mount", "-t", "tmpfs", "none", "/var/run"]).output();
    mount.is_ok_and(|output| output.status.success())
}

pub fn components_ignore_the_proxy() -> Result<()> {
    for arguments in ["serve", "serve --certificates=self", "label", "check"] {
        let fixture = Fixture::start()?;
        run_until_first_request(&fixture, command_in_pod(&fixture)?.args(arguments.split(' ')))?;
        assert_eq!(fixture.proxy.take_requests(), [], "{arguments}");
    }
    Ok(())
}

pub fn serve_with_a_kubeconfig_uses_the_proxy() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut command = command_in_pod(&fixture)?;
    command
        .args(["serve", "--watch=always"])
        .env("KUBECONFIG", fixture.write_kubeconfig(&fixture.context(SERVER_NAME))?);
    run_until_first_request(&fixture, &mut command)?;
    assert_ne!(fixture.proxy.take_requests(), []);
    Ok(())
}

/// Runs `command` until the API server has received a request with a token, and fails if there is none.
fn run_until_first_request(fixture: &Fixture, command: &mut Command) -> Result<()> {
    let mut child = command.spawn()?;
    let deadline = Instant::now() + START_TIMEOUT;
    let has_reached_the_server = loop {
        let is_over = child.try_wait()?.is_some() || Instant::now() > deadline;
        let has_request = fixture.api_server.take_requests().iter().any(|headers| headers.contains_key(AUTHORIZATION));
        if has_request || is_over {
            break has_request;
        }
        sleep(Duration::from_millis(20));
    };
    child.kill()?;
    let output = child.wait_with_output()?;
    ensure!(has_reached_the_server, "{command:?} sent no request to the API server: {output:?}");
    Ok(())
}

/// A `dkron-ha` command that has the environment of a pod, and a service account in its own mount namespace.
fn command_in_pod(fixture: &Fixture) -> Result<Command> {
    let account = path::SERVICE_ACCOUNT_DIR;
    let script =
        format!(r#"mount -t tmpfs none /var/run && mkdir -p {account} && cp "$HOME"/* {account} && exec "$@""#);
    let mut command = fixture.command("unshare")?;
    command.args(UNSHARE_FLAGS).args(["sh", "-c", &script, "sh", PROGRAM]);
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    // kube's own proxy support would fail on the trailing comma.
    command.env("HTTPS_PROXY", fixture.proxy_url()).env("NO_PROXY", "example.com,");
    command.env(env::KUBERNETES_HOST, SERVER_ADDRESS).env(env::KUBERNETES_PORT, fixture.api_port.to_string());
    command.env(env::POD_NAME, "dkron-0").env(env::STATEFULSET_NAMESPACE, "default");
    // Keep the sidecar away from other programs on this machine. It sends no token to these two ports.
    command.envs([env::DKRON_HTTP_PORT, env::WRAPPER_PORT].map(|name| (name, fixture.api_port.to_string())));
    let mut free_ports = Vec::new();
    for name in ["DKRON_HA_WEBHOOK_PORT", "DKRON_HA_ADMIN_PORT", env::SIDECAR_PORT] {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        command.env(name, listener.local_addr()?.port().to_string());
        free_ports.push(listener);
    }
    command.env("DKRON_HA_LISTEN", Ipv4Addr::LOCALHOST.to_string());
    Ok(command)
}
