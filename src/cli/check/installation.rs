//! Kubernetes, the objects of dkron-ha, its certificates, rights and replicas. Pure.
#![allow(clippy::missing_errors_doc, reason = "each error is the answer that was not given")]

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use x509_parser::pem::Pem;

use super::{Answer, Fault, Judged, Line, each, found, name, text};
use crate::common::config::settings::Settings;
use crate::common::diagnostics;
use crate::install::{Certificates, Guard, Install};

const APPLY: &str = "dkron-ha manifests | kubectl apply -f -  # with your flags; or helm upgrade";

/// `matchConditions` and admission policies are stable since.
const OLDEST: (u32, u32) = (1, 30);

const DAY: i64 = 86_400;

/// A leaf of our own is renewed with 2.3 days left, an authority with a week at the latest.
const LEAF_DAYS: i64 = 2;
const AUTHORITY_DAYS: i64 = 6;

/// Of `/version`.
pub fn version(told: &Value) -> Line {
    let version = text(&told["gitVersion"]);
    let mut numbers = version.trim_start_matches('v').split('.').map(|number| number.parse().unwrap_or(0));
    let is_old = numbers.next().zip(numbers.next()).is_none_or(|version| version < OLDEST);
    let fault =
        is_old.then(|| Fault::new(diagnostics::OLD_KUBERNETES, format!("it is {version}"), "upgrade Kubernetes"));
    Line::new(format!("Kubernetes {version} is {}.{} or newer", OLDEST.0, OLDEST.1), Ok(Vec::from_iter(fault)))
}

/// What must be there beside this Deployment; what an operator may leave out is left out.
pub fn needed(namespace: &str, deployment: &Value) -> Install {
    let flags = each(&deployment["spec"]["template"]["spec"]["containers"][0]["args"]);
    let has = |flag| flags.clone().any(|said| text(said).starts_with(flag));
    Install {
        settings: Settings { namespace: namespace.into(), ..Settings::default() },
        certificates: if has("--cert-dir") { Certificates::Files(None) } else { Certificates::Own },
        controller: !has("--controller=never"),
        guard: Guard::Off,
        replicas: 1,
        network_policy: None,
        priority_class: None,
    }
}

/// Each object that is wanted, with the one that is stored.
pub fn objects(objects: &[(&Value, Answer)]) -> Judged {
    let mut missing = Vec::new();
    for (wanted, stored) in objects {
        let Some(stored) = found(stored)? else {
            missing.push(format!("{} {}", text(&wanted["kind"]), name(wanted)));
            continue;
        };
        let lacks = |entry: &&Value| !each(&stored["webhooks"]).any(|has| has["name"] == entry["name"]);
        missing
            .extend(each(&wanted["webhooks"]).filter(lacks).map(|entry| format!("webhook {}", text(&entry["name"]))));
    }
    let fault = || Fault::new(diagnostics::NOT_INSTALLED, format!("missing: {}", missing.join(", ")), APPLY);
    Ok(Vec::from_iter((!missing.is_empty()).then(fault)))
}

/// `caBundle` of each webhook; `now` in seconds since 1970.
pub fn bundle(registration: &Value, now: i64) -> Line {
    let end = |webhook: &Value| {
        let pem = STANDARD.decode(text(&webhook["clientConfig"]["caBundle"])).ok()?;
        let certificates = Pem::iter_from_buffer(&pem).map_while(Result::ok);
        certificates.filter_map(|pem| Some(pem.parse_x509().ok()?.validity().not_after.timestamp())).max()
    };
    lasts("caBundle", each(&registration["webhooks"]).map(end).min().flatten(), now, AUTHORITY_DAYS)
}

/// What a replica serves, by its `/metrics`.
pub fn served(pod: &Value, metrics: Answer, now: i64) -> Line {
    let what = format!("the certificate of {}", name(pod));
    let end = |line: &str| line.strip_prefix("dkron_ha_certificate_expiry_seconds ")?.parse().ok();
    match metrics {
        Ok(metrics) => lasts(&what, text(&metrics).lines().find_map(end), now, LEAF_DAYS),
        Err(refusal) => Line::new(format!("{what} is valid"), Err(refusal)),
    }
}

