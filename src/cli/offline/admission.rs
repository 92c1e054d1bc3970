//! Simulates the API server's side of admission: validates an object's schema, builds the `AdmissionReview` request,
//! and applies the webhook's response.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use serde_path_to_error::Segment;

use crate::injection::Rejection;
use crate::injection::json::Pointer;

/// The outcome of admission for one object.
#[derive(Debug)]
pub struct AdmissionOutcome {
    /// The object as it would be stored. If nothing was patched, this is exactly the input text.
    pub json: String,
    /// The number of JSON Patch operations that were applied.
    pub operations: usize,
    /// The warnings that kubectl would print.
    pub warnings: Vec<String>,
    /// The error message if the object was rejected. `json` is then the unchanged input.
    pub rejection: Option<String>,
}

impl AdmissionOutcome {
    /// The outcome for an object that is admitted without changes or warnings.
    pub fn unchanged(json: &str) -> Self {
        Self { json: json.to_owned(), operations: 0, warnings: Vec::new(), rejection: None }
    }
}

/// The fields of an `AdmissionReview`'s response that the API server acts on.
#[derive(Debug, Deserialize)]
struct WebhookResponse {
    uid: String,
    allowed: bool,
    patch: Option<String>,
    #[serde(default)]
    warnings: Vec<String>,
    status: Option<Value>,
}

/// A webhook response that the API server would treat as a failed call.
#[derive(Debug, thiserror::Error)]
pub enum InvalidResponse {
    #[error("the response is not a valid AdmissionReview: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("the response has the UID of another request: {0:?}")]
    WrongUid(String),
    #[error("the response's patch cannot be applied: {0}")]
    Patch(String),
}

/// Finds a field with a value of the wrong type, which the API server would reject before it calls any webhook. Only
/// the kinds that typically appear in dkron manifests are checked.
pub fn find_schema_error(object: &Value) -> Option<Rejection> {
    fn validate_as<K: DeserializeOwned>(object: Value) -> Option<Rejection> {
        let error = serde_path_to_error::deserialize::<_, K>(object).err()?;
        let path = error.path().iter().fold(Pointer::root(), |path, segment| match segment {
            Segment::Seq { index } => path.index(*index),
            Segment::Map { key } => path.key(key),
            Segment::Enum { .. } | Segment::Unknown => path,
        });
        let message = error.inner().to_string();
        Some(match message.rsplit_once("expected ") {
            Some((_, "i32" | "i64")) => Rejection::malformed(path, "a whole number"),
            Some((_, expected)) => Rejection::malformed(path, expected),
            None => Rejection { problem: message, ..Rejection::malformed(path, "") },
        })
    }
    let validate = match (object["apiVersion"].as_str()?, object["kind"].as_str()?) {
        ("v1", "Pod") => validate_as::<Pod>,
        ("v1", "Service") => validate_as::<Service>,
        ("v1", "ConfigMap") => validate_as::<ConfigMap>,
        ("apps/v1", "StatefulSet") => validate_as::<StatefulSet>,
        ("apps/v1", "Deployment") => validate_as::<Deployment>,
        ("apps/v1", "DaemonSet") => validate_as::<DaemonSet>,
        ("batch/v1", "Job") => validate_as::<Job>,
        ("batch/v1", "CronJob") => validate_as::<CronJob>,
        _ => return None,
    };
    let mut object = object.clone();
    stringify_quantities(&mut object);
    validate(object)
}

/// Converts numeric resource quantities to strings. The API server accepts both, but the Rust types only strings.
fn stringify_quantities(value: &mut Value) {
    const QUANTITY_MAPS: [&str; 2] = ["limits", "requests"];
    let stringify = |value: &mut Value| {
        if value.is_number() {
            *value = value.to_string().into();
        }
    };
    match value {
        Value::Object(fields) => fields.iter_mut().for_each(|(name, value)| match value {
            Value::Object(quantities) if QUANTITY_MAPS.contains(&&**name) => {
                quantities.values_mut().for_each(stringify);
            }
            _ if name == "sizeLimit" => stringify(value),
            _ => stringify_quantities(value),
        }),
        Value::Array(items) => items.iter_mut().for_each(stringify_quantities),
        _ => {}
    }
}

