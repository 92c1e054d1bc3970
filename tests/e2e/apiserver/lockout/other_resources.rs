//! Requests for resources other than pods and StatefulSets, and read requests. The objects are named after dkron, but
//! must never be sent to the webhook.

use dkron_ha::common::names::label::{INJECT, INJECTED};
use dkron_ha::common::names::object::INSTALLATION;
use serde_json::{Value, json};

use super::fixture::{LOOKALIKE_API, OPTED_IN, OPTED_OUT, UNLABELLED};
use super::requests::{api_root, collection_path, create, delete, get, merge_patch, pod_spec, stateful_set, template};
use super::{ApiRequest, Fixture};

/// An object with the given top-level fields, and with labels that would select a pod for injection.
fn labelled_object(api: &str, kind: &str, fields: Value) -> Value {
    let metadata = json!({"name": "dkron-agent", "labels": {INJECT: "true", INJECTED: "true"}});
    let mut object = json!({"apiVersion": api, "kind": kind, "metadata": metadata});
    if let (Some(object), Value::Object(fields)) = (object.as_object_mut(), fields) {
        object.extend(fields);
    }
    object
}

#[allow(clippy::too_many_lines, reason = "mostly a list of test objects")]
pub fn cluster_scoped(_: &Fixture) -> Vec<ApiRequest> {
    let rbac = "rbac.authorization.k8s.io/v1";
    let admission = "admissionregistration.k8s.io/v1";
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"});
    let names = json!({"plural": "dkrons", "kind": "Dkron", "singular": "dkron"});
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let mut definition = labelled_object(
        "apiextensions.k8s.io/v1",
        "CustomResourceDefinition",
        json!({"spec": {"group": "dkron.example", "scope": "Namespaced", "names": names, "versions": [version]}}),
    );
    definition["metadata"]["name"] = "dkrons.dkron.example".into();
    let capacity = json!({"storage": "1Gi"});
    let volume_spec = json!({"capacity": capacity, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/dkron"}});
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "true"}]});
    let objects = [
        ("v1", "persistentvolumes", labelled_object("v1", "PersistentVolume", json!({"spec": volume_spec}))),
        (
            "storage.k8s.io/v1",
            "storageclasses",
            labelled_object("storage.k8s.io/v1", "StorageClass", json!({"provisioner": "example.com/dkron"})),
        ),
        ("storage.k8s.io/v1", "csidrivers", labelled_object("storage.k8s.io/v1", "CSIDriver", json!({"spec": {}}))),
        (
            "scheduling.k8s.io/v1",
            "priorityclasses",
            labelled_object("scheduling.k8s.io/v1", "PriorityClass", json!({"value": 7})),
        ),
        (
            "node.k8s.io/v1",
            "runtimeclasses",
            labelled_object("node.k8s.io/v1", "RuntimeClass", json!({"handler": "dkron"})),
        ),
        (
            "networking.k8s.io/v1",
            "ingressclasses",
            labelled_object(
                "networking.k8s.io/v1",
                "IngressClass",
                json!({"spec": {"controller": "example.com/dkron"}}),
            ),
        ),
        (rbac, "clusterroles", labelled_object(rbac, "ClusterRole", json!({"rules": []}))),
        (
            rbac,
            "clusterrolebindings",
            labelled_object(rbac, "ClusterRoleBinding", json!({"roleRef": role, "subjects": []})),
        ),
        (
            admission,
            "validatingadmissionpolicies",
            labelled_object(admission, "ValidatingAdmissionPolicy", json!({"spec": policy})),
        ),
        (
            admission,
            "mutatingwebhookconfigurations",
            labelled_object(admission, "MutatingWebhookConfiguration", json!({"webhooks": []})),
        ),
        ("apiextensions.k8s.io/v1", "customresourcedefinitions", definition),
    ];
    let mut requests: Vec<ApiRequest> = objects
        .into_iter()
        .map(|(api, plural, object)| create(&format!("{}/{plural}", api_root(api)), object))
        .collect();
    let access = json!({"resourceAttributes": {"verb": "create", "resource": "pods", "namespace": OPTED_IN}});
    let mut user_access = access.clone();
    user_access["user"] = "dkron-agent".into();
    for (api, plural, kind, spec) in [
        ("authentication.k8s.io/v1", "tokenreviews", "TokenReview", json!({"token": "dkron agent"})),
        ("authorization.k8s.io/v1", "subjectaccessreviews", "SubjectAccessReview", user_access),
        ("authorization.k8s.io/v1", "selfsubjectaccessreviews", "SelfSubjectAccessReview", access),
        ("authentication.k8s.io/v1", "selfsubjectreviews", "SelfSubjectReview", Value::Null),
    ] {
        let mut review = json!({"apiVersion": api, "kind": kind});
        if !spec.is_null() {
            review["spec"] = spec;
        }
        requests.push(create(&format!("{}/{plural}", api_root(api)), review));
    }
    requests
}

