//! Runs the sidecar (`dkron-ha label`) as a local process, with the environment that it would have in a pod.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::env;
use dkron_ha::common::names::path::METRICS;
use test_support::kubernetes::process::Process;
use test_support::memory;

use crate::suite::log_dir;
use crate::{http, program};

/// How long to wait for the sidecar to exit after SIGTERM. Its graceful shutdown takes at most 3 s.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The unit of CPU times in `/proc` (`USER_HZ`), which Linux fixes at 100 for user space.
const TICKS_PER_SECOND: u64 = 100;

/// What the sidecar's container would get from its pod. All ports are on loopback.
pub struct PodContext<'s> {
    pub pod: &'s str,
    pub namespace: &'s str,
    pub api_server_port: u16,
    pub dkron_port: u16,
    pub wrapper_port: u16,
    /// The directory with the ServiceAccount's `ca.crt` and `token`. The sidecar also writes `desired.json`, its report
    /// of the StatefulSet's state, there.
    pub directory: &'s Path,
}

/// A running sidecar process, which is killed on drop.
pub struct Sidecar {
    process: Process,
    port: u16,
}

/// The resource usage of a process, read from `/proc`.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// User and system CPU time since the process started.
    pub cpu: Duration,
    /// The memory that is not mapped from a file, in KiB. The pages of the program are shared by all sidecars of a node,
    /// and Linux can reclaim them.
    pub private_kib: u32,
}

impl Sidecar {
    pub fn start(context: &PodContext<'_>) -> Result<Self> {
        let port = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0))?.local_addr()?.port();
        let desired = desired_file(context.directory);
        let environment: [(&str, OsString); 11] = [
            (env::POD_NAME, context.pod.into()),
            (env::STATEFULSET_NAMESPACE, context.namespace.into()),
            (env::KUBERNETES_HOST, Ipv4Addr::LOCALHOST.to_string().into()),
            (env::KUBERNETES_PORT, context.api_server_port.to_string().into()),
            (env::SERVICE_ACCOUNT_DIR, context.directory.into()),
            (env::DKRON_HTTP_PORT, context.dkron_port.to_string().into()),
            (env::WRAPPER_PORT, context.wrapper_port.to_string().into()),
            (env::SIDECAR_PORT, port.to_string().into()),
            (env::DESIRED_FILE, desired.into()),
            ("DKRON_HA_LOG", "info".into()),
            // Some platforms set this in every container. The sidecar must ignore it.
            ("HTTPS_PROXY", "http://127.0.0.1:9".into()),
        ];
        let environment: Vec<(&str, &OsStr)> =
            environment.iter().map(|(name, value)| (*name, value.as_os_str())).collect();
        let program = program::sidecar_path();
        let process = Process::start("dkron-ha-label", &program, &["label".to_owned()], &environment, &log_dir())?;
        Ok(Self { process, port })
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Sends a GET request to the sidecar's own HTTP port.
    pub fn get(&self, path: &str) -> Result<http::Response> {
        http::get(self.port, path)
    }

    /// The value of a metric series, given as its name and labels, or 0 if the series does not exist yet.
    pub fn metric(&self, name: &str) -> Result<f64> {
        let metrics = self.get(METRICS)?.body;
        let line = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.map_or(Ok(0.0), |value| value.parse().with_context(|| format!("parsing the value {value} of {name}")))
    }

    /// Sends SIGTERM, and fails unless the sidecar exits with status 0.
    pub fn terminate(self) -> Result<()> {
        let status = self.process.terminate(EXIT_TIMEOUT)?;
        ensure!(status.success(), "dkron-ha label exited with {status} after SIGTERM");
        Ok(())
    }

    pub fn usage(&self) -> Result<Usage> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.process.id()))?;
        // In the process's `stat` file in `/proc`, skip past the program name, which is in parentheses and may contain
        // spaces.
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
        let ticks = |field: usize| -> Result<u64> {
            Ok(fields.get(field).context("/proc/<pid>/stat has too few fields")?.parse()?)
        };
        let user_ticks = ticks(11)?;
        let system_ticks = ticks(12)?;
        let cpu = Duration::from_millis((user_ticks + system_ticks) * 1000 / TICKS_PER_SECOND);
        Ok(Usage { cpu, private_kib: memory::private_kib(self.process.id())? })
    }
}

/// The path of `desired.json`, in which the sidecar passes the StatefulSet's state to the wrapper.
pub fn desired_file(directory: &Path) -> PathBuf {
    directory.join("desired.json")
}
