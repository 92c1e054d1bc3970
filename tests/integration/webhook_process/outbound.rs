//! Scenarios that check, with a seccomp filter, that the webhook makes no outbound calls while it handles requests.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::libc::SIGSYS;
use rustix::process::Signal;
use test_support::kill_with_parent;
use test_support::report::Row;
use tokio::runtime::Runtime;
use tokio::time::sleep;

use crate::api_server::ApiServer;
use crate::proxy::{Lag, Proxy};
use crate::replica::{POLL_INTERVAL, PROGRAM, Replica, ReplicaConfig, WAIT_TIMEOUT};
use crate::report::RowExt as _;
use crate::{certificates, fixtures, seccomp};

/// How many times the admission request for each fixture object is sent.
const PASSES: usize = 10;

/// Runs the webhook under a seccomp filter that kills it on any outbound network call, through startup, probes,
/// thousands of requests and shutdown. It must handle every request and exit successfully.
pub fn makes_no_outbound_calls() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let tls = certificates::generate(directory.path())?;
    let fixtures = fixtures::load_all()?;
    let config = ReplicaConfig { directory: directory.path(), drain_seconds: Some(0) };
    Runtime::new()?.block_on(async {
        let mut replica = Replica::spawn_command(filtered_command()?, &config, "never")?;
        replica.wait_until_ready().await?;
        let proc_status = fs::read_to_string(format!("/proc/{}/status", replica.pid()))?;
        ensure!(proc_status.contains("Seccomp:\t2\n"), "the webhook runs without a seccomp filter:\n{proc_status}");
        let no_lag = Lag { min: Duration::ZERO, max: Duration::ZERO };
        let proxy = Proxy::new(no_lag, &[replica.webhook_address()]);
        let api_server = ApiServer::new(proxy, tls, Duration::from_secs(90));
        for (index, fixture) in (0..PASSES).flat_map(|_| &fixtures).enumerate() {
            if let Err(failure) = api_server.call_webhook(fixture).await {
                let status = replica.exit_status()?;
                bail!("request {index} failed: {failure:?}; the webhook's exit status: {status:?}\n{}", replica.log());
            }
        }
        replica.send_signal(Signal::TERM)?;
        let status = replica.wait_for_exit().await?;
        ensure!(status.success(), "the webhook exited with {status}:\n{}", replica.log());
        Row::new("outbound calls forbidden", "every request succeeds, and the webhook shuts down gracefully")
            .measure("requests", PASSES * fixtures.len())
            .finish()
    })
}

/// Checks that the seccomp filter works, by configuring the webhook to watch an API server, which is a local listener.
/// Under the filter, the webhook must be killed before it connects. Without the filter, it must connect.
pub fn filter_kills_on_outbound_call() -> Result<()> {
    let directory = tempfile::tempdir()?;
    certificates::generate(directory.path())?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    listener.set_nonblocking(true)?;
    let kubeconfig = directory.path().join("kubeconfig");
    fs::write(&kubeconfig, kubeconfig_for(listener.local_addr()?))?;
    let config = ReplicaConfig { directory: directory.path(), drain_seconds: Some(0) };
    let spawn_watching = |mut command: Command| {
        command.env("KUBECONFIG", &kubeconfig);
        Replica::spawn_command(command, &config, "always")
    };
    Runtime::new()?.block_on(async {
        let mut replica = spawn_watching(filtered_command()?)?;
        let status = replica.wait_for_exit().await?;
        let was_killed_by_filter = status.signal() == Some(SIGSYS);
        ensure!(was_killed_by_filter, "expected SIGSYS, but the webhook exited with {status}:\n{}", replica.log());
        ensure!(listener.accept().is_err(), "the webhook connected despite the filter");

        let _unfiltered_replica = spawn_watching(kill_with_parent::command(Path::new(PROGRAM))?)?;
        let started = Instant::now();
        while listener.accept().is_err() {
            ensure!(started.elapsed() < WAIT_TIMEOUT, "the webhook does not connect even without the filter");
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    })
}

/// Returns a command that runs `dkron-ha` under the seccomp filter.
fn filtered_command() -> Result<Command> {
    let test_program = std::env::current_exe().context("finding the test program")?;
    Ok(seccomp::with_filter(kill_with_parent::command(&test_program)?, Path::new(PROGRAM)))
}

fn kubeconfig_for(server: SocketAddr) -> String {
    format!(
        "apiVersion: v1
kind: Config
current-context: test
clusters: [{{name: test, cluster: {{server: \"http://{server}\"}}}}]
users: [{{name: test, user: {{}}}}]
contexts: [{{name: test, context: {{cluster: test, user: test}}}}]
"
    )
}
