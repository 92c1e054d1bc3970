//! The Event that says what `dkron-ha jobs apply` has changed.

use std::io::Write as _;

use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Resource as _};

use super::leader::Leader;
use crate::cli::terminal::output::stderr;
use crate::common::k8s::error::describe;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::text::{excerpt, list_names};
use crate::job_definitions::files::wanted::Checked;
use crate::job_definitions::plan::Action;

const MAX_MESSAGE_BYTES: usize = 1000;

pub async fn publish_changes(leader: &Leader<'_>, checked: &Checked<'_>) {
    if let Some(changes) = describe_changes(checked) {
        publish(leader, "Normal", "JobsApplied", &format!("owner {}: {changes}", checked.owner)).await;
    }
}

pub async fn publish_failure(leader: &Leader<'_>, checked: &Checked<'_>) {
    let changes = describe_changes(checked).unwrap_or_default();
    let message =
        format!("owner {}: an apply has failed, and may have made some of its changes: {changes}", checked.owner);
    publish(leader, "Warning", "JobsPartlyApplied", &message).await;
}

fn describe_changes(checked: &Checked<'_>) -> Option<String> {
    let names = |action| list_names(checked.plan.jobs_to(action));
    let kinds = [
        ("deleted", names(Action::Delete)),
        ("created", names(Action::Create)),
        ("updated", names(Action::Update)),
        ("enabled", list_names(checked.unmarked())),
    ];
    let parts: Vec<_> =
        kinds.iter().filter(|(_, names)| !names.is_empty()).map(|(verb, names)| format!("{verb} {names}")).collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Creates an Event about the leader's StatefulSet, or about its pod if that is a bare one. It uses the core API group,
/// because the role `edit` may create Events only there. A failure does not fail the command.
async fn publish(leader: &Leader<'_>, kind: &str, reason: &str, message: &str) {
    let pod = leader.pod.object_ref(&());
    let involved_object = leader.pod.metadata.controller().map_or(pod.clone(), |set| ObjectReference {
        api_version: Some(set.api_version.clone()),
        kind: Some(set.kind.clone()),
        name: Some(set.name.clone()),
        uid: Some(set.uid.clone()),
        namespace: pod.namespace,
        ..ObjectReference::default()
    });
    let now = Some(Time(Timestamp::now()));
    let event = Event {
        metadata: ObjectMeta { generate_name: Some(format!("{}-apply-", leader.cluster)), ..ObjectMeta::default() },
        involved_object,
        type_: Some(kind.into()),
        reason: Some(reason.into()),
        message: Some(excerpt(message, MAX_MESSAGE_BYTES)),
        source: Some(EventSource { component: Some("dkron-ha".into()), host: None }),
        count: Some(1),
        first_timestamp: now.clone(),
        last_timestamp: now,
        ..Event::default()
    };
    if let Err(error) = Api::default_namespaced(leader.client.clone()).create(&PostParams::default(), &event).await {
        _ = writeln!(stderr(), "Warning: cannot record the Event {reason}: {}", describe(&error));
    }
}
