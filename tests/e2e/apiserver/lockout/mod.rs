//! Requests which check that dkron-ha cannot lock users out of their cluster. `README.md` shows the results.
//!
//! The requests are grouped into classes, each with an expected outcome. The expectations are stated in this file and
//! never derived from the installed configuration, so that they check it independently.
//!
//! Every request is a server-side dry run. It passes through all of admission but stores nothing, so every request sees
//! the same cluster state.

mod controllers;
mod dkron;
mod existing;
mod fixture;
mod guard;
mod kubernetes;
mod lookalikes;
mod other_resources;
mod requests;

use anyhow::Result;
use test_support::kubernetes::api::{ApiClient, ApiRequest, ApiResponse};

pub use fixture::Fixture;

/// How the API server responds to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request succeeds.
    Accepted,
    /// The request fails because the webhook cannot be reached, or because it is denied by the guard, the admission
    /// policy that blocks uninjected dkron servers.
    Rejected,
    /// The request fails Kubernetes' own validation.
    Invalid,
}

impl Outcome {
    fn as_str(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Rejected => "rejected",
            Self::Invalid => "invalid",
        }
    }
}

type BuildRequests = fn(&Fixture) -> Vec<ApiRequest>;

/// A group of requests that must all have the same outcome.
pub struct RequestClass {
    /// The name of this group of requests. It is the first column of the table in `README.md`, so update that table
    /// when it changes.
    pub name: &'static str,
    pub expected: Outcome,
    build_requests: BuildRequests,
}

/// The outcomes of the requests of one `RequestClass`.
pub struct ClassResult {
    pub class: &'static RequestClass,
    pub requests: usize,
    pub accepted: usize,
    pub rejected: usize,
    /// A description of each request whose outcome was not the expected one.
    pub mismatches: Vec<String>,
}

const fn accepted(name: &'static str, build_requests: BuildRequests) -> RequestClass {
    RequestClass { name, expected: Outcome::Accepted, build_requests }
}

const fn rejected(name: &'static str, build_requests: BuildRequests) -> RequestClass {
    RequestClass { name, expected: Outcome::Rejected, build_requests }
}

const fn invalid(name: &'static str, build_requests: BuildRequests) -> RequestClass {
    RequestClass { name, expected: Outcome::Invalid, build_requests }
}

/// The expected outcomes while the webhook configuration exists, but no webhook replica is ready.
pub const WEBHOOK_DOWN_CLASSES: &[RequestClass] = &[
    accepted("dkron in kube-system, kube-public and kube-node-lease, even if opted in", kubernetes::system_namespaces),
    accepted("the webhook's own namespace: dkron, and the webhook's Deployment", kubernetes::webhook_namespace),
    accepted("uninstalling dkron-ha, and managing namespaces", kubernetes::uninstall_and_opt_out),
    accepted("a kind of object that no rule names, labelled for injection", other_resources::config_map),
    accepted("custom resources named Pod and StatefulSet that describe dkron", other_resources::custom_resources),
    accepted("dkron mirror pods", existing::mirror_pods),
    accepted("other pods whose images or commands resemble dkron", lookalikes::images_and_commands),
    accepted("other pods with dkron in names, labels, volumes or init containers", lookalikes::other_fields),
    accepted("other StatefulSets: create and update", lookalikes::stateful_sets),
    accepted("dkron pods and StatefulSets that are opted out", dkron::opted_out),
    accepted("Deployments, DaemonSets, Jobs, CronJobs and the like that run dkron", controllers::workloads),
    accepted("existing pods: labels, status, ephemeral containers, eviction, binding, deletion", existing::pods),
    accepted("existing dkron StatefulSets: metadata, scale, status, same spec, deletion", existing::non_spec_updates),
    accepted("dkron in namespaces that never opted in: create and update", dkron::in_other_namespaces),
    accepted("new dkron pods and StatefulSets in a namespace that opted out", dkron::new_after_opt_out),
    rejected("dkron pods, recognised by image", dkron::by_image),
    rejected("dkron pods, recognised by command", dkron::by_command),
    rejected("pods and StatefulSets that request injection by label", dkron::by_label),
    rejected("dkron pods created by controllers, including those of uninjected StatefulSets", controllers::owned_pods),
    rejected("pods of injected StatefulSets in a namespace that opted out", dkron::injected_after_opt_out),
    rejected("new dkron StatefulSets", dkron::new_sets),
    rejected(
        "spec changes to dkron StatefulSets that are injected or in an opted-in namespace",
        existing::spec_updates,
    ),
    rejected("removing a namespace's label without `opt-out`", kubernetes::drop_label),
    invalid("dkron pods and StatefulSets without containers", dkron::without_containers),
];

