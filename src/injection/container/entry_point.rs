//! Determines a container's original entry point, which the wrapper will run.

use super::command::Invocation;
use super::sourced::{Source, Sourced};
use super::{Container, image};
use crate::common::config::options::Options;
use crate::common::diagnostics;
use crate::injection::verdict::Rejection;

pub const FIX: &str = "add the line `command: [ENTRYPOINT]` to the container, with the image's own entry point; if the image \
    is an unchanged copy of dkron's, name its repository in the installation's --dkron-mirrors instead";

/// The arguments that go between `dkron-ha-init run --` and the container's own `args`. If the value is `None`, the
/// wrapper searches the container for the dkron binary.
pub type EntryPoint<'a> = Sourced<Vec<&'a str>>;

/// Determines the entry point from the container's `command`, the option `dkron-ha.io/command` or the image, in that
/// order.
///
/// # Errors
/// Fails if no command is set and `args` do not run `dkron agent`. The entry point is then unknown, because a webhook
/// cannot inspect the image.
pub fn resolve<'a>(container: &'a Container<'_>, options: &'a Options) -> Result<EntryPoint<'a>, Rejection> {
    if !container.command.is_empty() {
        return Ok(Sourced::known(container.command.iter().map(AsRef::as_ref).collect(), Source::CommandLine));
    }
    if let Some(command) = &options.command {
        return Ok(Sourced::known(command.iter().map(String::as_str).collect(), Source::Annotation));
    }
    let args_start_with_program = container.args.first().is_some_and(|arg| arg != "agent" && !arg.starts_with('-'));
    match container.invocation {
        // The container's `args` start with a program name, so they are a complete command line and the image is
        // assumed to have no entry point.
        Invocation::Agent(_) if args_start_with_program => Ok(Sourced::known(Vec::new(), Source::CommandLine)),
        Invocation::Agent(_) => {
            let binary = image::known_binary_path(&container.spec.image);
            Ok(Sourced { value: binary.map(|binary| vec![binary]), source: Source::Image })
        }
        _ => Err(unknown(container)),
    }
}

/// Whether the wrapper would run the container's `args` without an entry point that the image may have.
pub fn may_be_skipped(container: &Container<'_>, options: &Options) -> bool {
    container.command.is_empty()
        && options.command.is_none()
        && !image::is_official(&container.spec.image, options.dkron_mirrors.as_deref())
}

/// Like [`resolve`], but does not guess. This is for a workload that is being created, changed or opted in. The pods of one
/// that exists must go on being created.
///
/// # Errors
/// Fails if the entry point is unknown.
pub fn require_known(container: &Container<'_>, options: &Options) -> Result<(), Rejection> {
    if container.is_wrapped {
        return Ok(());
    }
    resolve(container, options)?;
    if may_be_skipped(container, options) { Err(unknown(container)) } else { Ok(()) }
}

fn unknown(container: &Container<'_>) -> Rejection {
    Rejection {
        code: diagnostics::UNKNOWN_ENTRY_POINT,
        path: container.path.clone(),
        problem: format!("cannot determine the entry point of image {:?}", &*container.spec.image),
        fix: FIX.into(),
    }
}
