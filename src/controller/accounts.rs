//! Builds the `ServiceAccount`s and `RoleBinding`s for the dkron pods of a namespace. Does no I/O.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::rbac::v1::{RoleBinding, Subject};
use serde_json::Value;

use super::observed::{ObservedState, runs_servers, template_account};
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::object;
use crate::install;
use crate::job_backup::eligibility::account_name;

/// The `ServiceAccount`s and `RoleBinding`s for servers and agents, as `dkron-ha manifests --for-namespace` prints
/// them.
///
/// The `RoleBinding`s also include the `ServiceAccount`s that users have chosen for their dkron pods. Those that may
/// already patch pods get a binding of their own. It comes first, so that an account joins it before it leaves the
/// other.
pub fn desired_objects(observed: &ObservedState) -> Vec<Value> {
    let CustomAccounts { servers, agents } = CustomAccounts::find(observed);
    let (patching, servers): (BTreeSet<_>, _) =
        servers.into_iter().partition(|account| observed.accounts_that_patch_pods.contains(*account));
    let without_patch = (!patching.is_empty())
        .then(|| install::role_binding(object::SERVER_ROLE_WITHOUT_PATCH, &observed.namespace, patching));
    let usual = install::accounts_and_bindings(&observed.namespace, servers, agents);
    without_patch.into_iter().chain(usual.into_iter().map(|(_, object)| object)).collect()
}

/// The `ServiceAccount`s that users have chosen for their dkron servers.
pub fn custom_server_accounts(observed: &ObservedState) -> BTreeSet<&str> {
    CustomAccounts::find(observed).servers
}

pub fn binds_default_account(binding: &RoleBinding) -> bool {
    let is_default = |subject: &Subject| subject.kind == "ServiceAccount" && subject.name == "default";
    binding.subjects.iter().flatten().any(is_default)
}

/// Returns a warning for each StatefulSet whose jobs may have lost permissions through injection.
///
/// Injection replaces the `default` ServiceAccount with one of dkron-ha's. If a `RoleBinding` in the namespace grants
/// permissions to `default`, the StatefulSet's jobs no longer have them.
pub fn lost_permission_warnings(observed: &ObservedState) -> impl Iterator<Item = (&StatefulSet, String)> {
    let binding = observed.role_bindings.iter().find(|binding| binds_default_account(binding));
    let binding_name = binding.and_then(|binding| binding.metadata.name.as_deref());
    observed.sets.iter().filter_map(move |set| {
        let binding_name = binding_name?;
        let account = template_account(set)?;
        if ![object::SERVER_ACCOUNT, object::AGENT_ACCOUNT].contains(&account) {
            return None;
        }
        let note = format!(
            "RoleBinding {binding_name} grants permissions to the default ServiceAccount, but these pods now run as \
             {account}; if jobs need those permissions, set serviceAccountName to a ServiceAccount of your own"
        );
        Some((set, note))
    })
}

/// The names of the `ServiceAccount`s that users have chosen for their dkron pods.
#[derive(Default)]
struct CustomAccounts<'a> {
    servers: BTreeSet<&'a str>,
    agents: BTreeSet<&'a str>,
}

impl<'a> CustomAccounts<'a> {
    fn find(observed: &'a ObservedState) -> Self {
        let mut accounts = Self::default();
        for set in &observed.sets {
            accounts.add(template_account(set), runs_servers(set));
        }
        for pod in &observed.pods {
            accounts.add(account_name(pod), pod.metadata.server_of().is_some());
        }
        accounts
    }

    /// Adds a pod's ServiceAccount, unless it is the default one or one of dkron-ha's own.
    fn add(&mut self, account: Option<&'a str>, is_server: bool) {
        let is_custom = |name: &&str| !["", "default", object::SERVER_ACCOUNT, object::AGENT_ACCOUNT].contains(name);
        let names = if is_server { &mut self.servers } else { &mut self.agents };
        names.extend(account.filter(is_custom));
    }
}
