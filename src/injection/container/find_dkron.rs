//! Finds the container of a pod that runs dkron.

use std::ops::ControlFlow::{Break, Continue};

use super::argument_mistakes::find_mistake;
use super::command::Invocation;
use super::{Container, EXPANSION_BUDGET};
use crate::common::config::options::Options;
use crate::common::diagnostics;
use crate::injection::json::Pointer;
use crate::injection::object::Spec;
use crate::injection::verdict::{Flow, Rejection, Verdict};

/// Facts from outside the pod spec that decide whether an ambiguous container counts as dkron.
#[derive(Clone, Copy, Debug)]
pub struct Hints {
    /// Whether the label `dkron-ha.io/inject` is `"true"`.
    pub is_opted_in: bool,
    /// Whether the pod is meant to keep running, unlike a Job or a one-off pod. Only then is an unrecognised command in
    /// a dkron image assumed to start dkron.
    pub is_long_running: bool,
}

/// Everything apart from the pod spec that the search for the dkron container depends on.
#[derive(Clone, Copy, Debug)]
pub struct Criteria<'a> {
    /// The options that the pod's own annotations set.
    pub annotations: &'a Options,
    /// The effective options: the annotations, or else the installation's defaults.
    pub options: &'a Options,
    pub hints: Hints,
}

impl Criteria<'_> {
    /// Whether the command line and image of `container` suggest that it runs `dkron agent`.
    fn matches(self, container: &Container<'_>) -> bool {
        let has_dkron_image = container.has_dkron_image;
        match container.invocation {
            Invocation::Agent(_) | Invocation::FlagsOnly(_) => true,
            // The container has no `command`, and the option `dkron-ha.io/command` supplies its entry point. It then
            // counts as dkron if it has a dkron image or the pod is labelled `dkron-ha.io/inject=true`.
            _ if self.options.command.is_some() && container.command.is_empty() => {
                has_dkron_image || self.hints.is_opted_in
            }
            Invocation::Unknown => has_dkron_image && !container.command.is_empty() && self.hints.is_long_running,
            Invocation::OtherSubcommand => false,
        }
    }
}

/// Finds the dkron container in the pod spec at `spec_path`.
///
/// Prefers the container named by the option `dkron-ha.io/container`, then one that already runs the wrapper, then one
/// that matches `criteria`. Unless exactly one container qualifies, returns `Break` with a verdict that skips or
/// rejects the pod.
pub fn find_dkron_container<'a>(
    spec: &'a Spec<'a>,
    spec_path: &Pointer,
    criteria: Criteria<'_>,
) -> Flow<Container<'a>> {
    let list_path = spec_path.key("containers");
    let containers = &spec.containers;
    let mut budget = EXPANSION_BUDGET;

    if let Some(name) = &criteria.options.container {
        if let Some(index) = containers.iter().position(|container| *container.name == **name) {
            return Continue(Container::analyze(&containers[index], list_path.index(index), &mut budget));
        }
        // No container has the name given in the option `dkron-ha.io/container`. Reject the pod only if that name comes
        // from the pod's own annotation. A name from the installation's defaults applies to all pods, so it does not
        // have to match a container in each of them.
        if criteria.annotations.container.is_some() {
            return Break(Verdict::reject(no_such_container(spec, list_path, name)));
        }
    }
    let mut candidates = Vec::new();
    // The verdicts to return if no container is recognised as dkron: one for a mistake in a dkron command line, which
    // takes precedence, and one for a container that only looks like dkron.
    let mut mistake_verdict = None;
    let mut lookalike_verdict = None;
    for (index, container_spec) in containers.iter().enumerate() {
        let container = Container::analyze(container_spec, list_path.index(index), &mut budget);
        if container.is_wrapped {
            return Continue(container);
        }
        let name = &*container_spec.name;
        let mistake = find_mistake(&container.command, &container.args);
        // Another image, or the entry point in `dkron-ha.io/command`, may accept arguments that dkron would not.
        let follows_dkron_syntax = container.has_dkron_image && criteria.options.command.is_none();
        if follows_dkron_syntax && let Some(mistake) = mistake {
            let text = format!("not injected: container {name:?}: {mistake}");
            mistake_verdict
                .get_or_insert_with(|| Verdict::skip_with_warning(diagnostics::MALFORMED_COMMAND_LINE, text));
        } else if criteria.matches(&container) || (criteria.hints.is_opted_in && containers.len() == 1) {
            candidates.push(container);
        } else if container.has_dkron_image || container.resembles_dkron() {
            let text = format!(
                "not injected: no dkron agent command in container {name:?}; force with label dkron-ha.io/inject=true"
            );
            lookalike_verdict.get_or_insert_with(|| Verdict::skip_with_warning(diagnostics::NO_AGENT_COMMAND, text));
        }
    }
    // A container with a dkron image takes precedence over those whose command line alone matches.
    if candidates.iter().any(|container| container.has_dkron_image) {
        candidates.retain(|container| container.has_dkron_image);
    }
    match (candidates.len(), mistake_verdict) {
        (1, _) => Continue(candidates.remove(0)),
        (0, Some(verdict)) => Break(verdict),
        (0, None) if criteria.hints.is_opted_in => Break(Verdict::reject(no_dkron_container(spec, list_path))),
        (0, None) => Break(lookalike_verdict.unwrap_or_else(Verdict::skip)),
        _ => Break(Verdict::reject(several_dkron_containers(&candidates, list_path))),
    }
}

fn no_such_container(spec: &Spec<'_>, path: Pointer, name: &str) -> Rejection {
    Rejection {
        code: diagnostics::NO_SUCH_CONTAINER,
        path,
        problem: format!("there is no container named {name:?}"),
        fix: suggest_container_annotation(spec.containers.iter().map(|container| &*container.name)),
    }
}

fn no_dkron_container(spec: &Spec<'_>, path: Pointer) -> Rejection {
    Rejection {
        code: diagnostics::NO_DKRON_CONTAINER,
        path,
        problem: "the label dkron-ha.io/inject requests injection, but no container appears to run dkron agent".into(),
        fix: suggest_container_annotation(spec.containers.iter().map(|container| &*container.name)),
    }
}

fn several_dkron_containers(candidates: &[Container<'_>], path: Pointer) -> Rejection {
    Rejection {
        code: diagnostics::MULTIPLE_DKRON_CONTAINERS,
        path,
        problem: "several containers appear to run dkron".into(),
        fix: suggest_container_annotation(candidates.iter().map(|container| &*container.spec.name)),
    }
}

fn suggest_container_annotation<'a>(names: impl Iterator<Item = &'a str>) -> String {
    format!("set the annotation dkron-ha.io/container to one of: {}", names.collect::<Vec<_>>().join(", "))
}
