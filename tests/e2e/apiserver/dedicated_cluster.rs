//! A minimal control plane with dkron-ha installed, for a test that must know every namespace that the controller sees.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use tempfile::TempDir;
use test_support::kubernetes::api::ApiClient;
use test_support::wait::wait_until;

use crate::components::Profile;
use crate::control_plane::ControlPlane;
use crate::installation::Installation;
use crate::replica::{Replica, ReplicaConfig};
use crate::service::FakeService;
use crate::suite::log_dir;

const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// Dropping the cluster stops its control plane. No webhook replica runs until the test starts one.
pub struct DedicatedCluster {
    /// A client that acts as a cluster administrator.
    pub api: ApiClient,
    pub control_plane: ControlPlane,
    /// The directory with the logs of the control plane and the replicas. It is kept until the test runs again.
    pub logs: PathBuf,
    installation: Installation,
    service: FakeService,
    _directory: TempDir,
}

impl DedicatedCluster {
    /// `name` becomes part of the name of the log directory.
    pub fn start(assets_dir: &Path, name: &str, service_prefix_length: u32) -> Result<Self> {
        let logs = PathBuf::from(format!("{}-{name}", log_dir().display()));
        let control_plane =
            ControlPlane::start_with_profile(assets_dir, &logs, Profile::minimal(service_prefix_length))?;
        let kubectl = control_plane.kubectl();
        let directory = tempfile::Builder::new().prefix("dkron-ha-installation-").tempdir()?;
        let installation = Installation::apply(kubectl, directory.path()).context("installing dkron-ha")?;
        let service = FakeService::start()?;
        installation.register(kubectl, service.port)?;
        let api = ApiClient::for_user_of(kubectl)?;
        Ok(Self { api, control_plane, logs, installation, service, _directory: directory })
    }

    /// Starts a replica with the default settings, except for `flags`. It receives no admission requests until
    /// [`Self::add_when_ready`] is called.
    pub fn start_replica(&self, name: &'static str, program: &Path, flags: &[&str]) -> Result<Replica> {
        let cert_dir = format!("--cert-dir={}", self.installation.cert_dir.display());
        let flags = &[&[cert_dir.as_str()], flags].concat();
        let kubeconfig = &self.installation.kubeconfig;
        Replica::start(&ReplicaConfig { name, program, kubeconfig, flags, logs: &self.logs })
    }

    /// Waits until the replica is ready, and makes it an endpoint of the webhook's Service.
    pub fn add_when_ready(&self, replica: &mut Replica) -> Result<()> {
        wait_until("a webhook replica to be ready", READY_TIMEOUT, || {
            replica.process.check()?;
            Ok(replica.readiness().is_ok_and(|(status, _)| status == 200).then_some(()))
        })
        .with_context(|| replica.process.log_tail())?;
        self.service.add(replica.endpoint());
        Ok(())
    }
}
