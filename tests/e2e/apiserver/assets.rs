//! Locates the Kubernetes programs that `tests/support/kubernetes/tools/build` builds.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// The paths of the Kubernetes programs that the tests run, such as kube-apiserver and kubectl.
#[derive(Clone)]
pub struct Assets {
    pub etcd: PathBuf,
    pub api_server: PathBuf,
    pub controller_manager: PathBuf,
    pub kubectl: PathBuf,
    /// The path of `helm`, or `None` if Helm could not be built.
    pub helm: Option<PathBuf>,
}

impl Assets {
    /// Finds the Kubernetes programs in `directory`. Fails if any program other than Helm is missing.
    pub fn in_directory(directory: &Path) -> Result<Self> {
        let find = |name| {
            let path = directory.join(name);
            ensure!(path.is_file(), "{} is missing; run tests/support/kubernetes/tools/build", path.display());
            Ok(path)
        };
        Ok(Self {
            etcd: find("etcd")?,
            api_server: find("kube-apiserver")?,
            controller_manager: find("kube-controller-manager")?,
            kubectl: find("kubectl")?,
            helm: std::env::var_os("DKRON_HA_HELM").map(PathBuf::from).or_else(|| find("helm").ok()),
        })
    }

    /// One line per program with the version that it reports, for the summary of the run.
    pub fn versions(&self) -> Result<Vec<String>> {
        let programs = [
            (&self.api_server, &["--version"][..]),
            (&self.controller_manager, &["--version"]),
            (&self.etcd, &["--version"]),
            (&self.kubectl, &["version", "--client"]),
        ];
        let helm = self.helm.iter().map(|helm| (helm, &["version", "--short"][..]));
        programs.into_iter().chain(helm).map(|(program, arguments)| version(program, arguments)).collect()
    }
}

fn version(program: &Path, arguments: &[&str]) -> Result<String> {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .with_context(|| format!("getting the version of {}", program.display()))?;
    ensure!(output.status.success(), "{} {arguments:?} failed with {}", program.display(), output.status);
    let stdout = String::from_utf8_lossy(&output.stdout);
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    Ok(format!("{name}: {}", stdout.lines().next().unwrap_or_default()))
}