/// Returns a warning if the object's `kind` or `apiVersion` looks like a misspelling of a built-in workload.
pub fn unknown_kind_warning(object: &Value) -> Option<String> {
    const WORKLOAD_KINDS: [(&str, &str); 7] = [
        ("v1", "Pod"),
        ("apps/v1", "StatefulSet"),
        ("apps/v1", "Deployment"),
        ("apps/v1", "DaemonSet"),
        ("apps/v1", "ReplicaSet"),
        ("batch/v1", "Job"),
        ("batch/v1", "CronJob"),
    ];
    let version = object["apiVersion"].as_str().unwrap_or_default();
    let kind = object["kind"].as_str()?;
    // Do not warn about a misspelled kind if `apiVersion` and `kind` exactly match a built-in workload, or if the API
    // group has a dot in its name. Groups with a dot, such as those of custom resources, define their own kinds.
    if version.contains('.') || WORKLOAD_KINDS.contains(&(version, kind)) {
        return None;
    }
    if !kind.is_ascii() {
        return Some(
            "the kind contains non-ASCII characters and cannot be valid, so the object is left unchanged".into(),
        );
    }
    let is_similar = |known: &str| strsim::damerau_levenshtein(&known.to_lowercase(), &kind.to_lowercase()) <= 1;
    let (suggested_version, suggested_kind) =
        WORKLOAD_KINDS.iter().find(|(_, known)| kind.len() < 32 && is_similar(known))?;
    Some(format!(
        "apiVersion {version:?} has no kind {kind:?}, so the object is left unchanged; \
         did you mean {suggested_version} {suggested_kind}?"
    ))
}

/// Builds the `AdmissionReview` for creating an object. Returns `None` for kinds that the webhook never receives.
pub fn build_request(json: &str, namespace: &str, uid: &str) -> Option<String> {
    let object: Value = serde_json::from_str(json).ok()?;
    let (group, kind, resource) = match (object["apiVersion"].as_str()?, object["kind"].as_str()?) {
        ("v1", "Pod") => ("", "Pod", "pods"),
        ("apps/v1", "StatefulSet") => ("apps", "StatefulSet", "statefulsets"),
        ("apps/v1", "Deployment") => ("apps", "Deployment", "deployments"),
        ("apps/v1", "DaemonSet") => ("apps", "DaemonSet", "daemonsets"),
        ("apps/v1", "ReplicaSet") => ("apps", "ReplicaSet", "replicasets"),
        ("batch/v1", "CronJob") => ("batch", "CronJob", "cronjobs"),
        ("batch/v1", "Job") => ("batch", "Job", "jobs"),
        _ => return None,
    };
    let request = json!({
        "uid": uid,
        "kind": {"group": group, "version": "v1", "kind": kind},
        "resource": {"group": group, "version": "v1", "resource": resource},
        "name": object["metadata"]["name"],
        "namespace": namespace,
        "operation": "CREATE",
        "object": object,
        "oldObject": null,
    });
    Some(json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "request": request}).to_string())
}

