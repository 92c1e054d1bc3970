//! A reference to a ServiceAccount that the controller creates, and that the webhook waits for before it admits a pod.

/// Identifies a ServiceAccount that dkron-ha manages in a workload namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceAccountRef {
    pub namespace: String,
    /// Either `object::SERVER_ACCOUNT` or `object::AGENT_ACCOUNT` from [`names`](crate::common::names).
    pub name: &'static str,
}
