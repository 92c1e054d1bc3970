//! The options that control injection.
//!
//! Each option can be set in three ways: with the annotation `dkron-ha.io/<name>` for one workload, or with the flag
//! `--<name>` or the environment variable `DKRON_HA_<NAME>` as the default for all workloads. One table defines the
//! name, parser and help text of every option, so the three ways and the documentation cannot drift apart.

mod values;

pub use values::{
    JobBackupMode, Role, RolloutMode, SidecarMode, Storage, UnblockMode, is_dns_name, is_valid_cluster_size,
    parse_catch_up_seconds, parse_cluster_size, parse_duration,
};

use crate::common::k8s::quantity;
use crate::common::names::MAX_ARG_BYTES;
use values::{
    OptionValue, parse_catch_up, parse_command, parse_domain, parse_grace_seconds, parse_image, parse_name,
    parse_pull_policy, parse_quantity, parse_repositories,
};

/// The definition of one option.
#[derive(Debug)]
pub struct OptionSpec {
    /// The name in the annotation and the flag, without a prefix.
    pub name: &'static str,
    /// A description of the valid values, for error messages, `--help` and the reference manual.
    pub allowed: &'static str,
    /// A one-line description of the option, for `--help` and the reference manual.
    pub help: &'static str,
    /// Parses a value into this option's field. Returns whether the value was valid.
    setter: fn(&mut Options, &str) -> bool,
    /// Formats the value of this option's field, if it is set.
    getter: fn(&Options) -> Option<String>,
}

/// Defines the `Options` struct and `TABLE` from entries of the form
/// `field: Type = parser, "name", "valid values", "help";`.
macro_rules! options {
    ($($field:ident: $type:ty = $parse:path, $name:literal, $allowed:literal, $help:literal;)*) => {
        /// A value for each option. `None` means that the option is not set.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct Options {
            $(#[doc = $help] pub $field: Option<$type>,)*
        }

        /// All options, in the order in which the documentation lists them.
        pub static TABLE: &[OptionSpec] = &[$(OptionSpec {
            name: $name,
            allowed: $allowed,
            help: $help,
            setter: |options, text| $parse(text).map(|value| options.$field = Some(value)).is_some(),
            getter: |options| options.$field.as_ref().map(OptionValue::to_text),
        },)*];

        impl Options {
            /// Layers these options over `defaults`: every option that is not set takes its value from there.
            #[must_use]
            pub fn with_defaults(self, defaults: &Self) -> Self {
                Self { $($field: self.$field.or_else(|| defaults.$field.clone()),)* }
            }
        }
    };
}

options! {
    container: String = parse_name, "container",
        "a container name",
        "the container that runs dkron";
    role: Role = Role::parse, "role",
        "server | agent",
        "whether dkron runs as a server or as an agent";
    initial_cluster_size: u32 = parse_cluster_size, "initial-cluster-size",
        "an integer from 1 to 99",
        "the number of servers when the cluster is first bootstrapped";
    cluster: String = parse_name, "cluster",
        "the name of a StatefulSet or of a group of bare pods",
        "the dkron cluster that an agent joins";
    service: String = parse_name, "service",
        "a Service name",
        "the headless Service that provides the servers' DNS names";
    cluster_domain: String = parse_domain, "cluster-domain",
        "a DNS domain, such as cluster.local",
        "the DNS domain of the Kubernetes cluster";
    command: Vec<String> = parse_command, "command",
        "a JSON list of strings, such as [\"/opt/dkron/dkron\",\"agent\"]",
        "the entry point of a custom dkron image; the container's args are appended to it";
    dkron_mirrors: String = parse_repositories, "dkron-mirrors",
        "image repositories with commas between them, such as registry.example/dkron/dkron",
        "the repositories that hold unchanged copies of dkron's own images";
    storage: Storage = Storage::parse, "storage",
        "persistent | ephemeral",
        "whether dkron's data directory outlives the pod";
    grace_seconds: u32 = parse_grace_seconds, "grace",
        "a number of seconds from 30 to 86400",
        "the minimum terminationGracePeriodSeconds of the pod";
    rollout: RolloutMode = RolloutMode::parse, "rollout",
        "statefulset | leader-last",
        "how server pods are replaced when the pod template changes";
    job_backup: JobBackupMode = JobBackupMode::parse, "jobs-copy",
        "secret | none",
        "where dkron's jobs are backed up";
    unblock_jobs: UnblockMode = UnblockMode::parse, "unblock-jobs",
        "auto | manual",
        "whether a job that is blocked by a lost result is unblocked automatically";
    catch_up: String = parse_catch_up, "catch-up",
        "0, or a duration up to 720h, such as 90s, 30m or 1h30m",
        "how late a missed run is still started, for jobs that do not set this themselves";
    acl_token_secret: String = parse_name, "acl-token-secret",
        "a Secret name",
        "the Secret whose key token holds an ACL token for Dkron Pro";
    sidecar_mode: SidecarMode = SidecarMode::parse, "sidecar-mode",
        "native | container",
        "whether the sidecar is added as a native sidecar or as a regular container";
    image: String = parse_image, "image",
        "an image reference",
        "the image of the injected containers";
    image_pull_policy: String = parse_pull_policy, "image-pull-policy",
        "Always | IfNotPresent | Never",
        "the image pull policy of the injected containers";
    cpu_request: String = parse_quantity, "cpu-request",
        "a Kubernetes quantity, such as 10m",
        "the CPU request of each injected container";
    cpu_limit: String = parse_quantity, "cpu-limit",
        "a Kubernetes quantity, such as 100m",
        "the CPU limit of each injected container";
    memory_request: String = parse_quantity, "memory-request",
        "a Kubernetes quantity, such as 24Mi",
        "the memory request of each injected container";
    memory_limit: String = parse_quantity, "memory-limit",
        "a Kubernetes quantity, such as 64Mi",
        "the memory limit of each injected container";
}

