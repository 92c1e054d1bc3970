//! Runs one server as a child process, sends requests to it, and reads its CPU time and memory use.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dkron_ha::cli::commands::demo::client::WebhookClient;
use hyper::body::Bytes;
use nix::time::{ClockId, clock_getcpuclockid};
use nix::unistd::Pid;
use rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::crypto::{CryptoProvider, ring};

/// A server process and a connection to it. The process is killed when this value is dropped.
pub struct Server {
    pub name: &'static str,
    pub process: Child,
    client: WebhookClient,
}

impl Server {
    /// Runs `command_line`, and waits up to a minute for the server to accept a connection on `port`.
    pub async fn start(name: &'static str, command_line: &[String], port: u16, ca_pem: &str) -> Result<Self> {
        let mut command = Command::new(&command_line[0]);
        let mut process = command.args(&command_line[1..]).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        // Use the cipher suite that Go clients, such as the API server, choose.
        let cipher_suites = vec![TLS13_AES_128_GCM_SHA256];
        let provider = Arc::new(CryptoProvider { cipher_suites, ..ring::default_provider() });
        for _ in 0..600 {
            ensure!(process.try_wait()?.is_none(), "{name} exited during startup: {command_line:?}");
            let address = ([127, 0, 0, 1], port).into();
            if let Ok(client) = WebhookClient::connect(address, "localhost", ca_pem, Arc::clone(&provider)).await {
                return Ok(Self { name, process, client });
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        anyhow::bail!("{name} does not accept connections on port {port}")
    }

    /// Sends an admission request and returns the response body, which must allow the pod and contain a patch.
    pub async fn send_request(&mut self, body: &Bytes) -> Result<Bytes> {
        let (status, response) = self.client.post(body.clone()).await?;
        let contains = |text: &str| response.windows(text.len()).any(|window| window == text.as_bytes());
        // kube-rs encodes the patch as an array of numbers instead of base64. Go accepts both.
        let is_patched =
            status == 200 && contains(r#""allowed":true"#) && (contains(r#""patch":""#) || contains(r#""patch":["#));
        ensure!(
            is_patched,
            "{} did not return a patch (status {status}): {}",
            self.name,
            String::from_utf8_lossy(&response[..response.len().min(300)])
        );
        Ok(response)
    }

    /// Returns the CPU time that all threads of the server have used so far.
    pub fn cpu_micros(&self) -> Result<f64> {
        let clock: ClockId = clock_getcpuclockid(Pid::from_raw(i32::try_from(self.process.id())?))?;
        Ok(Duration::from(clock.now()?).as_secs_f64() * 1e6)
    }

    /// Reads a memory field, such as `VmRSS:`, from the server's `/proc/<pid>/status`.
    pub fn memory_mib(&self, field: &str) -> Result<f64> {
        let status = std::fs::read_to_string(Path::new("/proc").join(self.process.id().to_string()).join("status"))?;
        let value = status.lines().find_map(|line| line.strip_prefix(field));
        let value = value.with_context(|| format!("the process status has no field {field}"))?;
        Ok(value.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Ignore errors from stopping the server: they mean that its process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
