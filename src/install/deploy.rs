//! Loads the objects in `deploy/`, which kustomize and Helm also use, and applies the installation options to them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::accounts::metadata;
use super::arguments::serve_arguments;
use super::{CERT_DIR, Certificates, GuardAction, InstallOptions, PemFiles, TLS_SECRET};
use crate::common::config::options::Options;
use crate::common::diagnostics;
use crate::common::k8s::manifest;
use crate::common::names::{EXCLUDED_NAMESPACES, object};

/// A file from `deploy/` that contains one object.
struct Template {
    /// The file name without `.yaml`.
    stem: &'static str,
    yaml: &'static str,
}

/// Embeds the files with the given stems from a directory under `deploy/`.
macro_rules! templates {
    ($directory:literal, [$($stem:literal),* $(,)?]) => {
        &[$(Template { stem: $stem, yaml: include_str!(concat!("../../deploy/", $directory, "/", $stem, ".yaml")) },)*]
    };
}

const NAMESPACE_AND_RBAC: &[Template] = templates!(
    "base",
    [
        "namespace",
        "serviceaccount",
        "clusterrole",
        "clusterrolebinding",
        "server-clusterrole",
        "agent-clusterrole",
        "jobs-clusterrole",
        "role",
        "rolebinding",
    ]
);

const CERT_MANAGER: &[Template] = templates!(
    "overlays/cert-manager",
    ["cert-manager-ca-issuer", "cert-manager-ca", "cert-manager-issuer", "cert-manager-certificate"]
);

/// The webhook's objects and the admission policies, in the order in which to apply them. The webhook configuration
/// comes last, so that applying the other objects does not wait for a webhook that is still starting.
const WEBHOOK_AND_POLICIES: &[Template] = templates!(
    "base",
    [
        "networkpolicy",
        "service",
        "deployment",
        "poddisruptionbudget",
        "validatingadmissionpolicy",
        "validatingadmissionpolicybinding",
        "deletions-policy",
        "deletions-policybinding",
        "controller-policy",
        "controller-policybinding",
        "jobs-policy",
        "jobs-policybinding",
        "guard",
        "guard-injection",
        "guard-injected",
        "mutatingwebhookconfiguration",
    ]
);

/// The mode of the mounted TLS files. They are world-readable because the private key must be readable by whichever UID
/// the platform assigns. That is safe because the webhook is the only process in its pod.
const TLS_FILE_MODE: u32 = 0o444;

/// Builds all objects of an installation in the order in which to apply them, each paired with its file stem.
pub fn installation_objects(install: &InstallOptions) -> Vec<(&'static str, Value)> {
    let cert_manager = if let Certificates::CertManager = install.certificates { CERT_MANAGER } else { &[] };
    let is_enabled = |template: &&Template| match template.stem {
        "networkpolicy" => install.network_policy.is_some(),
        "poddisruptionbudget" => install.replicas > 1,
        "guard" | "guard-injection" | "guard-injected" => install.guard != GuardAction::Off,
        _ => true,
    };
    let templates = NAMESPACE_AND_RBAC.iter().chain(cert_manager).chain(WEBHOOK_AND_POLICIES).filter(is_enabled);
    let mut objects: Vec<_> = templates.map(|template| (template.stem, render(template, install))).collect();
    if let Certificates::Files(Some(pem)) = &install.certificates {
        objects.insert(NAMESPACE_AND_RBAC.len(), ("secret", tls_secret(&install.settings.namespace, pem)));
    }
    objects
}

fn render(template: &Template, install: &InstallOptions) -> Value {
    // The messages of the admission policies refer to the manual as `(docs/…)`. Replace that with `DOCS_URL`, which all
    // other messages use.
    let yaml = template.yaml.replace("(docs/", &format!("({}/", diagnostics::DOCS_URL));
    // The templates are compiled in and a test parses all of them, so parsing cannot fail here.
    let documents = manifest::read(yaml.as_bytes()).ok();
    let parsed = documents.and_then(|documents| serde_json::from_str(&documents.first()?.json).ok());
    let mut object: Value = parsed.unwrap_or_default();
    let namespace = &install.settings.namespace;
    replace_namespace(&mut object, namespace);
    match template.stem {
        "namespace" => object["metadata"]["name"] = json!(namespace),
        "clusterrole" => configure_cluster_role(&mut object, install),
        "role" => configure_role(&mut object, install),
        "networkpolicy" => {
            let ports = install.network_policy.iter().flatten();
            object["spec"]["egress"][0]["ports"] =
                ports.map(|port| json!({ "protocol": "TCP", "port": port })).collect();
        }
        "deployment" => configure_deployment(&mut object, install),
        "guard-injection" | "guard-injected" if install.guard == GuardAction::Warn => {
            object["spec"]["validationActions"] = json!(["Warn", "Audit"]);
        }
        "cert-manager-certificate" => {
            object["spec"]["dnsNames"] = json!([format!("{}.{namespace}.svc", object::INSTALLATION)]);
        }
        "mutatingwebhookconfiguration" => configure_ca_bundle(&mut object, install),
        _ => {}
    }
    object
}

