//! Checks of the installation: the Kubernetes version, and dkron-ha's objects, certificates, permissions and replicas.
//! Does no I/O.
#![allow(clippy::missing_errors_doc, reason = "every error is the failed API request that prevented the check")]

use k8s_openapi::api::admissionregistration::v1::{MutatingWebhook, MutatingWebhookConfiguration};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::authorization::v1::ResourceAttributes;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::rbac::v1::PolicyRule;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde::de::IgnoredAny;
use x509_parser::pem::Pem;

use super::{CheckResult, Fault, Findings};
use crate::cli::cluster::api_client::{ApiResult, optional_object};
use crate::cli::commands::status::webhook::{option_value, webhook_container};
use crate::common::config::settings::Settings;
use crate::common::diagnostics;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::{Obstacle, PodExt as _};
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

/// What the checks read of an installed object of any kind.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct InstalledObject {
    kind: String,
    pub metadata: ObjectMeta,
    webhooks: Vec<MutatingWebhook>,
    rules: Option<Vec<PolicyRule>>,
}

/// An object of the installation, and the API server's response to a get request for it.
pub struct Lookup<'a> {
    pub expected: &'a InstalledObject,
    pub stored: ApiResult<InstalledObject>,
}

/// A pod of the webhook, and its response to `/readyz`.
pub struct Replica {
    pub pod: Pod,
    pub readiness: ApiResult<IgnoredAny>,
}

pub struct AccessReview {
    pub permission: ResourceAttributes,
    pub is_allowed: bool,
}

