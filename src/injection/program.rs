//! The original command: what the wrapper will run.

use super::command::Runs;
use super::container::Container;
use super::image;
use super::said::{By, Said};
use super::verdict::Rejection;
use crate::common::config::options::Options;
use crate::common::diagnostics;

/// What stands behind `run --` in front of the container's own `args`; without a value dkron, wherever the wrapper finds it in the container.
pub type Program<'a> = Said<Vec<&'a str>>;

/// Decides the entry point: the manifest's `command`, else the annotation, else the known-image table, else the
/// wrapper looks in the usual places (only where the arguments begin with `agent`).
///
/// # Errors
/// A [`Rejection`] where the arguments do not tell what the image's own entry point is.
pub fn program<'a>(container: &'a Container<'_>, options: &'a Options) -> Result<Program<'a>, Rejection> {
    if !container.command.is_empty() {
        return Ok(Said::is(container.command.iter().map(AsRef::as_ref).collect(), By::CommandLine));
    }
    if let Some(command) = &options.command {
        return Ok(Said::is(command.iter().map(String::as_str).collect(), By::Annotation));
    }
    let first = container.args.first().map(AsRef::as_ref);
    match container.runs {
        // The arguments name a program themselves, so the image has no entry point of its own.
        Runs::Agent(_) if first.is_some_and(|word: &str| word != "agent" && !word.starts_with('-')) => {
            Ok(Said::is(Vec::new(), By::CommandLine))
        }
        Runs::Agent(_) => {
            Ok(Said { value: image::known_program(&container.json.image).map(|program| vec![program]), by: By::Image })
        }
        _ => Err(Rejection {
            code: diagnostics::UNKNOWN_ENTRY_POINT,
            path: container.path.clone(),
            problem: format!("the entry point of image {:?} is not known here", &*container.json.image),
            fix: "set `command`, or the annotation dkron-ha.io/command, such as [\"dkron\",\"agent\"]".into(),
        }),
    }
}
