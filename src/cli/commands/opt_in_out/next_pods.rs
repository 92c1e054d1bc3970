//! Checks, before `opt-in` or `opt-out` changes anything, that the API server would admit the new pods. It creates the
//! next pod of every affected workload as a dry run, as that would be after the command.
//!
//! The namespace's label is not changed for that. An object with the label `dkron-ha.io/injected` reaches the webhook
//! from any namespace, and one with `dkron-ha.io/inject=false` never does.

use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt as _, stream};
use kube::Client;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::observe::Observed;
use super::owners::Manner;
use super::steps::Direction;
use crate::cli::cluster::api_client::collections::{Collection, Collections};
use crate::cli::cluster::api_client::{ApiError, dry_run_with_warnings};
use crate::cli::cluster::pod_owner::Owner;
use crate::cli::offline::{is_finished_or_derived, next_pod};
use crate::common::config::defaults_version;
use crate::common::config::settings::Settings;
use crate::common::diagnostics::{ENTRY_POINT_SKIPPED, STILL_INJECTED};
use crate::common::names::{annotation, label};
use crate::common::text::list_names;
use crate::injection::uninject::uninject;
use crate::injection::{Decision, Engine, Kind, NoClusters, Profile};

const MAX_CONCURRENT_REQUESTS: usize = 16;

/// No pod has this ordinal, so the API server does not stop at a name that is taken.
const FREE_ORDINAL: u32 = 9999;

/// What the dry runs have shown. An objection stops the command unless it has `--force`, and a warning does not.
#[derive(Debug, Default)]
pub struct Report {
    pub objections: Vec<String>,
    pub warnings: Vec<String>,
}

/// Makes the dry runs for all affected workloads of the namespace.
pub async fn prove(client: &Client, observed: &Observed) -> anyhow::Result<Report> {
    let namespace = client.default_namespace();
    let collections = Collections::default();
    let kinds = Collection::OTHER_WORKLOADS.into_iter().chain([Collection::STATEFUL_SETS]);
    let workloads = try_join_all(kinds.map(|kind| collections.read_manifests(client, kind, namespace))).await?.concat();
    let engine = Engine::new(Settings::default(), Box::new(NoClusters));
    let trials =
        workloads.iter().filter(|workload| !is_finished_or_derived(workload) && is_affected(observed, workload));
    let trials = trials.filter_map(|workload| Trial::plan(&engine, observed, workload));
    let reports: Vec<_> =
        stream::iter(trials).map(|trial| trial.run(client)).buffered(MAX_CONCURRENT_REQUESTS).collect().await;
    let mut all = Report::default();
    for Report { objections, warnings } in reports {
        all.objections.extend(objections);
        all.warnings.extend(warnings);
    }
    Ok(all)
}

/// A change to the namespace's label affects every workload. Without one, only the workloads whose pods the command
/// replaces count.
fn is_affected(observed: &Observed, workload: &Value) -> bool {
    let (kind, name) = (&workload["kind"], &workload["metadata"]["name"]);
    let is_owner = |owner| match owner {
        Owner::StatefulSet(it) => kind == "StatefulSet" && name == it,
        Owner::Deployment(it) => kind == "Deployment" && name == it,
        Owner::DaemonSet(it) => kind == "DaemonSet" && name == it,
        Owner::Other { kind: other_kind, name: it } => kind == other_kind && name == it,
        Owner::None => false,
    };
    let owners = observed.pods.iter().filter_map(Owner::of).chain([Owner::StatefulSet(observed.name())]);
    observed.relabels_namespace() || owners.into_iter().any(is_owner)
}

/// The dry runs for one workload.
struct Trial {
    title: String,
    pod: Value,
    /// Some mistakes only show in a StatefulSet, whose pods would then stay plain.
    set: Option<Value>,
    /// Whether its pods must end up injected, because the command is going to replace them.
    must_be_injected: bool,
    /// Whether a quota must have room for this pod beside the existing ones.
    surges: bool,
}

