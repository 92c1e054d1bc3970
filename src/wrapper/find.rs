//! Where the program to run lies. It is started at its own path: dkron looks for plugins beside itself.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use rustix::fs::Access;

use crate::common::names::DOMAIN;

/// Where dkron's images and packages have it: 3.2 and newer, before 3.2, and the distributions' packages.
const DKRON_PLACES: [&str; 3] = ["/usr/local/bin/dkron", "/opt/local/dkron/dkron", "/usr/bin/dkron"];

/// Where a program is looked for if `PATH` is not set.
const DEFAULT_PATH: &str = "/usr/local/bin:/bin:/usr/bin";

/// A program that cannot be run.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FindError {
    /// A command that is nowhere.
    #[error("{}: not found", .0.display())]
    NotFound(OsString),
    /// No place holds a dkron.
    #[error("no dkron in this image; tried {0:?}: name its command in the annotation {DOMAIN}/command")]
    NoDkron(Vec<PathBuf>),
    /// A file that this user may not execute, or that is none.
    #[error("{}: not an executable file", .0.display())]
    NotExecutable(PathBuf),
}

/// First program among `places`, or the first file that is there and no program, as shells choose.
fn first(places: &[PathBuf]) -> Result<Option<PathBuf>, FindError> {
    let there: Vec<_> = places.iter().filter_map(|place| Some((place, place.metadata().ok()?.is_file()))).collect();
    let is_program = |place: &Path| rustix::fs::access(place, Access::EXEC_OK).is_ok();
    match there.iter().find(|(place, is_file)| *is_file && is_program(place)).or(there.first()) {
        Some((place, true)) if is_program(place) => Ok(Some((*place).clone())),
        Some((place, _)) => Err(FindError::NotExecutable((*place).clone())),
        None => Ok(None),
    }
}

/// `name` in every directory of `path`; an empty entry is the working directory.
fn along(path: Option<&OsStr>, name: &OsStr) -> Vec<PathBuf> {
    let path = path.unwrap_or(OsStr::new(DEFAULT_PATH));
    std::env::split_paths(path)
        .map(|directory| if directory.as_os_str().is_empty() { PathBuf::from(".") } else { directory })
        .map(|directory| directory.join(name))
        .collect()
}

/// The file behind the first word of a command; `path` is the variable `PATH`.
///
/// # Errors
/// [`FindError`] if there is none.
pub fn program(word: &OsStr, path: Option<&OsStr>) -> Result<PathBuf, FindError> {
    let places = if word.as_encoded_bytes().contains(&b'/') { vec![PathBuf::from(word)] } else { along(path, word) };
    first(&places)?.ok_or_else(|| FindError::NotFound(word.to_owned()))
}

/// dkron in an image whose entry point nobody could know from outside.
///
/// # Errors
/// [`FindError`] with all places tried.
pub fn dkron(path: Option<&OsStr>) -> Result<PathBuf, FindError> {
    let mut places: Vec<_> = DKRON_PLACES.iter().map(PathBuf::from).collect();
    for place in along(path, OsStr::new("dkron")) {
        if !places.contains(&place) {
            places.push(place);
        }
    }
    first(&places)?.ok_or(FindError::NoDkron(places))
}
