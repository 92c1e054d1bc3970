//! Chooses a pod's termination grace period.
//!
//! dkron's jobs need a long one. But it applies to every container, and the kubelet cannot shorten it once the pod is
//! stopping. A container that ignores SIGTERM would delay the pod's replacement for all of that time.

use crate::common::diagnostics;
use crate::common::names::injected;
use crate::injection::analysis::workload::Workload;
use crate::injection::edit::Edit;
use crate::injection::json::Pointer;
use crate::injection::object::{ContainerEntry, Spec};
use crate::injection::verdict::Warning;

/// Kubernetes' default for `terminationGracePeriodSeconds`.
const DEFAULT_SECONDS: i64 = 30;

/// The containers that are known to exit after SIGTERM. A user cannot leave out a service mesh's proxy.
const PROMPT_CONTAINERS: [&str; 2] = ["istio-proxy", "linkerd-proxy"];

/// Returns the pod's own `terminationGracePeriodSeconds`.
pub fn seconds(spec: &Spec<'_>) -> i64 {
    spec.grace_period.parse_or_default::<Option<i64>>().unwrap_or(DEFAULT_SECONDS)
}

/// Raises the pod's `terminationGracePeriodSeconds` to `minimum_seconds`. Never lowers it.
pub fn raise(edit: &mut Edit, spec: &Spec<'_>, spec_path: &Pointer, minimum_seconds: u32) {
    if seconds(spec) < minimum_seconds.into() {
        edit.set(spec.grace_period, spec_path, "terminationGracePeriodSeconds", &minimum_seconds);
    }
}

impl Workload<'_> {
    /// The containers that run beside dkron, including native sidecars, but not dkron-ha's own.
    pub fn other_containers(&self) -> impl Iterator<Item = ContainerEntry<'_, '_>> {
        self.spec().all_containers().filter(|entry| {
            entry.keeps_running()
                && ![&*self.container.spec.name, injected::SIDECAR_CONTAINER].contains(&&*entry.container.name)
        })
    }

    /// The seconds to which the pod's grace period is raised, or 0 to leave it as it is. If another container may
    /// ignore SIGTERM, only the pod's own annotation counts, and not the installation's default.
    pub fn minimum_grace_seconds(&self) -> u32 {
        let others_exit_promptly =
            self.other_containers().all(|entry| PROMPT_CONTAINERS.contains(&&*entry.container.name));
        let options = if others_exit_promptly { &self.options } else { &self.annotations.options };
        options.grace_seconds.unwrap_or_default()
    }

    /// Warns if the pod is left with Kubernetes' default grace period.
    pub fn grace_period_warning(&self) -> Option<Warning> {
        let text =
            "with other containers in the pod, jobs get only 30 s to finish; raise terminationGracePeriodSeconds";
        (self.minimum_grace_seconds() == 0 && seconds(self.spec()) == DEFAULT_SECONDS)
            .then(|| Warning::new(diagnostics::GRACE_PERIOD_KEPT, text))
    }
}
