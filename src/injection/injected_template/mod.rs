//! Keeps a pod template as 0.8.0 or an earlier release has injected it.
//!
//! Those releases labelled the template, raised its grace period, and *pinned* settings in its annotations. A manifest that
//! is applied again lacks all that, so each update gets it back. Otherwise the update would replace the pods.

mod replaced_account;

use super::Request;
use super::analysis::labels::inject_label;
use super::analysis::workload::Workload;
use super::clusters::server_labels;
use super::container::sourced::Source;
use super::edit::Edit;
use super::json::{Pointer, Raw, to_raw};
use super::object::Object;
use super::pod::grace_period;
use crate::common::config::options::Role;
use crate::common::names::{annotation, label};

/// Returns the role of the earlier injection, unless the manifest sets one. That keeps servers from turning into agents
/// when a user removes a variable.
pub fn role(workload: &Workload<'_>, stored: Option<&Object<'_>>) -> Option<Role> {
    let is_explicit = matches!(workload.role.source, Source::Annotation | Source::CommandLine | Source::Environment);
    let injected = Some(workload.object).filter(|it| it.metadata.is_injected()).or(stored).filter(|_| !is_explicit)?;
    Some(if injected.metadata.labels.get(label::SERVER_OF).is_some() { Role::Server } else { Role::Agent })
}

/// Gives the updated StatefulSet what injection has added to it and to its `stored` template.
pub fn carry_forward(edit: &mut Edit, request: &Request<'_>, workload: &Workload<'_>, role: Role, stored: &Object<'_>) {
    let (set, template) = (&request.object.metadata, &workload.object.metadata);
    let (set_path, template_path) = (Pointer::new("/metadata"), workload.path.key("metadata"));
    let missing = |key: &'static str| {
        Some((key, stored.metadata.annotations.get(key)?)).filter(|_| template.annotations.get(key).is_none())
    };

    let grace = missing(annotation::GRACE);
    let minimum = grace.and_then(|(_, seconds)| seconds.parse().ok()).or(workload.annotations.options.grace_seconds);
    grace_period::raise(edit, workload.spec(), &workload.path.key("spec"), minimum.unwrap_or_default());

    let mut labels =
        if role == Role::Server { server_labels(&set.name).to_vec() } else { vec![(label::INJECTED, "true")] };
    let mut annotations = Vec::from_iter(grace);
    if role == Role::Server {
        let keys = [annotation::INITIAL_CLUSTER_SIZE, annotation::ORDINALS_START, annotation::DEFAULTS_VERSION];
        annotations.extend(keys.into_iter().filter_map(missing));
    } else {
        annotations.extend(missing(annotation::CLUSTER));
        // If the StatefulSet used to run servers, its pods must no longer be discovered as servers.
        for key in [label::CLUSTER, label::SERVER_OF] {
            if let Some(value) = template.labels.get(key) {
                edit.remove(&template_path.key("labels"), key, &["labels/", key], Raw(to_raw(value).get()));
            }
        }
    }
    labels.extend(inject_label(&stored.metadata.labels).map(|_| (label::INJECT, "true")));

    edit.ensure_object(set.is_present, &set_path);
    edit.merge_map(&set.labels, &set_path, "labels", &[(label::INJECTED, "true")]);
    edit.ensure_object(template.is_present, &template_path);
    edit.merge_map(&template.labels, &template_path, "labels", &labels);
    edit.merge_map(&template.annotations, &template_path, "annotations", &annotations);
    replaced_account::keep_or_restore(edit, request, &workload.path.key("spec"));
    let status = request.old_object.and_then(|old| old.metadata.annotations.get(annotation::STATUS));
    edit.merge_map(&set.annotations, &set_path, "annotations", status.map(|it| (annotation::STATUS, it)).as_slice());
}
