//! Decides which pods need a restart to get the wrapper that the webhook injects now, and formats that. Does no I/O.
//!
//! Wrappers are compared by image, because agents report no version and several releases call themselves 0.1.0.

mod method;

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::core::v1::Pod;
use serde::Serialize;

use super::webhook::{Webhook, WebhookState};
use crate::cli::cluster::pod_owner::Owner;
use crate::cli::terminal::text_wrap::{printable, wrap};
use crate::common::k8s::metadata::{MetadataExt, find_by_name};
use crate::common::k8s::pod::PodExt as _;
use crate::common::names::{DOMAIN, env};
use crate::common::text::{count_of, list_names};
use method::{PodSet, Restart};

/// The image that a new pod would get its wrapper from.
#[derive(Clone, Copy, Debug)]
pub enum CurrentImage<'a> {
    /// A dry run in the pod's namespace was injected with this image.
    Injected(&'a str),
    /// The webhook's Deployment names this image. Another webhook may still change its registry or add a digest.
    Configured(&'a str),
}

impl<'a> CurrentImage<'a> {
    fn name(self) -> &'a str {
        let (Self::Injected(name) | Self::Configured(name)) = self;
        name
    }

    fn differs_from(self, image: &str) -> bool {
        match self {
            Self::Injected(current) => image != current,
            Self::Configured(current) => {
                // A webhook that resolves tags may drop the tag, which has no effect beside a digest.
                if let (Some((_, digest)), Some((_, current))) = (image.split_once('@'), current.split_once('@')) {
                    return digest != current;
                }
                let (image, current) = (without_registry(image), without_registry(current));
                image != current && image.split('@').next() != Some(current)
            }
        }
    }
}

fn without_registry(image: &str) -> &str {
    image.rsplit('/').next().unwrap_or(image)
}

/// The pods and StatefulSets of one namespace.
#[derive(Clone, Copy)]
pub struct Workloads<'a> {
    pub namespace: &'a str,
    /// Leaves out the servers and agents of other dkron clusters than this one.
    pub only_cluster: Option<&'a str>,
    pub sets: &'a [StatefulSet],
    pub pods: &'a [Pod],
    pub details: NamespaceDetails<'a>,
}

/// What else decides whether a restart updates a pod, and how to restart it. The default stands for the usual case, and
/// is used for whatever the user may not read.
#[derive(Clone, Copy, Default)]
pub struct NamespaceDetails<'a> {
    pub is_opted_out: bool,
    pub daemon_sets: &'a [DaemonSet],
}

/// The restarts that one namespace needs. Its keys are part of the output of `status -o json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceRestarts {
    namespace: String,
    /// `None` if it could not be observed. No restart is reported then.
    current_image: Option<String>,
    /// `None` if the user may not read the webhook's Deployment.
    webhook: Option<WebhookState>,
    restarts: Vec<Restart>,
    /// The pods whose image is set by an annotation, and so does not follow the installation.
    pinned_pods: Vec<String>,
}

impl NamespaceRestarts {
    /// Whether no pod is outdated or pinned.
    pub fn is_empty(&self) -> bool {
        self.restarts.is_empty() && self.pinned_pods.is_empty()
    }

    /// Appends `flags` to each command. Without them, a pasted command could restart the pods of another cluster.
    pub fn add_kubectl_flags(&mut self, flags: &str) {
        for command in self.restarts.iter_mut().filter_map(|restart| restart.command.as_mut()) {
            command.push_str(flags);
        }
    }
}

/// An injected pod that would be injected again after a restart.
struct InjectedPod<'a> {
    pod: &'a Pod,
    owner: Owner<'a>,
    image: &'a str,
    /// The annotation `dkron-ha.io/image` that the pod's replacement would have.
    pinned_image: Option<&'a str>,
}

impl InjectedPod<'_> {
    fn needs_restart(&self, current: CurrentImage<'_>) -> bool {
        current.differs_from(self.image) && self.pinned_image.is_none_or(|pinned| pinned == current.name())
    }
}

impl<'a> Workloads<'a> {
    /// Whether any pod that follows the installation has its wrapper from another image than `image`.
    pub fn has_other_image_than(self, image: &str) -> bool {
        self.injected_pods().any(|pod| pod.needs_restart(CurrentImage::Injected(image)))
    }

