//! What the manifest of a pod says about its dkron, whether or not that pod is or would be injected.
//!
//! A [`Profile`] is an owned summary of injection's analysis, for code outside this module, such as `dkron-ha check`.

use k8s_openapi::api::apps::v1::StatefulSet;
use serde::Serialize;

use super::analysis::labels::inject_label;
use super::analysis::workload::Workload;
use super::container::find_dkron::Hints;
use super::json::Pointer;
use super::object::Object;
use crate::common::config::options::{Options, Role, Storage};
use crate::common::names::port;

/// dkron's settings in one pod or pod template. A field is `None` if the manifest does not show its value.
#[derive(Clone, Debug)]
pub struct Profile {
    pub role: Option<Role>,
    pub storage: Option<Storage>,
    /// The port of dkron's HTTP API, or the default port if the manifest does not show it.
    pub http_port: u16,
    /// The addresses and discovery queries in `--join` and `--retry-join`.
    pub join_targets: Vec<Option<String>>,
    pub bootstrap_expect: Option<usize>,
    pub encrypts_gossip: bool,
    /// Whether a script or a configuration file may have further settings.
    pub may_have_hidden_settings: bool,
}

impl Profile {
    /// Returns `None` unless the pod or pod template runs dkron, or has the label that says so.
    pub fn of(pod: &impl Serialize) -> Option<Self> {
        let json = serde_json::to_string(pod).ok()?;
        let pod: Object<'_> = serde_json::from_str(&json).ok()?;
        let hints = Hints { is_opted_in: inject_label(&pod.metadata.labels) == Some(true), is_long_running: true };
        let Workload { container, role, storage, http_port, .. } =
            Workload::analyze(&pod, Pointer::root(), &Options::builtin(), hints).continue_value()?;
        Some(Self {
            role: role.value,
            storage: storage.value,
            http_port: http_port.value.unwrap_or(port::DKRON_HTTP),
            join_targets: container.join_targets(),
            bootstrap_expect: container.setting("bootstrap-expect").value.and_then(|text| text.parse().ok()),
            encrypts_gossip: container.setting("encrypt").is_configured(),
            may_have_hidden_settings: container.may_have_hidden_settings(),
        })
    }

    pub fn of_template(set: &StatefulSet) -> Option<Self> {
        Self::of(&set.spec.as_ref()?.template)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_inject_label_identifies_a_dkron_that_nothing_else_shows() {
        let container = json!({"name": "main", "image": "example.com/scheduler:1", "command": ["/bin/start"]});
        let is_dkron = |labels| {
            Profile::of(&json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}})).is_some()
        };
        assert!(is_dkron(json!({"dkron-ha.io/inject": "true"})));
        assert!(!is_dkron(json!({})));
    }
}
