//! Chooses the resource requests and limits of the injected containers, so that the pod stays valid and keeps its
//! quality of service class.

use crate::common::k8s::quantity;
use crate::injection::json::{Raw, objects};
use crate::injection::object::Spec;

/// How the options for requests and limits apply to the injected containers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResourcePolicy {
    #[default]
    AsConfigured,
    /// The containers request as much as their limits, because every container of a Guaranteed pod must.
    RequestLimits,
    /// The containers have no requests or limits, and share those of the pod. The API server rejects a pod whose
    /// containers together request more than the pod does.
    SharePodResources,
    /// The containers have no requests or limits, because no container of a `BestEffort` pod may.
    BestEffort,
}

objects! {
    Resources {
        requests: Quantities<'a> = "requests",
        limits: Quantities<'a> = "limits",
    }

    Quantities {
        cpu: Raw<'a> = "cpu",
        memory: Raw<'a> = "memory",
    }
}

impl ResourcePolicy {
    pub fn for_pod(spec: &Spec<'_>) -> Self {
        let pod_resources: Resources<'_> = spec.resources.parse_or_default();
        if pod_resources.quantities().iter().any(|quantity| !quantity.is_null()) {
            Self::SharePodResources
        } else if spec.all_containers().all(|entry| is_best_effort(&entry.container.resources.parse_or_default())) {
            Self::BestEffort
        } else if spec.all_containers().all(|entry| is_guaranteed(&entry.container.resources.parse_or_default())) {
            Self::RequestLimits
        } else {
            Self::AsConfigured
        }
    }
}

impl<'a> Resources<'a> {
    fn quantities(&self) -> [Raw<'a>; 4] {
        [self.requests.cpu, self.requests.memory, self.limits.cpu, self.limits.memory]
    }
}

/// Whether a container has no request or limit for CPU or memory. Kubernetes ignores a quantity of zero.
fn is_best_effort(resources: &Resources<'_>) -> bool {
    resources.quantities().into_iter().all(|quantity| quantity.is_null() || parse(quantity) == Some(0.0))
}

/// Whether a container has limits for CPU and memory, and equal requests. A missing request defaults to the limit.
fn is_guaranteed(Resources { requests, limits, .. }: &Resources<'_>) -> bool {
    let requests_limit = |request: Raw<'_>, limit: Raw<'_>| {
        let Some(limit) = parse(limit).filter(|limit| *limit > 0.0) else { return false };
        request.is_null() || parse(request).is_some_and(|request| (request - limit).abs() <= limit * f64::EPSILON * 4.0)
    };
    requests_limit(requests.cpu, limits.cpu) && requests_limit(requests.memory, limits.memory)
}

/// Parses a quantity, which a manifest may give as a string or as a number.
fn parse(json: Raw<'_>) -> Option<f64> {
    let text = json.0.trim_matches('"');
    quantity::parse(text).or_else(|| text.parse().ok())
}
