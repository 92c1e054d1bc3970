//! cert-manager on the node: the definitions of its kinds, and one process with its controllers and its injector.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::common::names::object::INSTALLATION;
use serde_json::{Value, json};

use crate::control_plane::LOGS;
use crate::installed::Cluster;
use crate::kubernetes::process::Process;
use crate::kubernetes::wait::wait_until;
use crate::parts::Parts;

/// As its own documentation calls it.
const PROGRAM: &str = "cert-manager";

/// Versions before 1.19 replace `caBundle`; later ones add to it, unless they are told this.
const REPLACES: &str = "CAInjectorMerging=false";

/// Longest until it has signed something.
const ISSUED_WITHIN: Duration = Duration::from_secs(30);

/// How its injector treats authorities that are in a `caBundle` already.
#[derive(Clone, Copy)]
pub enum Injector {
    Adds,
    Replaces,
}

/// What it lacks here, if anything.
pub fn lacking(parts: &Parts) -> Option<&'static str> {
    (!parts.kubernetes(PROGRAM).is_file()).then_some("no cert-manager could be built")
}

/// Runs while it lives.
pub struct CertManager<'c> {
    cluster: &'c Cluster,
    process: Process,
}

impl<'c> CertManager<'c> {
    /// Installs the kinds and starts the process.
    pub fn install(cluster: &'c Cluster) -> Result<Self> {
        let kubectl = cluster.kubectl();
        // Too long for what client-side apply notes of them.
        kubectl.apply(&kinds(cluster)?, &["--server-side"])?.ok()?;
        kubectl.run(&["wait", "--for=condition=Established", "customresourcedefinitions", "--all"], None)?.ok()?;
        Ok(Self { cluster, process: start(cluster, Injector::Adds)? })
    }

    /// Ends the process and starts it with another injector.
    pub fn restart(&mut self, injector: Injector) -> Result<()> {
        self.process = start(self.cluster, injector)?;
        Ok(())
    }

    /// Has a Certificate of dkron-ha issued again, as if it were due, and waits until its Secret holds the new one: what `cmctl renew`
    /// does.
    pub fn renew(&self, certificate: &str, secret: &str) -> Result<()> {
        let before = content(self.cluster, secret, "tls.crt")?;
        let issuing = json!({"type": "Issuing", "status": "True", "reason": "ManuallyTriggered", "message": "renewed by a scenario"});
        let patch = json!([{"op": "add", "path": "/status/conditions/-", "value": issuing}]).to_string();
        let patch = [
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
        self.cluster.kubectl().run(&patch, None)?.ok()?;
        wait_until(&format!("another certificate in {secret}"), ISSUED_WITHIN, || {
            Ok((content(self.cluster, secret, "tls.crt")? != before).then_some(()))
        })
    }

    /// Takes away the kinds, and with them whatever is left of them.
    pub fn uninstall(self) -> Result<()> {
        self.cluster.kubectl().run(&["delete", "-f", "-"], Some(&kinds(self.cluster)?))?.ok()?;
        Ok(())
    }
}

/// What a file of a Secret of dkron-ha's namespace holds.
pub fn content(cluster: &Cluster, secret: &str, file: &str) -> Result<Vec<u8>> {
    let secret = cluster.kubectl().get_json("secret", INSTALLATION, secret)?;
    decoded(&secret["data"][file]).with_context(|| format!("{file} of a Secret"))
}

/// What is base64 in Kubernetes' JSON.
pub fn decoded(value: &Value) -> Result<Vec<u8>> {
    Ok(STANDARD.decode(value.as_str().context("nothing there")?)?)
}

/// As `tests/support/kubernetes/tools/build` found them beside the program.
fn kinds(cluster: &Cluster) -> Result<String> {
    fs::read_to_string(cluster.parts.kubernetes("cert-manager.yaml")).context("reading the kinds of cert-manager")
}

fn start(cluster: &Cluster, injector: Injector) -> Result<Process> {
    let mut arguments = vec![cluster.kubectl().kubeconfig.to_string_lossy().into_owned()];
    if let Injector::Replaces = injector {
        arguments.push(REPLACES.to_owned());
    }
    Process::start(PROGRAM, &cluster.parts.kubernetes(PROGRAM), &arguments, &[], Path::new(LOGS))
}
