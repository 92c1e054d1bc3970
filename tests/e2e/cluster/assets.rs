//! Locates the programs and images that the suite needs. `tests/e2e/cluster/run` builds them, and passes their paths in
//! environment variables.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::process::getuid;

/// The host's programs that nodes need, each with an argument that makes it exit successfully.
const REQUIRED_PROGRAMS: [(&str, &str); 6] = [
    ("containerd", "--version"),
    ("ctr", "--version"),
    ("runc", "--version"),
    ("iptables", "--version"),
    ("ip", "-V"),
    ("tar", "--version"),
];

/// Where Debian installs the CNI plugins.
pub const CNI_PLUGIN_DIR: &str = "/usr/lib/cni";

/// Where Debian installs the static busybox.
pub const BUSYBOX: &str = "/bin/busybox";

#[derive(Clone)]
pub struct Assets {
    /// The directory into which the script `tests/support/kubernetes/tools/build` puts tools such as `kubelet` and
    /// `etcd`.
    tool_dir: PathBuf,
    /// The `dkron-ha` of the image, for running CLI commands outside the cluster.
    pub dkron_ha: PathBuf,
    /// The dkron-ha image, as an OCI archive.
    pub image: PathBuf,
    /// The image of the release before the current one, if it has been built.
    pub previous_release_image: Option<PathBuf>,
    /// The dkron that pods run: the real one if `DKRON_BIN` is set, and otherwise the fake one.
    pub dkron: PathBuf,
    pub is_real_dkron: bool,
    /// A real dkron 4.1, for the scenarios that mix releases.
    pub dkron_4_1: Option<PathBuf>,
    /// The fake dkron. It is needed even when pods run real dkron, because it also simulates Dkron Pro by acting as a
    /// proxy in front of another dkron.
    pub fake_dkron: PathBuf,
}

impl Assets {
    pub fn from_environment() -> Result<Self> {
        let optional = |name: &str| std::env::var_os(name).map(PathBuf::from);
        let required = |name| optional(name).with_context(|| format!("{name} is not set; use tests/e2e/cluster/run"));
        let real_dkron = optional("DKRON_BIN");
        let fake_dkron = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).with_file_name("standin/dkron");
        Ok(Self {
            tool_dir: required("KUBE_ASSETS")?,
            dkron_ha: required("DKRON_HA_PROGRAM")?,
            image: required("DKRON_HA_IMAGE_TAR")?,
            previous_release_image: optional("DKRON_HA_PREVIOUS_IMAGE_TAR"),
            is_real_dkron: real_dkron.is_some(),
            dkron_4_1: optional("DKRON_BIN_V4_1").filter(|_| real_dkron.is_some()),
            dkron: real_dkron.unwrap_or_else(|| fake_dkron.clone()),
            fake_dkron,
        })
    }

    /// Fails unless this machine has everything that is needed to run a node.
    pub fn check_prerequisites(&self) -> Result<()> {
        ensure!(getuid().is_root(), "running containers requires root");
        for (program, argument) in REQUIRED_PROGRAMS {
            let status = Command::new(program).arg(argument).stdout(Stdio::null()).stderr(Stdio::null()).status();
            ensure!(status.is_ok_and(|status| status.success()), "the program `{program}` is missing");
        }
        let bridge_plugin = Path::new(CNI_PLUGIN_DIR).join("bridge");
        for file in [&self.dkron_ha, &self.image, &self.dkron, Path::new(BUSYBOX), &bridge_plugin] {
            ensure!(file.is_file(), "{} is missing", file.display());
        }
        // Without this module, a Service's replies between two pods of one node would bypass kube-proxy's rules.
        ensure!(
            Path::new("/proc/sys/net/bridge").is_dir(),
            "the kernel module br_netfilter is not loaded; run `modprobe br_netfilter`"
        );
        Ok(())
    }

    /// Returns the path of a tool that was built for the suite, such as `kubelet`, `etcd` or `coredns`.
    pub fn tool(&self, name: &str) -> PathBuf {
        self.tool_dir.join(name)
    }

    /// Returns one line per program, with the version that the program reports.
    pub fn versions(&self) -> Vec<String> {
        let kubernetes =
            ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy", "etcd"];
        let commands = kubernetes.iter().map(|name| (self.tool(name), "--version")).chain([
            (self.tool("coredns"), "-version"),
            (self.tool("cert-manager"), "--version"),
            (PathBuf::from("containerd"), "--version"),
            (PathBuf::from("runc"), "--version"),
            (self.dkron_ha.clone(), "--version"),
            (self.dkron.clone(), "version"),
        ]);
        commands.map(|(program, argument)| version_line(&program, argument)).collect()
    }
}

fn version_line(program: &Path, argument: &str) -> String {
    let name = program.file_name().unwrap_or_default().to_string_lossy().into_owned();
    match Command::new(program).arg(argument).output() {
        Ok(output) => {
            let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
            let line =
                stdout.lines().find(|line| line.to_lowercase().contains("version")).or_else(|| stdout.lines().next());
            format!("{name}: {}", line.unwrap_or_default())
        }
        Err(error) => format!("{name}: {error}"),
    }
}
