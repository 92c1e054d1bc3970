//! The types of option values, and their parsers.
//!
//! Parsing is strict: a keyword with different capitalization is rejected, and only durations and lists may have
//! surrounding spaces.

use k8s_openapi::jiff::{SignedDuration, Span, SpanRelativeTo};

use crate::common::k8s::quantity;

/// The type of an option's value.
pub(super) trait OptionValue {
    /// Formats the value so that the option's parser accepts it.
    fn to_text(&self) -> String;
}

impl OptionValue for String {
    fn to_text(&self) -> String {
        self.clone()
    }
}

impl OptionValue for u32 {
    fn to_text(&self) -> String {
        self.to_string()
    }
}

impl OptionValue for Vec<String> {
    fn to_text(&self) -> String {
        serde_json::Value::from(self.as_slice()).to_string()
    }
}

/// Defines enums whose variants are selected by keywords. An entry has the form `Name { Variant = "keyword", }`.
macro_rules! keyword_enums {
    ($(
        $(#[$enum_doc:meta])*
        $name:ident {
            $($(#[$variant_doc:meta])* $variant:ident = $keyword:literal,)+
        }
    )*) => {$(
        $(#[$enum_doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl $name {
            pub(super) fn parse(text: &str) -> Option<Self> {
                match text {
                    $($keyword => Some(Self::$variant),)+
                    _ => None,
                }
            }

            /// The keyword that selects this variant.
            pub fn text(self) -> &'static str {
                match self {
                    $(Self::$variant => $keyword,)+
                }
            }
        }

        impl OptionValue for $name {
            fn to_text(&self) -> String {
                self.text().to_owned()
            }
        }
    )*};
}

keyword_enums! {
    /// dkron's role in a pod.
    Role {
        /// A Raft member, which stores the jobs and can become the leader.
        Server = "server",
        /// Only runs jobs.
        Agent = "agent",
    }

    /// Who closes an execution whose result was lost, so that its job can run again.
    UnblockMode {
        /// The leader's sidecar, once it has proof that the run has ended.
        Auto = "auto",
        /// Only an operator, with `dkron-ha jobs unblock`.
        Manual = "manual",
    }

    /// The kind of volume that contains dkron's data directory.
    Storage {
        /// The data outlives the pod.
        Persistent = "persistent",
        /// The data is deleted with the pod.
        Ephemeral = "ephemeral",
    }

    /// How server pods are replaced when the pod template changes.
    RolloutMode {
        /// The StatefulSet controller replaces them as usual.
        StatefulSet = "statefulset",
        /// dkron-ha's controller replaces the followers first and the leader last, using `updateStrategy: OnDelete`.
        LeaderLast = "leader-last",
    }

    /// Where dkron's jobs are backed up.
    JobBackupMode {
        /// In a Secret in the workload's namespace.
        Secret = "secret",
        /// Job backup is disabled.
        None = "none",
    }

    /// How the sidecar is added to a pod.
    SidecarMode {
        /// As an init container with `restartPolicy: Always`.
        Native = "native",
        /// As a regular container.
        Container = "container",
    }
}

/// Parses a duration that a user has written, such as `90s`, `1h30m`, `30 min` or `1d`. It must be at least a second.
pub fn parse_duration(text: &str) -> Option<SignedDuration> {
    let duration = text.trim().parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    (duration.as_secs() > 0).then_some(duration)
}

/// Parses a catch-up window: zero, or a duration of at most 30 days.
pub fn parse_catch_up_seconds(text: &str) -> Option<u32> {
    if text == "0" || text.parse::<Span>().is_ok_and(Span::is_zero) {
        return Some(0);
    }
    parse_duration(text).filter(|window| *window <= SignedDuration::from_hours(720))?.as_secs().try_into().ok()
}

pub(super) fn parse_catch_up(text: &str) -> Option<String> {
    parse_catch_up_seconds(text).map(|_| text.to_owned())
}

/// Parses a number of servers from an annotation, an environment variable or a flag.
pub fn parse_cluster_size(text: &str) -> Option<u32> {
    parse_digits(text).filter(|size| is_valid_cluster_size(*size))
}

pub fn is_valid_cluster_size(size: u32) -> bool {
    (1..=99).contains(&size)
}

/// Whether `text` is an RFC 1123 label or subdomain, as Kubernetes requires for container and object names.
pub fn is_dns_name(text: &str) -> bool {
    let is_label = |label: &[u8]| {
        let has_valid_characters = label.iter().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        has_valid_characters && label.len() <= 63 && !matches!(label, [] | [b'-', ..] | [.., b'-'])
    };
    text.len() <= 253 && text.as_bytes().split(|byte| *byte == b'.').all(is_label)
}

/// Parses a number that consists only of digits. `str::parse` would also accept a leading plus sign.
fn parse_digits(text: &str) -> Option<u32> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { None }
}

pub(super) fn parse_grace_seconds(text: &str) -> Option<u32> {
    parse_digits(text).filter(|seconds| (30..=86_400).contains(seconds))
}

pub(super) fn parse_name(text: &str) -> Option<String> {
    is_dns_name(text).then(|| text.into())
}

/// Parses a DNS domain, and removes its trailing dot if it has one.
pub(super) fn parse_domain(text: &str) -> Option<String> {
    parse_name(text.strip_suffix('.').unwrap_or(text))
}

/// Parses a JSON list of strings whose first element, the program, is not empty.
pub(super) fn parse_command(text: &str) -> Option<Vec<String>> {
    let command: Vec<String> = serde_json::from_str(text).ok()?;
    let has_program = command.first().is_some_and(|program| !program.is_empty());
    has_program.then_some(command)
}

pub(super) fn parse_image(text: &str) -> Option<String> {
    (!text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())).then(|| text.into())
}

pub(super) fn parse_repositories(text: &str) -> Option<String> {
    let repositories: Option<Vec<_>> = text.split(',').map(|entry| parse_image(entry.trim())).collect();
    Some(repositories?.join(","))
}

pub(super) fn parse_pull_policy(text: &str) -> Option<String> {
    ["Always", "IfNotPresent", "Never"].contains(&text).then(|| text.into())
}

/// Validates a resource quantity, and returns it as the user wrote it.
pub(super) fn parse_quantity(text: &str) -> Option<String> {
    quantity::parse(text).map(|_| text.into())
}
