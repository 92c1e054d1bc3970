//! Converts between the Kubernetes objects and the simpler types that the CA rotation works with.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::{MutatingWebhookConfiguration, WebhookClientConfig};
use k8s_openapi::api::core::v1::Secret;
use kube::api::ObjectMeta;
use serde_json::{Value, json};

use super::ca_set::SecretData;
use super::step::StoredSecret;
use super::webhook_config::{Webhook, WebhookConfig};
use crate::common::names::object;

pub(super) fn to_webhook_config(config: MutatingWebhookConfiguration) -> WebhookConfig {
    let webhooks = config.webhooks.into_iter().flatten().map(|webhook| Webhook {
        host: expected_host(&webhook.client_config),
        name: webhook.name,
        ca_bundle: webhook.client_config.ca_bundle.map(|bundle| bundle.0).unwrap_or_default(),
    });
    WebhookConfig {
        resource_version: config.metadata.resource_version.unwrap_or_default(),
        webhooks: webhooks.collect(),
    }
}

/// Returns the host that the API server expects in the webhook's serving certificate, or an empty string if `config`
/// names no host.
fn expected_host(config: &WebhookClientConfig) -> String {
    if let Some(service) = &config.service {
        return format!("{}.{}.svc", service.name, service.namespace);
    }
    let url = config.url.as_deref().and_then(|url| url.parse::<Uri>().ok());
    let host = url.as_ref().and_then(Uri::host).unwrap_or_default();
    let host = host.trim_start_matches('[').trim_end_matches(']');
    // An IP address can be written in several ways, so convert it to its canonical form.
    host.parse::<IpAddr>().map_or_else(|_| host.to_owned(), |address| address.to_string())
}

/// Builds the server-side apply patch that sets the `caBundle` of the named webhooks. It contains no other fields, so
/// that the field manager owns nothing else. `resource_version` makes the patch conditional.
pub(super) fn ca_bundle_patch(resource_version: &str, webhooks: &[String], bundle: &str) -> Value {
    let bundle = STANDARD.encode(bundle);
    let webhook = |name| json!({ "name": name, "clientConfig": { "caBundle": bundle } });
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "MutatingWebhookConfiguration",
        "metadata": { "name": object::INSTALLATION, "resourceVersion": resource_version },
        "webhooks": webhooks.iter().map(webhook).collect::<Vec<_>>(),
    })
}

pub(super) fn to_stored_secret(secret: &Secret) -> StoredSecret {
    let data = secret.data.iter().flatten().map(|(key, value)| (key.clone(), value.0.clone()));
    StoredSecret {
        resource_version: secret.metadata.resource_version.clone().unwrap_or_default(),
        uid: secret.metadata.uid.clone().unwrap_or_default(),
        data: data.collect(),
        immutable: secret.immutable == Some(true),
    }
}

pub(super) fn new_secret(data: SecretData) -> Secret {
    let metadata = ObjectMeta { name: Some(object::CA_SECRET.into()), ..ObjectMeta::default() };
    with_data(Secret { metadata, type_: Some("Opaque".into()), ..Secret::default() }, data)
}

/// Replaces the data of `secret`, and keeps its type and metadata. The metadata includes the `resourceVersion`, which
/// makes an update with the result conditional.
pub(super) fn with_data(secret: Secret, data: SecretData) -> Secret {
    let data: BTreeMap<_, _> = data.into_iter().map(|(key, value)| (key, ByteString(value))).collect();
    Secret { data: Some(data), ..secret }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert_webhook(client_config: &Value) -> Webhook {
        let webhook = json!({
            "name": "a", "clientConfig": client_config, "admissionReviewVersions": [], "sideEffects": "None",
        });
        let object = json!({ "metadata": { "resourceVersion": "7" }, "webhooks": [webhook] });
        let mut config = to_webhook_config(serde_json::from_value(object).unwrap());
        assert_eq!(config.resource_version, "7");
        config.webhooks.remove(0)
    }

    #[test]
    fn takes_the_host_from_the_service_or_the_url() {
        let service = json!({ "name": "s", "namespace": "n", "path": "/mutate", "port": 443 });
        let webhook = convert_webhook(&json!({ "service": service, "caBundle": "eA==" }));
        assert_eq!((webhook.host.as_str(), webhook.ca_bundle.as_slice()), ("s.n.svc", b"x" as &[u8]));
        for (url, host) in [
            ("https://web.example/mutate", "web.example"),
            ("https://127.0.0.1:8443/mutate", "127.0.0.1"),
            ("https://[0:0::1]:8443/mutate", "::1"),
            ("nonsense with spaces", ""),
        ] {
            assert_eq!(convert_webhook(&json!({ "url": url })).host, host, "{url}");
        }
        assert_eq!(convert_webhook(&json!({})).ca_bundle, b"");
    }

    #[test]
    fn the_patch_sets_only_the_ca_bundle_of_each_webhook() {
        let patch = ca_bundle_patch("7", &["a".into(), "b".into()], "x");
        assert_eq!(patch["metadata"], json!({ "name": "dkron-ha", "resourceVersion": "7" }));
        let webhook = |name| json!({ "name": name, "clientConfig": { "caBundle": "eA==" } });
        assert_eq!(patch["webhooks"], json!([webhook("a"), webhook("b")]));
    }

    #[test]
    fn replacing_the_data_keeps_the_metadata_and_the_type() {
        let object = json!({
            "metadata": { "name": "dkron-ha-ca", "uid": "u", "resourceVersion": "7", "labels": { "team": "a" } },
            "type": "example.com/odd", "immutable": true, "data": { "ca.crt": "eA==" },
        });
        let before: Secret = serde_json::from_value(object).unwrap();
        let stored = to_stored_secret(&before);
        assert_eq!((stored.resource_version.as_str(), stored.uid.as_str(), stored.immutable), ("7", "u", true));
        assert_eq!(stored.data, SecretData::from([("ca.crt".to_owned(), b"x".to_vec())]));
        let after = with_data(before.clone(), SecretData::from([("ca.crt".to_owned(), b"y".to_vec())]));
        assert_eq!((&after.metadata, &after.type_), (&before.metadata, &before.type_));
        assert_eq!(to_stored_secret(&after).data["ca.crt"], b"y");
        assert_eq!(new_secret(SecretData::new()).type_.as_deref(), Some("Opaque"));
    }
}