/// Replaces the default installation namespace with `namespace`, both in `namespace` fields and in the `values` of the
/// namespace selectors that exclude it from injection.
fn replace_namespace(value: &mut Value, namespace: &str) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                match (key.as_str(), value) {
                    ("namespace", value) if value == object::INSTALLATION => *value = json!(namespace),
                    ("values", Value::Array(values)) if values.iter().any(|value| value == object::INSTALLATION) => {
                        values.retain(|value| value != object::INSTALLATION);
                        // Add the installation's namespace to the selector's excluded namespaces, unless it is one of
                        // `EXCLUDED_NAMESPACES`, which the selector already lists.
                        if !EXCLUDED_NAMESPACES.contains(&namespace) {
                            values.push(json!(namespace));
                        }
                    }
                    (_, value) => replace_namespace(value, namespace),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| replace_namespace(item, namespace)),
        _ => {}
    }
}

/// Removes the permissions that this installation does not need from the `ClusterRole`. This relies on the order of the
/// rules in `deploy/base/clusterrole.yaml`: the webhook needs the first five rules, and only the controller needs the
/// rest. The second rule grants access to the `MutatingWebhookConfiguration`.
fn configure_cluster_role(role: &mut Value, install: &InstallOptions) {
    let Some(rules) = role["rules"].as_array_mut() else { return };
    if !install.controller {
        rules.truncate(5);
    }
    if install.certificates.mounts_tls_secret() {
        // Make access to the webhook configuration read-only. Only the built-in CA needs to write its `caBundle`.
        rules[1]["verbs"] = json!(["get", "list", "watch"]);
    }
}

/// Removes the permissions that this installation does not need from the `Role`. The Lease rules are for the
/// controller, and all others for the built-in CA.
fn configure_role(role: &mut Value, install: &InstallOptions) {
    let Some(rules) = role["rules"].as_array_mut() else { return };
    rules.retain(|rule| match rule["resources"][0].as_str() {
        Some("leases") => install.controller,
        _ => !install.certificates.mounts_tls_secret(),
    });
}

fn configure_deployment(deployment: &mut Value, install: &InstallOptions) {
    // Fill in the built-in defaults for unset injection options, as `dkron-ha serve` does.
    let options = install.settings.options.clone().with_defaults(&Options::builtin());
    deployment["spec"]["replicas"] = json!(install.replicas);
    let pod = &mut deployment["spec"]["template"]["spec"];
    if let Some(class) = &install.priority_class {
        pod["priorityClassName"] = json!(class);
    }
    if !install.image_pull_secrets.is_empty() {
        pod["imagePullSecrets"] = install.image_pull_secrets.iter().map(|name| json!({ "name": name })).collect();
    }
    let container = &mut pod["containers"][0];
    container["image"] = json!(options.image);
    container["imagePullPolicy"] = json!(options.image_pull_policy);
    container["args"] = json!(serve_arguments(install));
    container["ports"][0]["containerPort"] = json!(install.settings.ports.webhook);
    container["ports"][1]["containerPort"] = json!(install.settings.ports.admin);
    if install.certificates.mounts_tls_secret() {
        container["volumeMounts"] = json!([{ "name": "certs", "mountPath": CERT_DIR, "readOnly": true }]);
        let secret = json!({ "secretName": TLS_SECRET, "defaultMode": TLS_FILE_MODE });
        pod["volumes"] = json!([{ "name": "certs", "secret": secret }]);
    }
}

/// Sets `caBundle` in the webhook configuration if the CA is known, or asks cert-manager to set it.
fn configure_ca_bundle(webhook_configuration: &mut Value, install: &InstallOptions) {
    match &install.certificates {
        Certificates::CertManager => {
            let certificate = format!("{}/{}", install.settings.namespace, object::INSTALLATION);
            webhook_configuration["metadata"]["annotations"] = json!({ "cert-manager.io/inject-ca-from": certificate });
        }
        Certificates::Files(Some(pem)) => {
            for webhook in webhook_configuration["webhooks"].as_array_mut().into_iter().flatten() {
                webhook["clientConfig"]["caBundle"] = json!(STANDARD.encode(&pem.ca));
            }
        }
        Certificates::BuiltInCa | Certificates::Files(None) => {}
    }
}

fn tls_secret(namespace: &str, pem: &PemFiles) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": metadata(TLS_SECRET, namespace),
        "type": "kubernetes.io/tls",
        "data": {
            "ca.crt": STANDARD.encode(&pem.ca),
            "tls.crt": STANDARD.encode(&pem.chain),
            "tls.key": STANDARD.encode(&pem.key),
        },
    })
}
