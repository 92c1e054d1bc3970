//! The engine as a [`Reviewer`]: an `AdmissionReview` of `admission.k8s.io/v1` is read, decided, and answered.

use super::{Outcome, ReviewError, Reviewed, Reviewer, Tally};
use crate::common::diagnostics::{self, QUIET};
use crate::common::k8s::account::Account;
use crate::injection::json::{Patch, Pointer, Raw, Text, escaped, misfit, objects};
use crate::injection::{Decision, Engine, Kind, Object, Rejection, Request, Verdict, Warning};
use base64::Engine as _;
use base64::engine::Simd;
use base64::engine::general_purpose::PAD;
use serde_json::json;
use std::sync::LazyLock;

const API_VERSION: &str = "admission.k8s.io/v1";

/// Takes many bytes at once where the processor can.
static BASE64: LazyLock<Simd> = LazyLock::new(|| Simd::standard(PAD));

/// Largest `uid` that is echoed. Kubernetes' own have 36 characters.
const MAX_UID: usize = 128;

objects! {
    /// An `AdmissionReview`.
    Review {
        api_version: Text<'a> = "apiVersion",
        kind: Text<'a> = "kind",
        request: Asked<'a> = "request",
    }

    /// What the API server asks.
    Asked {
        uid: Text<'a> = "uid",
        kind: GroupVersionKind<'a> = "kind",
        sub_resource: Text<'a> = "subResource",
        namespace: Text<'a> = "namespace",
        operation: Text<'a> = "operation",
        object: Option<Box<Object<'a>>> = "object",
        old: Option<Box<Object<'a>>> = "oldObject",
    }

    /// An `AdmissionReview` whose object cannot be read.
    Envelope { request: Sender<'a> = "request", }

    /// Whom to answer.
    Sender { uid: Text<'a> = "uid", }

    /// An UPDATE of a set once more, for all that its templates say.
    Update { request: Sets<'a> = "request", }

    /// After and before.
    Sets { new: Set<'a> = "object", old: Set<'a> = "oldObject", }

    /// One of them.
    Set { spec: SetSpec<'a> = "spec", }

    /// Its spec.
    SetSpec { template: Raw<'a> = "template", }

    /// A kind of objects.
    GroupVersionKind {
        group: Text<'a> = "group",
        version: Text<'a> = "version",
        kind: Text<'a> = "kind",
    }
}

impl Reviewer for Engine {
    fn review(&self, body: &[u8]) -> Result<Reviewed, ReviewError> {
        let malformed = |what: &str| ReviewError::Malformed(what.into());
        let text = std::str::from_utf8(body).map_err(|_| malformed("the body is not UTF-8"))?;
        let review: Review<'_> = match serde_json::from_str(text) {
            Ok(review) => review,
            Err(error) => return unreadable(text, &error),
        };
        if *review.kind != *"AdmissionReview" || *review.api_version != *API_VERSION {
            return Err(malformed("not an AdmissionReview of admission.k8s.io/v1"));
        }
        let uid = &*review.request.uid;
        if uid.is_empty() || uid.len() > MAX_UID {
            return Err(malformed("request.uid is missing, empty, or too long"));
        }
        answer(self, &review.request, text)
    }
}

/// An object that is not written as its kind is gets a refusal that names the place. All else is no review.
fn unreadable(text: &str, error: &serde_json::Error) -> Result<Reviewed, ReviewError> {
    let envelope = serde_json::from_str::<Envelope<'_>>(text);
    let envelope = envelope.map_err(|error| ReviewError::Malformed(format!("not JSON: {error}")))?;
    let (path, expected) = misfit(error).ok_or_else(|| ReviewError::Malformed(error.to_string()))?;
    match path.as_str().strip_prefix("/request/object") {
        Some(path) if !envelope.request.uid.is_empty() => {
            let rejection = Rejection::misfit(Pointer::of(path.to_owned()), &expected);
            Ok(refused(
                &envelope.request.uid,
                &rejection,
                tally(None, "other", Outcome::Rejected, Some(rejection.code)),
            ))
        }
        _ => Err(ReviewError::Malformed(error.to_string())),
    }
}

fn answer(engine: &Engine, asked: &Asked<'_>, text: &str) -> Result<Reviewed, ReviewError> {
    let uid = &*asked.uid;
    let kind = match (&*asked.kind.group, &*asked.kind.version, &*asked.kind.kind) {
        ("", "v1", "Pod") => Some(Kind::Pod),
        ("apps", "v1", "StatefulSet") => Some(Kind::StatefulSet),
        _ => None,
    };
    let operation = match &*asked.operation {
        "CREATE" => "CREATE",
        "UPDATE" => "UPDATE",
        _ => "other",
    };
    let kind_of = |outcome, code| tally(kind, operation, outcome, code);
    // Pods are only ever created by us: their specs do not change afterwards.
    let reviewed = match (kind, operation) {
        (Some(kind), "CREATE") | (Some(kind @ Kind::StatefulSet), "UPDATE") if asked.sub_resource.is_empty() => kind,
        _ => return Ok(allowed(uid, None, &[], kind_of(Outcome::Skipped, None))),
    };
    let object = asked.object.as_deref().ok_or_else(|| ReviewError::Malformed("request.object is missing".into()))?;
    let old = asked.old.as_deref().filter(|_| operation == "UPDATE");
    let sets = old.map(|_| Raw(text).read::<Update<'_>>().request);
    let templates = sets.map(|Sets { old, new, .. }| (old.spec.template.0, new.spec.template.0));
    let Verdict { decision, warnings, account } =
        engine.decide(&Request { kind: reviewed, namespace: &asked.namespace, object, old, templates });
    let answer = match decision {
        Decision::Patch(patch) if patch.is_empty() => allowed(uid, None, &warnings, kind_of(Outcome::Unchanged, None)),
        Decision::Patch(patch) => {
            // Before anybody else finds out: it is our fault.
            let fault =
                |path| ReviewError::Internal(format!("{}: {path}: no such place", diagnostics::PATCH_DOES_NOT_APPLY));
            patch.fits(object).map_err(fault)?;
            allowed(uid, Some(patch), &warnings, kind_of(Outcome::Patched, None))
        }
        Decision::Skip(code) => allowed(uid, None, &warnings, kind_of(Outcome::Skipped, code)),
        Decision::NotYet => {
            return Err(ReviewError::Internal("the list of dkron clusters has not arrived yet; try again".into()));
        }
        Decision::Reject(rejection) => refused(uid, &rejection, kind_of(Outcome::Rejected, Some(rejection.code))),
    };
    let account = account.map(|name| Account { namespace: asked.namespace.to_string(), name });
    Ok(Reviewed { account, ..answer })
}

fn tally(kind: Option<Kind>, operation: &'static str, outcome: Outcome, code: Option<diagnostics::Code>) -> Tally {
    let kind = match kind {
        Some(Kind::Pod) => "Pod",
        Some(Kind::StatefulSet) => "StatefulSet",
        None => "other",
    };
    Tally { kind, operation, outcome, code }
}

/// Written by hand, since the patch is most of it: base64 needs no escapes, and no second copy.
fn allowed(uid: &str, patch: Option<Patch>, warnings: &[Warning], tally: Tally) -> Reviewed {
    let patch = patch.map(Patch::into_json).unwrap_or_default();
    let mut body = String::with_capacity(512 + patch.len() * 4 / 3);
    body.push_str(r#"{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","response":{"allowed":true,"uid":"#);
    body.extend(["\"", &escaped(uid), "\""]);
    if !warnings.is_empty() {
        let text = |warning: &Warning| warning.to_string();
        let told: Vec<_> = warnings.iter().filter(|warning| !QUIET.contains(&warning.code)).map(text).collect();
        // Keys of audit annotations get the webhook's name in front of them in the audit log.
        let audit = json!({ "warnings": warnings.iter().map(text).collect::<Vec<_>>().join("; ") });
        body.extend([r#","warnings":"#, &json!(told).to_string(), r#","auditAnnotations":"#, &audit.to_string()]);
    }
    let mut body = body.into_bytes();
    if !patch.is_empty() {
        body.extend(br#","patchType":"JSONPatch","patch":""#);
        // Three bytes are four letters, so each piece has its room, and only the last one is padded.
        let mut letters = [0; 4 * 400];
        for piece in patch.as_bytes().chunks(3 * 400) {
            let length = BASE64.encode_slice(piece, &mut letters).unwrap_or_default();
            body.extend(&letters[..length]);
        }
        body.push(b'"');
    }
    body.extend(b"}}");
    Reviewed { body, tally, account: None }
}

fn refused(uid: &str, rejection: &Rejection, tally: Tally) -> Reviewed {
    let response = json!({
        "uid": uid,
        "allowed": false,
        "status": {"status": "Failure", "code": 422, "reason": "Invalid", "message": rejection.to_string()},
        "auditAnnotations": {"code": rejection.code.to_string()}
    });
    let review = json!({"apiVersion": API_VERSION, "kind": "AdmissionReview", "response": response});
    Reviewed { body: review.to_string().into_bytes(), tally, account: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn brackets_within_managed_fields_change_no_answer() {
        let engine =
            Engine::new(crate::common::config::settings::Settings::default(), Box::new(crate::injection::NoClusters));
        let of = |managed: &str| {
            let metadata = format!(r#"{{"name":"a-0","managedFields":{managed},"namespace":"n"}}"#);
            let spec = r#"{"containers":[{"name":"d","image":"dkron/dkron:4","args":["agent","--server"]}]}"#;
            let review = format!(
                r#"{{"kind":"AdmissionReview","apiVersion":"{API_VERSION}","request":{{"uid":"1","operation":"CREATE","namespace":"n",
                "kind":{{"version":"v1","kind":"Pod"}},"object":{{"metadata":{metadata},"spec":{spec}}}}}}}"#
            );
            engine.review(review.as_bytes()).unwrap().body
        };
        let plain = of("[]");
        assert!(plain.windows(9).any(|part| part == b"JSONPatch"));
        for managed in [
            r#"[{"f:x":{"k:{\"a\":\"]\\\"}":{}}}]"#,
            r#"[{"]":{}},{"],":{},":":"]}"}]"#,
            r#"[{"a":[1],"labels":{"dkron-ha.io/inject":"false"}}]"#,
            r#"[[],{"a":"]}"}]"#,
        ] {
            assert_eq!(of(managed), plain, "{managed}");
        }
    }

    #[test]
    fn an_object_of_another_shape_is_refused_with_its_place() {
        let engine =
            Engine::new(crate::common::config::settings::Settings::default(), Box::new(crate::injection::NoClusters));
        let of = |object: Value| {
            let request =
                json!({"uid": "1", "operation": "CREATE", "kind": {"version": "v1", "kind": "Pod"}, "object": object});
            let review = json!({"kind": "AdmissionReview", "apiVersion": API_VERSION, "request": request});
            let answer: Value =
                serde_json::from_slice(&engine.review(review.to_string().as_bytes()).unwrap().body).unwrap();
            answer["response"]["status"]["message"].as_str().unwrap_or_default().to_owned()
        };
        for (object, place) in [
            (json!({"spec": []}), "spec: an object is expected here"),
            (
                json!({"spec": {"containers": [{"command": ["a", 1]}]}}),
                "spec.containers[0].command[1]: a text in quotes",
            ),
            (json!({"metadata": {"labels": {"a/b": true}}}), "metadata.labels[a/b]: a text in quotes"),
            (json!({"spec": {"template": {"spec": {"volumes": {}}}}}), "spec.template.spec.volumes: a list"),
        ] {
            assert!(of(object).starts_with(&format!("DKHA-012: {place}")), "{place}");
        }
    }
}
