//! Finds out whether a pod is an agent, and whether it could join its cluster without injection.
//!
//! An *agent* is a dkron node that runs jobs, but is not a Raft server. It finds the servers through its *join
//! setting*, `--join` or `--retry-join`, which holds addresses or a *discovery query* such as `provider=k8s
//! namespace=billing`. Only the CLI calls this module, for example to find the agents that `uninject` would cut off.

use super::Engine;
use super::analysis::identity::Owner;
use super::analysis::labels::inject_label;
use super::analysis::workload::Workload;
use super::container::find_dkron::Hints;
use super::json::Pointer;
use super::object::Object;
use super::pod::{is_injected_as_server, is_long_running};
use crate::common::config::options::Role;
use crate::common::names::object;

/// How an agent finds its servers, as far as its manifest shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentJoin {
    /// It has no join setting, so injection adds one.
    Injected,
    /// The manifest shows no join setting, but a script or a configuration file may have one.
    MaybeInjected,
    /// Its own query lists pods, and it has no ServiceAccount of its own that could allow that.
    QueryWithoutAccount,
    /// These are its join addresses and queries.
    Own(Vec<String>),
}

impl Engine {
    /// Returns `None` unless the pod in `json` is one that would be injected as an agent.
    pub fn examine_agent(&self, json: &str) -> Option<AgentJoin> {
        let pod: Object<'_> = serde_json::from_str(json).ok()?;
        let opt_in = inject_label(&pod.metadata.labels);
        let hints = Hints { is_opted_in: opt_in == Some(true), is_long_running: is_long_running(&pod.metadata) };
        let workload = Workload::analyze(&pod, Pointer::root(), &self.settings.options, hints).continue_value()?;
        let role = workload.role.value;
        let is_agent = match Owner::from_metadata(&pod.metadata) {
            Owner::StatefulSet(_) => role == Some(Role::Agent),
            owner => role != Some(Role::Server) && !is_injected_as_server(&pod.metadata, &owner, role, false),
        };
        if !is_agent || opt_in == Some(false) {
            return None;
        }
        Some(AgentJoin::of(&workload))
    }
}

impl AgentJoin {
    fn of(workload: &Workload<'_>) -> Self {
        let container = &workload.container;
        if !container.has_join_setting() {
            return if container.may_have_hidden_settings() { Self::MaybeInjected } else { Self::Injected };
        }
        let targets: Vec<_> = container.join_targets().into_iter().flatten().collect();
        let only_lists_pods = !targets.is_empty() && targets.iter().all(|target| target.starts_with("provider=k8s"));
        let is_dkron_ha_account = |account| object::ACCOUNTS.contains(&account);
        if only_lists_pods && workload.spec().explicit_service_account().as_deref().is_none_or(is_dkron_ha_account) {
            Self::QueryWithoutAccount
        } else {
            Self::Own(targets)
        }
    }
}