/// The expected outcomes while the webhook configuration is missing. Requests are then checked only by the guard, the
/// admission policy that blocks uninjected dkron servers. Every group of requests that [`WEBHOOK_DOWN_CLASSES`] expects
/// to be accepted must be accepted in this situation too.
pub const GUARD_CLASSES: &[RequestClass] = &[
    accepted("agent pods, however they are started", guard::agents),
    accepted("dkron images that run another command", guard::other_commands),
    accepted("servers that run the wrapper, even behind another tool's entry point", guard::wrapped_servers),
    accepted("servers that are never injected: other owners, Windows", guard::never_injected),
    accepted("dkron StatefulSets: create and update", guard::stateful_sets),
    rejected("bare server pods, recognised by image", guard::servers_by_image),
    rejected("bare server pods, recognised by command", guard::servers_by_command),
    rejected("bare server pods, recognised by variable, annotation or second container", guard::other_servers),
    rejected("pods of injected StatefulSets, whether or not the namespace is opted in", guard::pods_of_injected_sets),
];

/// Part of the API server's error message when it cannot reach a webhook. The webhook's name follows it.
const WEBHOOK_CALL_FAILED: &str = "failed calling webhook \"";

/// How much of a request's body is shown when its outcome is unexpected.
const MAX_BODY_CHARS: usize = 300;

impl RequestClass {
    /// Sends all requests of this `RequestClass`, and compares each outcome with the expected one.
    pub fn run(&'static self, api: &ApiClient, fixture: &Fixture) -> Result<ClassResult> {
        self.run_expecting(self.expected, api, fixture)
    }

    /// Sends all requests of this `RequestClass`, and compares each outcome with `expected` instead of the outcome that
    /// the class itself specifies.
    pub fn run_expecting(&'static self, expected: Outcome, api: &ApiClient, fixture: &Fixture) -> Result<ClassResult> {
        let requests = (self.build_requests)(fixture);
        let responses = api.send(&requests)?;
        let mut result =
            ClassResult { class: self, requests: requests.len(), accepted: 0, rejected: 0, mismatches: Vec::new() };
        for (request, response) in requests.iter().zip(&responses) {
            let outcome = classify(response);
            result.accepted += usize::from(outcome == Some(Outcome::Accepted));
            result.rejected += usize::from(outcome == Some(Outcome::Rejected));
            // Older Kubernetes versions accept StatefulSets without containers. So if the run uses another version than
            // the default, tolerate an accepted request that was expected to be invalid.
            let is_invalid_but_accepted = expected == Outcome::Invalid && outcome == Some(Outcome::Accepted);
            if outcome != Some(expected) && !(is_invalid_but_accepted && is_kubernetes_version_overridden()) {
                let ApiRequest { method, path, body, .. } = request;
                let body: String = body.to_string().chars().take(MAX_BODY_CHARS).collect();
                let message = response.message();
                result
                    .mismatches
                    .push(format!("{}: {method} {path} {body}\n  {} {message}", self.name, response.status));
            }
        }
        Ok(result)
    }
}

/// Whether the environment variable `DKRON_HA_KUBERNETES` overrides the Kubernetes version to test against. The tables
/// of results in `README.md` apply only to the default version.
pub fn is_kubernetes_version_overridden() -> bool {
    std::env::var_os("DKRON_HA_KUBERNETES").is_some()
}

/// The outcome that a response shows, or `None` if the request failed for an unrelated reason.
fn classify(response: &ApiResponse) -> Option<Outcome> {
    let message = response.message();
    let is_webhook_failure = message.contains(WEBHOOK_CALL_FAILED) && message.contains(".dkron-ha.io\"");
    let is_guard_denial = message.contains("ValidatingAdmissionPolicy 'dkron-ha-guard'");
    match response.status {
        200..300 => Some(Outcome::Accepted),
        500 if is_webhook_failure => Some(Outcome::Rejected),
        403 if is_guard_denial => Some(Outcome::Rejected),
        422 => Some(Outcome::Invalid),
        _ => None,
    }
}

/// Renders the results as a Markdown table with a row of totals. `README.md` must contain exactly this text.
pub fn render_table(results: &[ClassResult]) -> String {
    let mut rows = vec!["| class | expected | requests | accepted | rejected | mismatches |".to_owned()];
    rows.push("| --- | --- | --- | --- | --- | --- |".to_owned());
    for result in results {
        let ClassResult { class, requests, accepted, rejected, .. } = result;
        let expected = class.expected.as_str();
        let mismatches = result.mismatches.len();
        rows.push(format!("| {} | {expected} | {requests} | {accepted} | {rejected} | {mismatches} |", class.name));
    }
    let total = |column: fn(&ClassResult) -> usize| results.iter().map(column).sum::<usize>();
    rows.push(format!(
        "| total | | {} | {} | {} | {} |",
        total(|result| result.requests),
        total(|result| result.accepted),
        total(|result| result.rejected),
        total(|result| result.mismatches.len()),
    ));
    rows.join("\n") + "\n"
}
