//! Keeps the pod template of a StatefulSet unchanged across updates, if dkron-ha 0.8.0 or earlier has injected it.
//!
//! Those releases changed the template itself: they labelled it, raised its grace period, and *pinned* settings, such
//! as the initial cluster size, by writing them into its annotations. The user's manifest lacks all that, so applying
//! it again would change the template and replace the pods. [`carry_forward`] prevents that by copying those changes
//! from the *stored* template, which is the one from before the update.

mod replaced_account;

use super::Request;
use super::analysis::labels::inject_label;
use super::analysis::workload::Workload;
use super::clusters::server_labels;
use super::container::sourced::Source;
use super::edit::Edit;
use super::json::{Pointer, Raw, to_raw};
use super::object::{Metadata, Object};
use super::pod::grace_period;
use crate::common::config::options::Role;
use crate::common::names::{annotation, label};

/// Returns the role of the earlier injection, unless the manifest sets one. That keeps servers from turning into agents
/// when a user removes a variable.
pub fn role(workload: &Workload<'_>, stored: Option<&Object<'_>>) -> Option<Role> {
    let is_explicit = matches!(workload.role.source, Source::Annotation | Source::CommandLine | Source::Environment);
    if is_explicit {
        return None;
    }
    let injected = if workload.object.metadata.is_injected() { workload.object } else { stored? };
    Some(if injected.metadata.labels.get(label::SERVER_OF).is_some() { Role::Server } else { Role::Agent })
}

/// Gives the updated StatefulSet what injection has added to it and to its `stored` template.
pub fn carry_forward(edit: &mut Edit, request: &Request<'_>, workload: &Workload<'_>, role: Role, stored: &Object<'_>) {
    let (set, template) = (&request.object.metadata, &workload.object.metadata);
    let (set_path, template_path) = (Pointer::new("/metadata"), workload.path.key("metadata"));
    // Returns the stored template's annotation as a key and a value, if the update has dropped it.
    let dropped_annotation = |key: &'static str| {
        let stored_value = stored.metadata.annotations.get(key)?;
        template.annotations.get(key).is_none().then_some((key, stored_value))
    };

    let grace = dropped_annotation(annotation::GRACE);
    let minimum = grace.and_then(|(_, seconds)| seconds.parse().ok()).or(workload.annotations.options.grace_seconds);
    grace_period::raise(edit, workload.spec(), &workload.path.key("spec"), minimum.unwrap_or_default());

    let mut labels =
        if role == Role::Server { server_labels(&set.name).to_vec() } else { vec![(label::INJECTED, "true")] };
    let mut annotations = Vec::from_iter(grace);
    if role == Role::Server {
        let keys = [annotation::INITIAL_CLUSTER_SIZE, annotation::ORDINALS_START, annotation::DEFAULTS_VERSION];
        annotations.extend(keys.into_iter().filter_map(dropped_annotation));
    } else {
        annotations.extend(dropped_annotation(annotation::CLUSTER));
        remove_server_labels(edit, template, &template_path);
    }
    if inject_label(&stored.metadata.labels).is_some() {
        labels.push((label::INJECT, "true"));
    }

    edit.ensure_object(set.is_present, &set_path);
    edit.merge_map(&set.labels, &set_path, "labels", &[(label::INJECTED, "true")]);
    edit.ensure_object(template.is_present, &template_path);
    edit.merge_map(&template.labels, &template_path, "labels", &labels);
    edit.merge_map(&template.annotations, &template_path, "annotations", &annotations);
    replaced_account::keep_or_restore(edit, request, &workload.path.key("spec"));
    if let Some(status) = request.old_object.and_then(|old| old.metadata.annotations.get(annotation::STATUS)) {
        edit.merge_map(&set.annotations, &set_path, "annotations", &[(annotation::STATUS, status)]);
    }
}

/// Removes the labels by which pods are discovered as servers. A template of agents has them if it used to run servers.
fn remove_server_labels(edit: &mut Edit, template: &Metadata<'_>, metadata_path: &Pointer) {
    for key in [label::CLUSTER, label::SERVER_OF] {
        if let Some(value) = template.labels.get(key) {
            edit.remove(&metadata_path.key("labels"), key, &["labels/", key], Raw(to_raw(value).get()));
        }
    }
}
