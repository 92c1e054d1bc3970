//! The objects of `deploy/`, which kustomize and Helm read too, with the operator's choices set in them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{CERT_DIR, Certificates, Guard, Install, Pem, TLS_SECRET, arguments};
use crate::common::config::options::Options;
use crate::common::k8s::manifest;
use crate::common::names::{EXCLUDED_NAMESPACES, object};

/// Files by their stems.
macro_rules! files {
    ($folder:literal: $($stem:literal)*) => {
        &[$(($stem, include_str!(concat!("../../deploy/", $folder, "/", $stem, ".yaml"))),)*]
    };
}

type Files = &'static [(&'static str, &'static str)];

const ACCESS: Files = files!("base": "namespace" "serviceaccount" "clusterrole" "clusterrolebinding" "server-clusterrole" "agent-clusterrole" "jobs-clusterrole" "role" "rolebinding");

const CERT_MANAGER: Files = files!("overlays/cert-manager": "cert-manager-ca-issuer" "cert-manager-ca" "cert-manager-issuer" "cert-manager-certificate");

/// The registration comes last: until then nothing waits for a webhook that is still starting.
const SERVING: Files = files!("base":
    "networkpolicy" "service" "deployment" "poddisruptionbudget" "validatingadmissionpolicy" "validatingadmissionpolicybinding"
    "jobs-policy" "jobs-policybinding" "guard" "guard-injection" "guard-injected" "mutatingwebhookconfiguration");

/// Whatever user a platform assigns may read the certificate's key. Nobody else is in the pod.
const KEY_MODE: u32 = 0o444;

/// The whole installation, each object with the stem of the file that it belongs in, in the order in which they are to be applied.
pub fn installation(install: &Install) -> Vec<(&'static str, Value)> {
    let certificates = if let Certificates::CertManager = install.certificates { CERT_MANAGER } else { &[] };
    let wanted = |stem: &str| match stem {
        "networkpolicy" => install.network_policy.is_some(),
        "poddisruptionbudget" => install.replicas > 1,
        "guard" | "guard-injection" | "guard-injected" => install.guard != Guard::Off,
        _ => true,
    };
    let files = ACCESS.iter().chain(certificates).chain(SERVING).filter(|(stem, _)| wanted(stem));
    let mut objects: Vec<_> = files.map(|(stem, text)| (*stem, object(stem, text, install))).collect();
    if let Certificates::Files(Some(pem)) = &install.certificates {
        objects.insert(ACCESS.len(), ("secret", secret(&install.settings.namespace, pem)));
    }
    objects
}

fn object(stem: &str, text: &str, install: &Install) -> Value {
    let text = text.replace("(docs/", &format!("({}/", crate::common::diagnostics::MANUAL));
    // A test reads them all.
    let read =
        manifest::read(text.as_bytes()).ok().and_then(|documents| serde_json::from_str(&documents.first()?.json).ok());
    let mut object: Value = read.unwrap_or_default();
    let namespace = &install.settings.namespace;
    move_to(&mut object, namespace);
    match stem {
        "namespace" => object["metadata"]["name"] = json!(namespace),
        "clusterrole" => cluster_role(&mut object, install),
        "role" => role(&mut object, install),
        "networkpolicy" => {
            let ports = install.network_policy.iter().flatten();
            object["spec"]["egress"][0]["ports"] =
                ports.map(|port| json!({ "protocol": "TCP", "port": port })).collect();
        }
        "deployment" => deployment(&mut object, install),
        "guard-injection" | "guard-injected" if install.guard == Guard::Warn => {
            object["spec"]["validationActions"] = json!(["Warn", "Audit"]);
        }
        "cert-manager-certificate" => {
            object["spec"]["dnsNames"] = json!([format!("{}.{namespace}.svc", object::INSTALLATION)]);
        }
        "mutatingwebhookconfiguration" => registration(&mut object, install),
        _ => {}
    }
    object
}

/// Puts an object, and what it says of the webhook's own namespace, into another one. Selectors of namespaces leave the own one out.
fn move_to(value: &mut Value, namespace: &str) {
    match value {
        Value::Object(members) => {
            for (name, value) in members {
                match (name.as_str(), value) {
                    ("namespace", value) if value == object::INSTALLATION => *value = json!(namespace),
                    ("values", Value::Array(values)) if values.iter().any(|value| value == object::INSTALLATION) => {
                        values.retain(|value| value != object::INSTALLATION);
                        values.extend((!EXCLUDED_NAMESPACES.contains(&namespace)).then(|| json!(namespace)));
                    }
                    (_, value) => move_to(value, namespace),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| move_to(item, namespace)),
        _ => {}
    }
}

fn cluster_role(role: &mut Value, install: &Install) {
    let Some(rules) = role["rules"].as_array_mut() else { return };
    if !install.controller {
        rules.truncate(2);
    }
    if install.certificates.are_mounted() {
        // Somebody else tells the API server whom to trust.
        rules[1]["verbs"] = json!(["get", "list", "watch"]);
    }
}

fn role(role: &mut Value, install: &Install) {
    let Some(rules) = role["rules"].as_array_mut() else { return };
    rules.retain(|rule| match rule["resources"][0].as_str() {
        Some("leases") => install.controller,
        _ => !install.certificates.are_mounted(),
    });
}

fn deployment(deployment: &mut Value, install: &Install) {
    // `Options::over` fills what the operator left out, as `serve` itself does.
    let options = install.settings.options.clone().over(&Options::builtin());
    deployment["spec"]["replicas"] = json!(install.replicas);
    let pod = &mut deployment["spec"]["template"]["spec"];
    if let Some(class) = &install.priority_class {
        pod["priorityClassName"] = json!(class);
    }
    let container = &mut pod["containers"][0];
    container["image"] = json!(options.image);
    container["imagePullPolicy"] = json!(options.image_pull_policy);
    container["args"] = json!(arguments(install));
    container["ports"][0]["containerPort"] = json!(install.settings.ports.webhook);
    container["ports"][1]["containerPort"] = json!(install.settings.ports.admin);
    if install.certificates.are_mounted() {
        container["volumeMounts"] = json!([{ "name": "certs", "mountPath": CERT_DIR, "readOnly": true }]);
        pod["volumes"] = json!([{ "name": "certs", "secret": { "secretName": TLS_SECRET, "defaultMode": KEY_MODE } }]);
    }
}

/// `caBundle` is left out unless it is known here.
fn registration(registration: &mut Value, install: &Install) {
    match &install.certificates {
        Certificates::CertManager => {
            let from = format!("{}/{}", install.settings.namespace, object::INSTALLATION);
            registration["metadata"]["annotations"] = json!({ "cert-manager.io/inject-ca-from": from });
        }
        Certificates::Files(Some(pem)) => {
            for webhook in registration["webhooks"].as_array_mut().into_iter().flatten() {
                webhook["clientConfig"]["caBundle"] = json!(STANDARD.encode(&pem.authority));
            }
        }
        Certificates::Own | Certificates::Files(None) => {}
    }
}

/// The serving certificate. The API server keeps data in base64.
fn secret(namespace: &str, Pem { authority, chain, key }: &Pem) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": super::accounts::metadata(TLS_SECRET, namespace),
        "type": "kubernetes.io/tls",
        "data": {
            "ca.crt": STANDARD.encode(authority),
            "tls.crt": STANDARD.encode(chain),
            "tls.key": STANDARD.encode(key),
        },
    })
}