/// The error for a value that the given option does not accept. Its message describes the valid values.
#[derive(Debug, thiserror::Error)]
#[error("allowed: {}", .0.allowed)]
pub struct InvalidOptionValue(pub &'static OptionSpec);

impl OptionSpec {
    /// Parses `text` and stores the value in this option's field of `options`.
    ///
    /// # Errors
    /// Fails if `text` is not a valid value for this option. In that case `options` is unchanged.
    pub fn parse_into(&'static self, options: &mut Options, text: &str) -> Result<(), InvalidOptionValue> {
        if text.len() <= MAX_ARG_BYTES && (self.setter)(options, text) { Ok(()) } else { Err(InvalidOptionValue(self)) }
    }

    /// Formats this option's value in `options` the way a user would write it. Returns `None` if it is not set.
    pub fn format_value(&self, options: &Options) -> Option<String> {
        (self.getter)(options)
    }
}

/// The name of the environment variable that takes the place of this flag of `dkron-ha serve`.
pub fn env_var_name(flag: &str) -> String {
    format!("DKRON_HA_{}", flag.to_uppercase().replace('-', "_"))
}

impl Options {
    /// The built-in defaults, which apply if an option has no annotation, flag or environment variable.
    pub fn builtin() -> Self {
        let repository = option_env!("DKRON_HA_RELEASE_IMAGE").unwrap_or("dkron-ha");
        Self {
            // The default termination grace period allows 270 s for running jobs to finish, and 30 s for the graceful
            // shutdown.
            grace_seconds: Some(300),
            rollout: Some(RolloutMode::StatefulSet),
            sidecar_mode: Some(SidecarMode::Native),
            image: Some(format!("{repository}:{}", env!("CARGO_PKG_VERSION"))),
            image_pull_policy: Some("IfNotPresent".into()),
            cpu_request: Some("10m".into()),
            cpu_limit: Some("100m".into()),
            memory_request: Some("24Mi".into()),
            memory_limit: Some("64Mi".into()),
            ..Self::default()
        }
    }

    /// Whether any request or limit of the injected containers is set.
    pub fn has_resources(&self) -> bool {
        self.resources().iter().any(Option::is_some)
    }

    /// The requests and limits of the injected containers.
    pub fn resources(&self) -> [Option<&str>; 4] {
        [&self.cpu_request, &self.cpu_limit, &self.memory_request, &self.memory_limit].map(Option::as_deref)
    }

    /// Returns an error message if a resource request exceeds its limit. The API server would reject such a pod.
    pub fn find_request_above_limit(&self) -> Option<String> {
        let check = |resource: &str, request: Option<&str>, limit: Option<&str>| {
            let (request, limit) = request.zip(limit)?;
            let exceeds_limit = quantity::parse(request)? > quantity::parse(limit)?;
            exceeds_limit.then(|| format!("{resource}-request {request} is above {resource}-limit {limit}"))
        };
        check("cpu", self.cpu_request.as_deref(), self.cpu_limit.as_deref())
            .or_else(|| check("memory", self.memory_request.as_deref(), self.memory_limit.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str, text: &str) -> Result<Options, InvalidOptionValue> {
        let mut options = Options::default();
        let spec = TABLE.iter().find(|spec| spec.name == name).expect("the option exists");
        spec.parse_into(&mut options, text).map(|()| options)
    }

    #[test]
    fn parses_values_strictly() {
        let valid = [
            ("role", "server"),
            ("initial-cluster-size", "3"),
            ("grace", "30"),
            ("command", "[\"dkron\",\"agent\"]"),
            ("cluster-domain", "corp.example."),
            ("cpu-request", "0.5"),
            ("memory-limit", "64Mi"),
        ];
        for (name, text) in valid {
            assert!(parse(name, text).is_ok(), "{name}={text}");
        }
        let invalid = [
            ("role", "Server"),
            ("role", ""),
            ("initial-cluster-size", "0"),
            ("initial-cluster-size", "+3"),
            ("initial-cluster-size", "3 "),
            ("initial-cluster-size", "100"),
            ("initial-cluster-size", "99999999999999999999"),
            ("grace", "29"),
            ("command", "[]"),
            ("command", "dkron agent"),
            ("command", "[1]"),
            ("service", "Not_A_Name"),
            ("cluster", "-a"),
            ("cpu-request", "10 m"),
            ("cpu-limit", "1.2.3"),
            ("memory-limit", "64MB"),
            ("image", "two words"),
            ("image-pull-policy", "always"),
        ];
        for (name, text) in invalid {
            assert!(parse(name, text).is_err(), "{name}={text}");
        }
    }

    #[test]
    fn detects_a_request_above_its_limit() {
        let options = Options { memory_request: Some("128Mi".into()), ..Options::default() };
        let message = options.with_defaults(&Options::builtin()).find_request_above_limit();
        assert_eq!(message.as_deref(), Some("memory-request 128Mi is above memory-limit 64Mi"));
        assert_eq!(Options::builtin().find_request_above_limit(), None);
    }

    #[test]
    fn explicit_values_override_the_defaults() {
        let explicit = Options { grace_seconds: Some(600), ..Options::default() };
        let merged = explicit.with_defaults(&Options::builtin());
        assert_eq!(merged.grace_seconds, Some(600));
        assert_eq!(merged.rollout, Some(RolloutMode::StatefulSet));
    }
}
