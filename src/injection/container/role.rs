//! Determines whether dkron runs as a server or as an agent.

use super::Container;
use super::sourced::{Source, Sourced};
use crate::common::config::options::{Options, Role};
use crate::common::dkron_args::parse_go_bool;
use crate::common::names::env;

/// Returns the value of `DKRON_HA_ROLE`. With `auto`, the wrapper determines the role at run time.
pub fn env_value(role: Option<Role>) -> &'static str {
    role.map_or("auto", Role::text)
}

/// Determines whether dkron is a server or an agent from the annotation `dkron-ha.io/role`, the flag `--server` or the
/// variable `DKRON_SERVER`, in that order.
///
/// If none of them is set, dkron is an agent, unless configuration outside the manifest could make it a server.
pub fn detect(container: &Container<'_>, options: &Options) -> Sourced<Role> {
    let to_role = |is_server: bool| if is_server { Role::Server } else { Role::Agent };
    if let Some(role) = options.role {
        return Sourced::known(role, Source::Annotation);
    }
    if container.flags().get("server").is_some() {
        return Sourced { value: container.flags().get_bool("server").map(to_role), source: Source::CommandLine };
    }
    match container.env_var("DKRON_SERVER") {
        Some(variable) if !variable.value_from.is_null() => Sourced::unknown(Source::Environment),
        Some(variable) => Sourced { value: parse_go_bool(&variable.value).map(to_role), source: Source::Environment },
        // Whether dkron is a server is unknown if it may get settings from outside the manifest. That is assumed for
        // any image that is not named dkron, because such an image may have a configuration file built in.
        None if container.may_have_hidden_settings() || !container.has_dkron_image => {
            Sourced::unknown(Source::ConfigFile)
        }
        None => Sourced::known(Role::Agent, Source::Default),
    }
}

/// Returns the role that an earlier injection wrote into `DKRON_HA_ROLE`.
///
/// That role stays valid even if other webhooks have changed the pod since.
pub fn previously_injected(container: &Container<'_>) -> Option<Sourced<Role>> {
    let variable = container.env_var(env::ROLE).filter(|variable| variable.value_from.is_null())?;
    let roles = [Some(Role::Server), Some(Role::Agent), None];
    let value = roles.into_iter().find(|role| env_value(*role) == &*variable.value)?;
    Some(Sourced { value, source: Source::Annotation })
}
