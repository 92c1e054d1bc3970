//! Copies the volume of a server.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::servers::Servers;

/// A copy of a server's volume, taken while dkron is idle.
pub struct Snapshot {
    claim: String,
    /// The `spec` of the original persistent volume.
    spec: Value,
    original: String,
    /// The directory with the copy.
    pub copy: String,
}

impl Snapshot {
    pub fn take(servers: &Servers<'_>, ordinal: usize, label: &str) -> Result<Self> {
        let claim = format!("data-dkron-{ordinal}");
        let stored = servers.kubectl.get_json("persistentvolumeclaim", &servers.namespace, &claim)?;
        let name = stored["spec"]["volumeName"].as_str().context("the claim has no volume")?;
        let spec = servers.kubectl.get_json("persistentvolume", "", name)?["spec"].take();
        let original = spec["local"]["path"].as_str().context("the volume has no path")?.to_owned();
        let copy = format!("{original}.{label}");
        servers.run_shell(&format!("cp -a '{original}' '{copy}'"))?;
        Ok(Self { claim, spec, original, copy })
    }

    /// Overwrites the original volume. The server must be stopped.
    pub fn put_back(&self, servers: &Servers<'_>) -> Result<()> {
        let Self { original, copy, .. } = self;
        servers.run_shell(&format!("find '{original}' -mindepth 1 -delete; cp -a '{copy}/.' '{original}'")).map(drop)
    }

    /// Returns a persistent volume with the copy, and the server's claim for it.
    pub fn as_new_volume(&self, namespace: &str) -> [Value; 2] {
        let name = format!("{}-of-{namespace}", self.claim);
        let mut spec = self.spec.clone();
        spec["local"]["path"] = json!(self.copy);
        spec["claimRef"] = json!({"namespace": namespace, "name": self.claim});
        let claim = json!({"accessModes": spec["accessModes"], "resources": {"requests": spec["capacity"]}, "volumeName": name});
        [
            json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}),
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": self.claim}, "spec": claim}),
        ]
    }
}
