//! A service account that the controller creates, and that the webhook waits for before it admits a pod.

/// A service account of ours in a namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Account {
    /// Where.
    pub namespace: String,
    /// One of the two names of the contract.
    pub name: &'static str,
}
