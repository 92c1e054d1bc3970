//! Runs one of several `dkron-ha serve` processes behind a [`crate::service::FakeService`].

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use dkron_ha::common::names::path::{METRICS, READYZ};
use test_support::kubernetes::process::Process;

use crate::http;
use crate::service::Endpoint;
use crate::webhook::Ports;

pub struct ReplicaConfig<'a> {
    /// Names the process in error messages, and its log file.
    pub name: &'static str,
    pub program: &'a Path,
    pub kubeconfig: &'a Path,
    /// Further flags for `dkron-ha serve`.
    pub flags: &'a [&'a str],
    /// The directory for the log file.
    pub logs: &'a Path,
}

/// One `dkron-ha serve` process, which is killed on drop.
pub struct Replica {
    pub process: Process,
    pub ports: Ports,
    log_file: PathBuf,
}

impl Replica {
    /// Starts the process, without waiting for it to be ready.
    pub fn start(config: &ReplicaConfig<'_>) -> Result<Self> {
        let ports = Ports::choose()?;
        let mut arguments = vec![
            "serve".to_owned(),
            format!("--listen={}", Ipv4Addr::LOCALHOST),
            format!("--webhook-port={}", ports.webhook),
            format!("--admin-port={}", ports.admin),
            "--watch=always".to_owned(),
        ];
        arguments.extend(config.flags.iter().map(|&flag| flag.to_owned()));
        // The second variable is from the Deployment.
        let environment = [("KUBECONFIG", config.kubeconfig.as_os_str()), ("MIMALLOC_PURGE_DELAY", "10".as_ref())];
        let process = Process::start(config.name, config.program, &arguments, &environment, config.logs)?;
        Ok(Self { process, ports, log_file: config.logs.join(format!("{}.log", config.name)) })
    }

    pub fn endpoint(&self) -> Endpoint {
        Endpoint { webhook_port: self.ports.webhook, admin_port: self.ports.admin }
    }

    /// The status code and the body of the readiness probe's response.
    pub fn readiness(&self) -> Result<(u16, String)> {
        let response = http::get(self.ports.admin, READYZ)?;
        Ok((response.status, response.body))
    }

    /// The value of a metric series, given as its name and labels, or 0 if the series does not exist.
    pub fn metric(&self, series: &str) -> Result<u64> {
        let text = http::get(self.ports.admin, METRICS)?.body;
        let value = text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
        Ok(value.unwrap_or_default())
    }

    /// The number of series of a metric that has labels.
    pub fn count_series(&self, name: &str) -> Result<usize> {
        Ok(http::get(self.ports.admin, METRICS)?.body.matches(&format!("\n{name}{{")).count())
    }

    /// Everything that the process has logged so far.
    pub fn log(&self) -> Result<String> {
        fs::read_to_string(&self.log_file).with_context(|| format!("reading {}", self.log_file.display()))
    }
}
