//! Checks of the installation: the Kubernetes version, and dkron-ha's objects, certificates, permissions and replicas.
//! Does no I/O.
#![allow(clippy::missing_errors_doc, reason = "every error is the failed API request that prevented the check")]

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use x509_parser::pem::Pem;

use super::namespace::image_pull_faults;
use super::{CheckResult, Fault, Findings};
use crate::cli::api_client::{ApiResult, array_items, object_name, optional_object, str_or_empty};
use crate::common::config::settings::Settings;
use crate::common::diagnostics;
use crate::install::{Certificates, GuardAction, InstallOptions};

pub const FIX_REINSTALL: &str = "dkron-ha manifests | kubectl apply -f -  # add your usual flags, or use helm upgrade";
pub const FIX_INSTALL_AS_ADMIN: &str = "install as a cluster administrator";

/// The oldest supported Kubernetes version, as (major, minor). It is the first in which `matchConditions` and admission
/// policies are stable.
const MIN_KUBERNETES_VERSION: (u32, u32) = (1, 30);

const SECONDS_PER_DAY: i64 = 86_400;

/// `dkron-ha check` fails if the webhook's serving certificate has fewer days left than this. The built-in CA renews
/// the certificate when it has 2.3 days left, so a healthy installation passes.
const MIN_SERVING_CERTIFICATE_DAYS: i64 = 2;

/// `dkron-ha check` fails if the CA certificate in `caBundle` has fewer days left than this. The built-in CA is
/// replaced while it has at least a week left, so a healthy installation passes.
const MIN_CA_DAYS: i64 = 6;

/// Checks the response of the API server's `/version`.
pub fn check_version(version_info: &Value) -> CheckResult {
    let version = str_or_empty(&version_info["gitVersion"]);
    let mut numbers = version.trim_start_matches('v').split('.').map(|number| number.parse().unwrap_or(0));
    let major_and_minor = numbers.next().zip(numbers.next());
    let minimum = format!("{}.{}", MIN_KUBERNETES_VERSION.0, MIN_KUBERNETES_VERSION.1);
    let mut faults = Vec::new();
    if major_and_minor.is_none_or(|version| version < MIN_KUBERNETES_VERSION) {
        let problem = format!("the API server reports version {version}");
        let fix = format!("upgrade Kubernetes to {minimum} or newer");
        faults.push(Fault::new(diagnostics::KUBERNETES_TOO_OLD, problem, fix));
    }
    CheckResult::new(format!("Kubernetes {version} is {minimum} or newer"), "Kubernetes is too old", Ok(faults))
}

/// Infers the options that dkron-ha was installed with from the command-line flags in the webhook's Deployment.
/// Optional features, such as the `NetworkPolicy`, are turned off in the result, so that rendering the installation
/// with these options yields only the objects that must exist.
pub fn minimal_options(namespace: &str, deployment: &Value) -> InstallOptions {
    let args = array_items(&deployment["spec"]["template"]["spec"]["containers"][0]["args"]);
    let has_flag = |flag| args.clone().any(|arg| str_or_empty(arg).starts_with(flag));
    InstallOptions {
        settings: Settings { namespace: namespace.into(), ..Settings::default() },
        certificates: if has_flag("--cert-dir") { Certificates::Files(None) } else { Certificates::BuiltInCa },
        controller: !has_flag("--controller=never"),
        guard: GuardAction::Off,
        replicas: 1,
        network_policy: None,
        priority_class: None,
        image_pull_secrets: Vec::new(),
    }
}

/// Checks that every object of the installation exists. `objects` pairs each expected object with the API server's
/// response to a get request for it. The stored `MutatingWebhookConfiguration` must also contain every expected
/// webhook.
pub fn check_objects_exist(objects: &[(&Value, ApiResult)]) -> Findings {
    let mut missing = Vec::new();
    for (desired, response) in objects {
        let Some(stored) = optional_object(response)? else {
            missing.push(format!("{} {}", str_or_empty(&desired["kind"]), object_name(desired)));
            continue;
        };
        for webhook in array_items(&desired["webhooks"]) {
            if !array_items(&stored["webhooks"]).any(|existing| existing["name"] == webhook["name"]) {
                missing.push(format!("webhook {}", str_or_empty(&webhook["name"])));
            }
        }
    }
    if missing.is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![Fault::new(
        diagnostics::INSTALLATION_INCOMPLETE,
        format!("missing: {}", missing.join(", ")),
        FIX_REINSTALL,
    )])
}

/// Checks that every webhook's `caBundle` has a certificate that is not about to expire. `now` is a Unix timestamp.
pub fn check_ca_bundle(webhook_configuration: &Value, now: i64) -> CheckResult {
    let latest_expiry = |webhook: &Value| {
        let pem = STANDARD.decode(str_or_empty(&webhook["clientConfig"]["caBundle"])).ok()?;
        let certificates = Pem::iter_from_buffer(&pem).map_while(Result::ok);
        certificates.filter_map(|pem| Some(pem.parse_x509().ok()?.validity().not_after.timestamp())).max()
    };
    // Check the `caBundle` that expires first among the webhooks. A webhook whose `caBundle` has no certificate yields
    // `None`, which sorts before any date, so a single such webhook fails the check.
    let expiry = array_items(&webhook_configuration["webhooks"]).map(latest_expiry).min().flatten();
    check_expiry("the webhook's caBundle", expiry, now, MIN_CA_DAYS)
}

