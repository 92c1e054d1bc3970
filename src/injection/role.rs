//! Server or agent.

use super::container::Container;
use super::said::{By, Said};
use crate::common::config::options::{Options, Role};
use crate::common::dkron_args::truth;
use crate::common::names::env;

/// The role; without a value a configuration file, or a script, may say either.
pub type Known = Said<Role>;

/// Value of `DKRON_HA_ROLE`.
pub fn text(role: Option<Role>) -> &'static str {
    role.map_or("auto", Role::text)
}

/// Decides by annotation, then flag, then environment; where none speaks, an agent, unless something unseen may speak.
pub fn role(container: &Container<'_>, options: &Options) -> Known {
    let of = |server: bool| if server { Role::Server } else { Role::Agent };
    if let Some(role) = options.role {
        return Said::is(role, By::Annotation);
    }
    if container.flags().get("server").is_some() {
        return Said { value: container.flags().switch("server").map(of), by: By::CommandLine };
    }
    match container.variable("DKRON_SERVER") {
        Some(variable) if !variable.from.is_null() => Said::unseen(By::Variable),
        Some(variable) => Said { value: truth(&variable.value).map(of), by: By::Variable },
        // One baked into an image that is not dkron's own, too.
        None if container.hides() || !container.has_dkron_image => Said::unseen(By::File),
        None => Said::is(Role::Agent, By::Nobody),
    }
}

/// What a first pass wrote into the container; it stands whatever others have added to the pod since.
pub fn written(container: &Container<'_>) -> Option<Known> {
    let variable = container.variable(env::ROLE).filter(|variable| variable.from.is_null())?;
    let all = [Some(Role::Server), Some(Role::Agent), None];
    let value = all.into_iter().find(|role| text(*role) == &*variable.value)?;
    Some(Said { value, by: By::Annotation })
}
