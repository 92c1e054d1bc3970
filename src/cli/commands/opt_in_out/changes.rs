//! The changes that `opt-in` and `opt-out` make before they replace any pod, so that new pods are injected, or plain.
//!
//! An opt-in labels the namespace, and removes `dkron-ha.io/inject=false` from the cluster's StatefulSets. An opt-out
//! removes the namespace's label, and undoes what the webhook has put into the spec of a StatefulSet. [`Changes::plan`]
//! only reads, and [`Changes::apply`] writes.

use std::fmt;

use anyhow::Context as _;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;

use super::observe::Observed;
use super::set_change::SetChange;
use super::steps::Direction;
use crate::common::k8s::metadata::MetadataExt;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::{annotation, label, object};
use crate::injection::uninject::{restore_live, uses_leader_last};

pub struct Changes {
    namespace: String,
    direction: Direction,
    sets: Vec<SetChange>,
    relabels_namespace: bool,
    pub warnings: Vec<String>,
}

impl Changes {
    /// Plans the changes. In an opt-out, the namespace keeps its label as long as another cluster in it is injected.
    /// The servers' StatefulSet then gets the label `dkron-ha.io/inject=false` instead.
    pub async fn plan(client: &Client, observed: &Observed) -> anyhow::Result<Self> {
        let is_in = observed.direction() == Direction::In;
        let mut changes = Self::of_sets(client, observed.direction(), Vec::new());
        changes.relabels_namespace = observed.relabels_namespace();
        if is_in {
            for set in observed.sets().filter(|set| set.metadata.has_opted_out()) {
                let mut change = SetChange::read(client, set.metadata.name()).await?;
                json_patch::merge(&mut change.changed, &json!({"metadata": {"labels": {label::INJECT: null}}}));
                changes.sets.push(change);
            }
            return Ok(changes);
        }
        for set in observed.sets() {
            let is_for_servers = set.metadata.name() == observed.name();
            let needs_own_label = is_for_servers && observed.keeps_namespace_label && observed.are_next_pods_injected;
            if !needs_own_label && !has_injected_spec(set) {
                continue;
            }
            let mut change = SetChange::read(client, set.metadata.name()).await?;
            if has_injected_spec(set) {
                changes.warnings.extend(restore_live(&mut change.changed));
                change.hold_rollout();
            }
            // The label also keeps the webhook from putting back what has been removed from the spec.
            change.changed["metadata"]["labels"][label::INJECT] = "false".into();
            changes.sets.push(change);
        }
        Ok(changes)
    }

    /// Changes only these `sets`, and leaves the namespace as it is.
    pub fn of_sets(client: &Client, direction: Direction, sets: Vec<SetChange>) -> Self {
        let namespace = client.default_namespace().to_owned();
        Self { namespace, direction, sets, relabels_namespace: false, warnings: Vec::new() }
    }

    /// Changes the StatefulSets, and then the namespace. Returns the generation of the StatefulSet `servers`, if that
    /// was changed.
    pub async fn apply(&self, client: &Client, servers: &str, dry_run: bool) -> anyhow::Result<Option<i64>> {
        let mut generation = None;
        for change in &self.sets {
            let stored = change.apply(client, dry_run).await?;
            if change.name() == servers {
                generation = stored["metadata"]["generation"].as_i64();
            }
        }
        if self.relabels_namespace {
            let is_in = self.direction == Direction::In;
            let patch = json!({"metadata": {"labels": {label::INJECTION: is_in.then_some(label::INJECTION_ENABLED)}}});
            let field_manager = (!is_in).then(|| object::OPT_OUT_MANAGER.into());
            let params = PatchParams { dry_run, field_manager, ..PatchParams::default() };
            Api::<Namespace>::all(client.clone())
                .patch_metadata(&self.namespace, &params, &Patch::Merge(patch))
                .await
                .context("cannot label the namespace")?;
        }
        Ok(generation)
    }
}

/// Whether the webhook has changed the StatefulSet itself, in a way that plain dkron cannot keep.
fn has_injected_spec(set: &StatefulSet) -> bool {
    set.template_metadata().is_some_and(MetadataExt::is_injected)
        || (set.is_on_delete() && !set.metadata.is_rollout_held() && uses_leader_last(&json!(set)))
}

/// One line for each change.
impl fmt::Display for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for change in &self.sets {
            let name = change.name();
            match self.direction {
                Direction::In => writeln!(f, "Remove the label {}=false from the StatefulSet {name}.", label::INJECT)?,
                Direction::Out => writeln!(f, "Label the StatefulSet {name} with {}=false.", label::INJECT)?,
            }
            if change.changed["metadata"]["annotations"][annotation::HELD_STRATEGY].is_string() && !change.is_held() {
                writeln!(
                    f,
                    "Undo dkron-ha's changes to its spec. Its updateStrategy is OnDelete until the last step."
                )?;
            }
        }
        let (opt_in, namespace) = (format!("{}={}", label::INJECTION, label::INJECTION_ENABLED), &self.namespace);
        match self.direction {
            _ if !self.relabels_namespace => Ok(()),
            Direction::In => writeln!(f, "Label the namespace {namespace} with {opt_in}."),
            Direction::Out => writeln!(f, "Remove the label {opt_in} from the namespace {namespace}."),
        }
    }
}