fn lasts(what: &str, end: Option<i64>, now: i64, least: i64) -> Line {
    let found = match end.map(|end| end - now) {
        None => "there is no certificate".into(),
        Some(..0) => "it has expired".into(),
        Some(left) if left < least * DAY => format!("it expires in {} hours", left / 3600),
        Some(left) => return Line::new(format!("{what} is valid, for {} more days", left / DAY), Ok(Vec::new())),
    };
    let mend = "renew your files; a running replica renews its own, or logs why not";
    Line::new(format!("{what} is valid"), Ok(vec![Fault::new(diagnostics::CERTIFICATE, found, mend)]))
}

/// The Deployment, and what each of its pods answers at `/readyz`.
pub fn replicas(deployment: &Value, pods: &[(&Value, Answer)]) -> Vec<Fault> {
    let kubectl = format!("kubectl -n {}", text(&deployment["metadata"]["namespace"]));
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    let (wanted, ready) = (number(&deployment["spec"]["replicas"]), number(&deployment["status"]["readyReplicas"]));
    if wanted == 0 {
        let mend = format!("{kubectl} scale deployment/{} --replicas=2", name(deployment));
        return vec![Fault::new(diagnostics::WEBHOOK_AWAY, "it is scaled to 0", mend)];
    }
    let mut faults = super::namespace::pulls(pods.iter().map(|(pod, _)| *pod));
    if ready < wanted {
        let why = pods.iter().filter_map(|(pod, ready)| Some(format!("; {}: {}", name(pod), ready.as_ref().err()?)));
        let found = format!("{ready} of {wanted} are ready{}", why.collect::<String>());
        faults.push(Fault::new(diagnostics::WEBHOOK_AWAY, found, format!("{kubectl} describe replicasets,pods")));
    }
    faults
}

/// Each right of a role, as access reviews ask for it.
pub fn rights_of(role: &Value) -> Vec<Value> {
    let mut rights = Vec::new();
    for rule in each(&role["rules"]) {
        let names = rule["resourceNames"].as_array().map_or(&[Value::Null][..], Vec::as_slice);
        for (resource, name) in
            each(&rule["resources"]).flat_map(|resource| names.iter().map(move |name| (text(resource), name)))
        {
            let (resource, part) = resource.split_once('/').unwrap_or((resource, ""));
            rights.extend(each(&rule["verbs"]).map(|verb| {
                json!({
                    "verb": verb, "group": rule["apiGroups"][0], "resource": resource, "subresource": part,
                    "name": name, "namespace": role["metadata"]["namespace"],
                })
            }));
        }
    }
    rights
}

/// Access reviews of an account, or of the person who asks.
pub fn rights(reviews: Vec<Answer>, of_person: bool) -> Judged {
    let mut denied = Vec::new();
    for review in reviews {
        let review = review?;
        let right = &review["spec"]["resourceAttributes"];
        denied.extend(
            (review["status"]["allowed"] != true)
                .then(|| format!("{} {}", text(&right["verb"]), text(&right["resource"]))),
        );
    }
    denied.dedup();
    let mend = if of_person { "install as an administrator of the cluster" } else { APPLY };
    let fault = || Fault::new(diagnostics::RIGHTS, format!("denied: {}", denied.join(", ")), mend);
    Ok(Vec::from_iter((!denied.is_empty()).then(fault)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::check::{Outcome, Refusal};

    #[test]
    fn versions_as_providers_write_them() {
        for (told, is_ok) in [("v1.29.9-eks-1", false), ("v1.30.0+k3s1", true), ("v1.100.1", true), ("", false)] {
            assert_eq!(version(&json!({"gitVersion": told})).outcome == Outcome::Ok, is_ok, "{told}");
        }
    }

    #[test]
    fn what_may_not_be_read_is_not_missing() {
        for (status, outcome) in [(404, Outcome::Failed), (403, Outcome::Unknown), (0, Outcome::Unknown)] {
            let judged = objects(&[(&json!({}), Err(Refusal { status, message: String::new() }))]);
            assert_eq!(Line::new("", judged).outcome, outcome);
        }
    }
}
