//! Looks into a server's or an agent's pod, without assuming dkron's default ports or node name.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;
use test_support::http;
use test_support::pod_client::raft::{self, Server};

use super::container::Container;
use super::pod::Pod;
use super::{Cluster, Ordinal};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl Cluster {
    /// Sends a request to this server's dkron API, and returns the response if it reports success.
    pub fn call_api(&self, ordinal: Ordinal, method: &str, path: &str, body: Option<&Value>) -> Result<Value> {
        let at = (self.address(ordinal)?, self.spec.http_port);
        let body = body.map(Value::to_string);
        let response = http::request(at, method, path, body.as_deref(), REQUEST_TIMEOUT);
        response.and_then(|response| response.json()).with_context(|| format!("{method} {path} on server {ordinal}"))
    }

    /// The Raft configuration according to the server that listens on this address and RPC port.
    pub fn raft_config_at(&self, address: IpAddr, rpc_port: u16) -> Result<Vec<Server>> {
        raft::list_at(&self.dkron_cli, (address, rpc_port).into())
    }

    pub fn address_of(&self, pod: &str) -> Result<IpAddr> {
        let (_, address) = self.pod_named(pod)?.instance().with_context(|| format!("{pod} is not running"))?;
        Ok(address)
    }

    pub fn container_of(&self, pod: &str) -> Result<Arc<Container>> {
        self.pod_named(pod)?.container()
    }

    /// The output of all containers that the pod has had.
    pub fn log_of(&self, pod: &str) -> Result<String> {
        std::fs::read_to_string(self.dir.join(format!("{pod}.log")))
            .with_context(|| format!("reading the log of {pod}"))
    }

    /// The directory that serves as the pod's data volume.
    pub fn volume_of(&self, pod: &str) -> Result<PathBuf> {
        Ok(self.pod_named(pod)?.data_dir())
    }

    /// Changes a file of the pod's manifest container, as an update of its ConfigMap would, and sends PID 1 SIGHUP.
    pub fn reload_with(&self, pod: &str, file: &str, content: &str) -> Result<()> {
        let pod = self.pod_named(pod)?;
        let run_dir = pod.run_dir().context("the pod is not running")?;
        std::fs::write(run_dir.with_file_name("files").join(file), content)?;
        pod.container()?.signal(Signal::HUP);
        Ok(())
    }

    /// The TCP ports on which any process in the pod listens.
    pub fn listening_ports(&self, pod: &str) -> Result<BTreeSet<u16>> {
        let pid = self.pod_named(pod)?.sandbox_pid().with_context(|| format!("{pod} is not running"))?;
        // `ss` comes with `ip`. It needs a tenth of the time that reading `/proc/net/tcp` takes.
        let output = Command::new("nsenter")
            .args(["--target", &pid.to_string(), "--net", "--", "ss", "--listening", "--tcp", "--numeric"])
            .output()
            .context("running ss")?;
        ensure!(output.status.success(), "ss: {}", String::from_utf8_lossy(&output.stderr));
        let local_port = |line: &str| line.split_whitespace().nth(3)?.rsplit(':').next()?.parse().ok();
        Ok(String::from_utf8_lossy(&output.stdout).lines().filter_map(local_port).collect())
    }

    fn pod_named(&self, name: &str) -> Result<&Pod> {
        let mut pods = self.pods.iter().chain(&self.agents);
        pods.find(|pod| pod.name() == name).with_context(|| format!("there is no pod {name}"))
    }
}
