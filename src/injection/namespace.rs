//! Refuses to add or remove a namespace's label `dkron-ha.io/injection=enabled` if that would break its dkron at the
//! next restart. The API server only sends new pods to the webhook if their namespace has that label.
//!
//! - Without the label, each pod would come back as plain dkron, which may have no way to find the others. A tool that
//!   applies a Namespace can drop the label unasked.
//! - With a new label, each pod would come back injected. If the webhook cannot determine the entry point of a pod's
//!   image, that pod would be rejected or would run without its entry point.

use std::collections::BTreeSet;

use super::container::entry_point;
use super::json::Pointer;
use super::verdict::{Decision, Rejection, Verdict};
use super::{Engine, Kind, KnownPod, KnownSet, Object, Request};
use crate::common::diagnostics;
use crate::common::names::label;
use crate::common::text::list_names;

/// Decides on the update of a Namespace. Only an update that adds or removes the label is checked.
pub fn decide(engine: &Engine, request: &Request<'_>) -> Verdict {
    let is_opted_in = |it: &Object<'_>| it.metadata.labels.get(label::INJECTION) == Some(label::INJECTION_ENABLED);
    let namespace = &*request.object.metadata.name;
    match (request.old_object.map(is_opted_in), is_opted_in(request.object)) {
        (Some(true), false) => check_opt_out(engine, namespace),
        (Some(false), true) => check_opt_in(engine, namespace),
        _ => Verdict::skip(),
    }
}

/// Rejects the new label if the entry point of a running dkron pod is unknown.
fn check_opt_in(engine: &Engine, namespace: &str) -> Verdict {
    let mut pods = BTreeSet::new();
    engine.clusters.visit_plain_pods(namespace, &mut |json| {
        if let Ok(pod) = serde_json::from_str::<Object<'_>>(json)
            && has_unknown_entry_point(engine, namespace, &pod)
        {
            pods.insert(pod.metadata.name.to_string());
        }
    });
    if pods.is_empty() {
        return Verdict::skip();
    }
    Verdict::reject(Rejection {
        code: diagnostics::UNKNOWN_ENTRY_POINT,
        path: Pointer::new("/metadata/labels").key(label::INJECTION),
        problem: format!(
            "cannot determine the entry point of the pods {}",
            list_names(pods.iter().map(String::as_str))
        ),
        fix: entry_point::FIX.into(),
    })
}

/// Whether creating `pod` again would give a rejection or a warning about its entry point.
fn has_unknown_entry_point(engine: &Engine, namespace: &str, pod: &Object<'_>) -> bool {
    let verdict =
        engine.decide(&Request { kind: Kind::Pod, namespace, object: pod, old_object: None, templates: None });
    let is_refused = matches!(verdict.decision, Decision::Reject(it) if it.code == diagnostics::UNKNOWN_ENTRY_POINT);
    is_refused || verdict.warnings.iter().any(|warning| warning.code == diagnostics::ENTRY_POINT_SKIPPED)
}

/// Rejects the removal of the label while a workload needs it to stay injected.
fn check_opt_out(engine: &Engine, namespace: &str) -> Verdict {
    let Some(dependents) = engine.clusters.find_dependents_of_label(namespace) else {
        return Verdict::new(Decision::Retry, Vec::new());
    };
    if dependents.is_empty() {
        return Verdict::skip();
    }
    Verdict::reject(Rejection {
        code: diagnostics::LABEL_IN_USE,
        path: Pointer::new("/metadata/labels").key(label::INJECTION),
        problem: format!(
            "without this label, {} would restart as plain dkron",
            list_names(dependents.iter().map(|it| &**it))
        ),
        fix: format!("keep the label, or run `dkron-ha opt-out -n {namespace}`"),
    })
}

/// Returns the workloads that only their namespace's label keeps injected. `sets` and `pods` are those of that
/// namespace.
pub fn find_dependents_of_label(sets: &[KnownSet], pods: &[KnownPod]) -> BTreeSet<String> {
    let mut dependents = BTreeSet::new();
    for set in sets.iter().filter(|set| !set.is_terminating && !set.has_opted_out && !set.has_injected_template) {
        let has_injected_pod = pods.iter().any(|pod| pod.set.as_ref() == Some(&set.name));
        // A StatefulSet that is stopped may have been injected. One that runs only plain pods has not opted in yet.
        if has_injected_pod || (set.role.is_some() && !set.has_ready_pod) {
            dependents.insert(format!("statefulset/{}", set.name));
        }
    }
    let others = pods.iter().filter(|pod| pod.set.is_none() && !pod.is_terminating);
    dependents.extend(others.map(|pod| pod.workload.clone()));
    dependents
}