    pub fn find_restarts(self, current: Option<CurrentImage<'_>>, webhook: Option<&Webhook>) -> NamespaceRestarts {
        let mut outdated: BTreeMap<Owner<'_>, Vec<&Pod>> = BTreeMap::new();
        let mut pinned_pods = Vec::new();
        for pod in self.injected_pods() {
            if current.is_some_and(|current| pod.needs_restart(current)) {
                outdated.entry(pod.owner).or_default().push(pod.pod);
            } else if pod.pinned_image.is_some() {
                pinned_pods.push(pod.pod.metadata.name().to_owned());
            }
        }
        let restart = |(owner, pods)| Restart::new(self.namespace, owner, self.set_of(owner), pods, webhook);
        NamespaceRestarts {
            namespace: self.namespace.into(),
            current_image: current.map(|current| current.name().into()),
            webhook: webhook.map(|webhook| webhook.state),
            restarts: outdated.into_iter().map(restart).collect(),
            pinned_pods,
        }
    }

    fn injected_pods(self) -> impl Iterator<Item = InjectedPod<'a>> {
        let is_shown = move |pod: &&Pod| {
            self.only_cluster.zip(pod.variable(env::CLUSTER)).is_none_or(|(shown, cluster)| shown == cluster)
        };
        let is_active = |pod: &&Pod| !pod.metadata.is_terminating() && !pod.has_finished();
        self.pods.iter().filter(is_shown).filter(is_active).filter_map(move |pod| {
            let owner = Owner::of(pod)?;
            // A template can differ from the existing pods for a long time, and decides what replaces them.
            let template = self.set_of(owner).and_then(PodSet::template_metadata);
            let next = template.unwrap_or(&pod.metadata);
            // Outside opted-in namespaces, the webhook only sees pods whose template is labelled as injected.
            let reaches_webhook = !self.details.is_opted_out || template.is_some_and(MetadataExt::is_injected);
            let pinned_image = next.annotation(&format!("{DOMAIN}/image"));
            let image = pod.wrapper_image().filter(|_| reaches_webhook && !next.has_opted_out())?;
            Some(InjectedPod { pod, owner, image, pinned_image })
        })
    }

    fn set_of(self, owner: Owner<'_>) -> Option<PodSet<'a>> {
        match owner {
            Owner::StatefulSet(name) => find_by_name(self.sets, name).map(PodSet::Stateful),
            Owner::DaemonSet(name) => find_by_name(self.details.daemon_sets, name).map(PodSet::Daemon),
            _ => None,
        }
    }
}

/// Prints nothing if no pod needs a restart.
impl fmt::Display for NamespaceRestarts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const INDENT: &str = "  ";
        let pods = self.restarts.iter().flat_map(|restart| &restart.pods).map(String::as_str);
        let count = pods.clone().count();
        let Some(image) = self.current_image.as_ref().filter(|_| count > 0) else { return Ok(()) };
        let verb = if count == 1 { "needs" } else { "need" };
        // This line is not word-wrapped, so that a search for a pod's name finds the whole statement.
        writeln!(f, "\n{}: {} {verb} a restart: {}", self.namespace, count_of(count, "pod"), list_names(pods))?;
        let caution = match self.webhook {
            Some(WebhookState::Ready) => "",
            Some(WebhookState::RollingOut) => {
                "Wait until the webhook's rollout has finished and its old pods have exited, because those can still \
                 inject the previous wrapper."
            }
            Some(WebhookState::Unavailable) => {
                "Do not restart any pod yet: the webhook has no ready replica, so new pods would be rejected. Run \
                 `dkron-ha check`."
            }
            None => "If dkron-ha is being upgraded, wait until that has finished.",
        };
        f.write_str(&wrap(&format!("New pods get their wrapper from {image}. {caution}"), INDENT))?;
        for restart in &self.restarts {
            f.write_str(&wrap(restart.note.as_deref().unwrap_or_default(), INDENT))?;
            if let Some(command) = &restart.command {
                writeln!(f, "{INDENT}$ {}", printable(command))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
