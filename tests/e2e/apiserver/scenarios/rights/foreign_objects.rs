//! Builds one valid object of each kind that dkron-ha may write, as another team would have it. Does no I/O.

use anyhow::{Result, bail};
use serde_json::{Value, json};

/// An object, and where the API server keeps it.
#[derive(Clone)]
pub struct ForeignObject {
    pub collection: String,
    pub name: String,
    pub body: Value,
}

impl ForeignObject {
    /// `resource` is the plural name that a role uses, without a subresource.
    pub fn new(group: &str, resource: &str, namespace: &str, name: &str) -> Result<Self> {
        let labels = json!({"app": "shop"});
        let pod = json!({"containers": [{"name": "shop", "image": "registry.example/shop:1"}]});
        let (kind, mut body) = match (group, resource) {
            ("", "configmaps") => ("ConfigMap", json!({})),
            ("", "pods") => ("Pod", json!({"spec": pod})),
            ("", "secrets") => ("Secret", json!({"type": "example.com/shop"})),
            ("", "serviceaccounts") => ("ServiceAccount", json!({})),
            ("", "services") => ("Service", json!({"spec": {"selector": labels, "ports": [{"port": 80}]}})),
            ("admissionregistration.k8s.io", "mutatingwebhookconfigurations") => {
                ("MutatingWebhookConfiguration", json!({}))
            }
            ("apps", "statefulsets") => {
                let template = json!({"metadata": {"labels": labels}, "spec": pod});
                let spec = json!({"replicas": 0, "serviceName": name, "selector": {"matchLabels": labels}, "template": template});
                ("StatefulSet", json!({"spec": spec}))
            }
            ("coordination.k8s.io", "leases") => ("Lease", json!({})),
            ("events.k8s.io", "events") => {
                let event = json!({
                    "eventTime": "2026-01-01T00:00:00.000000Z", "type": "Normal", "reason": "Sold", "action": "Selling",
                    "reportingController": "example.com/shop", "reportingInstance": "shop",
                    "regarding": {"kind": "Pod", "namespace": namespace, "name": "shop"},
                });
                ("Event", event)
            }
            ("policy", "poddisruptionbudgets") => {
                ("PodDisruptionBudget", json!({"spec": {"selector": {"matchLabels": labels}, "minAvailable": 1}}))
            }
            ("rbac.authorization.k8s.io", "rolebindings") => {
                // RBAC itself stops the controller from binding any other role than its own.
                let role = json!({"apiGroup": group, "kind": "ClusterRole", "name": "dkron-ha-agent"});
                ("RoleBinding", json!({"roleRef": role, "subjects": [{"kind": "User", "name": "team"}]}))
            }
            _ => bail!("no sample of the resource {resource} in the group {group:?}; add one to cover this permission"),
        };
        let version = if group.is_empty() { "v1".to_owned() } else { format!("{group}/v1") };
        let root = if group.is_empty() { "api" } else { "apis" };
        let is_namespaced = kind != "MutatingWebhookConfiguration";
        let scope = if is_namespaced { format!("/namespaces/{namespace}") } else { String::new() };
        body["apiVersion"] = json!(version);
        body["kind"] = json!(kind);
        body["metadata"] = json!({"name": name});
        Ok(Self { collection: format!("/{root}/{version}{scope}/{resource}"), name: name.into(), body })
    }

    pub fn path(&self) -> String {
        format!("{}/{}", self.collection, self.name)
    }

    /// Returns the object after this JSON merge patch.
    pub fn with(mut self, patch: &Value) -> Self {
        json_patch::merge(&mut self.body, patch);
        self
    }
}
