//! Implements [`Reviewer`] for the injection [`Engine`]: parses an `admission.k8s.io/v1` `AdmissionReview`, asks the
//! engine for a decision, and encodes the response.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::Simd;
use base64::engine::general_purpose::PAD;
use serde_json::json;

use super::{AdmissionResult, ReviewError, ReviewLabels, ReviewResponse, Reviewer, managed_fields};
use crate::common::diagnostics::{self, INFORMATIONAL};
use crate::common::names::{annotation, label};
use crate::injection::json::{Patch, Pointer, Raw, Text, objects, to_raw, type_mismatch};
use crate::injection::{Decision, Engine, Kind, Object, Rejection, Request, Verdict, Warning, exemption};

const API_VERSION: &str = "admission.k8s.io/v1";

/// A base64 encoder that uses SIMD instructions if the CPU has them.
static BASE64: LazyLock<Simd> = LazyLock::new(|| Simd::standard(PAD));

/// The longest `uid` that is echoed in a response. Kubernetes generates UIDs of 36 characters.
const MAX_UID_BYTES: usize = 128;

/// Kubernetes allows no longer name, but the webhook sees an object before it is validated.
const MAX_LOGGED_NAME_BYTES: usize = 253;

objects! {
    AdmissionReview {
        api_version: Text<'a> = "apiVersion",
        kind: Text<'a> = "kind",
        request: AdmissionRequest<'a> = "request",
    }

    AdmissionRequest {
        uid: Text<'a> = "uid",
        kind: GroupVersionKind<'a> = "kind",
        sub_resource: Text<'a> = "subResource",
        namespace: Text<'a> = "namespace",
        operation: Text<'a> = "operation",
        object: Option<Box<Object<'a>>> = "object",
        old_object: Option<Box<Object<'a>>> = "oldObject",
    }

    GroupVersionKind {
        group: Text<'a> = "group",
        version: Text<'a> = "version",
        kind: Text<'a> = "kind",
    }

    /// Only the `uid` of an `AdmissionReview`, which is enough to reject an object that cannot be parsed.
    UidOnlyReview { request: UidOnlyRequest<'a> = "request", }

    UidOnlyRequest { uid: Text<'a> = "uid", }

    /// A StatefulSet UPDATE, parsed a second time to get the complete JSON of the old and the new pod template.
    UpdateReview { request: UpdateRequest<'a> = "request", }

    UpdateRequest { new: RawStatefulSet<'a> = "object", old: RawStatefulSet<'a> = "oldObject", }

    RawStatefulSet { spec: RawStatefulSetSpec<'a> = "spec", }

    RawStatefulSetSpec { template: Raw<'a> = "template", }
}

impl Reviewer for Engine {
    fn review(&self, body: &[u8]) -> Result<ReviewResponse, ReviewError> {
        let malformed = |message: &str| ReviewError::Malformed(message.into());
        let text = std::str::from_utf8(body).map_err(|_| malformed("the body is not UTF-8"))?;
        // Parsing is faster without `managedFields`. The original text is parsed instead if the shortened one is
        // invalid, or if the object is a StatefulSet, whose `managedFields` show who chose its `podManagementPolicy`.
        let shortened = managed_fields::remove(text);
        let review = serde_json::from_str::<AdmissionReview<'_>>(&shortened).ok();
        let review = review.filter(|review| *review.request.kind.kind != *"StatefulSet");
        let review = match review.map_or_else(|| serde_json::from_str(text), Ok) {
            Ok(review) => review,
            Err(error) => return handle_parse_error(text, &error),
        };
        if *review.kind != *"AdmissionReview" || *review.api_version != *API_VERSION {
            return Err(malformed("not an AdmissionReview of admission.k8s.io/v1"));
        }
        let uid = &*review.request.uid;
        if uid.is_empty() || uid.len() > MAX_UID_BYTES {
            return Err(malformed("request.uid is missing, empty, or too long"));
        }
        describe_in_span(&review.request);
        handle_request(self, &review.request, text)
    }
}

/// Names the request in the server's span, and so in everything that is logged about it.
fn describe_in_span(request: &AdmissionRequest<'_>) {
    let cluster = request.object.as_deref().and_then(|object| {
        let metadata = &object.metadata;
        let own_name = (*request.kind.kind == *"StatefulSet").then_some(&*metadata.name);
        metadata.labels.get(label::CLUSTER).or(metadata.annotations.get(annotation::CLUSTER)).or(own_name)
    });
    let is_short = |name: &&str| name.len() <= MAX_LOGGED_NAME_BYTES;
    let (namespace, cluster) = (Some(&*request.namespace).filter(is_short), cluster.filter(is_short));
    tracing::record_all!(tracing::Span::current(), uid = &*request.uid, namespace = namespace, cluster = cluster);
}

/// Handles an `AdmissionReview` that failed to parse. If a field of the submitted object has the wrong type, rejects
/// the object with a message that names the field. Any other parse error is reported as a malformed request.
fn handle_parse_error(text: &str, error: &serde_json::Error) -> Result<ReviewResponse, ReviewError> {
    let review = serde_json::from_str::<UidOnlyReview<'_>>(text);
    let review = review.map_err(|error| ReviewError::Malformed(format!("not JSON: {error}")))?;
    let uid = &*review.request.uid;
    let (path, expected) = type_mismatch(error).ok_or_else(|| ReviewError::Malformed(error.to_string()))?;
    match path.as_str().strip_prefix("/request/object") {
        Some(path) if !uid.is_empty() => {
            let rejection = Rejection::malformed(Pointer::new(path.to_owned()), &expected);
            let labels = metric_labels(None, "other", AdmissionResult::Rejected, Some(rejection.code));
            Ok(reject(uid, &rejection, labels))
        }
        _ => Err(ReviewError::Malformed(error.to_string())),
    }
}

/// Asks the injection engine what to do with the request's object, and builds the response. `text` is the request body
/// from which `request` was parsed.
fn handle_request(engine: &Engine, request: &AdmissionRequest<'_>, text: &str) -> Result<ReviewResponse, ReviewError> {
    let uid = &*request.uid;
    let kind = match (&*request.kind.group, &*request.kind.version, &*request.kind.kind) {
        ("", "v1", "Pod") => Some(Kind::Pod),
        ("apps", "v1", "StatefulSet") => Some(Kind::StatefulSet),
        ("apps", "v1", "Deployment" | "DaemonSet" | "ReplicaSet") | ("batch", "v1", "CronJob" | "Job") => {
            Some(Kind::OtherWorkload)
        }
        ("", "v1", "Namespace") => Some(Kind::Namespace),
        _ => None,
    };
    let operation = match &*request.operation {
        "CREATE" => "CREATE",
        "UPDATE" => "UPDATE",
        _ => "other",
    };
    let labels = |outcome, code| metric_labels(kind, operation, outcome, code);
    // Pods are only injected on CREATE, because their spec cannot change afterwards.
    let kind = match (kind, operation) {
        (Some(kind), "CREATE")
        | (Some(kind @ (Kind::StatefulSet | Kind::OtherWorkload | Kind::Namespace)), "UPDATE")
            if request.sub_resource.is_empty() =>
        {
            kind
        }
        _ => return Ok(allow(uid, None, &[], labels(AdmissionResult::Skipped, None))),
    };
    let object = request.object.as_deref().ok_or_else(|| ReviewError::Malformed("request.object is missing".into()))?;
    let old = request.old_object.as_deref().filter(|_| operation == "UPDATE");
    // For an update, parse the body again to get the complete JSON of the old and the new pod template.
    let update = old.map(|_| Raw(text).parse_or_default::<UpdateReview<'_>>().request);
    let templates = update.map(|update| (update.old.spec.template.0, update.new.spec.template.0));
    let Verdict { decision, warnings } =
        engine.decide(&Request { kind, namespace: &request.namespace, object, old_object: old, templates });
    Ok(match decision {
        Decision::Patch(patch) if patch.is_empty() => {
            allow(uid, None, &warnings, labels(AdmissionResult::Unchanged, None))
        }
        Decision::Patch(patch) => {
            // Check that the patch applies to the object. If it does not, that is a bug in dkron-ha, so report an
            // internal error here instead of letting the API server fail on the patch.
            patch.check_applies_to(object).map_err(|path| {
                let code = diagnostics::PATCH_DOES_NOT_APPLY;
                ReviewError::Internal(format!("{code}: {path}: the patch refers to a path that does not exist"))
            })?;
            allow(uid, Some(patch), &warnings, labels(AdmissionResult::Patched, None))
        }
        Decision::Skip(code) => {
            let patch = code.filter(|_| kind == Kind::Pod).and_then(|code| exemption(object, code));
            allow(uid, patch, &warnings, labels(AdmissionResult::Skipped, code))
        }
        Decision::Retry => {
            return Err(ReviewError::Internal("the list of dkron clusters has not arrived yet; try again".into()));
        }
        Decision::Reject(rejection) => reject(uid, &rejection, labels(AdmissionResult::Rejected, Some(rejection.code))),
    })
}

fn metric_labels(
    kind: Option<Kind>,
    operation: &'static str,
    outcome: AdmissionResult,
    code: Option<diagnostics::Code>,
) -> ReviewLabels {
    let kind = match kind {
        Some(Kind::Pod) => "Pod",
        Some(Kind::StatefulSet) => "StatefulSet",
        Some(Kind::OtherWorkload | Kind::Namespace) | None => "other",
    };
    ReviewLabels { kind, operation, outcome, code }
}

/// Builds a response that allows the object. The JSON is assembled directly, without serde, because most of it is the
/// base64-encoded patch. That needs no escaping, and can be encoded into the body without another copy.
fn allow(uid: &str, patch: Option<Patch>, warnings: &[Warning], labels: ReviewLabels) -> ReviewResponse {
    let patch = patch.map(Patch::into_json).unwrap_or_default();
    let mut body = String::with_capacity(512 + patch.len() * 4 / 3);
    body.push_str(r#"{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","response":{"allowed":true,"uid":"#);
    body.push_str(to_raw(uid).get());
    if !warnings.is_empty() {
        let to_text = |warning: &Warning| warning.to_string();
        // All warnings go to the audit log as an audit annotation, whose key the API server prefixes with the webhook's
        // name. Warnings that need no action (`INFORMATIONAL`) are not shown to the client.
        let shown: Vec<_> =
            warnings.iter().filter(|warning| !INFORMATIONAL.contains(&warning.code)).map(to_text).collect();
        let audit = json!({ "warnings": warnings.iter().map(to_text).collect::<Vec<_>>().join("; ") });
        body.extend([r#","warnings":"#, &json!(shown).to_string(), r#","auditAnnotations":"#, &audit.to_string()]);
    }
    let mut body = body.into_bytes();
    if !patch.is_empty() {
        body.extend(br#","patchType":"JSONPatch","patch":""#);
        append_base64(&mut body, &patch);
        body.push(b'"');
    }
    body.extend(b"}}");
    ReviewResponse { body, labels }
}

fn append_base64(output: &mut Vec<u8>, input: &[u8]) {
    // Encode the input in chunks through a fixed buffer. Base64 turns each group of 3 bytes into 4 characters, so a
    // chunk of `GROUPS_PER_CHUNK` groups fills the buffer exactly, and only the last chunk can need padding.
    const GROUPS_PER_CHUNK: usize = 400;
    let mut buffer = [0; 4 * GROUPS_PER_CHUNK];
    for chunk in input.chunks(3 * GROUPS_PER_CHUNK) {
        let length = BASE64.encode_slice(chunk, &mut buffer).unwrap_or_default();
        output.extend(&buffer[..length]);
    }
}

/// Builds a response that rejects the object.
fn reject(uid: &str, rejection: &Rejection, labels: ReviewLabels) -> ReviewResponse {
    let response = json!({
        "uid": uid,
        "allowed": false,
        "status": {"status": "Failure", "code": 422, "reason": "Invalid", "message": rejection.to_string()},
        "auditAnnotations": {"code": rejection.code.to_string()}
    });
    let review = json!({"apiVersion": API_VERSION, "kind": "AdmissionReview", "response": response});
    ReviewResponse { body: review.to_string().into_bytes(), labels }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::common::config::settings::Settings;
    use crate::injection::NoClusters;

    /// Returns the response to the creation of this Pod.
    fn review_pod(pod: &str) -> Vec<u8> {
        let review = format!(
            r#"{{"kind":"AdmissionReview","apiVersion":"{API_VERSION}",
            "request":{{"uid":"1","operation":"CREATE","namespace":"n",
            "kind":{{"version":"v1","kind":"Pod"}},"object":{pod}}}}}"#
        );
        Engine::new(Settings::default(), Box::new(NoClusters)).review(review.as_bytes()).unwrap().body
    }

    #[test]
    fn managed_fields_do_not_affect_the_response() {
        let response_with = |managed_fields: &str| {
            let metadata = format!(r#"{{"name":"a-0","managedFields":{managed_fields},"namespace":"n"}}"#);
            let spec = r#"{"containers":[{"name":"d","image":"dkron/dkron:4","args":["agent","--server"]}]}"#;
            review_pod(&format!(r#"{{"metadata":{metadata},"spec":{spec}}}"#))
        };
        let expected = response_with("[]");
        assert!(expected.windows(9).any(|window| window == b"JSONPatch"));
        for managed_fields in [
            r#"[{"f:x":{"k:{\"a\":\"]\\\"}":{}}}]"#,
            r#"[{"]":{}},{"],":{},":":"]}"}]"#,
            r#"[{"a":[1],"labels":{"dkron-ha.io/inject":"false"}}]"#,
            r#"[[],{"a":"]}"}]"#,
        ] {
            assert_eq!(response_with(managed_fields), expected, "{managed_fields}");
        }
    }

    #[test]
    fn rejects_a_field_of_the_wrong_type_and_names_its_path() {
        for (object, expected) in [
            (json!({"spec": []}), "spec: an object is expected here"),
            (json!({"spec": {"containers": [{"command": ["a", 1]}]}}), "spec.containers[0].command[1]: a string"),
            (json!({"metadata": {"labels": {"a/b": true}}}), "metadata.labels[a/b]: a string"),
            (json!({"spec": {"template": {"spec": {"volumes": {}}}}}), "spec.template.spec.volumes: a list"),
        ] {
            let response: Value = serde_json::from_slice(&review_pod(&object.to_string())).unwrap();
            let message = response["response"]["status"]["message"].as_str().unwrap_or_default();
            assert!(message.starts_with(&format!("DKHA-012: {expected}")), "expected {expected:?} in {message:?}");
        }
    }
}
