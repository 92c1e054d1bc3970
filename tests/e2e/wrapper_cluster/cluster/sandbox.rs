//! The pod sandbox, which outlives container restarts: the pod's network, hostname and name resolution.

use std::io::{BufRead, BufReader};
use std::net::IpAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::network::{Addresses, Link, Network};

/// Sets up the namespaces, and then sleeps to keep them alive. `$1` is the hostname, `$2` the hosts file, and `$3` the
/// `resolv.conf`.
const SETUP_SCRIPT: &str = "set -e
printf %s \"$1\" > /proc/sys/kernel/hostname
mount --bind \"$2\" /etc/hosts
mount --bind \"$3\" /etc/resolv.conf
ip link set lo up
echo ready
exec sleep infinity";

/// Network, mount and UTS namespaces, kept alive by a sleeping process. Dropping the sandbox removes them.
pub struct Sandbox {
    holder: Child,
    link: Option<Link>,
}

impl Sandbox {
    /// Creates a sandbox with a new IP address, or with the `reused` one.
    pub fn build(
        hostname: &str,
        hosts: &Path,
        resolv_conf: &Path,
        network: &Network,
        reused: Option<IpAddr>,
    ) -> Result<Self> {
        let mut holder = Command::new("unshare")
            .args([
                "--net",
                "--uts",
                "--mount",
                "--propagation",
                "private",
                "--",
                "sh",
                "-c",
                SETUP_SCRIPT,
                "sh",
                hostname,
            ])
            .args([hosts, resolv_conf])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .context("starting the sandbox of a pod")?;
        let output = holder.stdout.take().context("opening the sandbox's stdout")?;
        let mut sandbox = Self { holder, link: None };
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).context("reading from the sandbox")?;
        ensure!(line == "ready\n", "failed to set up the sandbox of {hostname}");
        sandbox.link = Some(network.connect(sandbox.pid(), reused)?);
        Ok(sandbox)
    }

    /// The PID of the process that keeps the namespaces alive.
    pub fn pid(&self) -> u32 {
        self.holder.id()
    }

    pub fn addresses(&self) -> Addresses {
        self.link.as_ref().expect("a sandbox is connected when it is built").addresses
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        self.link = None;
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
