//! Chooses the resource requests and limits of the injected containers, so that the pod stays valid and does not lose
//! the quality of service class Guaranteed.

use super::object::Spec;
use crate::common::k8s::quantity;
use crate::injection::json::{Raw, objects};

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
        let Resources { requests, limits, .. } = spec.resources.parse_or_default();
        if [requests.cpu, requests.memory, limits.cpu, limits.memory].iter().any(|quantity| !quantity.is_null()) {
            Self::SharePodResources
        } else if spec.all_containers().all(|entry| is_guaranteed(&entry.container.resources.parse_or_default())) {
            Self::RequestLimits
        } else {
            Self::AsConfigured
        }
    }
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
