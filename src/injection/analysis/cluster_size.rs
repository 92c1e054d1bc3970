//! Determines the initial cluster size: the number of servers that the first bootstrap waits for.

use crate::common::config::options::{is_valid_cluster_size, parse_cluster_size};
use crate::common::diagnostics;
use crate::common::names::env;
use crate::common::text::leading_name;
use crate::injection::container::Container;
use crate::injection::container::sourced::{Source, Sourced};
use crate::injection::json::Pointer;
use crate::injection::verdict::Rejection;

/// The settings that can determine the initial cluster size, in order of precedence.
#[derive(Clone, Copy, Debug, Default)]
pub struct SizeSources {
    /// The annotation `dkron-ha.io/initial-cluster-size`. The user sets it, or an earlier release has pinned it.
    pub annotation: Option<u32>,
    /// The variable `INITIAL_CLUSTER_SIZE`, if the manifest shows its value.
    pub env_var: Option<u32>,
    /// dkron's setting `bootstrap-expect`. The value 0 is dkron's default and counts as unset.
    pub bootstrap_expect: Option<u32>,
    /// The default cluster size that is configured for the dkron-ha installation.
    pub default: Option<u32>,
    /// The StatefulSet's `spec.replicas`. The value 0 counts as unset.
    pub replicas: Option<u32>,
}

impl SizeSources {
    /// Fills in `env_var` and `bootstrap_expect` from the dkron container.
    ///
    /// # Errors
    /// Fails if one of them is not a valid cluster size.
    pub fn with_container(self, container: &Container<'_>) -> Result<Self, Rejection> {
        let env_text = container.env_value(container.env_var(env::INITIAL_CLUSTER_SIZE)).value;
        let env_var = parse_size(env_text, env::INITIAL_CLUSTER_SIZE, || container.path.key("env"))?;
        // `bootstrap-expect` is not validated if a setting with higher precedence overrides it.
        let is_overridden = self.annotation.or(env_var).is_some();
        let flag_text = container.setting("bootstrap-expect").value.filter(|text| !is_overridden && text != "0");
        let bootstrap_expect = parse_size(flag_text, "--bootstrap-expect", || container.path.clone())?;
        Ok(Self { env_var, bootstrap_expect, ..self })
    }

    /// Returns the size from the source with the highest precedence.
    ///
    /// The value is `None` if no source is set, as for a pod whose StatefulSet the webhook does not know. The size is then
    /// taken from the StatefulSet's replica count at run time.
    pub fn effective(&self) -> Sourced<u32> {
        // Ignore a `bootstrap-expect` below the replica count, because dkron would then elect a leader before all
        // servers have joined.
        let bootstrap_expect =
            self.bootstrap_expect.filter(|expect| self.replicas.is_none_or(|replicas| *expect >= replicas));
        let default = self.default.filter(|_| self.bootstrap_expect.is_none());
        let candidates = [
            (self.annotation, Source::Annotation),
            (self.env_var, Source::Environment),
            (bootstrap_expect, Source::CommandLine),
            (default, Source::Annotation),
            (self.replicas, Source::Replicas),
        ];
        let size = candidates.into_iter().find_map(|(size, source)| Some(Sourced::known(size?, source)));
        size.unwrap_or(Sourced::unknown(Source::Replicas))
    }

    /// Checks that a size taken from `spec.replicas` does not exceed the maximum cluster size.
    ///
    /// # Errors
    /// The rejection points at `spec.replicas`.
    pub fn validate_replicas(&self) -> Result<(), Rejection> {
        match self.effective().value.filter(|size| self.replicas.is_some() && !is_valid_cluster_size(*size)) {
            Some(size) => Err(invalid_size(Pointer::new("/spec/replicas"), "the number of servers", &size.to_string())),
            None => Ok(()),
        }
    }
}

/// Parses the value of `setting`, if it has one. `path` is only computed for a rejection.
fn parse_size(text: Option<String>, setting: &str, path: impl FnOnce() -> Pointer) -> Result<Option<u32>, Rejection> {
    text.map(|text| parse_cluster_size(&text).ok_or_else(|| invalid_size(path(), setting, &text))).transpose()
}

fn invalid_size(path: Pointer, setting: &str, value: &str) -> Rejection {
    Rejection {
        code: diagnostics::MALFORMED_SIZE,
        path,
        problem: format!("{setting} is {:?}, which is not a valid cluster size", leading_name(value)),
        fix: "use a whole number from 1 to 99".into(),
    }
}
