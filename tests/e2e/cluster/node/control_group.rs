//! What nodes leave outside the namespaces: control groups, which no namespace removes. One directory of each controller holds all
//! of a run, and in it one all of a node.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

const MOUNTED: &str = "/sys/fs/cgroup";

/// Tells the process inside what the group of the run is called.
pub const VARIABLE: &str = "DKRON_HA_TIER_CGROUP";

const NAME: &str = "dkron-ha-cluster-tier-";

/// Processes that are killed need a moment until their group is empty.
const GONE_WITHIN: Duration = Duration::from_secs(10);

/// Removed with everything below when dropped.
pub struct ControlGroup {
    /// Below each controller.
    pub name: String,
    directories: Vec<PathBuf>,
}

impl ControlGroup {
    /// That of this run; those of runs that were killed are removed.
    pub fn of_run() -> Result<Self> {
        for stale in controllers()?.iter().flat_map(|controller| of_the_dead(controller)) {
            remove(&stale);
        }
        Self::make(format!("{NAME}{}", process::id()))
    }

    /// That of a node, as a process inside makes it.
    pub fn of_node(node: &str) -> Result<Self> {
        Self::make(name_of(node)?)
    }

    fn make(name: String) -> Result<Self> {
        let directories: Vec<_> = controllers()?.iter().map(|controller| controller.join(&name)).collect();
        for directory in &directories {
            fs::create_dir(directory).with_context(|| format!("making {}", directory.display()))?;
        }
        Ok(Self { name, directories })
    }
}

/// What the group of a node is called.
pub fn name_of(node: &str) -> Result<String> {
    let run = std::env::var(VARIABLE).context("nobody made control groups")?;
    Ok(format!("{run}/{node}"))
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        let begun = Instant::now();
        self.directories.retain(|directory| !remove(directory));
        while !self.directories.is_empty() && begun.elapsed() < GONE_WITHIN {
            thread::sleep(Duration::from_millis(50));
            self.directories.retain(|directory| !remove(directory));
        }
        for directory in &self.directories {
            eprintln!("left behind: {}", directory.display());
        }
    }
}

/// Version 2 has one tree, version 1 a tree for each controller; links to those are passed over.
fn controllers() -> Result<Vec<PathBuf>> {
    let root = PathBuf::from(MOUNTED);
    if root.join("cgroup.controllers").is_file() {
        return Ok(vec![root]);
    }
    let entries = fs::read_dir(&root).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mounted = |path: &PathBuf| path.is_dir() && !path.is_symlink() && path.join("cgroup.procs").is_file();
    Ok(entries.context("looking for control groups")?.into_iter().map(|entry| entry.path()).filter(mounted).collect())
}

fn of_the_dead(controller: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(controller).into_iter().flatten().flatten();
    let dead = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.strip_prefix(NAME).is_some_and(|id| !Path::new("/proc").join(id).exists())
    };
    entries.map(|entry| entry.path()).filter(dead).collect()
}

/// Whether it is gone with everything below.
fn remove(directory: &Path) -> bool {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            remove(&entry.path());
        }
    }
    fs::remove_dir(directory).is_ok() || !directory.exists()
}
