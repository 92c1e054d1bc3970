//! Reads and writes the [record of the owners](crate::job_definitions::files::owners) in its ConfigMap.
//!
//! The record says which `--owner` has applied which job, and what an unfinished `jobs apply` has begun. The clusters
//! of a namespace share one ConfigMap, in which each has two [`keys`].

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};

use crate::common::names::object::APPLIED_JOBS_CONFIG_MAP;
use crate::common::text::list_names;
use crate::job_definitions::files::owners::{Owned, Owners};

/// The clusters of a namespace share the ConfigMap, so a write can conflict with that of another cluster.
const MAX_ATTEMPTS: usize = 10;

const MAX_OWNER_BYTES: usize = 63;

/// The record of one cluster, as it was last read or written.
pub struct Record {
    client: Client,
    cluster: String,
    /// The version of the ConfigMap, or `None` if that does not exist.
    resource_version: Option<String>,
    pub owners: Owners,
}

impl Record {
    pub async fn read(client: &Client, cluster: &str) -> anyhow::Result<Self> {
        let context = || format!("cannot read the ConfigMap {APPLIED_JOBS_CONFIG_MAP}");
        let stored = config_maps(client).get_opt(APPLIED_JOBS_CONFIG_MAP).await.with_context(context)?;
        let ConfigMap { metadata, data, .. } = stored.unwrap_or_default();
        let data = data.unwrap_or_default();
        let [default_key, named_key] = keys(cluster);
        let json = |key| data.get(key).map_or("{}", String::as_str);
        let default = serde_json::from_str(json(&default_key)).with_context(context)?;
        let named = serde_json::from_str(json(&named_key)).with_context(context)?;
        let owners = Owners::new(default, named);
        Ok(Self {
            client: client.clone(),
            cluster: cluster.into(),
            resource_version: metadata.resource_version,
            owners,
        })
    }

    /// The jobs that `--owner` selects. A mistyped name must not look like an owner without jobs.
    pub fn select(&self, owner: &str) -> anyhow::Result<&Owned> {
        let owners = self.owners.all().filter(|(_, owned)| **owned != Owned::default()).map(|(name, _)| name);
        let known = Some(list_names(owners)).filter(|names| !names.is_empty()).unwrap_or("none".into());
        self.owners
            .get(owner)
            .with_context(|| format!("no job was applied with --owner {owner}; the owners are: {known}"))
    }

    /// Replaces the record with `owners`. Fails if the cluster's record has changed since it was read.
    pub async fn write(&mut self, owners: Owners) -> anyhow::Result<()> {
        self.try_write(owners).await.with_context(|| format!("cannot write the ConfigMap {APPLIED_JOBS_CONFIG_MAP}"))
    }

    async fn try_write(&mut self, owners: Owners) -> anyhow::Result<()> {
        if owners == self.owners {
            return Ok(());
        }
        let api = config_maps(&self.client);
        let values = [serde_json::to_string(&owners.default)?, serde_json::to_string(&owners.named)?];
        let mut object =
            ConfigMap { data: Some(keys(&self.cluster).into_iter().zip(values).collect()), ..ConfigMap::default() };
        object.metadata.name = Some(APPLIED_JOBS_CONFIG_MAP.into());
        for _ in 0..MAX_ATTEMPTS {
            object.metadata.resource_version.clone_from(&self.resource_version);
            let written = if self.resource_version.is_some() {
                let (params, patch) = (PatchParams::default(), Patch::Merge(&object));
                api.patch_metadata(APPLIED_JOBS_CONFIG_MAP, &params, &patch).await.map(|stored| stored.metadata)
            } else {
                api.create(&PostParams::default(), &object).await.map(|stored| stored.metadata)
            };
            let is_conflict = matches!(&written, Err(kube::Error::Api(status)) if status.code == 409);
            if !is_conflict {
                self.resource_version = written?.resource_version;
                self.owners = owners;
                return Ok(());
            }
            // Try again only if the other write has left this cluster's record alone.
            let current = Self::read(&self.client, &self.cluster).await?;
            ensure!(current.owners == self.owners, "another client has changed it");
            self.resource_version = current.resource_version;
        }
        bail!("other clients keep changing it")
    }
}

fn config_maps(client: &Client) -> Api<ConfigMap> {
    Api::default_namespaced(client.clone())
}

/// The keys of the default owner and of the named ones. A cluster's name has no underscore.
fn keys(cluster: &str) -> [String; 2] {
    [format!("{cluster}.json"), format!("{cluster}_owners.json")]
}

pub fn parse_owner(text: &str) -> Result<String, &'static str> {
    let is_allowed = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || "-_.".contains(letter);
    let is_valid = (1..=MAX_OWNER_BYTES).contains(&text.len()) && text.chars().all(is_allowed);
    is_valid.then(|| text.into()).ok_or("use 1 to 63 lower-case letters, digits, -, _ and .")
}
