//! How the text of an option is read. Strict: what is nearly right is wrong.

use crate::common::k8s::quantity;

/// A value that can be written as its option takes it.
pub(super) trait Written {
    fn written(&self) -> String;
}

impl Written for String {
    fn written(&self) -> String {
        self.clone()
    }
}

impl Written for u32 {
    fn written(&self) -> String {
        self.to_string()
    }
}

impl Written for Vec<String> {
    fn written(&self) -> String {
        serde_json::Value::from(self.as_slice()).to_string()
    }
}

/// Choices between two words.
macro_rules! choices {
    ($($(#[$about:meta])* $name:ident { $(#[$first_is:meta])* $first:ident = $first_text:literal, $(#[$second_is:meta])* $second:ident = $second_text:literal })*) => {$(
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $(#[$first_is])* $first,
            $(#[$second_is])* $second,
        }

        impl $name {
            pub(super) fn read(text: &str) -> Option<Self> {
                match text {
                    $first_text => Some(Self::$first),
                    $second_text => Some(Self::$second),
                    _ => None,
                }
            }

            /// The word for it.
            pub fn text(self) -> &'static str {
                match self {
                    Self::$first => $first_text,
                    Self::$second => $second_text,
                }
            }
        }

        impl Written for $name {
            fn written(&self) -> String {
                self.text().to_owned()
            }
        }
    )*};
}

choices! {
    /// dkron's role in a pod.
    Role {
        /// Holds raft state and may lead.
        Server = "server",
        /// Runs jobs only.
        Agent = "agent"
    }

    /// What lies under the data directory.
    Storage {
        /// Survives the pod.
        Persistent = "persistent",
        /// Goes with the pod.
        Ephemeral = "ephemeral"
    }

    /// Who replaces pods when the template changes.
    Rollout {
        /// The StatefulSet controller.
        StatefulSet = "statefulset",
        /// dkron-ha's controller, followers first (`updateStrategy: OnDelete`).
        LeaderLast = "leader-last"
    }

    /// Where a copy of the jobs is kept.
    JobsCopy {
        /// In a Secret of the namespace.
        Secret = "secret",
        /// Nowhere.
        None = "none"
    }

    /// How the label updater is added.
    SidecarMode {
        /// Init container with `restartPolicy: Always`.
        Native = "native",
        /// Plain container.
        Container = "container"
    }
}

/// A number of servers, as an annotation, an environment variable or a flag gives it.
pub fn cluster_size(text: &str) -> Option<u32> {
    whole(text).filter(|n| is_cluster_size(*n))
}

/// Whether that many servers can be a cluster.
pub fn is_cluster_size(number: u32) -> bool {
    (1..=99).contains(&number)
}

/// RFC 1123 label or subdomain: what Kubernetes takes as the name of a container, a set or a Service.
pub fn is_name(text: &str) -> bool {
    let label = |part: &[u8]| {
        let letters = part.iter().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        letters && part.len() <= 63 && !matches!(part, [] | [b'-', ..] | [.., b'-'])
    };
    text.len() <= 253 && text.as_bytes().split(|byte| *byte == b'.').all(label)
}

fn whole(text: &str) -> Option<u32> {
    // `parse` alone would take a leading plus sign.
    text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

pub(super) fn seconds(text: &str) -> Option<u32> {
    whole(text).filter(|n| (30..=86_400).contains(n))
}

pub(super) fn name(text: &str) -> Option<String> {
    is_name(text).then(|| text.into())
}

pub(super) fn domain(text: &str) -> Option<String> {
    name(text.strip_suffix('.').unwrap_or(text))
}

pub(super) fn words(text: &str) -> Option<Vec<String>> {
    serde_json::from_str::<Vec<String>>(text).ok().filter(|list| list.first().is_some_and(|first| !first.is_empty()))
}

pub(super) fn image(text: &str) -> Option<String> {
    (!text.is_empty() && text.bytes().all(|b| b.is_ascii_graphic())).then(|| text.into())
}

pub(super) fn policy(text: &str) -> Option<String> {
    ["Always", "IfNotPresent", "Never"].contains(&text).then(|| text.into())
}

pub(super) fn quantity(text: &str) -> Option<String> {
    quantity::value(text).map(|_| text.into())
}
