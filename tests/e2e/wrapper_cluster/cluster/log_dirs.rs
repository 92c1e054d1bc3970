//! Manages the clusters' log directories. They are removed if the scenario passes, and kept if it fails.

use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

thread_local! {
    /// The log directories of the scenario that is running on this thread.
    static LOG_DIRS: RefCell<Vec<PathBuf>> = const { RefCell::new(Vec::new()) };
}

/// Creates a log directory for a cluster with this name.
pub fn create(name: &str) -> Result<PathBuf> {
    let base = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let dir = tempfile::Builder::new().prefix(&format!("wrapper-{name}-")).tempdir_in(base);
    let dir = dir.context("creating a log directory")?.keep();
    LOG_DIRS.with_borrow_mut(|dirs| dirs.push(dir.clone()));
    Ok(dir)
}

/// Removes the current scenario's log directories.
pub fn remove() -> Result<()> {
    let dirs = LOG_DIRS.take();
    dirs.iter().try_for_each(|dir| fs::remove_dir_all(dir).with_context(|| format!("removing {}", dir.display())))
}

/// Keeps the current scenario's log directories, and returns their paths separated by spaces.
pub fn keep() -> String {
    let dirs = LOG_DIRS.take();
    dirs.iter().map(|dir| dir.display().to_string()).collect::<Vec<_>>().join(" ")
}
