//! Starts and stops a real control plane: etcd, kube-apiserver and kube-controller-manager on loopback.
//!
//! Pods are stored and controllers act on them, but nothing schedules or runs a pod.

use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use anyhow::{Context, Result, anyhow};
use tempfile::TempDir;
use test_support::kubernetes::credentials::Credentials;
use test_support::kubernetes::flags;
use test_support::kubernetes::kubectl::Kubectl;
use test_support::kubernetes::process::{Process, UnexpectedExit};
use test_support::kubernetes::stopwatch::Stopwatch;
use test_support::wait::{TimedOut, wait_until};

use crate::assets::Assets;
use crate::audit::AuditLog;
use crate::components::{self, Ports, Profile};
use crate::suite::log_dir;

const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// How many times to try starting the control plane if a port turns out to be in use. Each attempt chooses new ports.
const MAX_START_ATTEMPTS: usize = 3;

/// A running control plane. Dropping it kills its processes and removes their data.
pub struct ControlPlane {
    /// Declared before `directory`, so that the processes are killed before their data is removed.
    processes: Vec<Process>,
    kubectl: Kubectl,
    audit: AuditLog,
    versions: Vec<String>,
    startup_times: String,
    directory: TempDir,
}

impl ControlPlane {
    /// Deletes the logs of the previous run and starts the programs in `assets_dir`. Returns once pods can be created
    /// in the `default` namespace.
    pub fn start(assets_dir: &Path) -> Result<Self> {
        Self::start_with_profile(assets_dir, &log_dir(), Profile::FULL)
    }

    /// Like [`Self::start`], but with other settings and another directory for the logs.
    pub fn start_with_profile(assets_dir: &Path, logs: &Path, profile: Profile) -> Result<Self> {
        clear_log_dir(logs).with_context(|| format!("emptying {}", logs.display()))?;
        Self::start_with_retries(&Assets::in_directory(assets_dir)?, logs, profile)
    }

    /// Starts a control plane next to one that is already running. Its logs go to the subdirectory `name`.
    pub fn start_additional(assets_dir: &Path, name: &str) -> Result<Self> {
        let logs = log_dir().join(name);
        fs::create_dir_all(&logs).with_context(|| logs.display().to_string())?;
        Self::start_with_retries(&Assets::in_directory(assets_dir)?, &logs, Profile::FULL)
    }

    fn start_with_retries(assets: &Assets, logs: &Path, profile: Profile) -> Result<Self> {
        for _ in 1..MAX_START_ATTEMPTS {
            match Self::start_once(assets, logs, profile) {
                Err(error) if error.downcast_ref().is_some_and(UnexpectedExit::is_port_conflict) => {}
                result => return result,
            }
        }
        Self::start_once(assets, logs, profile)
    }

    fn start_once(assets: &Assets, logs: &Path, profile: Profile) -> Result<Self> {
        let mut stopwatch = Stopwatch::start();
        let directory = tempfile::Builder::new().prefix("dkron-ha-apiserver-").tempdir()?;
        let ports = Ports::choose()?;
        let address = (Ipv4Addr::LOCALHOST, ports.api_server).into();
        let credentials = Credentials::write(directory.path(), address, &["localhost"])?;
        let audit = AuditLog::in_directory(directory.path(), profile.audit_policy)?;
        let home = directory.path().join("home");
        fs::create_dir(&home).context("creating a home directory for kubectl")?;
        let kubectl = Kubectl::new(assets.kubectl.clone(), credentials.kubeconfig("admin"), home);
        stopwatch.lap("files");

        let arguments = flags::etcd(directory.path(), ports.etcd);
        let mut processes = vec![Process::start("etcd", &assets.etcd, &arguments, &[], logs)?];
        wait_for(&mut processes, "etcd to listen", || Ok(is_listening(ports.etcd)))?;
        stopwatch.lap("etcd");

        let arguments = components::api_server_flags(directory.path(), &credentials, ports.etcd, profile);
        processes.push(Process::start("kube-apiserver", &assets.api_server, &arguments, &[], logs)?);
        wait_for(&mut processes, "kube-apiserver to listen", || Ok(is_listening(ports.api_server)))?;
        wait_for(&mut processes, "kube-apiserver to be ready", || {
            Ok(kubectl.run(&["get", "--raw=/readyz"], None)?.status.success())
        })?;
        stopwatch.lap("kube-apiserver");

        let arguments = components::controller_manager_flags(directory.path(), &credentials, profile);
        processes.push(Process::start("kube-controller-manager", &assets.controller_manager, &arguments, &[], logs)?);
        wait_for(&mut processes, "the default ServiceAccount", || {
            Ok(kubectl.find("serviceaccount", "default", "default")?.is_some())
        })?;
        stopwatch.lap("kube-controller-manager");

        let versions = assets.versions()?;
        Ok(Self { processes, kubectl, audit, versions, startup_times: stopwatch.to_string(), directory })
    }

    /// A kubectl that acts as a cluster administrator in the `default` namespace.
    pub fn kubectl(&self) -> &Kubectl {
        &self.kubectl
    }

    pub fn audit(&self) -> &AuditLog {
        &self.audit
    }

    /// The versions of the Kubernetes programs in use, one line for each program.
    pub fn versions(&self) -> &[String] {
        &self.versions
    }

    /// A text that says how long each stage of starting the control plane took.
    pub fn startup_times(&self) -> &str {
        &self.startup_times
    }

    /// Kills the control plane's processes and removes their data. Returns how long that took.
    pub fn stop(self) -> Result<Duration> {
        let started = Instant::now();
        let Self { processes, directory, .. } = self;
        drop(processes);
        directory.close().context("removing the data of the control plane")?;
        Ok(started.elapsed())
    }
}

fn clear_log_dir(logs: &Path) -> io::Result<()> {
    match fs::remove_dir_all(logs) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => fs::create_dir_all(logs),
    }
}

/// Waits for `condition`, and fails as soon as one of `processes` has exited. The processes are checked because a
/// condition such as an open port could also be met by an unrelated program. After a timeout, the error includes the
/// end of each process's log.
fn wait_for(processes: &mut [Process], what: &str, mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
    let result = wait_until(what, READY_TIMEOUT, || {
        processes.iter_mut().try_for_each(Process::check)?;
        Ok(condition()?.then_some(()))
    });
    result.map_err(|error| {
        if !error.is::<TimedOut>() {
            return error;
        }
        let log_tails: String = processes.iter().map(Process::log_tail).collect();
        anyhow!("{error}\n{log_tails}")
    })
}

fn is_listening(port: u16) -> bool {
    TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
}