/// Applies the webhook's response to the object `json`. `uid` is the UID of the request.
///
/// # Errors
/// Fails if the API server would treat the response as a failed webhook call.
pub fn apply_response(json: &str, uid: &str, body: &[u8]) -> Result<AdmissionOutcome, InvalidResponse> {
    #[derive(Deserialize)]
    struct Review {
        response: WebhookResponse,
    }
    let Review { response } = serde_json::from_slice(body)?;
    if response.uid != uid {
        return Err(InvalidResponse::WrongUid(response.uid));
    }
    let mut outcome = AdmissionOutcome { warnings: response.warnings, ..AdmissionOutcome::unchanged(json) };
    if !response.allowed {
        let status = response.status.unwrap_or_default();
        outcome.rejection = Some(status["message"].as_str().unwrap_or("denied without a reason").to_owned());
    } else if let Some(patch) = response.patch {
        let patch = STANDARD.decode(patch).map_err(|error| InvalidResponse::Patch(error.to_string()))?;
        let patch: json_patch::Patch = serde_json::from_slice(&patch)?;
        let mut object: Value = serde_json::from_str(json)?;
        json_patch::patch(&mut object, &patch).map_err(|error| InvalidResponse::Patch(error.to_string()))?;
        outcome.operations = patch.len();
        outcome.json = object.to_string();
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response_body(response: &Value) -> Vec<u8> {
        json!({"response": response}).to_string().into_bytes()
    }

    #[test]
    fn applies_the_patch_and_keeps_warnings() {
        let patch = STANDARD.encode(r#"[{"op":"add","path":"/spec","value":{"a":1.5}}]"#);
        let body = response_body(&json!({"uid": "u", "allowed": true, "patch": patch, "warnings": ["w"]}));
        let outcome = apply_response(r#"{"n":1.1}"#, "u", &body).unwrap();
        assert_eq!(outcome.json, r#"{"n":1.1,"spec":{"a":1.5}}"#);
        assert_eq!((outcome.operations, outcome.warnings), (1, vec!["w".into()]));
    }

    #[test]
    fn distinguishes_rejections_from_invalid_responses() {
        let rejected = response_body(&json!({"uid": "u", "allowed": false, "status": {"message": "no"}}));
        assert_eq!(apply_response("{}", "u", &rejected).unwrap().rejection.as_deref(), Some("no"));
        assert!(matches!(apply_response("{}", "v", &rejected), Err(InvalidResponse::WrongUid(_))));
        let broken = STANDARD.encode(r#"[{"op":"remove","path":"/x"}]"#);
        let broken = response_body(&json!({"uid": "u", "allowed": true, "patch": broken}));
        assert!(matches!(apply_response("{}", "u", &broken), Err(InvalidResponse::Patch(_))));
        assert!(matches!(apply_response("{}", "u", b"{}"), Err(InvalidResponse::Malformed(_))));
    }

    #[test]
    fn builds_a_request_for_a_pod_but_not_for_a_service_or_invalid_json() {
        let pod = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p"}}"#;
        let review = build_request(pod, "n", "u").unwrap();
        let parsed: Value = serde_json::from_str(&review).unwrap();
        assert_eq!(parsed["request"]["object"]["metadata"]["name"], "p");
        assert_eq!(parsed["request"]["uid"], "u");
        assert!(build_request(r#"{"apiVersion":"v1","kind":"Service"}"#, "n", "u").is_none());
        assert!(build_request("{", "n", "u").is_none());
    }

    #[test]
    fn warns_only_about_misspelled_workload_kinds() {
        let warning = |version: &str, kind: &str| unknown_kind_warning(&json!({"apiVersion": version, "kind": kind}));
        assert!(warning("apps/v1", "Statefulset").unwrap().contains("did you mean apps/v1 StatefulSet"));
        assert!(warning("apps/v1beta1", "StatefulSet").is_some());
        assert!(warning("v1", "Deployment").is_some());
        for (version, kind) in [("apps/v1", "StatefulSet"), ("apps.kruise.io/v1", "StatefulSet"), ("v1", "Node")] {
            assert_eq!(warning(version, kind), None, "{version} {kind}");
        }
    }

    #[test]
    fn accepts_numbers_for_quantities_but_not_for_strings() {
        let pod = |resources: Value, value: Value| {
            let container = json!({"name": "a", "resources": resources, "env": [{"name": "A", "value": value}]});
            let spec = json!({"containers": [container]});
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"labels": null}, "spec": spec})
        };
        assert_eq!(find_schema_error(&pod(json!({"limits": {"cpu": 2, "memory": "1Gi"}}), json!("3"))), None);
        let error = find_schema_error(&pod(json!({}), json!(3))).unwrap();
        assert_eq!(error.path.to_field_path(), "spec.containers[0].env[0].value");
    }
}
