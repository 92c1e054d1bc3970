//! Who a pod is: who made it, and which server of which cluster it is.

use super::object::Metadata;
use super::verdict::Rejection;
use crate::common::config::options::is_name;
use crate::common::diagnostics;
use crate::injection::json::Pointer;

/// The controller that owns a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// Nobody: applied by hand.
    None,
    /// A StatefulSet of the group `apps`, of this name.
    StatefulSet(String),
    /// Something else, `Kind/name`: ReplicaSet, DaemonSet, Job, or another group's StatefulSet.
    Other(String),
}

impl Owner {
    /// Reads the controlling owner reference.
    pub fn of(metadata: &Metadata<'_>) -> Self {
        let Some(owner) = metadata.owners.iter().find(|owner| owner.controller.read()) else { return Self::None };
        // Anybody may write an owner, and peers are called after this one.
        if *owner.kind == *"StatefulSet" && owner.api_version.starts_with("apps/") && is_name(&owner.name) {
            Self::StatefulSet(owner.name.to_string())
        } else {
            Self::Other(format!("{}/{}", &*owner.kind, &*owner.name))
        }
    }

    /// Whether it keeps its pods running, rather than having them finish.
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::None => false,
            Self::StatefulSet(_) => true,
            Self::Other(owner) => !owner.starts_with("Job/"),
        }
    }
}

/// A server's identity, known from names alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The StatefulSet's name, or the common part of bare pods' names.
    pub cluster: String,
    /// The number behind the last dash of the pod's name.
    pub ordinal: Option<u32>,
    /// Headless Service that gives the peers their names.
    pub service: String,
}

impl Identity {
    /// `<cluster>-<ordinal>` taken apart; a name without a number is a cluster of its own.
    pub fn of_bare_pod(name: &str) -> (&str, Option<u32>) {
        match name.rsplit_once('-') {
            Some((cluster, number)) if !cluster.is_empty() && is_ordinal(number) => (cluster, number.parse().ok()),
            _ => (name, None),
        }
    }

    /// The peers of the first boot, `<pod>.<service>.<namespace>.svc`; the wrapper adds the cluster domain.
    pub fn peers(&self, namespace: &str, start: u32, size: u32) -> String {
        let behind = [".", &self.service, ".", namespace, ".svc"].concat();
        if self.ordinal.is_none() {
            return self.cluster.clone() + &behind;
        }
        let mut peers = String::with_capacity(256);
        for ordinal in start..start.saturating_add(size) {
            peers.extend([if ordinal == start { "" } else { "," }, &self.cluster, "-", &ordinal.to_string(), &behind]);
        }
        peers
    }
}

fn is_ordinal(text: &str) -> bool {
    let digits = !text.is_empty() && text.len() <= 9 && text.bytes().all(|b| b.is_ascii_digit());
    digits && (text == "0" || !text.starts_with('0'))
}

/// A server's name must serve as a host name and as a label's value.
///
/// # Errors
/// A [`Rejection`] for a name that is missing, longer than 63 characters, or has dots in it.
pub fn usable(name: &str) -> Result<(), Rejection> {
    let fault = if name.is_empty() {
        "a dkron server needs a name of its own (generateName gives a new one each time)"
    } else if !is_name(name) || name.contains('.') {
        "the name of a dkron server becomes a host name and a label"
    } else {
        return Ok(());
    };
    Err(Rejection {
        code: diagnostics::SERVER_WITHOUT_NAME,
        path: Pointer::of("/metadata/name"),
        problem: fault.into(),
        fix: "give metadata.name, at most 63 characters without dots; bare servers are called <cluster>-0, -1, …"
            .into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_pods_are_numbered_behind_the_last_dash() {
        let of = |name| Identity::of_bare_pod(name);
        assert_eq!(of("dkron-0"), ("dkron", Some(0)));
        assert_eq!(of("my-dkron-12"), ("my-dkron", Some(12)));
        for alone in ["dkron", "dkron-01", "dkron-x2", "-1", "a-9999999999"] {
            assert_eq!(of(alone), (alone, None));
        }
    }

    #[test]
    fn a_server_is_called_what_a_host_can_be_called() {
        assert!(usable("dkron-0").is_ok());
        for name in ["", "a.b", "a\"b", "Dkron", &"x".repeat(64)] {
            assert!(usable(name).is_err(), "{name}");
        }
    }

    #[test]
    fn peers_begin_at_the_first_ordinal() {
        let identity = Identity { cluster: "d".into(), ordinal: Some(6), service: "s".into() };
        assert_eq!(identity.peers("n", 5, 2), "d-5.s.n.svc,d-6.s.n.svc");
        let single = Identity { cluster: "d".into(), ordinal: None, service: "s".into() };
        assert_eq!(single.peers("n", 0, 1), "d.s.n.svc");
    }

    #[test]
    fn a_stateful_set_has_a_name_that_kubernetes_gives() {
        let of = |name: &str| {
            let owner = format!(r#"{{"apiVersion":"apps/v1","kind":"StatefulSet","name":"{name}","controller":true}}"#);
            Owner::of(&serde_json::from_str(&format!(r#"{{"ownerReferences":[{owner}]}}"#)).unwrap())
        };
        assert_eq!(of("dkron"), Owner::StatefulSet("dkron".into()));
        assert!(matches!(of(&"x".repeat(300)), Owner::Other(_)));
    }
}
