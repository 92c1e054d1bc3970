//! Identifies a pod: which controller owns it, and which server of which cluster it is.

use crate::common::config::options::is_dns_name;
use crate::common::diagnostics;
use crate::common::names::label;
use crate::injection::json::Pointer;
use crate::injection::object::Metadata;
use crate::injection::verdict::Rejection;

/// How many servers with lower ordinals a pod is assumed to have at most, if the size of its cluster is unknown. The
/// list needs a limit, because the ordinals of a StatefulSet that the webhook does not know can start at any number.
const MAX_ASSUMED_PEERS: u32 = 8;

/// The controller that owns a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The pod has no controller. It is a *bare pod*.
    None,
    /// The StatefulSet with this name, from the API group `apps`.
    StatefulSet(String),
    /// Any other controller, as `Kind/name`: a ReplicaSet, a DaemonSet, a Job, or a StatefulSet of another API group.
    Other(String),
}

impl Owner {
    /// Reads the owner reference that has `controller: true`.
    pub fn from_metadata(metadata: &Metadata<'_>) -> Self {
        let Some(owner) = metadata.owner_references.iter().find(|owner| owner.controller.parse_or_default()) else {
            let set = set_of_ownerless_pod(&metadata.name, metadata.labels.get(label::POD_NAME));
            return set.map_or(Self::None, |set| Self::StatefulSet(set.to_owned()));
        };
        // Validate the StatefulSet's name, because any client can write an owner reference and the name becomes part of
        // the servers' DNS names.
        if *owner.kind == *"StatefulSet" && owner.api_version.starts_with("apps/") && is_dns_name(&owner.name) {
            Self::StatefulSet(owner.name.to_string())
        } else {
            Self::Other(format!("{}/{}", &*owner.kind, &*owner.name))
        }
    }

    /// Whether the pod has a controller that keeps it running. A Job runs its pods to completion instead.
    pub fn keeps_pods_running(&self) -> bool {
        match self {
            Self::None => false,
            Self::StatefulSet(_) => true,
            Self::Other(owner) => !owner.starts_with("Job/"),
        }
    }
}

/// Which server of which cluster a pod is. It is derived only from names in the pod's manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerIdentity {
    /// The name of the StatefulSet. For a pod without an owner, the pod's name without its ordinal.
    pub cluster: String,
    /// The number after the last dash in the pod's name.
    pub ordinal: Option<u32>,
    /// The headless Service that gives the servers their DNS names.
    pub service: String,
}

impl ServerIdentity {
    /// Returns the comma-separated names of the servers for the first bootstrap, as `<pod>.<service>.<namespace>.svc`.
    /// The wrapper appends the Kubernetes cluster domain to each name. A pod without an ordinal is the only server of
    /// its cluster.
    ///
    /// If the `count` is unknown, the list ends with this pod, so that only the first server could bootstrap without
    /// its sidecar's report on the StatefulSet.
    pub fn peers(&self, namespace: &str, first_ordinal: u32, count: Option<u32>) -> String {
        let suffix = [".", &self.service, ".", namespace, ".svc"].concat();
        let Some(own) = self.ordinal else { return self.cluster.clone() + &suffix };
        let ordinals = match count {
            Some(count) => first_ordinal..first_ordinal.saturating_add(count),
            None => first_ordinal.clamp(own.saturating_sub(MAX_ASSUMED_PEERS), own)..own + 1,
        };
        let mut peers = String::with_capacity(256);
        for ordinal in ordinals {
            let separator = if peers.is_empty() { "" } else { "," };
            peers.extend([separator, &self.cluster, "-", &ordinal.to_string(), &suffix]);
        }
        peers
    }
}

/// Returns the StatefulSet that has created a pod without an owner, if one has. A pod that is restored from a backup
/// has no owner until its StatefulSet adopts it, but keeps the label with its name.
pub fn set_of_ownerless_pod<'a>(name: &'a str, pod_name_label: Option<&str>) -> Option<&'a str> {
    let (set, ordinal) = split_ordinal(name);
    (pod_name_label == Some(name) && ordinal.is_some() && is_dns_name(set)).then_some(set)
}

/// Splits a pod name of the form `<cluster>-<ordinal>`. Any other name is returned whole, without an ordinal.
pub fn split_ordinal(name: &str) -> (&str, Option<u32>) {
    match name.rsplit_once('-') {
        Some((cluster, ordinal)) if !cluster.is_empty() && is_ordinal(ordinal) => (cluster, ordinal.parse().ok()),
        _ => (name, None),
    }
}

/// Whether `text` is a number of at most nine digits, without leading zeros.
fn is_ordinal(text: &str) -> bool {
    let is_number = !text.is_empty() && text.len() <= 9 && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number && (text == "0" || !text.starts_with('0'))
}

/// Checks that the name of a server or a cluster can be used as a hostname and as a label value.
///
/// # Errors
/// Fails if the name is empty or is not a DNS label, for example because it has dots or more than 63 characters.
pub fn validate_server_name(name: &str) -> Result<(), Rejection> {
    let problem = if name.is_empty() {
        "a dkron server needs a stable name, which generateName does not provide"
    } else if !is_dns_name(name) || name.contains('.') {
        "the name of a dkron server must be valid as a hostname and as a label value"
    } else {
        return Ok(());
    };
    Err(Rejection {
        code: diagnostics::UNSTABLE_SERVER_NAME,
        path: Pointer::new("/metadata/name"),
        problem: problem.into(),
        fix: "set metadata.name to at most 63 characters without dots, \
              and name bare server pods <cluster>-0, <cluster>-1 and so on"
            .into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_the_ordinal_at_the_last_dash() {
        assert_eq!(split_ordinal("dkron-0"), ("dkron", Some(0)));
        assert_eq!(split_ordinal("my-dkron-12"), ("my-dkron", Some(12)));
        for name in ["dkron", "dkron-01", "dkron-x2", "-1", "a-9999999999"] {
            assert_eq!(split_ordinal(name), (name, None));
        }
    }

    #[test]
    fn a_server_name_must_be_a_valid_hostname() {
        assert!(validate_server_name("dkron-0").is_ok());
        for name in ["", "a.b", "a\"b", "Dkron", &"x".repeat(64)] {
            assert!(validate_server_name(name).is_err(), "{name}");
        }
    }

    #[test]
    fn peers_start_at_the_first_ordinal() {
        let identity = ServerIdentity { cluster: "d".into(), ordinal: Some(6), service: "s".into() };
        assert_eq!(identity.peers("n", 5, Some(3)), "d-5.s.n.svc,d-6.s.n.svc,d-7.s.n.svc");
        assert_eq!(identity.peers("n", 5, None), "d-5.s.n.svc,d-6.s.n.svc");
        let single = ServerIdentity { cluster: "d".into(), ordinal: None, service: "s".into() };
        assert_eq!(single.peers("n", 0, Some(1)), "d.s.n.svc");
    }

    #[test]
    fn an_owner_with_an_invalid_name_does_not_count_as_a_stateful_set() {
        let owner_named = |name: &str| {
            let owner = format!(r#"{{"apiVersion":"apps/v1","kind":"StatefulSet","name":"{name}","controller":true}}"#);
            Owner::from_metadata(&serde_json::from_str(&format!(r#"{{"ownerReferences":[{owner}]}}"#)).unwrap())
        };
        assert_eq!(owner_named("dkron"), Owner::StatefulSet("dkron".into()));
        assert!(matches!(owner_named(&"x".repeat(300)), Owner::Other(_)));
    }
}
