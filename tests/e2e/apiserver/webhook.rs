//! Runs `dkron-ha serve` as a local process, with the ServiceAccount and the permissions that it is installed with.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use dkron_ha::common::names::path::{METRICS, READYZ};
use test_support::kubernetes::process::{Process, UnexpectedExit};
use test_support::wait::wait_until;

use crate::counts::AdmissionCounts;
use crate::suite::log_dir;
use crate::{http, program};

const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for the webhook to exit after SIGTERM. With `--drain=0` it only finishes the requests in flight.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// How many times to try starting the webhook if a port turns out to be in use. Each attempt chooses new ports.
const MAX_START_ATTEMPTS: usize = 3;

/// A webhook process that runs until this value is dropped, except during [`Webhook::while_down`].
pub struct Webhook {
    process: Mutex<Option<Process>>,
    ports: Ports,
    cert_dir: PathBuf,
    kubeconfig: PathBuf,
    /// The counts of admission requests that earlier webhook processes handled. They are kept here because a restart
    /// resets the webhook's metrics.
    earlier_counts: Mutex<AdmissionCounts>,
}

/// The ports of one `dkron-ha serve` process.
pub struct Ports {
    pub webhook: u16,
    pub admin: u16,
}

impl Ports {
    pub fn choose() -> Result<Self> {
        // Keep both listeners open at once, so that the operating system assigns them different ports.
        let webhook = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let admin = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        Ok(Self { webhook: webhook.local_addr()?.port(), admin: admin.local_addr()?.port() })
    }
}

impl Webhook {
    /// Starts the webhook with the credentials in `kubeconfig`, and waits until it is ready.
    pub fn start(cert_dir: &Path, kubeconfig: &Path) -> Result<Self> {
        for _ in 1..MAX_START_ATTEMPTS {
            match Self::start_once(cert_dir, kubeconfig) {
                Err(error) if error.downcast_ref().is_some_and(UnexpectedExit::is_port_conflict) => {}
                result => return result,
            }
        }
        Self::start_once(cert_dir, kubeconfig)
    }

    fn start_once(cert_dir: &Path, kubeconfig: &Path) -> Result<Self> {
        let webhook = Self {
            process: Mutex::default(),
            ports: Ports::choose()?,
            cert_dir: cert_dir.to_owned(),
            kubeconfig: kubeconfig.to_owned(),
            earlier_counts: Mutex::default(),
        };
        webhook.start_process()?;
        Ok(webhook)
    }

    /// The port that serves admission requests.
    pub fn port(&self) -> u16 {
        self.ports.webhook
    }

    fn start_process(&self) -> Result<()> {
        let arguments = [
            "serve".to_owned(),
            format!("--listen={}", Ipv4Addr::LOCALHOST),
            format!("--webhook-port={}", self.ports.webhook),
            format!("--admin-port={}", self.ports.admin),
            format!("--cert-dir={}", self.cert_dir.display()),
            // Shut down without a delay. The API server calls this process directly, so the webhook need not wait to be
            // removed from a Service's endpoints.
            "--drain=0".to_owned(),
            // Watch StatefulSets, so that agents are matched to their cluster as in a real installation.
            "--watch=always".to_owned(),
            "--log=dkron_ha=debug".to_owned(),
        ];
        let environment = [("KUBECONFIG", self.kubeconfig.as_os_str())];
        let mut process = Process::start("dkron-ha-serve", program::path(), &arguments, &environment, &log_dir())?;
        let ready = wait_until("dkron-ha serve to be ready", READY_TIMEOUT, || {
            process.check()?;
            Ok(http::get(self.ports.admin, READYZ).is_ok_and(|response| response.status == 200).then_some(()))
        });
        if let Err(error) = ready {
            return Err(if error.is::<UnexpectedExit>() { error } else { anyhow!("{error}\n{}", process.log_tail()) });
        }
        *lock(&self.process) = Some(process);
        Ok(())
    }

    /// Sends SIGTERM, as the kubelet does, and fails unless the webhook exits with status 0.
    fn stop_process(&self) -> Result<()> {
        let counts = self.current_process_counts()?;
        let Some(process) = lock(&self.process).take() else { bail!("the webhook is not running") };
        let mut earlier_counts = lock(&self.earlier_counts);
        *earlier_counts = std::mem::take(&mut *earlier_counts).plus(&counts);
        let status = process.terminate(EXIT_TIMEOUT)?;
        ensure!(status.success(), "dkron-ha serve exited with {status} after SIGTERM");
        Ok(())
    }

    /// Stops the webhook, runs `scenario`, and restarts the webhook on the same ports, even if the scenario fails.
    pub fn while_down<T>(&self, scenario: impl FnOnce() -> Result<T>) -> Result<T> {
        self.stop_process()?;
        let outcome = scenario();
        self.start_process().context("restarting the webhook")?;
        outcome
    }

    /// The admission requests handled since the first start, across restarts.
    pub fn counts(&self) -> Result<AdmissionCounts> {
        Ok(self.current_process_counts()?.plus(&lock(&self.earlier_counts)))
    }

    pub fn metrics(&self) -> Result<String> {
        Ok(http::get(self.ports.admin, METRICS)?.body)
    }

    /// Runs `scenario`, and returns its result with the admission requests that the webhook handled meanwhile.
    pub fn count_during<T>(&self, scenario: impl FnOnce() -> Result<T>) -> Result<(T, AdmissionCounts)> {
        let before = self.counts()?;
        let outcome = scenario()?;
        Ok((outcome, self.counts()?.since(&before)))
    }

    fn current_process_counts(&self) -> Result<AdmissionCounts> {
        let response = http::get(self.ports.admin, METRICS).context("fetching the webhook's metrics")?;
        ensure!(response.status == 200, "GET {METRICS} returned {}", response.status);
        AdmissionCounts::parse(&response.body)
    }
}

/// Locks the mutex, ignoring poisoning: a panic fails one scenario, but the webhook is still usable for the others.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
