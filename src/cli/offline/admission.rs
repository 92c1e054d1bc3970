//! The API server's part of an admission: the review it sends, and what it does with the answer.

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

/// What became of an object.
#[derive(Debug)]
pub struct Admitted {
    /// The object as it would be stored, JSON text; the author's own where nothing was changed.
    pub json: String,
    /// Operations that were applied.
    pub operations: usize,
    /// Lines that kubectl would print.
    pub warnings: Vec<String>,
    /// The refusal, if it was refused; the object is then the author's.
    pub refusal: Option<String>,
}

impl Admitted {
    /// As its author wrote it.
    pub fn unchanged(json: &str) -> Self {
        Self { json: json.to_owned(), operations: 0, warnings: Vec::new(), refusal: None }
    }
}

/// The part of an `AdmissionReview` that an API server reads.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    uid: String,
    allowed: bool,
    #[serde(default)]
    patch: Option<String>,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(default)]
    status: Option<Value>,
}

/// An answer that an API server would not take.
#[derive(Debug, thiserror::Error)]
pub enum FaultyAnswer {
    /// Not an `AdmissionReview` with a response.
    #[error("the answer is no AdmissionReview: {0}")]
    NotAReview(#[from] serde_json::Error),
    /// A response to somebody else's request.
    #[error("the answer is for request {0:?}")]
    WrongUid(String),
    /// A patch that cannot be read or applied.
    #[error("the patch cannot be applied: {0}")]
    Patch(String),
}

/// Why an API server would not take an object that dkron is made of: a value is of another kind than its field.
pub fn misfit(object: &Value) -> Option<Rejection> {
    fn read<K: DeserializeOwned>(object: Value) -> Option<Rejection> {
        let error = serde_path_to_error::deserialize::<_, K>(object).err()?;
        let path = error.path().iter().fold(Pointer::root(), |path, step| match step {
            Segment::Seq { index } => path.index(*index),
            Segment::Map { key } => path.key(key),
            Segment::Enum { .. } | Segment::Unknown => path,
        });
        let why = error.inner().to_string();
        Some(match why.rsplit_once("expected ") {
            Some((_, "i32" | "i64")) => Rejection::misfit(path, "a whole number"),
            Some((_, expected)) => Rejection::misfit(path, expected),
            None => Rejection { problem: why, ..Rejection::misfit(path, "") },
        })
    }
    let read = match (object["apiVersion"].as_str()?, object["kind"].as_str()?) {
        ("v1", "Pod") => read::<Pod>,
        ("v1", "Service") => read::<Service>,
        ("v1", "ConfigMap") => read::<ConfigMap>,
        ("apps/v1", "StatefulSet") => read::<StatefulSet>,
        ("apps/v1", "Deployment") => read::<Deployment>,
        ("apps/v1", "DaemonSet") => read::<DaemonSet>,
        ("batch/v1", "Job") => read::<Job>,
        ("batch/v1", "CronJob") => read::<CronJob>,
        _ => return None,
    };
    let mut object = object.clone();
    write_quantities(&mut object);
    read(object)
}

/// Quantities may be written as numbers, and are texts for everybody else.
fn write_quantities(value: &mut Value) {
    const MAPS: [&str; 2] = ["limits", "requests"];
    let as_text = |value: &mut Value| {
        if value.is_number() {
            *value = value.to_string().into();
        }
    };
    match value {
        Value::Object(members) => members.iter_mut().for_each(|(name, value)| match value {
            Value::Object(amounts) if MAPS.contains(&&**name) => amounts.values_mut().for_each(as_text),
            _ if name == "sizeLimit" => as_text(value),
            _ => write_quantities(value),
        }),
        Value::Array(items) => items.iter_mut().for_each(write_quantities),
        _ => {}
    }
}

/// What a kind was probably meant to be that no API server knows.
pub fn unknown_kind(object: &Value) -> Option<String> {
    const KNOWN: [(&str, &str); 7] = [
        ("v1", "Pod"),
        ("apps/v1", "StatefulSet"),
        ("apps/v1", "Deployment"),
        ("apps/v1", "DaemonSet"),
        ("apps/v1", "ReplicaSet"),
        ("batch/v1", "Job"),
        ("batch/v1", "CronJob"),
    ];
    let (version, kind) = (object["apiVersion"].as_str().unwrap_or_default(), object["kind"].as_str()?);
    // Groups of others have a dot in them, and kinds of their own.
    if version.contains('.') || KNOWN.contains(&(version, kind)) {
        return None;
    }
    if !kind.is_ascii() {
        return Some("its kind has letters that are not ASCII, as no kind has, and it is left as it is".into());
    }
    let is_near = |known: &str| strsim::damerau_levenshtein(&known.to_lowercase(), &kind.to_lowercase()) <= 1;
    let (api, near) = KNOWN.iter().find(|(_, known)| kind.len() < 32 && is_near(known))?;
    Some(format!("apiVersion {version:?} has no kind {kind:?}, and it is left as it is; {api} {near} is meant?"))
}

/// The review that an API server would send for the creation of an object; `None` for kinds that are never sent.
pub fn review_of(json: &str, namespace: &str, uid: &str) -> Option<String> {
    let object: Value = serde_json::from_str(json).ok()?;
    let (group, kind, resource) = match (object["apiVersion"].as_str()?, object["kind"].as_str()?) {
        ("v1", "Pod") => ("", "Pod", "pods"),
        ("apps/v1", "StatefulSet") => ("apps", "StatefulSet", "statefulsets"),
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

/// Reads an answer and does what it says with the object.
///
/// # Errors
/// [`FaultyAnswer`] where an API server would call the webhook broken.
pub fn admit(json: &str, uid: &str, answer: &[u8]) -> Result<Admitted, FaultyAnswer> {
    #[derive(Deserialize)]
    struct Review {
        response: Answer,
    }
    let Review { response } = serde_json::from_slice(answer)?;
    if response.uid != uid {
        return Err(FaultyAnswer::WrongUid(response.uid));
    }
    let mut admitted = Admitted { warnings: response.warnings, ..Admitted::unchanged(json) };
    if !response.allowed {
        let status = response.status.unwrap_or_default();
        admitted.refusal = Some(status["message"].as_str().unwrap_or("denied without a reason").to_owned());
    } else if let Some(patch) = response.patch {
        let patch = STANDARD.decode(patch).map_err(|error| FaultyAnswer::Patch(error.to_string()))?;
        let patch: json_patch::Patch = serde_json::from_slice(&patch)?;
        let mut object: Value = serde_json::from_str(json)?;
        json_patch::patch(&mut object, &patch).map_err(|error| FaultyAnswer::Patch(error.to_string()))?;
        admitted.operations = patch.len();
        admitted.json = object.to_string();
    }
    Ok(admitted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(response: &Value) -> Vec<u8> {
        json!({"response": response}).to_string().into_bytes()
    }

    #[test]
    fn a_patch_is_applied() {
        let patch = STANDARD.encode(r#"[{"op":"add","path":"/spec","value":{"a":1.5}}]"#);
        let answer = answer(&json!({"uid": "u", "allowed": true, "patch": patch, "warnings": ["w"]}));
        let admitted = admit(r#"{"n":1.1}"#, "u", &answer).unwrap();
        assert_eq!(admitted.json, r#"{"n":1.1,"spec":{"a":1.5}}"#);
        assert_eq!((admitted.operations, admitted.warnings), (1, vec!["w".into()]));
    }

    #[test]
    fn refusals_and_faults_are_told_apart() {
        let refused = answer(&json!({"uid": "u", "allowed": false, "status": {"message": "no"}}));
        assert_eq!(admit("{}", "u", &refused).unwrap().refusal.as_deref(), Some("no"));
        assert!(matches!(admit("{}", "v", &refused), Err(FaultyAnswer::WrongUid(_))));
        let broken = STANDARD.encode(r#"[{"op":"remove","path":"/x"}]"#);
        let broken = answer(&json!({"uid": "u", "allowed": true, "patch": broken}));
        assert!(matches!(admit("{}", "u", &broken), Err(FaultyAnswer::Patch(_))));
        assert!(matches!(admit("{}", "u", b"{}"), Err(FaultyAnswer::NotAReview(_))));
    }

    #[test]
    fn only_pods_and_sets_are_sent() {
        let pod = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p"}}"#;
        let review = review_of(pod, "n", "u").unwrap();
        let parsed: Value = serde_json::from_str(&review).unwrap();
        assert_eq!(parsed["request"]["object"]["metadata"]["name"], "p");
        assert_eq!(parsed["request"]["uid"], "u");
        assert!(review_of(r#"{"apiVersion":"v1","kind":"Service"}"#, "n", "u").is_none());
        assert!(review_of("{", "n", "u").is_none());
    }

    #[test]
    fn kinds_that_no_api_server_knows_are_named_and_others_left() {
        let named = |version: &str, kind: &str| unknown_kind(&json!({"apiVersion": version, "kind": kind}));
        assert!(named("apps/v1", "Statefulset").unwrap().contains("apps/v1 StatefulSet is meant"));
        assert!(named("apps/v1beta1", "StatefulSet").is_some());
        assert!(named("v1", "Deployment").is_some());
        for (version, kind) in [("apps/v1", "StatefulSet"), ("apps.kruise.io/v1", "StatefulSet"), ("v1", "Node")] {
            assert_eq!(named(version, kind), None, "{version} {kind}");
        }
    }

    #[test]
    fn quantities_may_be_numbers_and_texts_may_not() {
        let pod = |resources: Value, value: Value| {
            let container = json!({"name": "a", "resources": resources, "env": [{"name": "A", "value": value}]});
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"labels": null}, "spec": {"containers": [container]}})
        };
        assert_eq!(misfit(&pod(json!({"limits": {"cpu": 2, "memory": "1Gi"}}), json!("3"))), None);
        let fault = misfit(&pod(json!({}), json!(3))).unwrap();
        assert_eq!(fault.path.for_people(), "spec.containers[0].env[0].value");
    }
}
