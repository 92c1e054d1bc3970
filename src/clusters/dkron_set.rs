//! Finds out whether a StatefulSet runs dkron, and whether its pods are *injected*, which means that the webhook has
//! added dkron-ha to them. Other pods are *plain*.
//!
//! The webhook changes only the pods, so a StatefulSet does not show that itself. [`DkronSet::of`] therefore looks at
//! the pods that exist, and judges the template as the webhook would.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;

use super::NamespaceObjects;
use crate::common::config::options::{Options, Role};
use crate::common::k8s::metadata::MetadataExt;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::injection::{KnownSet, Profile};

/// A StatefulSet of dkron servers or agents.
#[derive(Clone, Copy, Debug)]
pub struct DkronSet<'a> {
    pub object: &'a StatefulSet,
    pub role: Role,
    pub next_pods: NextPods,
    injected_pods: usize,
}

/// What becomes of a pod that is created from the newest template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextPods {
    Injected,
    /// 0.8.0 or an earlier release has labelled the template, so its pods reach the webhook from any namespace.
    InjectedByOldTemplate,
    Plain(PlainReason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlainReason {
    /// The StatefulSet or its template has the label `dkron-ha.io/inject=false`.
    OptedOut,
    NamespaceNotOptedIn,
    /// [`explain_uninjected`](super::explain_uninjected) says why.
    NotInjectable,
}

impl NextPods {
    pub fn are_injected(self) -> bool {
        !matches!(self, Self::Plain(_))
    }
}

impl<'a> DkronSet<'a> {
    /// Returns `None` unless the StatefulSet runs dkron. `defaults` are the installation's options. A command does not know
    /// those, so an injected pod counts for more than what the template seems to say.
    pub fn of(set: &'a StatefulSet, objects: NamespaceObjects<'_>, defaults: &Options) -> Option<Self> {
        let is_injected_member =
            |pod: &&Pod| pod.metadata.is_injected() && pod.metadata.owning_set() == Some(set.metadata.name());
        let injected: Vec<_> = objects.pods.iter().filter(is_injected_member).collect();
        // This is `None` if the webhook would not inject a pod of this template.
        let role_if_injected = KnownSet::of(set, defaults).role;
        let role = match injected.first() {
            Some(pod) if pod.metadata.server_of().is_some() => Role::Server,
            Some(_) => Role::Agent,
            None => match role_if_injected {
                Some(role) => role,
                None => Profile::of_template(set)?.role.unwrap_or(Role::Server),
            },
        };
        let template = set.template_metadata();
        let has_injected_template = injected.iter().any(|pod| pod.metadata.revision() == set.update_revision());
        let next_pods = if template.is_some_and(MetadataExt::has_opted_out) {
            NextPods::Plain(PlainReason::OptedOut)
        } else if template.is_some_and(MetadataExt::is_injected) {
            NextPods::InjectedByOldTemplate
        } else if set.metadata.has_opted_out() {
            NextPods::Plain(PlainReason::OptedOut)
        } else if !objects.is_opted_in {
            NextPods::Plain(PlainReason::NamespaceNotOptedIn)
        } else if role_if_injected.is_some() || has_injected_template {
            NextPods::Injected
        } else {
            NextPods::Plain(PlainReason::NotInjectable)
        };
        Some(Self { object: set, role, next_pods, injected_pods: injected.len() })
    }

    /// Whether it has an injected pod, or is about to get one.
    pub fn is_injected(self) -> bool {
        if self.injected_pods > 0 {
            return true;
        }
        match self.next_pods {
            NextPods::InjectedByOldTemplate => true,
            NextPods::Injected => !self.awaits_restart(),
            NextPods::Plain(_) => false,
        }
    }

    pub fn has_opted_out(self) -> bool {
        self.next_pods == NextPods::Plain(PlainReason::OptedOut)
    }

    /// Whether it runs plain pods, and no rollout is replacing them.
    pub fn awaits_restart(self) -> bool {
        let Some(status) = &self.object.status else { return false };
        let has_ready_plain_pod =
            usize::try_from(status.ready_replicas.unwrap_or(0)).is_ok_and(|ready| ready > self.injected_pods);
        let is_rolled_out = status.updated_replicas >= Some(status.replicas);
        has_ready_plain_pod && is_rolled_out
    }

    /// Whether its status counts more pods than the injected ones. The status lags, so this is no proof.
    pub fn has_plain_pods(self) -> bool {
        let pods = self.object.status.as_ref().map_or(0, |status| status.replicas);
        usize::try_from(pods).is_ok_and(|pods| pods > self.injected_pods)
    }
}
