//! Translates the module names of earlier releases in `--log` directives, which select messages by module path.

/// The old and new path of a module that has moved since an earlier release. Both paths are relative to the crate root.
struct Moved {
    from: &'static str,
    to: &'static str,
}

/// The modules that have moved since an earlier release, so that `--log` directives with their old paths keep working.
/// When you move a module that logs, add it here, and update the entries that lead to it.
const MOVED: [Moved; 17] = [
    Moved { from: "authority", to: "pki::ca" },
    Moved { from: "cli::serve", to: "cli::commands::serve" },
    Moved { from: "clusters", to: "webhook::cluster_cache" },
    Moved { from: "job_runs::auditor", to: "job_runs::audit_loop" },
    Moved { from: "label", to: "sidecar" },
    Moved { from: "label::door", to: "sidecar::api_proxy" },
    Moved { from: "label::jobs", to: "sidecar::leader::backup" },
    Moved { from: "label::port", to: "sidecar::http_server" },
    Moved { from: "label::set", to: "sidecar::stateful_set" },
    Moved { from: "server", to: "webhook::server" },
    Moved { from: "server::bound", to: "webhook::server::lifecycle" },
    Moved { from: "server::refusal", to: "webhook::server::http_error" },
    Moved { from: "sidecar::context", to: "sidecar::leader::context" },
    Moved { from: "sidecar::job_monitor", to: "sidecar::leader::job_monitor" },
    Moved { from: "sidecar::job_monitor::gaps", to: "sidecar::leader::job_monitor::audit" },
    Moved { from: "sidecar::jobs", to: "sidecar::leader::backup" },
    Moved { from: "watches", to: "common::k8s::watch" },
];

/// Replaces old module names in comma-separated `TARGET=LEVEL` directives.
pub fn translate(filter: &str) -> String {
    filter.split(',').map(translate_directive).collect::<Vec<_>>().join(",")
}

fn translate_directive(directive: &str) -> String {
    let Some(target) = directive.trim_start().strip_prefix("dkron_ha::") else { return directive.to_owned() };
    let translations = MOVED.iter().filter_map(|moved| {
        let rest = target.strip_prefix(moved.from).filter(|rest| rest.starts_with([':', '=', '[']))?;
        Some((moved, rest))
    });
    match translations.max_by_key(|(moved, _)| moved.from.len()) {
        Some((moved, rest)) => format!("dkron_ha::{}{rest}", moved.to),
        None => directive.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_module_names_of_this_crate_are_translated() {
        assert_eq!(
            translate("warn,dkron_ha::label=debug,dkron_ha::label::door=off,dkron_ha::labels=info,kube::server=trace"),
            "warn,dkron_ha::sidecar=debug,dkron_ha::sidecar::api_proxy=off,dkron_ha::labels=info,kube::server=trace"
        );
    }
}