/// Checks the expiry of a webhook pod's serving certificate, as its `/metrics` report it. `now` is a Unix timestamp.
pub fn check_serving_certificate(pod: &Value, metrics: ApiResult, now: i64) -> CheckResult {
    let subject = format!("the certificate of {}", object_name(pod));
    let parse_expiry = |line: &str| line.strip_prefix("dkron_ha_certificate_expiry_seconds ")?.parse().ok();
    match metrics {
        Ok(metrics) => {
            let expiry = str_or_empty(&metrics).lines().find_map(parse_expiry);
            check_expiry(&subject, expiry, now, MIN_SERVING_CERTIFICATE_DAYS)
        }
        Err(error) => CheckResult::unknown(format!("{subject} is valid"), error),
    }
}

fn check_expiry(subject: &str, expiry: Option<i64>, now: i64, min_days: i64) -> CheckResult {
    let problem = match expiry.map(|expiry| expiry - now) {
        None => "there is no certificate".into(),
        Some(..0) => "the certificate has expired".into(),
        Some(seconds_left) if seconds_left < min_days * SECONDS_PER_DAY => {
            format!("the certificate expires in {} hours", seconds_left / 3600)
        }
        Some(seconds_left) => {
            return CheckResult::passed(format!("{subject} is valid for {} more days", seconds_left / SECONDS_PER_DAY));
        }
    };
    let fix = "renew your certificate files; with the built-in CA, see the webhook's log for why renewal fails";
    CheckResult::new(
        format!("{subject} is valid"),
        format!("{subject} is missing, expired or about to expire"),
        Ok(vec![Fault::new(diagnostics::CERTIFICATE_MISSING_OR_EXPIRING, problem, fix)]),
    )
}

/// Finds faults in the webhook's Deployment, given each of its pods and that pod's response to `/readyz`.
pub fn replica_faults(deployment: &Value, pods: &[(&Value, ApiResult)]) -> Vec<Fault> {
    let kubectl = format!("kubectl -n {}", str_or_empty(&deployment["metadata"]["namespace"]));
    let desired = deployment["spec"]["replicas"].as_u64().unwrap_or(0);
    let ready = deployment["status"]["readyReplicas"].as_u64().unwrap_or(0);
    if desired == 0 {
        let fix = format!("{kubectl} scale deployment/{} --replicas=2", object_name(deployment));
        return vec![Fault::new(diagnostics::WEBHOOK_UNAVAILABLE, "the Deployment is scaled to 0", fix)];
    }
    let mut faults = image_pull_faults(pods.iter().map(|(pod, _)| *pod));
    if ready < desired {
        let reasons: String = pods
            .iter()
            .filter_map(|(pod, readiness)| Some(format!("; {}: {}", object_name(pod), readiness.as_ref().err()?)))
            .collect();
        let problem = format!("{ready} of {desired} replicas are ready{reasons}");
        faults.push(Fault::new(
            diagnostics::WEBHOOK_UNAVAILABLE,
            problem,
            format!("{kubectl} describe replicasets,pods"),
        ));
    }
    faults
}

/// Expands a role's rules into the `resourceAttributes` of access reviews: one per resource, name and verb.
pub fn role_permissions(role: &Value) -> Vec<Value> {
    let mut permissions = Vec::new();
    for rule in array_items(&role["rules"]) {
        // A rule without `resourceNames` applies to all objects, which an access review expresses by omitting the name.
        let names = rule["resourceNames"].as_array().map_or(&[Value::Null][..], Vec::as_slice);
        for resource in array_items(&rule["resources"]).map(str_or_empty) {
            let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            for name in names {
                permissions.extend(array_items(&rule["verbs"]).map(|verb| {
                    json!({
                        "verb": verb,
                        "group": rule["apiGroups"][0],
                        "resource": resource,
                        "subresource": subresource,
                        "name": name,
                        "namespace": role["metadata"]["namespace"],
                    })
                }));
            }
        }
    }
    permissions
}

/// Checks that all access reviews were allowed, and suggests `fix` if not.
pub fn check_permissions(access_reviews: Vec<ApiResult>, fix: &str) -> Findings {
    let mut denied = Vec::new();
    for review in access_reviews {
        let review = review?;
        if review["status"]["allowed"] != true {
            let permission = &review["spec"]["resourceAttributes"];
            denied.push(format!("{} {}", str_or_empty(&permission["verb"]), str_or_empty(&permission["resource"])));
        }
    }
    denied.dedup();
    if denied.is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![Fault::new(diagnostics::MISSING_PERMISSIONS, format!("not allowed to {}", denied.join(", ")), fix)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::api_client::ApiError;
    use crate::cli::check::Outcome;

    #[test]
    fn compares_versions_with_provider_suffixes() {
        for (version, is_ok) in [("v1.29.9-eks-1", false), ("v1.30.0+k3s1", true), ("v1.100.1", true), ("", false)] {
            assert_eq!(check_version(&json!({"gitVersion": version})).outcome == Outcome::Ok, is_ok, "{version}");
        }
    }

    #[test]
    fn an_unreadable_object_is_unknown_rather_than_missing() {
        for (status, outcome) in [(404, Outcome::Failed), (403, Outcome::Unknown), (0, Outcome::Unknown)] {
            let findings = check_objects_exist(&[(&json!({}), Err(ApiError { status, message: String::new() }))]);
            assert_eq!(CheckResult::new("", "", findings).outcome, outcome);
        }
    }

    #[test]
    fn a_failed_check_prints_the_problem_but_keeps_its_description_in_json() {
        let result = check_version(&json!({"gitVersion": "v1.29.0"}));
        assert!(result.to_string().starts_with("FAILED   Kubernetes is too old\n"), "{result}");
        assert_eq!(json!(result)["asked"], "Kubernetes v1.29.0 is 1.30 or newer");
    }
}
