//! Creates and removes the nodes' cgroups, which would otherwise outlive the suite's namespaces.
//!
//! Each cgroup hierarchy gets one directory for the run, which contains one directory per node.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

pub const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// The environment variable with the name of the cgroup for this run of the suite. The outer process, which creates the
/// suite's Linux namespaces, sets it for the inner process, which runs in them.
pub const RUN_CGROUP_ENV_VAR: &str = "DKRON_HA_TIER_CGROUP";

/// The cgroup for one run of the suite is named with this prefix, followed by the PID of the process that created the
/// suite's Linux namespaces.
const RUN_CGROUP_PREFIX: &str = "dkron-ha-cluster-tier-";

/// How long to retry removing a cgroup. Only an empty cgroup can be removed, and killed processes take a moment to
/// exit.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(10);

/// A hundred times the default CPU weight, for cgroup v1 and for cgroup v2.
const CPU_WEIGHT: [Setting; 2] =
    [Setting { file: "cpu.shares", value: "102400" }, Setting { file: "cpu.weight", value: "10000" }];

struct Setting {
    file: &'static str,
    value: &'static str,
}

/// A cgroup that exists in every hierarchy. Dropping this removes the cgroup and all its descendants.
pub struct Cgroup {
    /// The path relative to the root of each hierarchy.
    pub name: String,
    directories: Vec<PathBuf>,
}

impl Cgroup {
    /// Creates the cgroup for this run of the suite, after removing the cgroups that killed runs have left behind.
    pub fn create_for_run() -> Result<Self> {
        for stale in hierarchies()?.iter().flat_map(|hierarchy| find_stale(hierarchy)) {
            remove_tree(&stale);
        }
        let cgroup = Self::create(format!("{RUN_CGROUP_PREFIX}{}", process::id()))?;
        cgroup.raise_cpu_weight()?;
        Ok(cgroup)
    }

    /// Gives the pods CPU priority over the control plane and the suite's `kubectl` calls, which would have their own
    /// machines in a real cluster. With the default weight, all pods together might get only as much CPU as one thread
    /// of those programs, and a starved leader steps down. Hierarchies without the CPU controller are left unchanged.
    fn raise_cpu_weight(&self) -> Result<()> {
        for directory in &self.directories {
            for setting in &CPU_WEIGHT {
                let path = directory.join(setting.file);
                if path.is_file() {
                    fs::write(&path, setting.value).with_context(|| format!("writing {}", path.display()))?;
                }
            }
        }
        Ok(())
    }

    /// Creates a node's cgroup. Only the process that runs inside the suite's namespaces can call this.
    pub fn create_for_node(node: &str) -> Result<Self> {
        Self::create(name_for_node(node)?)
    }

    fn create(name: String) -> Result<Self> {
        let directories: Vec<_> = hierarchies()?.iter().map(|hierarchy| hierarchy.join(&name)).collect();
        for directory in &directories {
            if is_v2() {
                enable_controllers(directory.parent().context("the cgroup has no parent")?)?;
            }
            fs::create_dir(directory).with_context(|| format!("creating {}", directory.display()))?;
        }
        Ok(Self { name, directories })
    }
}

pub fn name_for_node(node: &str) -> Result<String> {
    let run = std::env::var(RUN_CGROUP_ENV_VAR).context("the outer process has not created a cgroup for this run")?;
    Ok(format!("{run}/{node}"))
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let started_at = Instant::now();
        self.directories.retain(|directory| !remove_tree(directory));
        while !self.directories.is_empty() && started_at.elapsed() < REMOVE_TIMEOUT {
            thread::sleep(Duration::from_millis(50));
            self.directories.retain(|directory| !remove_tree(directory));
        }
        for directory in &self.directories {
            eprintln!("could not remove the cgroup {}", directory.display());
        }
    }
}

fn is_v2() -> bool {
    Path::new(CGROUP_ROOT).join("cgroup.controllers").is_file()
}

/// Enables all controllers of `parent` for its children. In cgroup v2 they are not inherited, and the kubelet refuses
/// to start if its root cgroup lacks one that it uses.
fn enable_controllers(parent: &Path) -> Result<()> {
    let available = fs::read_to_string(parent.join("cgroup.controllers")).context("listing the cgroup controllers")?;
    let path = parent.join("cgroup.subtree_control");
    available.split_whitespace().try_for_each(|controller| {
        fs::write(&path, format!("+{controller}"))
            .with_context(|| format!("enabling the controller {controller} in {}", path.display()))
    })
}

/// Returns the root of each hierarchy. cgroup v2 has only one. cgroup v1 has one per controller, and also symbolic
/// links to them, which are skipped.
fn hierarchies() -> Result<Vec<PathBuf>> {
    let root = PathBuf::from(CGROUP_ROOT);
    if is_v2() {
        return Ok(vec![root]);
    }
    let entries = fs::read_dir(&root).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.context("listing the cgroup hierarchies")?;
    let is_hierarchy = |path: &PathBuf| path.is_dir() && !path.is_symlink() && path.join("cgroup.procs").is_file();
    Ok(entries.into_iter().map(|entry| entry.path()).filter(is_hierarchy).collect())
}

/// Returns the cgroups that earlier runs of the suite have left behind, which are those whose name contains the PID of
/// a process that no longer exists.
fn find_stale(hierarchy: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(hierarchy).into_iter().flatten().flatten();
    let is_stale = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.strip_prefix(RUN_CGROUP_PREFIX).is_some_and(|pid| !Path::new("/proc").join(pid).exists())
    };
    entries.map(|entry| entry.path()).filter(is_stale).collect()
}

/// Tries to remove a cgroup and its descendants, and returns whether the cgroup is gone.
fn remove_tree(directory: &Path) -> bool {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            remove_tree(&entry.path());
        }
    }
    fs::remove_dir(directory).is_ok() || !directory.exists()
}