impl Trial {
    /// Returns `None` if the command makes no difference to the workload.
    fn plan(engine: &Engine, observed: &Observed, workload: &Value) -> Option<Self> {
        let (kind, name) = (workload["kind"].as_str()?, workload["metadata"]["name"].as_str()?);
        let title = format!("{}/{}", kind.to_lowercase(), list_names([name]));
        let is_set = kind == "StatefulSet";
        let is_servers = is_set && name == observed.name();
        let surges = observed.nodes.iter().any(|node| match &node.manner {
            Manner::Restart(rollout) => {
                rollout.surges && rollout.name == name && !rollout.is_in_progress && observed.progress().is_due(node)
            }
            _ => false,
        });

        // Build the workload's next pod.
        let mut workload = workload.clone();
        if observed.direction() == Direction::Out {
            uninject(&mut workload);
        }
        if is_set {
            workload["spec"]["ordinals"] = json!({"start": FREE_ORDINAL});
        }
        let mut pod = next_pod(workload.clone())?;
        // The API server needs a UID, and the webhook would wait for a StatefulSet with a made-up one.
        pod["metadata"]["ownerReferences"][0]["uid"] = workload["metadata"]["uid"].clone();

        let verdict = engine.decide_creation(Kind::Pod, "default", &pod.to_string())?;
        let is_dkron = Profile::of(&pod).is_some() || matches!(verdict.decision, Decision::Reject(_));
        let has_opted_out = pod["metadata"]["labels"][label::INJECT] == "false"
            || (is_set && !is_servers && workload["metadata"]["labels"][label::INJECT] == "false");
        if !is_dkron || has_opted_out {
            return None;
        }

        // Label the pod so that it bypasses the webhook, or reaches it.
        if observed.direction() == Direction::Out {
            pod["metadata"]["labels"][label::INJECT] = "false".into();
            return Some(Self { title, pod, set: None, must_be_injected: false, surges });
        }
        pod["metadata"]["labels"][label::INJECTED] = "true".into();
        if is_set && observed.is_cluster(name) {
            pod["metadata"]["labels"][label::SERVER_OF] = name.into();
            pod["metadata"]["annotations"][annotation::DEFAULTS_VERSION] = defaults_version::CURRENT.into();
        }
        Some(Self { title, pod, set: is_set.then(|| as_new_set(workload)), must_be_injected: is_servers, surges })
    }

    /// Sends the dry runs, and sorts the refusals and the webhook's warnings into a report.
    async fn run(self, client: &Client) -> Report {
        let namespace = client.default_namespace();
        let objects = self.set.iter().chain([&self.pod]);
        let answers =
            join_all(objects.map(|object| dry_run_with_warnings::<IgnoredAny>(client, namespace, object))).await;
        let mut report = Report::default();
        for answer in answers {
            let refusal = answer.result.err().filter(|error| !self.is_harmless(error));
            report.objections.extend(refusal.map(|error| format!("{} would be refused: {error}", self.title)));
            let has_code = |text: &str, code| text.starts_with(&format!("{code}: "));
            for warning in answer.warnings.iter().filter(|text| !has_code(text, STILL_INJECTED)) {
                let (text, is_skipped) = (format!("{}: {warning}", self.title), warning.contains("not injected"));
                if has_code(warning, ENTRY_POINT_SKIPPED) || (is_skipped && self.must_be_injected) {
                    report.objections.push(text);
                } else if !report.warnings.contains(&text) {
                    report.warnings.push(text);
                }
            }
            // The pod would repeat the mistakes of its StatefulSet, or is not going to be injected at all.
            if !report.objections.is_empty() || answer.warnings.iter().any(|text| text.contains("not injected")) {
                break;
            }
        }
        report
    }

    /// Whether the real pod would be admitted despite this error. The API server finds a taken name only after
    /// admission has passed. A quota also counts the old pod, which is gone by then unless the rollout surges.
    fn is_harmless(&self, error: &ApiError) -> bool {
        error.status == 409 || (!self.surges && error.message.contains("exceeded quota"))
    }
}

/// Returns the StatefulSet as a manifest to create, with labels that make it reach the webhook.
fn as_new_set(mut set: Value) -> Value {
    let mut labels = set["metadata"]["labels"].take();
    json_patch::merge(&mut labels, &json!({label::INJECTED: "true"}));
    if labels[label::INJECT] == "false" {
        json_patch::merge(&mut labels, &json!({label::INJECT: null}));
    }
    let metadata =
        json!({"name": set["metadata"]["name"], "labels": labels, "annotations": set["metadata"]["annotations"]});
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": set["spec"]})
}