/// Checks the API server's `gitVersion`.
pub fn check_version(version: &str) -> CheckResult {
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

/// Infers the options that dkron-ha was installed with from the flags and variables in the webhook's Deployment.
/// Optional features, such as the `NetworkPolicy`, are turned off in the result, so that rendering the installation
/// with these options yields only the objects that must exist.
pub fn minimal_options(namespace: &str, deployment: Option<&Deployment>) -> InstallOptions {
    let option = |name| option_value(webhook_container(deployment?)?, name);
    InstallOptions {
        settings: Settings { namespace: namespace.into(), ..Settings::default() },
        certificates: if option("cert-dir").is_some() { Certificates::Files(None) } else { Certificates::BuiltInCa },
        controller: option("controller") != Some("never"),
        guard: GuardAction::Off,
        replicas: 1,
        network_policy: None,
        ..InstallOptions::default()
    }
}

/// Checks that every object of the installation exists. The stored `MutatingWebhookConfiguration` must also contain
/// every expected webhook.
pub fn check_objects_exist(objects: &[Lookup<'_>]) -> Findings {
    let mut missing = Vec::new();
    for Lookup { expected, stored } in objects {
        let Some(stored) = optional_object(stored)? else {
            missing.push(format!("{} {}", expected.kind, expected.metadata.name()));
            continue;
        };
        let is_missing = |webhook: &&MutatingWebhook| stored.webhooks.iter().all(|other| other.name != webhook.name);
        missing.extend(expected.webhooks.iter().filter(is_missing).map(|webhook| format!("webhook {}", webhook.name)));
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
pub fn check_ca_bundle(configuration: &MutatingWebhookConfiguration, now: i64) -> CheckResult {
    let latest_expiry = |webhook: &MutatingWebhook| {
        let certificates = Pem::iter_from_buffer(&webhook.client_config.ca_bundle.as_ref()?.0).map_while(Result::ok);
        certificates.filter_map(|pem| Some(pem.parse_x509().ok()?.validity().not_after.timestamp())).max()
    };
    // Check the `caBundle` that expires first among the webhooks. A webhook whose `caBundle` has no certificate yields
    // `None`, which sorts before any date, so a single such webhook fails the check.
    let expiry = configuration.webhooks.iter().flatten().map(latest_expiry).min().flatten();
    check_expiry("the webhook's caBundle", expiry, now, MIN_CA_DAYS)
}

/// Checks the expiry of a webhook pod's serving certificate, as its `/metrics` report it. `now` is a Unix timestamp.
pub fn check_serving_certificate(pod: &Pod, metrics: ApiResult<String>, now: i64) -> CheckResult {
    let subject = format!("the certificate of {}", pod.metadata.name());
    let parse_expiry = |line: &str| line.strip_prefix("dkron_ha_certificate_expiry_seconds ")?.parse().ok();
    match metrics {
        Ok(metrics) => {
            let expiry = metrics.lines().find_map(parse_expiry);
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

/// Finds faults in the webhook's Deployment.
pub fn replica_faults(deployment: &Deployment, replicas: &[Replica]) -> Vec<Fault> {
    let kubectl = format!("kubectl -n {}", deployment.metadata.namespace());
    let desired = deployment.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(0);
    let ready = deployment.status.as_ref().and_then(|status| status.ready_replicas).unwrap_or(0);
    if desired == 0 {
        let fix = format!("{kubectl} scale deployment/{} --replicas=2", deployment.metadata.name());
        return vec![Fault::new(diagnostics::WEBHOOK_UNAVAILABLE, "the Deployment is scaled to 0", fix)];
    }
    let mut faults = replicas.iter().flat_map(|replica| image_pull_faults(&replica.pod)).collect::<Vec<_>>();
    if ready < desired {
        let reasons: String = replicas
            .iter()
            .filter_map(|Replica { pod, readiness }| {
                Some(format!("; {}: {}", pod.metadata.name(), readiness.as_ref().err()?))
            })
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
pub fn role_permissions(role: &InstalledObject) -> Vec<ResourceAttributes> {
    let mut permissions = Vec::new();
    for rule in role.rules.iter().flatten() {
        // A rule without `resourceNames` applies to all objects, which an access review expresses by omitting the name.
        let names = rule.resource_names.as_ref().map_or(vec![None], |names| names.iter().map(Some).collect());
        for resource in rule.resources.iter().flatten() {
            let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            for name in &names {
                permissions.extend(rule.verbs.iter().map(|verb| ResourceAttributes {
                    verb: Some(verb.clone()),
                    group: rule.api_groups.iter().flatten().next().cloned(),
                    resource: Some(resource.into()),
                    subresource: Some(subresource.into()),
                    name: name.cloned(),
                    namespace: role.metadata.namespace.clone(),
                    ..ResourceAttributes::default()
                }));
            }
        }
    }
    permissions
}

/// Checks that all access reviews were allowed, and suggests `fix` if not.
pub fn check_permissions(access_reviews: Vec<ApiResult<AccessReview>>, fix: &str) -> Findings {
    let mut denied = Vec::new();
    for review in access_reviews {
        let AccessReview { permission, is_allowed } = review?;
        if !is_allowed {
            denied.push([permission.verb, permission.resource].map(Option::unwrap_or_default).join(" "));
        }
    }
    denied.dedup();
    if denied.is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![Fault::new(diagnostics::MISSING_PERMISSIONS, format!("not allowed to {}", denied.join(", ")), fix)])
}

/// Returns a fault for each container of the webhook that is waiting for its image, such as with `ImagePullBackOff`.
fn image_pull_faults(pod: &Pod) -> impl Iterator<Item = Fault> {
    pod.obstacles().filter_map(|obstacle| match obstacle {
        Obstacle::Waiting { container, reason, .. } if reason.contains("Image") => Some(Fault::new(
            diagnostics::WEBHOOK_UNAVAILABLE,
            format!("cannot pull image {}", container.image),
            "correct the image name, or install with --image-pull-secret",
        )),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::cluster::api_client::ApiError;
    use crate::cli::commands::check::Grade;

    #[test]
    fn compares_versions_with_provider_suffixes() {
        for (version, is_ok) in [("v1.29.9-eks-1", false), ("v1.30.0+k3s1", true), ("v1.100.1", true), ("", false)] {
            assert_eq!(check_version(version).outcome == Grade::Ok, is_ok, "{version}");
        }
    }

    #[test]
    fn an_unreadable_object_is_unknown_rather_than_missing() {
        for (status, outcome) in [(404, Grade::Failed), (403, Grade::Unknown), (0, Grade::Unknown)] {
            let stored = Err(ApiError { status, message: String::new() });
            let findings = check_objects_exist(&[Lookup { expected: &InstalledObject::default(), stored }]);
            assert_eq!(CheckResult::new("", "", findings).outcome, outcome);
        }
    }

    #[test]
    fn a_failed_check_prints_the_problem_but_keeps_its_description_in_json() {
        let result = check_version("v1.29.0");
        assert!(result.to_string().starts_with("FAILED   Kubernetes is too old\n"), "{result}");
        assert_eq!(json!(result)["asked"], "Kubernetes v1.29.0 is 1.30 or newer");
    }
}
