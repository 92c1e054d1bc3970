//! Gives a StatefulSet its own ServiceAccount back, without causing a rollout.
//!
//! Up to 0.8.0, injection replaced the account `default` in the pod template, and turned off a server's token. Those
//! fields stay as they are until an update replaces the pods anyway.
//!
//! Each field has three values: the *original* one from before the injection, which `dkron-ha.io/status` records, the
//! *stored* one from before this update, and the *submitted* one in this update.

use crate::common::names::{DOMAIN, annotation, object};
use crate::injection::Request;
use crate::injection::edit::{Edit, StoredRecord};
use crate::injection::json::{Pointer, Raw, objects};
use crate::injection::object::{Object, Spec};

const NAME: &str = "serviceAccountName";
/// The API server copies the name to this alias, and would copy it back from there.
const ALIAS: &str = "serviceAccount";
const AUTOMOUNT: &str = "automountServiceAccountToken";

objects! {
    RawTemplate { spec: RawSpec<'a> = "spec", }
    RawSpec { containers: Raw<'a> = "containers", }
}

/// Keeps the stored account fields if the update replaces no pod, and otherwise restores their original values. Does
/// nothing unless injection has replaced the account. `spec_path` is the path of the template's pod spec.
pub fn keep_or_restore(edit: &mut Edit, request: &Request<'_>, spec_path: &Pointer) {
    let Some(old_set) = request.old_object else { return };
    let (Some(old), Some(new)) = (&old_set.spec.template, &request.object.spec.template) else { return };
    let account = old.spec.explicit_service_account();
    let is_dkron_ha_account = account.as_deref().is_some_and(|name| object::ACCOUNTS.contains(&name));
    let record = StoredRecord::read(&old_set.metadata);
    // The first release wrote no record.
    let was_replaced = record.has_added(NAME) || !field(&record.was, NAME).is_absent() || record.added.is_empty();
    if !old.metadata.is_injected() || !is_dkron_ha_account || !was_replaced {
        return;
    }
    let last_applied = request.object.metadata.annotations.get(annotation::LAST_APPLIED).unwrap_or_default();
    let is_agent_account = account.as_deref() == Some(object::AGENT_ACCOUNT);
    let changes_account = new.spec.explicit_service_account().is_some_and(|name| Some(name) != account);
    let known_automounts = [Raw::ABSENT.0, record.was.automount_token.0, old.spec.automount_token.0];
    let changes_automount = !known_automounts.contains(&new.spec.automount_token.0);
    let causes_rollout = changes_account || changes_automount || replaces_pods(request, old, new);
    for key in [NAME, ALIAS, AUTOMOUNT] {
        let [stored, submitted, original] = [&old.spec, &new.spec, &record.was].map(|spec| field(spec, key));
        let was_added = record.has_added(if key == ALIAS { NAME } else { key });
        // The user may have written the injected value into the manifest since.
        let is_in_manifest = last_applied.contains(&format!(r#""{key}":{}"#, stored.0));
        let is_users_choice = submitted.0 != stored.0 || is_in_manifest;
        let wanted = if !causes_rollout {
            // Injection only turned off the token of servers, so an agent's setting is the user's own.
            if key == AUTOMOUNT && is_agent_account { submitted } else { stored }
        } else if is_users_choice {
            submitted
        } else if !original.is_absent() {
            original
        } else if was_added {
            Raw::ABSENT
        } else {
            submitted
        };
        if !wanted.is_absent() {
            edit.set(submitted, spec_path, key, &wanted);
        } else if causes_rollout && !submitted.is_absent() {
            edit.remove(spec_path, key, &[key], submitted);
        }
    }
}

fn field<'a>(spec: &Spec<'a>, key: &str) -> Raw<'a> {
    match key {
        NAME => spec.service_account_name,
        ALIAS => spec.deprecated_service_account,
        _ => spec.automount_token,
    }
}

/// Whether the update changes the containers, or an annotation as `kubectl rollout restart` does. Comparing the whole
/// templates would not do, because a manifest that is applied again can lack what injection has added.
fn replaces_pods(request: &Request<'_>, old: &Object<'_>, new: &Object<'_>) -> bool {
    let containers = |template| Raw(template).parse_or_default::<RawTemplate<'_>>().spec.containers.0;
    let mut annotations = new.metadata.annotations.iter().filter(|(key, _)| !key.contains(DOMAIN));
    request.templates.is_some_and(|(old, new)| containers(old) != containers(new))
        || annotations.any(|(key, value)| old.metadata.annotations.get(key) != Some(value))
}
