//! Passes the credentials of dkron Pro to the sidecar.
//!
//! The HTTP API of dkron Pro uses TLS and can require a username and password. The wrapper has no TLS library, so it
//! calls dkron through the sidecar's API proxy. The sidecar gets the credentials from the same `env` entries as dkron.
//! If the manifest does not show them, the wrapper passes them on at run time.

use std::collections::BTreeSet;

use serde_json::value::RawValue;

use super::sourced::{Source, Sourced};
use super::{Container, image};
use crate::common::dkron_args::{is_env_var_for, parse_go_bool};
use crate::common::names::{env, path};
use crate::injection::edit::values::{EnvEntry, EnvSource, ValueFrom};
use crate::injection::json::{Raw, to_raw};
use crate::injection::object::EnvVar;

/// Settings that only dkron Pro has.
const PRO_SETTINGS: [&str; 5] = ["username", "cert-file", "auto-tls", "disable-http-tls", CLIENT_CERT_AUTH];

const CLIENT_CERT_AUTH: &str = "client-cert-auth";

/// Returns the first sign that the container runs dkron Pro, in words for `inject --explain`, such as `has username`.
pub fn find_sign(container: &Container<'_>, token_secret: Option<&str>) -> Option<Sourced<String>> {
    if image::is_pro(&container.spec.image) {
        return Some(Sourced::known("named dkron-pro".into(), Source::Image));
    }
    for name in PRO_SETTINGS {
        let setting = container.setting(name);
        if setting.is_configured() {
            return Some(Sourced::known(format!("has {name}"), setting.source));
        }
    }
    token_secret.map(|_| Sourced::known("has an ACL token".into(), Source::Annotation))
}

/// Whether dkron may demand a client certificate, which the sidecar does not have.
pub fn may_need_client_certificate(container: &Container<'_>) -> bool {
    let setting = container.setting(CLIENT_CERT_AUTH);
    setting.is_configured() && setting.value.is_none_or(|value| parse_go_bool(&value) != Some(false))
}

/// Returns the `env` entries for the sidecar, as JSON. Returns none if dkron serves plain HTTP without authentication.
/// `token_secret` names the Secret with an ACL token.
pub fn sidecar_env(container: &Container<'_>, token_secret: Option<&str>) -> Vec<Box<RawValue>> {
    let is_pro = find_sign(container, token_secret).is_some();
    let is_tls_disabled =
        container.setting("disable-http-tls").value.is_some_and(|value| parse_go_bool(&value) != Some(false));
    let may_need_login = container.setting("username").is_configured() || container.may_have_hidden_settings();
    let serves_open_http = !is_pro || (is_tls_disabled && !may_need_login);
    if token_secret.is_none() && serves_open_http {
        return Vec::new();
    }
    let mut entries = vec![env_entry(env::API_PROXY_SOCKET, path::API_PROXY_SOCKET, Raw::ABSENT)];
    if let Some(secret) = token_secret {
        let source = EnvSource::ValueFrom(ValueFrom::SecretKeyRef { name: secret, key: "token" });
        entries.push(to_raw(&EnvEntry { name: env::DKRON_TOKEN, source }));
    }
    let dkron_env = &*container.spec.env;
    let mut copied = BTreeSet::new();
    for (flag, sidecar_variable) in [("username", env::DKRON_USERNAME), ("password", env::DKRON_PASSWORD)] {
        if let Some(value) = container.flags().get(flag) {
            copy_referenced(dkron_env, value, &mut copied, &mut entries);
            entries.push(env_entry(sidecar_variable, value, Raw::ABSENT));
        } else if let Some(index) = dkron_env.iter().rposition(|variable| is_env_var_for(flag, &variable.name)) {
            let variable = &dkron_env[index];
            copy_referenced(&dkron_env[..index], &variable.value, &mut copied, &mut entries);
            entries.push(env_entry(sidecar_variable, &variable.value, variable.value_from));
        }
    }
    entries
}

/// Appends to `entries` those of the dkron container's `variables` that `value` refers to through `$(VAR)`, directly or
/// indirectly, so that Kubernetes can expand `value` in the sidecar too. `copied` holds the indexes of the variables
/// that are already in `entries`.
fn copy_referenced(
    variables: &[EnvVar<'_>],
    value: &str,
    copied: &mut BTreeSet<usize>,
    entries: &mut Vec<Box<RawValue>>,
) {
    let mut unresolved: BTreeSet<&str> = referenced_names(value).collect();
    let first_new_entry = entries.len();
    // An `env` entry can only refer to earlier entries, so one backward pass finds all direct and indirect references.
    for (index, variable) in variables.iter().enumerate().rev() {
        if unresolved.remove(&*variable.name) && copied.insert(index) {
            unresolved.extend(referenced_names(&variable.value));
            entries.push(env_entry(&variable.name, &variable.value, variable.value_from));
        }
    }
    entries[first_new_entry..].reverse();
}

/// Returns the names in the `$(VAR)` references of `value`.
fn referenced_names(value: &str) -> impl Iterator<Item = &str> {
    value.split("$(").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0))
}

/// Returns the JSON of an `env` entry. It uses `value_from` if that is set, and `value` otherwise.
fn env_entry(name: &str, value: &str, value_from: Raw<'_>) -> Box<RawValue> {
    let source = if value_from.is_null() { EnvSource::Value(value) } else { EnvSource::Copied(value_from) };
    to_raw(&EnvEntry { name, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_resolves_to_the_closest_earlier_variable() {
        let variables = [("A", "1"), ("C", "2"), ("B", "$(A)$(D)"), ("A", "3"), ("D", "4")];
        let json = variables.map(|(name, value)| env_entry(name, value, Raw::ABSENT));
        let mut entries = Vec::new();
        let parsed = json.each_ref().map(|entry| Raw(entry.get()).parse_or_default());
        copy_referenced(&parsed, "$(A)$(B)", &mut BTreeSet::new(), &mut entries);
        assert_eq!(to_raw(&entries).get(), to_raw(&[0, 2, 3].map(|index| &json[index])).get());
    }
}
