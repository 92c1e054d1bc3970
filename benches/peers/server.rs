//! A server in a process of its own.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dkron_ha::cli::demo::client::Client;
use hyper::body::Bytes;
use nix::time::{ClockId, clock_getcpuclockid};
use nix::unistd::Pid;
use rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::crypto::{CryptoProvider, ring};

/// It ends with this value.
pub struct Server {
    pub name: &'static str,
    pub process: Child,
    client: Client,
}

impl Server {
    /// Starts a command line, and waits until it answers on `port`.
    pub async fn start(name: &'static str, words: &[String], port: u16, authority: &str) -> Result<Self> {
        let mut command = Command::new(&words[0]);
        let mut process = command.args(&words[1..]).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        // What Go's clients choose.
        let cipher_suites = vec![TLS13_AES_128_GCM_SHA256];
        let provider = Arc::new(CryptoProvider { cipher_suites, ..ring::default_provider() });
        for _ in 0..600 {
            ensure!(process.try_wait()?.is_none(), "{name} has ended: {words:?}");
            let address = ([127, 0, 0, 1], port).into();
            if let Ok(client) = Client::connect(address, "localhost", authority, Arc::clone(&provider)).await {
                return Ok(Self { name, process, client });
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        anyhow::bail!("{name} does not answer")
    }

    /// Its answer, which has to allow with a patch.
    pub async fn ask(&mut self, body: &Bytes) -> Result<Bytes> {
        let (status, answer) = self.client.post(body.clone()).await?;
        let says = |what: &str| answer.windows(what.len()).any(|part| part == what.as_bytes());
        // kube-rs writes the bytes as a list of numbers, which Go reads as well.
        let good = status == 200 && says(r#""allowed":true"#) && (says(r#""patch":""#) || says(r#""patch":["#));
        ensure!(good, "{}: {status}: {}", self.name, String::from_utf8_lossy(&answer[..answer.len().min(300)]));
        Ok(answer)
    }

    /// Processor time of all its threads so far, in µs.
    pub fn time(&self) -> Result<f64> {
        let clock: ClockId = clock_getcpuclockid(Pid::from_raw(i32::try_from(self.process.id())?))?;
        Ok(Duration::from(clock.now()?).as_secs_f64() * 1e6)
    }

    /// A kind of its memory, such as `VmRSS:`, in MiB.
    pub fn memory(&self, kind: &str) -> Result<f64> {
        let status = std::fs::read_to_string(Path::new("/proc").join(self.process.id().to_string()).join("status"))?;
        let line = status.lines().find_map(|line| line.strip_prefix(kind)).context("no such memory")?;
        Ok(line.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Failing means that it is gone.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
