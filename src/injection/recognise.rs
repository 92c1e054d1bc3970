//! Which container of a pod is dkron.

use super::command::Runs;
use super::container::{Container, MOST_PUT_IN};
use super::misplaced::misplaced;
use super::object::Spec;
use super::verdict::{Outcome, Rejection, Verdict};
use crate::common::config::options::Options;
use crate::common::diagnostics;
use crate::injection::json::Pointer;

/// How a pod is looked at.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// What its own annotations say.
    pub annotations: &'a Options,
    /// The same, with the server-wide defaults.
    pub options: &'a Options,
    /// Whether the label asks for injection.
    pub wanted: bool,
    /// Whether a script that cannot be seen through is taken for dkron's where the image is: not for jobs, nor for a pod
    /// that somebody runs by hand.
    pub lasting: bool,
}

/// Finds the dkron container of the pod spec at `path`: the named one, else by image, else by a command that runs an agent.
///
/// # Errors
/// The verdict where none is found, two qualify, or one that is asked for is not there.
pub fn recognise<'n>(spec: &'n Spec<'n>, path: &Pointer, view: View<'_>) -> Outcome<Container<'n>> {
    let list = path.key("containers");
    let all = &spec.containers;
    let named = || names(all.iter().map(|container| &*container.name));
    let refused = |code, problem: String, fix: String| Err(Rejection { code, path: list.clone(), problem, fix }.into());
    let mut room = MOST_PUT_IN;

    if let Some(name) = &view.options.container {
        match all.iter().position(|container| *container.name == **name) {
            Some(at) => return Ok(Container::at(&all[at], list.index(at), &mut room)),
            // A default for everybody is no claim about this pod.
            None if view.annotations.container.is_none() => {}
            None => {
                let problem = format!("no container is called {name:?}");
                return refused(diagnostics::NO_SUCH_CONTAINER, problem, format!("name one of: {}", named()));
            }
        }
    }
    let (mut found, mut wrong, mut other) = (Vec::new(), None, None);
    for (at, json) in all.iter().enumerate() {
        let container = Container::at(json, list.index(at), &mut room);
        if container.wrapped {
            return Ok(container);
        }
        let fault = misplaced(&container.command, &container.args);
        let name = &*json.name;
        if let Some(fault) = fault.filter(|_| container.has_dkron_image && view.options.command.is_none()) {
            let text = format!("container {name:?} is left as it is: {fault}");
            wrong.get_or_insert_with(|| Verdict::left(diagnostics::MISPLACED_WORDS, text));
        } else if view.takes(&container) || view.wanted && all.len() == 1 {
            found.push(container);
        } else if container.has_dkron_image || container.is_like_dkron() {
            let text =
                format!("container {name:?} runs no visible dkron agent; label dkron-ha.io/inject=true wraps it");
            other.get_or_insert_with(|| Verdict::left(diagnostics::NO_AGENT_COMMAND, text));
        }
    }
    if found.iter().any(|container| container.has_dkron_image) {
        found.retain(|container| container.has_dkron_image);
    }
    match (found.len(), wrong) {
        (1, _) => Ok(found.remove(0)),
        (0, Some(wrong)) => Err(wrong.into()),
        (0, None) if view.wanted => refused(
            diagnostics::NO_DKRON_CONTAINER,
            "the label dkron-ha.io/inject asks for injection, and no container runs a dkron agent".into(),
            format!("set the annotation dkron-ha.io/container to one of: {}", named()),
        ),
        (0, None) => Err(other.unwrap_or_else(Verdict::skip).into()),
        _ => refused(
            diagnostics::SEVERAL_DKRON_CONTAINERS,
            format!("several containers look like dkron: {}", names(found.iter().map(|one| &*one.json.name))),
            "name the one in the annotation dkron-ha.io/container".into(),
        ),
    }
}

impl View<'_> {
    /// Whether a container may be dkron, by its words and its image.
    fn takes(self, container: &Container<'_>) -> bool {
        let dkron_image = container.has_dkron_image;
        match container.runs {
            Runs::Agent(_) | Runs::FlagsFirst(_) => true,
            // The annotation says what such an image runs.
            _ if self.options.command.is_some() && container.command.is_empty() => dkron_image || self.wanted,
            Runs::Unknown => dkron_image && !container.command.is_empty() && self.lasting,
            Runs::OtherVerb => false,
        }
    }
}

fn names<'a>(containers: impl Iterator<Item = &'a str>) -> String {
    containers.collect::<Vec<_>>().join(", ")
}
