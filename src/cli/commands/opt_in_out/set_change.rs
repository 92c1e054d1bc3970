//! Changes the spec of a StatefulSet without letting Kubernetes replace its pods.
//!
//! A rollout of plain dkron can stall, so the update strategy is `OnDelete` while the command replaces the pods. An
//! annotation keeps the real strategy, and lets a later command finish the work. While it is there, the rollout is
//! called held.

use anyhow::Context as _;
use hyper::Method;
use kube::Client;
use serde_json::{Value, json};

use crate::cli::cluster::api_client::{self, ApiResult};
use crate::common::names::annotation::HELD_STRATEGY;

/// A StatefulSet as it was read, and as it should be. It is untyped JSON, so that the fields of a newer Kubernetes are
/// preserved.
#[derive(Clone)]
pub struct SetChange {
    path: String,
    pub original: Value,
    pub changed: Value,
}

impl SetChange {
    /// Returns a change that does nothing yet.
    pub async fn read(client: &Client, name: &str) -> ApiResult<Self> {
        let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{name}", client.default_namespace());
        let original: Value = api_client::get(client, &path).await?;
        Ok(Self { path, changed: original.clone(), original })
    }

    pub fn name(&self) -> &str {
        self.original["metadata"]["name"].as_str().unwrap_or_default()
    }

    pub fn is_held(&self) -> bool {
        self.original["metadata"]["annotations"][HELD_STRATEGY].is_string()
    }

    pub fn hold_rollout(&mut self) {
        if self.changed["metadata"]["annotations"][HELD_STRATEGY].is_null() {
            let strategy = self.changed["spec"].get("updateStrategy").map_or("{}".into(), Value::to_string);
            self.changed["metadata"]["annotations"][HELD_STRATEGY] = strategy.into();
        }
        self.changed["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
    }

    /// Puts the real strategy back. One that the user has set in the meantime stays.
    pub fn release_rollout(&mut self) -> anyhow::Result<()> {
        let annotations = self.changed["metadata"].get_mut("annotations").and_then(Value::as_object_mut);
        let Some(Value::String(held)) = annotations.and_then(|all| all.shift_remove(HELD_STRATEGY)) else {
            return Ok(());
        };
        if self.changed["spec"]["updateStrategy"]["type"] == "OnDelete" {
            self.changed["spec"]["updateStrategy"] =
                serde_json::from_str(&held).with_context(|| format!("the annotation {HELD_STRATEGY} is damaged"))?;
        }
        Ok(())
    }

    /// Returns the StatefulSet as the API server stores it. Fails if its spec has changed since it was read.
    pub async fn apply(&self, client: &Client, dry_run: bool) -> anyhow::Result<Value> {
        // Testing `resourceVersion` would be too strict, because that also changes with every status update.
        let generation = &self.original["metadata"]["generation"];
        let mut patch = vec![json!({"op": "test", "path": "/metadata/generation", "value": generation})];
        patch.extend(json_patch::diff(&self.original, &self.changed).iter().map(|operation| json!(operation)));
        let path = format!("{}?fieldManager=dkron-ha{}", self.path, if dry_run { "&dryRun=All" } else { "" });
        let stored = api_client::send(client, Method::PATCH, &path, &Value::Array(patch)).await;
        stored.with_context(|| format!("cannot change the StatefulSet {}", self.name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change_of(set: Value) -> SetChange {
        SetChange { path: String::new(), changed: set.clone(), original: set }
    }

    #[test]
    fn the_strategy_comes_back_however_often_the_command_was_repeated() {
        let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 2}});
        let mut set = json!({"metadata": {}, "spec": {"updateStrategy": strategy}});
        for _ in 0..2 {
            let mut change = change_of(set);
            change.hold_rollout();
            set = change.changed;
            assert_eq!(set["spec"]["updateStrategy"], json!({"type": "OnDelete"}));
        }
        let mut change = change_of(set.clone());
        change.release_rollout().unwrap();
        assert_eq!(change.changed, json!({"metadata": {"annotations": {}}, "spec": {"updateStrategy": strategy}}));

        set["spec"]["updateStrategy"] = json!({"type": "RollingUpdate"});
        let mut change = change_of(set);
        change.release_rollout().unwrap();
        assert_eq!(change.changed["spec"]["updateStrategy"], json!({"type": "RollingUpdate"}), "the user has set it");
    }
}
