//! A pod's network, hostname and name resolution.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

/// Sets up the namespaces, and then sleeps to keep them alive. `$1` is the hostname, and `$2` a directory with the files
/// `hosts` and `resolv.conf`.
const SETUP_SCRIPT: &str = r#"printf %s "$1" > /proc/sys/kernel/hostname
mount --bind "$2/hosts" /etc/hosts
mount --bind "$2/resolv.conf" /etc/resolv.conf
ip link set lo up
echo ready
exec sleep infinity"#;

/// Network, mount and UTS namespaces, kept alive by a sleeping process. Dropping the sandbox removes them.
pub struct Sandbox {
    holder: Child,
}

impl Sandbox {
    /// Creates a sandbox that has only a loopback interface.
    pub fn build(hostname: &str, etc_dir: &Path) -> Result<Self> {
        let holder = Command::new("unshare")
            .args(["--net", "--uts", "--mount", "--propagation", "private", "--"])
            .args(["sh", "-ec", SETUP_SCRIPT, "sh", hostname])
            .arg(etc_dir)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn();
        let mut sandbox = Self { holder: holder.context("starting the sandbox of a pod")? };
        let output = sandbox.holder.stdout.take().context("opening the sandbox's stdout")?;
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).context("reading from the sandbox")?;
        ensure!(line == "ready\n", "failed to set up the sandbox of {hostname}");
        Ok(sandbox)
    }

    /// The PID of the process that keeps the namespaces alive.
    pub fn pid(&self) -> u32 {
        self.holder.id()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