#[allow(clippy::too_many_lines, reason = "mostly a list of test objects")]
pub fn namespaced(_: &Fixture) -> Vec<ApiRequest> {
    let selector = json!({"matchLabels": {"app": "dkron"}});
    let port = json!([{"name": "dkron", "port": 8080}]);
    let rbac = "rbac.authorization.k8s.io/v1";
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "dkron"});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let target = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "dkron"});
    let backend = json!({"service": {"name": "dkron", "port": {"number": 8080}}});
    let kinds = [
        ("v1", "configmaps", "ConfigMap", json!({"data": {"dkron.yml": "server: true", "run": "dkron agent"}})),
        ("v1", "secrets", "Secret", json!({"stringData": {"dkron": "agent"}})),
        (
            "v1",
            "services",
            "Service",
            json!({"spec": {"clusterIP": "None", "selector": {"app": "dkron"}, "ports": port}}),
        ),
        ("v1", "serviceaccounts", "ServiceAccount", json!({})),
        ("v1", "persistentvolumeclaims", "PersistentVolumeClaim", json!({"spec": claim})),
        (
            "v1",
            "limitranges",
            "LimitRange",
            json!({"spec": {"limits": [{"type": "Container", "default": {"cpu": "1"}}]}}),
        ),
        ("v1", "resourcequotas", "ResourceQuota", json!({"spec": {"hard": {"pods": "100"}}})),
        ("v1", "endpoints", "Endpoints", json!({"subsets": []})),
        ("discovery.k8s.io/v1", "endpointslices", "EndpointSlice", json!({"addressType": "IPv4", "endpoints": []})),
        ("networking.k8s.io/v1", "networkpolicies", "NetworkPolicy", json!({"spec": {"podSelector": selector}})),
        ("networking.k8s.io/v1", "ingresses", "Ingress", json!({"spec": {"defaultBackend": backend}})),
        (
            "policy/v1",
            "poddisruptionbudgets",
            "PodDisruptionBudget",
            json!({"spec": {"maxUnavailable": 1, "selector": selector}}),
        ),
        (
            "autoscaling/v2",
            "horizontalpodautoscalers",
            "HorizontalPodAutoscaler",
            json!({"spec": {"maxReplicas": 5, "scaleTargetRef": target}}),
        ),
        ("coordination.k8s.io/v1", "leases", "Lease", json!({"spec": {"holderIdentity": "dkron-0"}})),
        (rbac, "roles", "Role", json!({"rules": []})),
        (rbac, "rolebindings", "RoleBinding", json!({"roleRef": role, "subjects": []})),
    ];
    let mut requests = Vec::new();
    for namespace in [OPTED_IN, OPTED_OUT, "kube-system", INSTALLATION] {
        for (api, plural, kind, fields) in &kinds {
            requests.push(create(&collection_path(api, namespace, plural), labelled_object(api, kind, fields.clone())));
        }
        let event = json!({
            "involvedObject": {"kind": "Pod", "name": "dkron-0", "namespace": namespace},
            "reason": "Dkron", "message": "agent",
        });
        requests.push(create(&collection_path("v1", namespace, "events"), labelled_object("v1", "Event", event)));
        let token =
            json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"audiences": []}});
        requests.push(create(&format!("{}/default/token", collection_path("v1", namespace, "serviceaccounts")), token));
        let access = json!({
            "user": "dkron-agent",
            "resourceAttributes": {"verb": "create", "resource": "pods", "namespace": namespace},
        });
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1", "kind": "LocalSubjectAccessReview",
            "metadata": {"namespace": namespace}, "spec": access,
        });
        requests
            .push(create(&collection_path("authorization.k8s.io/v1", namespace, "localsubjectaccessreviews"), review));
    }
    requests
}

/// Requests for custom resources with the names of built-in ones. The webhook's rules for `pods` and `statefulsets`
/// must not match resources of the same name in another API group.
pub fn custom_resources(_: &Fixture) -> Vec<ApiRequest> {
    let mut requests = Vec::new();
    for namespace in [OPTED_IN, OPTED_OUT, UNLABELLED] {
        let spec = stateful_set("dkron", &super::dkron::server())["spec"].take();
        for (plural, kind, spec) in [
            ("pods", "Pod", pod_spec(&super::dkron::server())),
            ("statefulsets", "StatefulSet", spec),
            ("dkronjobs", "DkronJob", json!({"template": template("dkron", &super::dkron::server())})),
        ] {
            let mut resource = labelled_object(LOOKALIKE_API, kind, json!({"spec": spec}));
            let collection = collection_path(LOOKALIKE_API, namespace, plural);
            requests.push(create(&collection, resource.clone()));
            resource["metadata"]["labels"] = json!({});
            requests.push(create(&collection, resource));
        }
    }
    for plural in ["pods", "statefulsets", "dkronjobs"] {
        let path = format!("{}/dkron", collection_path(LOOKALIKE_API, OPTED_IN, plural));
        requests.extend([
            merge_patch(&path, json!({"spec": {"replicas": 9}})),
            merge_patch(&format!("{path}/status"), json!({"status": {"replicas": 9}})),
            merge_patch(&path, json!({"metadata": {"labels": {"team": "a"}}})),
            delete(&path),
        ]);
    }
    requests
}

pub fn reads(_: &Fixture) -> Vec<ApiRequest> {
    let mut requests = Vec::new();
    for (api, plural) in [("v1", "pods"), ("apps/v1", "statefulsets"), ("v1", "events"), ("v1", "secrets")] {
        for namespace in [OPTED_IN, OPTED_OUT, "kube-system", INSTALLATION] {
            requests.push(get(&collection_path(api, namespace, plural)));
        }
        requests.push(get(&format!("{}/{plural}", api_root(api))));
    }
    for path in ["/readyz", "/livez", "/version", "/apis", "/openapi/v3"] {
        requests.push(get(path));
    }
    requests
}
