//! The Secret that holds the jobs while a pod is replaced, and the records that an earlier opt-in has left.
//!
//! That Secret exists from just before a pod is removed until its successor has been checked. So it also is a lock
//! against a second command, and shows a repeated command which replacement to finish. The records are those of the
//! sidecar: the job backup, the list of missed runs and the scheduler's heartbeat.

use std::collections::BTreeMap;
use std::fmt::Debug;

use anyhow::{Context as _, bail};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::{ByteString, NamespaceResourceScope};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::steps::{Node, Replacement};
use crate::common::names::annotation::LEASE_PREFIXES;
use crate::common::names::object::{JOB_BACKUP_SECRET, MISSED_RUNS_CONFIG_MAP, SAVED_JOBS_PREFIX, SCHEDULER_LEASE};
use crate::job_backup::store;
use crate::job_runs::report::Stored;

const JOBS_KEY: &str = "jobs.json.gz";
const POD_KEY: &str = "pod-uid";
const AGENTS_KEY: &str = "agents";

pub const OTHER_COMMAND: &str = "another command is replacing a pod of this cluster";

/// The contents of the Secret.
pub struct Saved {
    pub replacement: Replacement,
    /// In the format of the backup.
    pub jobs: Vec<u8>,
}

pub fn secret_name(set: &str) -> String {
    format!("{SAVED_JOBS_PREFIX}{set}")
}

fn secrets(client: &Client) -> Api<Secret> {
    Api::default_namespaced(client.clone())
}

/// Returns `None` if no pod of the StatefulSet `set` is being replaced.
pub async fn read(client: &Client, set: &str) -> anyhow::Result<Option<Saved>> {
    let Some(secret) = secrets(client).get_opt(&secret_name(set)).await? else { return Ok(None) };
    let since = secret.creation_timestamp().context("the Secret has no time")?.0;
    let mut data = secret.data.unwrap_or_default();
    let agents = String::from_utf8(data.remove(AGENTS_KEY).unwrap_or_default().0)?.lines().map(String::from).collect();
    let mut take = |key| data.remove(key).with_context(|| format!("the Secret {} lacks {key}", secret_name(set)));
    let replacement = Replacement { uid: String::from_utf8(take(POD_KEY)?.0)?, since, agents };
    Ok(Some(Saved { replacement, jobs: take(JOBS_KEY)?.0 }))
}

/// Creates the Secret. Fails if it exists, so two commands never replace pods at once. It is deleted with the
/// StatefulSet, so that the jobs never reach a later installation.
pub async fn save(
    client: &Client,
    set: &StatefulSet,
    pod_uid: &str,
    nodes: &[Node],
    jobs: Vec<u8>,
) -> anyhow::Result<()> {
    let agents: Vec<_> =
        nodes.iter().filter(|node| !node.is_server && node.member.is_some()).map(|node| &*node.pod).collect();
    let data = [(JOBS_KEY, jobs), (POD_KEY, pod_uid.into()), (AGENTS_KEY, agents.join("\n").into())];
    let data = data.map(|(key, bytes)| (key.into(), ByteString(bytes)));
    let mut secret = Secret { data: Some(data.into()), ..Secret::default() };
    secret.metadata.name = Some(secret_name(&set.name_any()));
    secret.owner_references_mut().extend(set.owner_ref(&()));
    match secrets(client).create(&PostParams::default(), &secret).await {
        Err(kube::Error::Api(status)) if status.code == 409 => {
            bail!(OTHER_COMMAND)
        }
        result => result.map(drop).context("cannot save the jobs in a Secret"),
    }
}

pub async fn delete(client: &Client, set: &str) -> anyhow::Result<()> {
    match secrets(client).delete(&secret_name(set), &DeleteParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => bail!(OTHER_COMMAND),
        result => Ok(result.map(drop)?),
    }
}

/// Deletes the sidecar's records of the cluster `name`.
///
/// Without a sidecar, the backup no longer follows the jobs, and the time since the last heartbeat is no outage. After
/// a later opt-in, the sidecar would restore old jobs, and catch up runs that have taken place.
pub async fn forget(client: &Client, name: &str) -> anyhow::Result<()> {
    let is_backup = |key: &str| store::is_key_of(key, name);
    let is_report = |key: &str| Stored::cluster_of(key) == Some(name);
    let is_heartbeat = |key: &str| LEASE_PREFIXES.iter().any(|prefix| key.strip_prefix(prefix) == Some(name));
    tokio::try_join!(
        remove_keys::<Secret>(client, JOB_BACKUP_SECRET, &["data"], is_backup),
        remove_keys::<ConfigMap>(client, MISSED_RUNS_CONFIG_MAP, &["binaryData"], is_report),
        remove_keys::<Lease>(client, SCHEDULER_LEASE, &["metadata", "annotations"], is_heartbeat),
    )
    .context("cannot remove the records of an earlier opt-in")
    .map(drop)
}

/// Removes the cluster's own keys from the map at `path` in the object `name`, which other clusters share.
async fn remove_keys<K>(client: &Client, name: &str, path: &[&str], is_own: impl Fn(&str) -> bool) -> kube::Result<()>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned + Serialize,
{
    let api = Api::<K>::default_namespaced(client.clone());
    let object = json!(api.get_opt(name).await?);
    let map = path.iter().fold(&object, |parent, field| &parent[field]);
    let keys = map.as_object().into_iter().flat_map(|map| map.keys());
    let removals: BTreeMap<_, _> = keys.filter(|key| is_own(key)).map(|key| (key, Value::Null)).collect();
    if !removals.is_empty() {
        // Nest the removals in the path, as in `{"metadata": {"annotations": {KEY: null}}}`.
        let patch = path.iter().rfold(json!(removals), |child, field| json!({*field: child}));
        api.patch_metadata(name, &PatchParams::default(), &Patch::Merge(patch)).await?;
    }
    Ok(())
}
