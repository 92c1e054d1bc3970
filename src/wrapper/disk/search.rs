//! Searches the container's volumes for Raft state, while the start script has not yet revealed dkron's data directory.

use std::fs;
use std::path::{Path, PathBuf};

const MOUNT_TABLE: &str = "/proc/self/mounts";

/// The kernel's own file systems are mounted below these directories.
const SYSTEM_DIRECTORIES: [&str; 3] = ["/proc", "/sys", "/dev"];

/// dkron's Raft log, relative to its data directory.
const RAFT_LOG: &str = "raft/raft.db";

/// How far below a mount point a data directory is looked for.
const MAX_DEPTH: u32 = 2;

/// How many entries of each directory are examined.
const MAX_ENTRIES: usize = 50;

/// Whether any volume contains a data directory of dkron that has been used. Also true if the volumes cannot be listed.
pub fn any_volume_has_raft_state() -> bool {
    lists_volume_with_raft_state(Path::new(MOUNT_TABLE))
}

fn lists_volume_with_raft_state(mount_table: &Path) -> bool {
    let Ok(table) = fs::read(mount_table) else { return true };
    let table = String::from_utf8_lossy(&table);
    let mount_points = table.lines().filter_map(|line| line.split(' ').nth(1));
    let mount_points = mount_points.map(unescape);
    let is_volume =
        |path: &PathBuf| path != Path::new("/") && !SYSTEM_DIRECTORIES.iter().any(|system| path.starts_with(system));
    mount_points.filter(is_volume).any(|path| has_raft_state(&path, MAX_DEPTH))
}

/// The mount table writes these four characters of a path as octal escapes.
fn unescape(path: &str) -> PathBuf {
    path.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\012", "\n").replace(r"\134", "\\").into()
}

fn has_raft_state(directory: &Path, depth: u32) -> bool {
    let entries = || -> Vec<PathBuf> {
        fs::read_dir(directory).into_iter().flatten().flatten().take(MAX_ENTRIES).map(|entry| entry.path()).collect()
    };
    directory.join(RAFT_LOG).exists() || (depth > 0 && entries().iter().any(|entry| has_raft_state(entry, depth - 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_mount_table_does_not_prove_an_empty_disk() {
        let volume = tempfile::tempdir().expect("a directory");
        let table = volume.path().join("mounts");
        assert!(lists_volume_with_raft_state(&table));
        fs::write(&table, [b"\xff ", volume.path().as_os_str().as_encoded_bytes()].concat()).expect("a table");
        assert!(!lists_volume_with_raft_state(&table));
        fs::create_dir_all(volume.path().join(RAFT_LOG)).expect("a log");
        assert!(lists_volume_with_raft_state(&table));
    }

    #[test]
    fn finds_a_volume_whose_path_has_escapes() {
        let root = tempfile::tempdir().expect("a directory");
        fs::create_dir_all(root.path().join("my data\t\n\\040").join(RAFT_LOG)).expect("a log");
        let table = root.path().join("mounts");
        fs::write(&table, format!(r"disk {}/my\040data\011\012\134040 ext4", root.path().display())).expect("a table");
        assert!(lists_volume_with_raft_state(&table));
    }
}
