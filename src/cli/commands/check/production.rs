//! The checks of `check --production`, whose reasons are in `docs/production.md`. Does no I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt as _;

use super::namespace::NamespaceSnapshot;
use super::{CheckResult, Fault, Findings};
use crate::cli::cluster::api_client::ApiResult;
use crate::common::config::options::Storage;
use crate::common::diagnostics::NOT_FOR_PRODUCTION;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::selector::{budget_selects, selects};
use crate::common::text::list_names;
use crate::injection::Profile;

/// Checks that the webhook has three replicas and a priority class.
pub fn check_webhook(deployment: &Deployment) -> CheckResult {
    let is_fit = deployment.spec.as_ref().is_some_and(|spec| {
        spec.replicas >= Some(3) && spec.template.spec.as_ref().is_some_and(|pod| pod.priority_class_name.is_some())
    });
    let fix = "install deploy/overlays/ha, or pass --replicas 3 --priority-class system-cluster-critical";
    let fault = Fault::new(NOT_FOR_PRODUCTION, "it has fewer than three replicas, or no priority class", fix);
    CheckResult::new(
        "the webhook is fit for production",
        "the webhook is not fit for production",
        Ok(if is_fit { Vec::new() } else { vec![fault] }),
    )
}

/// Checks every injected pod of the namespace against a list of rules. Each broken rule is one fault, which names its
/// pods.
pub fn check_namespace(snapshot: &NamespaceSnapshot<'_>, budgets: &ApiResult<Vec<PodDisruptionBudget>>) -> CheckResult {
    let statement = "the servers and agents are fit for production";
    let failure = "a server or an agent is not fit for production";
    CheckResult::of_namespace(snapshot.name, statement, failure, find_faults(snapshot, budgets))
}

/// A running server or agent.
struct Member<'a> {
    pod: &'a Pod,
    container: &'a Container,
    profile: Profile,
}

fn find_faults(snapshot: &NamespaceSnapshot<'_>, budgets: &ApiResult<Vec<PodDisruptionBudget>>) -> Findings {
    let (policies, budgets) = (snapshot.network_policies.as_ref()?, budgets.as_ref()?);
    let pods =
        snapshot.injected_pods.as_ref()?.iter().filter(|pod| !pod.metadata.is_terminating() && !pod.has_finished());
    let members: Vec<_> = pods
        .filter_map(|pod| Some(Member { pod, container: pod.dkron_container()?, profile: Profile::of(pod)? }))
        .collect();
    if members.is_empty() {
        return Ok(vec![Fault::new(NOT_FOR_PRODUCTION, "no injected dkron is running", "run dkron-ha opt-in")]);
    }
    let mut broken = BTreeMap::<_, Vec<_>>::new();
    for member in &members {
        // An agent is a server of no cluster, so `size(None)` is the number of agents.
        let size = |cluster| members.iter().filter(|other| other.pod.metadata.server_of() == cluster).count();
        let is_guarded = policies.iter().any(|policy| member.is_guarded_by(policy));
        let has_budget = budgets.iter().any(|it| budget_selects(it, member.pod.labels()));
        let (cluster, profile) = (member.pod.metadata.server_of(), &member.profile);
        let is_agent = cluster.is_none();
        // Each rule is the condition that must hold, the problem if it does not, and the fix.
        let rules = [
            (is_agent || size(cluster) >= 3, "there are fewer than three servers", "scale the StatefulSet to 3"),
            (
                is_agent || profile.storage != Some(Storage::Ephemeral),
                "no volume holds the data",
                "mount one at --data-dir",
            ),
            (
                is_agent || member.has_steady_resources(),
                "it can be starved",
                "request CPU and memory, and set no CPU limit",
            ),
            (is_agent || size(None) >= 2, "there are fewer than two agents", "run the jobs on two or more agents"),
            (!is_agent || has_budget, "a drain can evict all agents at once", "add a PodDisruptionBudget"),
            (
                member.has_pinned_version(),
                "the image's tag can move",
                "name a full version, such as 4.2.1, or a digest",
            ),
            (member.runs_as_non_root(), "dkron may run as root", "set runAsNonRoot and runAsUser"),
            (profile.encrypts_gossip || profile.may_have_hidden_settings, "anyone can join", "set DKRON_ENCRYPT"),
            (is_guarded, "any pod can call dkron, which has no login", "deny ingress with a NetworkPolicy"),
        ];
        for (_, problem, fix) in rules.into_iter().filter(|(holds, ..)| !holds) {
            broken.entry((problem, fix)).or_default().push(member.pod.metadata.name());
        }
    }
    let describe = |((problem, fix), pods): ((&str, &str), Vec<&str>)| {
        Fault::new(NOT_FOR_PRODUCTION, format!("{}: {problem}", list_names(pods)), fix)
    };
    Ok(broken.into_iter().map(describe).collect())
}

impl Member<'_> {
    fn is_guarded_by(&self, policy: &NetworkPolicy) -> bool {
        policy.spec.as_ref().is_some_and(|spec| {
            let covers_ingress = spec.policy_types.iter().flatten().any(|kind| kind == "Ingress");
            covers_ingress && selects(spec.pod_selector.as_ref(), self.pod.labels())
        })
    }

    fn has_steady_resources(&self) -> bool {
        let resources = self.container.resources.clone().unwrap_or_default();
        let requests = resources.requests.unwrap_or_default();
        requests.contains_key("cpu")
            && requests.contains_key("memory")
            && !resources.limits.is_some_and(|it| it.contains_key("cpu"))
    }

    /// Only the tags of dkron's own images are known to move. Any other tag but `latest` counts as pinned.
    fn has_pinned_version(&self) -> bool {
        let name = self.container.image.as_deref().unwrap_or_default().rsplit('/').next().unwrap_or_default();
        let Some((image, tag)) = name.split_once(':') else { return false };
        name.contains('@')
            || (tag != "latest" && (!["dkron", "dkron-pro"].contains(&image) || tag.matches('.').count() >= 2))
    }

    fn runs_as_non_root(&self) -> bool {
        // The container's settings override those of the pod.
        let own = self.container.security_context.as_ref();
        let pod = self.pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
        let user = own.and_then(|it| it.run_as_user).or(pod.and_then(|it| it.run_as_user));
        let non_root = own.and_then(|it| it.run_as_non_root).or(pod.and_then(|it| it.run_as_non_root));
        match user {
            Some(user) => user != 0,
            None => non_root == Some(true),
        }
    }
}
