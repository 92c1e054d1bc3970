//! Runs a container as a manifest describes it, in place of the suite's standard dkron container.
//!
//! Every pod sees its volumes and programs at the same paths, so that all pods can share one template. The paths are
//! below `/mnt`, because the suite must not create directories in the machine's root directory.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, bail};
use dkron_ha::common::names::{env, path};
use k8s_openapi::api::core::v1::{Container, EnvVar};

use super::container::ContainerSpec;
use super::pod::PodDirs;
use super::spec::{DESIRED_FILE_VARIABLE, DOMAIN, NAMESPACE, RUN_DIR_VARIABLE, wrapper_path};

/// The data volume, which is also the container's working directory.
pub const DATA_VOLUME: &str = "/mnt/data";

/// The volume with [`ManifestContainer::files`].
pub const FILES_VOLUME: &str = "/mnt/files";

/// The image's dkron, which is on `PATH` and is the image's entry point.
pub const DKRON_PATH: &str = "/mnt/bin/dkron";

const WRAPPER_PATH: &str = "/mnt/dkron-ha-init";

/// Where the official image has dkron. Injection writes this path into a container that has no `command`.
const OFFICIAL_DKRON_PATH: &str = "/usr/local/bin/dkron";

const SEARCH_PATH: &str = "/mnt/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Completes the directory `$1` with the data volume `$2`, dkron `$3` and the wrapper `$4`, and mounts it on `/mnt`.
/// Then executes the remaining arguments. Any user can run the programs there, wherever they were built.
const MOUNT_SCRIPT: &str = r#"set -e
mount --bind "$2" "$1/data"
mount --bind "$3" "$1/bin/dkron"
mount --bind "$4" "$1/dkron-ha-init"
mount --rbind "$1" /mnt
cd /mnt/data
shift 4
exec "$@""#;

#[derive(Clone, Debug)]
pub struct ManifestContainer {
    /// Only `command`, `args` and `env` are used.
    pub container: Container,
    /// The contents of an executable ConfigMap volume, by file name.
    pub files: BTreeMap<&'static str, String>,
}

/// One creation of a pod.
pub struct PodInstance<'a> {
    pub name: &'a str,
    pub address: IpAddr,
    pub dirs: &'a PodDirs,
    pub dkron: &'a Path,
}

impl ManifestContainer {
    /// Does the kubelet's work: prepares the volumes, and resolves the variables and the command line.
    pub fn prepare(&self, pod: &PodInstance<'_>) -> Result<ContainerSpec> {
        let root = pod.dirs.run.parent().context("the run directory has no parent")?;
        self.prepare_volumes(root, pod.dirs).with_context(|| format!("preparing {}", root.display()))?;
        let variables = self.variables(pod)?;
        let command = self.container.command.clone().unwrap_or_else(|| vec![DKRON_PATH.to_owned()]);
        let command_line = command.iter().chain(self.container.args.iter().flatten());
        let mut argv: Vec<OsString> = ["sh", "-c", MOUNT_SCRIPT, "sh"].map(OsString::from).into();
        argv.extend([root, &pod.dirs.data, pod.dkron, &wrapper_path()].map(OsString::from));
        argv.extend(command_line.map(|arg| relocate(&expand(arg, &variables)).into()));
        let environment = variables.into_iter().map(|(name, value)| (name, value.into())).collect();
        Ok(ContainerSpec { argv, environment })
    }

    fn prepare_volumes(&self, root: &Path, dirs: &PodDirs) -> std::io::Result<()> {
        for dir in ["", "bin", "data", "files"].map(|name| root.join(name)) {
            fs::create_dir_all(&dir)?;
            fs::set_permissions(dir, Permissions::from_mode(0o755))?;
        }
        for mount_point in ["bin/dkron", "dkron-ha-init"] {
            fs::write(root.join(mount_point), "")?;
        }
        for (name, content) in &self.files {
            let file = root.join("files").join(name);
            fs::write(&file, content)?;
            fs::set_permissions(file, Permissions::from_mode(0o755))?;
        }
        // Like an `emptyDir`, these volumes are writable by every user.
        [&dirs.data, &dirs.run].into_iter().try_for_each(|dir| fs::set_permissions(dir, Permissions::from_mode(0o777)))
    }

    fn variables(&self, pod: &PodInstance<'_>) -> Result<BTreeMap<String, String>> {
        let defaults = [
            ("PATH", SEARCH_PATH),
            ("HOSTNAME", pod.name),
            ("HOME", "/"),
            // These three tell a wrapper where this suite differs from Kubernetes.
            (env::CLUSTER_DOMAIN, DOMAIN),
            (DESIRED_FILE_VARIABLE, "/mnt/shared/desired.json"),
            (RUN_DIR_VARIABLE, "/mnt/run"),
        ];
        let mut variables = BTreeMap::from(defaults.map(|(name, value)| (name.to_owned(), value.to_owned())));
        for variable in self.container.env.iter().flatten() {
            let value = resolve(variable, pod, &variables)?;
            variables.insert(variable.name.clone(), value);
        }
        Ok(variables)
    }
}

fn resolve(variable: &EnvVar, pod: &PodInstance<'_>, earlier: &BTreeMap<String, String>) -> Result<String> {
    let Some(source) = &variable.value_from else {
        return Ok(expand(variable.value.as_deref().unwrap_or_default(), earlier));
    };
    match source.field_ref.as_ref().map(|field| field.field_path.as_str()) {
        Some("metadata.name") => Ok(pod.name.to_owned()),
        Some("metadata.namespace") => Ok(NAMESPACE.to_owned()),
        Some("status.podIP" | "status.podIPs") => Ok(pod.address.to_string()),
        _ => bail!("the source of the variable {} is not supported: {source:?}", variable.name),
    }
}

fn relocate(arg: &str) -> &str {
    match arg {
        path::WRAPPER => WRAPPER_PATH,
        OFFICIAL_DKRON_PATH => DKRON_PATH,
        other => other,
    }
}

/// Expands Kubernetes' `$(VAR)` references. A reference to an unknown variable stays as it is.
fn expand(text: &str, variables: &BTreeMap<String, String>) -> String {
    variables.iter().fold(text.to_owned(), |text, (name, value)| text.replace(&format!("$({name})"), value))
}
