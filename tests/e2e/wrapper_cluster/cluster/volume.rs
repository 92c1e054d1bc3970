//! Reads a server's data volume, and makes it full or read-only.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{Cluster, Ordinal};

/// Mounts a small tmpfs over the directory `$1`, and copies the directory's files to it. The mount hides them, except
/// in the working directory.
const MOUNT_COPY_SCRIPT: &str = r#"set -e
cd "$1"
mount -t tmpfs -o size=4m tmpfs "$1"
cp -R . "$1/"
cd "$1""#;

#[derive(Clone, Copy, Debug)]
pub enum VolumeFault {
    Full,
    ReadOnly,
}

impl VolumeFault {
    fn script(self) -> &'static str {
        match self {
            Self::Full => "! cat /dev/zero > filler",
            Self::ReadOnly => r#"mount -o remount,bind,ro "$1""#,
        }
    }
}

/// The contents of all files below a directory, by their relative paths.
#[derive(PartialEq, Eq)]
pub struct Files(BTreeMap<PathBuf, Vec<u8>>);

impl Files {
    pub fn read(dir: &Path) -> Result<Self> {
        let mut files = BTreeMap::new();
        let mut pending = vec![dir.to_owned()];
        while let Some(path) = pending.pop() {
            if path.is_dir() {
                pending.extend(entry_names(&path)?.iter().map(|name| path.join(name)));
            } else {
                let content = fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
                files.insert(path.strip_prefix(dir)?.to_owned(), content);
            }
        }
        Ok(Self(files))
    }
}

impl Cluster {
    /// A path on the pod's data volume. While the pod runs, it leads through the pod's own mounts.
    pub fn data_path(&self, ordinal: Ordinal, relative: &str) -> Result<PathBuf> {
        let pod = self.pod(ordinal)?;
        let path = pod.data_dir().join(relative);
        Ok(match pod.sandbox_pid() {
            Some(pid) => PathBuf::from(format!("/proc/{pid}/root{}", path.display())),
            None => path,
        })
    }

    /// The directories to which the wrapper has renamed Raft state, such as `raft.removed-0`.
    pub fn moved_raft_dirs(&self, ordinal: Ordinal) -> Result<Vec<String>> {
        let mut names = entry_names(&self.data_path(ordinal, "")?)?;
        names.retain(|name| name.starts_with("raft."));
        Ok(names)
    }

    /// The last log index in this server's newest complete snapshot, or 0 if it has none.
    pub fn snapshot_index(&self, ordinal: Ordinal) -> Result<u64> {
        // A snapshot is named `<term>-<index>-<time>`, with the suffix `.tmp` while it is being written.
        let names = entry_names(&self.data_path(ordinal, "raft/snapshots")?)?;
        let complete = names.iter().filter(|name| !name.contains('.'));
        Ok(complete.filter_map(|name| name.split('-').nth(1)?.parse().ok()).max().unwrap_or(0))
    }

    /// Replaces the running pod's data volume with a faulty copy, in the pod's own mount namespace. This takes effect
    /// when the container next starts, and lasts until the pod is deleted.
    pub fn break_volume(&self, ordinal: Ordinal, fault: VolumeFault) -> Result<()> {
        let pod = self.pod(ordinal)?;
        self.log.line(format_args!("the volume of {} becomes {fault:?}", pod.name()));
        let sandbox = pod.sandbox_pid().context("the pod is not running")?;
        let output = Command::new("nsenter")
            .args(["--target", &sandbox.to_string(), "--mount", "--", "sh", "-c"])
            .args([&format!("{MOUNT_COPY_SCRIPT}\n{}", fault.script()), "sh"])
            .arg(pod.data_dir())
            .output()
            .context("running nsenter")?;
        ensure!(output.status.success(), "mounting the volume: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }
}

/// The sorted names in a directory. A missing directory has none.
fn entry_names(dir: &Path) -> Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.with_context(|| format!("listing {}", dir.display()))?,
    };
    let mut names: Vec<String> =
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect::<Result<_>>()?;
    names.sort();
    Ok(names)
}
