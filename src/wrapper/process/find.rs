//! Locates the executable that the wrapper runs. dkron is always started from its original path, because it searches
//! the directory of its executable for plugins.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use rustix::fs::Access;

use crate::common::names::DOMAIN;
use crate::common::text::leading_name;

/// The locations of dkron in images from 3.2 on, in older images, and in distribution packages.
const DKRON_LOCATIONS: [&str; 3] = ["/usr/local/bin/dkron", "/opt/local/dkron/dkron", "/usr/bin/dkron"];

/// The search path if `PATH` is not set.
const DEFAULT_PATH: &str = "/usr/local/bin:/bin:/usr/bin";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FindError {
    #[error("{}: not found", leading_name(&.0.to_string_lossy()))]
    NotFound(OsString),
    /// None of these locations contains dkron.
    #[error("dkron was not found in this image (tried {0:?}); set its command in the annotation {DOMAIN}/command")]
    DkronNotFound(Vec<PathBuf>),
    /// The path exists, but is not a regular file that the current user may execute.
    #[error("{}: not an executable file", .0.display())]
    NotExecutable(PathBuf),
}

/// Resolves the first word of a command to an executable. `search_path` is the value of `PATH`.
pub fn program(name: &OsStr, search_path: Option<&OsStr>) -> Result<PathBuf, FindError> {
    let has_slash = name.as_encoded_bytes().contains(&b'/');
    let candidates = if has_slash { vec![PathBuf::from(name)] } else { path_candidates(search_path, name) };
    first_executable(&candidates)?.ok_or_else(|| FindError::NotFound(name.to_owned()))
}

/// Searches the usual locations for dkron, and then `search_path`. The webhook cannot see an image's entrypoint, so
/// the search has to happen inside the container.
pub fn dkron(search_path: Option<&OsStr>) -> Result<PathBuf, FindError> {
    let mut candidates: Vec<_> = DKRON_LOCATIONS.iter().map(PathBuf::from).collect();
    for candidate in path_candidates(search_path, OsStr::new("dkron")) {
        if !candidates.contains(&candidate) {
            candidates.push(candidate);
        }
    }
    first_executable(&candidates)?.ok_or(FindError::DkronNotFound(candidates))
}

/// Returns the first candidate that is executable. If there is none, fails with `NotExecutable` for the first candidate
/// that exists, as shells do. Returns `None` if no candidate exists.
fn first_executable(candidates: &[PathBuf]) -> Result<Option<PathBuf>, FindError> {
    let existing: Vec<_> = candidates.iter().filter(|path| path.exists()).collect();
    if let Some(executable) = existing.iter().find(|path| is_executable(path)) {
        return Ok(Some((*executable).clone()));
    }
    match existing.first() {
        Some(path) => Err(FindError::NotExecutable((*path).clone())),
        None => Ok(None),
    }
}

fn is_executable(path: &Path) -> bool {
    path.is_file() && rustix::fs::access(path, Access::EXEC_OK).is_ok()
}

/// Joins `name` to every directory of `search_path`. An empty entry means the working directory.
fn path_candidates(search_path: Option<&OsStr>, name: &OsStr) -> Vec<PathBuf> {
    let search_path = search_path.unwrap_or(OsStr::new(DEFAULT_PATH));
    std::env::split_paths(search_path)
        .map(|directory| if directory.as_os_str().is_empty() { PathBuf::from(".") } else { directory })
        .map(|directory| directory.join(name))
        .collect()
}
