//! Runs one replica: the real `dkron-ha serve`, with its own IP address like a pod.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use dkron_ha::common::names::{path, port};
use http_body_util::Empty;
use hyper::body::Bytes;
use hyper::client::conn::http1::handshake;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustix::process::{Pid, Signal, kill_process};
use test_support::kill_with_parent;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// The program under test.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_dkron-ha");

/// The time limit for a replica to start or to exit. It is longer than either takes, even on a slow machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(150);

pub const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The settings that all replicas of a scenario share.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaConfig<'a> {
    /// Contains `tls.crt` and `tls.key`, and receives the replicas' logs.
    pub directory: &'a Path,
    /// The value of `--drain`. `None` uses the default.
    pub drain_seconds: Option<u64>,
}

/// A running `dkron-ha serve`. It is killed when dropped, or by the kernel if the test program dies first.
pub struct Replica {
    ip: Ipv4Addr,
    child: Child,
    log_file: PathBuf,
}

impl Replica {
    /// Starts a replica. Call this only on the main thread, because the replica is killed when the thread that spawned
    /// it ends.
    pub fn spawn(config: &ReplicaConfig) -> Result<Self> {
        Self::spawn_command(kill_with_parent::command(Path::new(PROGRAM))?, config, "never")
    }

    /// Spawns `command`, which must end up executing [`PROGRAM`]. `watch` is the value of `--watch`.
    pub fn spawn_command(mut command: Command, config: &ReplicaConfig, watch: &str) -> Result<Self> {
        let ip = allocate_loopback_address();
        let log_file = config.directory.join(format!("{ip}.log"));
        let output = File::create(&log_file).context("creating the log file")?;
        command
            .arg("serve")
            .arg(format!("--listen={ip}"))
            .arg(format!("--cert-dir={}", config.directory.display()))
            .args(config.drain_seconds.map(|seconds| format!("--drain={seconds}")))
            .arg(format!("--watch={watch}"))
            .stdin(Stdio::null())
            .stdout(output.try_clone().context("duplicating the log file's descriptor")?)
            .stderr(output);
        let child = command.spawn().context("starting dkron-ha serve")?;
        Ok(Self { ip, child, log_file })
    }

    pub fn webhook_address(&self) -> SocketAddr {
        (self.ip, port::WEBHOOK).into()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Polls `/readyz` until it succeeds, as the kubelet does.
    pub async fn wait_until_ready(&mut self) -> Result<()> {
        let started = Instant::now();
        while !is_ready((self.ip, port::ADMIN).into()).await {
            if let Some(status) = self.exit_status()? {
                bail!("dkron-ha serve exited with {status}:\n{}", self.log());
            }
            if started.elapsed() > WAIT_TIMEOUT {
                bail!("dkron-ha serve is not ready after {WAIT_TIMEOUT:?}:\n{}", self.log());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub fn send_signal(&self, signal: Signal) -> Result<()> {
        kill_process(Pid::from_child(&self.child), signal).context("sending a signal")
    }

    /// Returns `None` while the replica is running.
    pub fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        self.child.try_wait().context("checking whether a replica has exited")
    }

    pub async fn wait_for_exit(&mut self) -> Result<ExitStatus> {
        let started = Instant::now();
        loop {
            if let Some(status) = self.exit_status()? {
                return Ok(status);
            }
            if started.elapsed() > WAIT_TIMEOUT {
                bail!("dkron-ha serve did not exit within {WAIT_TIMEOUT:?}:\n{}", self.log());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns everything that the replica has written to stdout and stderr.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log_file).unwrap_or_else(|error| error.to_string())
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        // Ignore a failure to kill the replica, which means that its process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn is_ready(admin_address: SocketAddr) -> bool {
    let probe = async {
        let (mut sender, connection) = handshake(TokioIo::new(TcpStream::connect(admin_address).await?)).await?;
        tokio::spawn(connection);
        let request = Request::get(path::READYZ).header("host", "replica").body(Empty::<Bytes>::new())?;
        anyhow::Ok(sender.send_request(request).await?.status() == StatusCode::OK)
    };
    probe.await.unwrap_or(false)
}

/// Returns a new address in `127.128.0.0/9`, so that every replica can use the default ports. The address includes part
/// of the PID, which keeps concurrent test programs apart.
fn allocate_loopback_address() -> Ipv4Addr {
    static ALLOCATED: AtomicU32 = AtomicU32::new(0);
    let replica_bits = ALLOCATED.fetch_add(1, Ordering::Relaxed) % 4096;
    let process_bits = (std::process::id() % 2048) << 12;
    Ipv4Addr::from(0x7f80_0000 | process_bits | replica_bits)
}
