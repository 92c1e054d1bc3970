//! Installs cert-manager's custom resource definitions, and runs its controllers and CA injector in one process next to
//! the control plane.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::common::names::object::INSTALLATION;
use serde_json::{Value, json};
use test_support::kubernetes::process::Process;
use test_support::wait::wait_until;

use crate::assets::Assets;
use crate::cluster::Cluster;
use crate::control_plane::log_dir;

const PROGRAM: &str = "cert-manager";

/// This feature gate makes the CA injector replace `caBundle` instead of adding to it, as versions before 1.19 do.
const DISABLE_MERGING: &str = "CAInjectorMerging=false";

const ISSUE_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether cert-manager's CA injector keeps or replaces the CAs that are already in a `caBundle`.
#[derive(Clone, Copy)]
pub enum InjectorMode {
    Merge,
    Replace,
}

/// Returns why cert-manager cannot run on this machine, or `None` if it can.
pub fn skip_reason(assets: &Assets) -> Option<&'static str> {
    (!assets.tool(PROGRAM).is_file()).then_some("cert-manager has not been built")
}

/// A running cert-manager. Dropping it kills the process, but leaves the custom resource definitions installed.
pub struct CertManager<'c> {
    cluster: &'c Cluster,
    process: Process,
}

impl<'c> CertManager<'c> {
    pub fn install(cluster: &'c Cluster) -> Result<Self> {
        let kubectl = cluster.kubectl();
        // Use server-side apply, because the custom resource definitions are too large for the annotation in which
        // client-side apply stores them.
        kubectl.apply(&read_crds(cluster)?, &["--server-side"])?.ok()?;
        kubectl.run(&["wait", "--for=condition=Established", "customresourcedefinitions", "--all"], None)?.ok()?;
        Ok(Self { cluster, process: start_process(cluster, InjectorMode::Merge)? })
    }

    pub fn restart(&mut self, mode: InjectorMode) -> Result<()> {
        self.process = start_process(self.cluster, mode)?;
        Ok(())
    }

    /// Triggers the renewal of a Certificate in dkron-ha's namespace, as `cmctl renew` does, and waits until `secret`
    /// contains the new certificate.
    pub fn renew(&self, certificate: &str, secret: &str) -> Result<()> {
        let old_certificate = read_secret(self.cluster, secret, "tls.crt")?;
        let issuing = json!({
            "type": "Issuing",
            "status": "True",
            "reason": "ManuallyTriggered",
            "message": "renewed by a scenario",
        });
        let patch = json!([{"op": "add", "path": "/status/conditions/-", "value": issuing}]).to_string();
        let arguments = [
            "patch",
            "certificate",
            certificate,
            "-n",
            INSTALLATION,
            "--subresource=status",
            "--type=json",
            "-p",
            &patch,
        ];
        self.cluster.kubectl().run(&arguments, None)?.ok()?;
        wait_until(&format!("a new certificate in {secret}"), ISSUE_TIMEOUT, || {
            Ok((read_secret(self.cluster, secret, "tls.crt")? != old_certificate).then_some(()))
        })
    }

    /// Deletes the custom resource definitions, and with them all remaining cert-manager objects.
    pub fn uninstall(self) -> Result<()> {
        self.cluster.kubectl().run(&["delete", "-f", "-"], Some(&read_crds(self.cluster)?))?.ok()?;
        Ok(())
    }
}

/// Returns the decoded value of one key of a Secret in dkron-ha's namespace.
pub fn read_secret(cluster: &Cluster, name: &str, key: &str) -> Result<Vec<u8>> {
    let secret = cluster.kubectl().get_json("secret", INSTALLATION, name)?;
    decode_base64(&secret["data"][key]).with_context(|| format!("reading {key} from the Secret {name}"))
}

pub fn decode_base64(value: &Value) -> Result<Vec<u8>> {
    Ok(STANDARD.decode(value.as_str().context("the value is missing")?)?)
}

/// Reads cert-manager's custom resource definitions, which `tests/support/kubernetes/tools/build` puts next to the
/// cert-manager executable.
fn read_crds(cluster: &Cluster) -> Result<String> {
    fs::read_to_string(cluster.assets.tool("cert-manager.yaml")).context("reading cert-manager's CRDs")
}

fn start_process(cluster: &Cluster, mode: InjectorMode) -> Result<Process> {
    let mut arguments = vec![cluster.kubectl().kubeconfig.to_string_lossy().into_owned()];
    if let InjectorMode::Replace = mode {
        arguments.push(DISABLE_MERGING.to_owned());
    }
    Process::start(PROGRAM, &cluster.assets.tool(PROGRAM), &arguments, &[], &log_dir())
}
