//! The options that exist three times under one name: annotation `dkron-ha.io/<name>`, flag `--<name>`, variable `DKRON_HA_<NAME>`.
//!
//! One table says what each is called, what it may hold and what it means; one function reads a value, wherever it was written.

mod values;

pub use values::{JobsCopy, Role, Rollout, SidecarMode, Storage, cluster_size, is_cluster_size, is_name};

use crate::common::k8s::quantity;
use crate::common::names::LONGEST_TEXT;
use values::{Written, domain, image, name, policy, quantity as amount, seconds, words};

/// One option: the row that the annotation, the flag, the variable and the documentation share.
#[derive(Debug)]
pub struct Row {
    /// Name without prefix, as in the annotation and the flag.
    pub name: &'static str,
    /// What it may hold, for people.
    pub allowed: &'static str,
    /// What it means, one line.
    pub help: &'static str,
    read: fn(&mut Options, &str) -> bool,
    written: fn(&Options) -> Option<String>,
}

/// `field: Type = reader, "name", "what it may hold", "what it means";`
macro_rules! options {
    ($($field:ident: $type:ty = $read:path, $name:literal, $allowed:literal, $help:literal;)*) => {
        /// Values of the options; `None` is "not said".
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct Options {
            $(#[doc = $help] pub $field: Option<$type>,)*
        }

        /// All options, in the order of the documentation.
        pub static TABLE: &[Row] = &[$(Row {
            name: $name,
            allowed: $allowed,
            help: $help,
            read: |options, text| $read(text).map(|value| options.$field = Some(value)).is_some(),
            written: |options| options.$field.as_ref().map(Written::written),
        },)*];

        impl Options {
            /// These values, and those of `below` where these are silent.
            #[must_use]
            pub fn over(self, below: &Self) -> Self {
                Self { $($field: self.$field.or_else(|| below.$field.clone()),)* }
            }
        }
    };
}

options! {
    container: String = name, "container", "the name of a container", "which container is dkron";
    role: Role = Role::read, "role", "server | agent", "what dkron is in this pod";
    initial_cluster_size: u32 = cluster_size, "initial-cluster-size", "a whole number from 1 to 99",
        "servers of the first bootstrap";
    cluster: String = name, "cluster", "the name of a StatefulSet or of a group of bare pods", "which cluster an agent joins";
    service: String = name, "service", "the name of a Service", "headless Service that gives the servers their names";
    cluster_domain: String = domain, "cluster-domain", "a DNS domain, such as cluster.local",
        "DNS domain of the Kubernetes cluster";
    command: Vec<String> = words, "command", "a JSON list of strings, such as [\"/opt/dkron/dkron\",\"agent\"]",
        "entry point of an image that dkron-ha does not know; the args of the container follow it";
    storage: Storage = Storage::read, "storage", "persistent | ephemeral", "what lies under dkron's data directory";
    grace: u32 = seconds, "grace", "seconds, a whole number from 30 to 86400", "least terminationGracePeriodSeconds";
    rollout: Rollout = Rollout::read, "rollout", "statefulset | leader-last", "who replaces pods when the template changes";
    jobs_copy: JobsCopy = JobsCopy::read, "jobs-copy", "secret | none", "where a copy of the jobs is kept";
    sidecar_mode: SidecarMode = SidecarMode::read, "sidecar-mode", "native | container", "how the label updater is added";
    image: String = image, "image", "an image reference", "image of the injected containers";
    image_pull_policy: String = policy, "image-pull-policy", "Always | IfNotPresent | Never", "pull policy of that image";
    cpu_request: String = amount, "cpu-request", "a Kubernetes quantity, such as 10m",
        "CPU request of each injected container";
    cpu_limit: String = amount, "cpu-limit", "a Kubernetes quantity, such as 100m", "CPU limit of each injected container";
    memory_request: String = amount, "memory-request", "a Kubernetes quantity, such as 24Mi",
        "memory request of each injected container";
    memory_limit: String = amount, "memory-limit", "a Kubernetes quantity, such as 64Mi",
        "memory limit of each injected container";
}

/// A value that its option does not allow.
#[derive(Debug, thiserror::Error)]
#[error("allowed: {}", .0.allowed)]
pub struct NotAllowed(pub &'static Row);

impl Row {
    /// Reads `text` into `options`.
    ///
    /// # Errors
    /// [`NotAllowed`] if this option cannot hold the text; `options` is then unchanged.
    pub fn read(&'static self, options: &mut Options, text: &str) -> Result<(), NotAllowed> {
        if text.len() <= LONGEST_TEXT && (self.read)(options, text) { Ok(()) } else { Err(NotAllowed(self)) }
    }

    /// The value as [`read`](Self::read) takes it.
    pub fn written(&self, options: &Options) -> Option<String> {
        (self.written)(options)
    }

    /// Name of the environment variable that gives the server-wide default.
    pub fn variable(&self) -> String {
        format!("DKRON_HA_{}", self.name.to_uppercase().replace('-', "_"))
    }
}

impl Options {
    /// What holds where neither an annotation, a flag nor a variable says otherwise.
    pub fn builtin() -> Self {
        Self {
            // 270 s for running jobs and 30 s for the farewell.
            grace: Some(300),
            rollout: Some(Rollout::StatefulSet),
            sidecar_mode: Some(SidecarMode::Native),
            image: Some(format!(
                "{}:{}",
                option_env!("DKRON_HA_RELEASE_IMAGE").unwrap_or("dkron-ha"),
                env!("CARGO_PKG_VERSION")
            )),
            image_pull_policy: Some("IfNotPresent".into()),
            cpu_request: Some("10m".into()),
            cpu_limit: Some("100m".into()),
            memory_request: Some("24Mi".into()),
            memory_limit: Some("64Mi".into()),
            ..Self::default()
        }
    }

    /// A request that is above its limit, which no API server takes: the names of the two options and their values.
    pub fn above_its_limit(&self) -> Option<String> {
        let pairs = [
            ("cpu-request", &self.cpu_request, "cpu-limit", &self.cpu_limit),
            ("memory-request", &self.memory_request, "memory-limit", &self.memory_limit),
        ];
        pairs.into_iter().find_map(|(request_name, request, limit_name, limit)| {
            let (request, limit) = (request.as_deref()?, limit.as_deref()?);
            let above = quantity::value(request)? > quantity::value(limit)?;
            above.then(|| format!("{request_name} {request} is above {limit_name} {limit}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, text: &str) -> Result<Options, NotAllowed> {
        let mut options = Options::default();
        let row = TABLE.iter().find(|row| row.name == name).expect("a row");
        row.read(&mut options, text).map(|()| options)
    }

    #[test]
    fn values_are_strict() {
        let good = [
            ("role", "server"),
            ("initial-cluster-size", "3"),
            ("grace", "30"),
            ("command", "[\"dkron\",\"agent\"]"),
            ("cluster-domain", "corp.example."),
            ("cpu-request", "0.5"),
            ("memory-limit", "64Mi"),
        ];
        for (name, text) in good {
            assert!(read(name, text).is_ok(), "{name}={text}");
        }
        let bad = [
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
        for (name, text) in bad {
            assert!(read(name, text).is_err(), "{name}={text}");
        }
    }

    #[test]
    fn a_request_above_its_limit_is_seen() {
        let said = Options { memory_request: Some("128Mi".into()), ..Options::default() };
        let found = said.over(&Options::builtin()).above_its_limit();
        assert_eq!(found.as_deref(), Some("memory-request 128Mi is above memory-limit 64Mi"));
        assert_eq!(Options::builtin().above_its_limit(), None);
    }

    #[test]
    fn what_is_said_covers_what_is_below() {
        let said = Options { grace: Some(600), ..Options::default() };
        let all = said.over(&Options::builtin());
        assert_eq!(all.grace, Some(600));
        assert_eq!(all.rollout, Some(Rollout::StatefulSet));
    }
}
