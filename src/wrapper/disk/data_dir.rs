//! dkron's data directory, which contains the Raft log, the Raft snapshots and the wrapper's marker file,
//! `dkron-ha.json`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{StatVfsMountFlags, statvfs};

use super::marker;
use super::raft_configuration::{self, Edit, Stored};
use crate::common::protocol::diagnosis::{Volume, VolumeFault};
use crate::common::protocol::state::{DiskState, RaftServer};
use crate::wrapper::server::Marker;

/// The subdirectory in which dkron keeps its Raft state.
const RAFT_DIR: &str = "raft";

const LOG_FILE: &str = "raft.db";

const SNAPSHOTS_DIR: &str = "snapshots";

/// The file with which an operator overrides the Raft configuration. At its next start, dkron replaces its Raft
/// configuration with the contents of this file, and deletes the file.
const PEERS_FILE: &str = "peers.json";

/// The files and directories that can exist in the Raft directory before Raft has ever run, and so do not count as Raft
/// state. The snapshot directory is among them because dkron creates it before the Raft log.
const ENTRIES_WITHOUT_STATE: [&str; 4] = [SNAPSHOTS_DIR, PEERS_FILE, "peers.json.new", "peers.info"];

/// A volume with less free space than this counts as full. A write to the Raft log needs several pages.
const MIN_FREE_BYTES: u64 = 64 << 10;

/// The result of [`DataDir::inspect`].
#[derive(Debug)]
pub struct Contents {
    pub disk: DiskState,
    pub marker: Option<Marker>,
    /// Why the marker file (`dkron-ha.json`) was ignored although it exists.
    pub marker_error: Option<io::Error>,
}

#[derive(Clone, Debug)]
pub struct DataDir {
    path: PathBuf,
}

impl DataDir {
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    /// Determines whether the directory has Raft state, and reads the wrapper's marker file, `dkron-ha.json`.
    ///
    /// The disk only counts as empty if that is certain. It counts as unknown if the Raft directory is unreadable, or
    /// if there is Raft state but no marker file that lists the Raft members.
    pub fn inspect(&self) -> Contents {
        let (marker, marker_error) = match marker::read(&self.path) {
            Ok(marker) => (marker, None),
            Err(error) => (None, Some(error)),
        };
        let marker_has_members = marker.as_ref().is_some_and(|marker| !marker.members.is_empty());
        match has_raft_state(&self.raft_dir()) {
            // Without Raft state, ignore any marker file (`dkron-ha.json`), because it describes state that has since
            // been removed.
            Ok(false) => Contents { disk: DiskState::Empty, marker: None, marker_error },
            Ok(true) if marker_has_members => Contents { disk: DiskState::HasRaftState, marker, marker_error },
            Ok(true) | Err(_) => Contents { disk: DiskState::Unknown, marker, marker_error },
        }
    }

    /// Writes the marker file, `dkron-ha.json`. Creates the data directory if dkron has not done so yet.
    ///
    /// # Errors
    /// The directory cannot be created, or the file cannot be written.
    pub fn write_marker(&self, marker: &Marker) -> io::Result<()> {
        create_dir_like_parent(&std::path::absolute(&self.path)?)?;
        marker::write(&self.path, marker)
    }

    /// Renames the Raft directory to `raft.removed-<n>`, so that dkron starts empty, and deletes all earlier such
    /// backups except the newest. Does nothing if there is no Raft directory.
    ///
    /// # Errors
    /// A directory cannot be listed, renamed or deleted.
    pub fn move_raft_state_aside(&self) -> io::Result<()> {
        let mut earlier = self.rename_raft_dir("removed")?;
        earlier.pop();
        earlier.into_iter().try_for_each(fs::remove_dir_all)
    }

    /// Renames the Raft directory to `raft.corrupt-<n>`, and deletes nothing.
    ///
    /// # Errors
    /// The directory cannot be listed or renamed.
    pub fn quarantine_raft_state(&self) -> io::Result<()> {
        self.rename_raft_dir("corrupt").map(drop)
    }

    /// Renames the Raft directory, if it exists, to `raft.<label>-<n>`. Returns the earlier such directories, oldest first.
    fn rename_raft_dir(&self, label: &str) -> io::Result<Vec<PathBuf>> {
        if !self.raft_dir().try_exists()? {
            return Ok(Vec::new());
        }
        let prefix = format!("{RAFT_DIR}.{label}-");
        let mut old_numbers = Vec::new();
        let mut next_number = 0;
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            let suffix = name.to_str().and_then(|name| name.strip_prefix(&prefix));
            if let Some(number) = suffix.and_then(|suffix| suffix.parse::<u32>().ok()) {
                next_number = next_number.max(number.saturating_add(1));
                old_numbers.push(number);
            }
        }
        let backup_path = |number| self.path.join(format!("{prefix}{number}"));
        fs::rename(self.raft_dir(), backup_path(next_number))?;
        old_numbers.sort_unstable();
        Ok(old_numbers.into_iter().map(backup_path).collect())
    }

    /// Returns the names of the complete Raft snapshots.
    ///
    /// # Errors
    /// The snapshot directory exists, but cannot be listed.
    pub fn snapshots(&self) -> io::Result<BTreeSet<OsString>> {
        let entries = match fs::read_dir(self.raft_dir().join(SNAPSHOTS_DIR)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeSet::new()),
            entries => entries?,
        };
        let mut names = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<BTreeSet<_>>>()?;
        // A snapshot is named `TERM-INDEX-TIME`. At every start, Raft also creates the file `permTest` here for a moment.
        names.retain(|name| matches!(name.as_encoded_bytes(), [b'0'..=b'9', .., b'0'..=b'9']));
        Ok(names)
    }

    /// Whether dkron has created its Raft directory. It does not with `--dev`.
    pub fn is_in_use(&self) -> bool {
        self.raft_dir().exists()
    }

    /// Checks the file system that holds the Raft directory, or would hold it.
    pub fn volume(&self) -> Option<Volume> {
        let raft_dir = std::path::absolute(self.raft_dir()).ok()?;
        let volume = raft_dir.ancestors().find_map(|path| statvfs(path).ok())?;
        let [free_bytes, total_bytes] =
            [volume.f_bavail, volume.f_blocks].map(|blocks| blocks.saturating_mul(volume.f_frsize));
        // Some file systems have no fixed number of blocks or inodes, and report a total of 0.
        let lacks_space = total_bytes > 0 && free_bytes < MIN_FREE_BYTES;
        let lacks_inodes = volume.f_files > 0 && volume.f_ffree == 0;
        let read_only = volume.f_flag.contains(StatVfsMountFlags::RDONLY).then_some(VolumeFault::ReadOnly);
        let fault = read_only.or((lacks_space || lacks_inodes).then_some(VolumeFault::Full));
        Some(Volume { free_bytes, total_bytes, fault })
    }

    /// The Raft configuration with which dkron would start.
    ///
    /// # Errors
    /// The Raft log cannot be read, for example because it belongs to another storage engine.
    pub fn raft_configuration(&self) -> io::Result<Vec<RaftServer>> {
        Ok(Stored::read(&self.raft_dir().join(LOG_FILE), self.snapshot_dirs()?)?.latest())
    }

    pub fn has_peers_json(&self) -> bool {
        self.raft_dir().join(PEERS_FILE).exists()
    }

    /// Changes the addresses in the stored Raft configuration, and returns whether any differed. dkron must not be running.
    ///
    /// # Errors
    /// The Raft log cannot be read or written.
    pub fn edit_raft_configuration(&self, edit: &Edit<'_>) -> io::Result<bool> {
        raft_configuration::edit(&self.raft_dir().join(LOG_FILE), self.snapshot_dirs()?, edit)
    }

    fn snapshot_dirs(&self) -> io::Result<impl Iterator<Item = PathBuf>> {
        Ok(self.snapshots()?.into_iter().map(|name| self.raft_dir().join(SNAPSHOTS_DIR).join(name)))
    }

    fn raft_dir(&self) -> PathBuf {
        self.path.join(RAFT_DIR)
    }
}

/// Creates `directory` and its missing ancestors, each with the owner and mode of its parent. The container's command
/// may start dkron as another user, who needs the same access as if dkron had created the directory.
fn create_dir_like_parent(directory: &Path) -> io::Result<()> {
    let Some(parent) = directory.parent().filter(|_| !directory.exists()) else { return Ok(()) };
    create_dir_like_parent(parent)?;
    fs::create_dir(directory)?;
    let parent_metadata = fs::metadata(parent)?;
    // Ignore a failure to set the new directory's mode or owner. It is harmless, because it means either that the
    // container cannot start dkron as another user, or that the volume does not support ownership.
    _ = fs::set_permissions(directory, fs::Permissions::from_mode(parent_metadata.mode() | 0o700));
    _ = chown(directory, Some(parent_metadata.uid()), Some(parent_metadata.gid()));
    Ok(())
}

/// Whether Raft has ever run in `raft_dir`. dkron's default log is `raft.db`, but other storage engines use other
/// names, so any unexpected file counts as Raft state.
fn has_raft_state(raft_dir: &Path) -> io::Result<bool> {
    let entries = match fs::read_dir(raft_dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let has_snapshots = name == SNAPSHOTS_DIR && fs::read_dir(entry.path())?.next().is_some();
        let is_unexpected = !ENTRIES_WITHOUT_STATE.iter().any(|expected| name == *expected);
        if has_snapshots || is_unexpected {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marker(members: usize) -> Marker {
        let marker = marker::tests::marker("one");
        Marker { members: vec![marker.members[0].clone(); members], ..marker }
    }

    #[test]
    fn creates_the_data_directory_for_the_first_marker() {
        let (volume, _) = data_dir_with(&[]);
        fs::set_permissions(volume.path(), fs::Permissions::from_mode(0o770)).expect("a mode");
        let path = volume.path().join("state/dkron.data");
        DataDir::new(&path).write_marker(&marker(0)).expect("written");
        assert_eq!(marker::read(&path).expect("a marker"), Some(marker(0)));
        assert_eq!(fs::metadata(&path).expect("a new directory").mode() & 0o777, 0o770);
    }

    /// Creates a data directory with these files. A name that ends in a slash creates a directory.
    fn data_dir_with(names: &[&str]) -> (tempfile::TempDir, DataDir) {
        let directory = tempfile::tempdir().expect("a directory");
        for name in names {
            let path = directory.path().join(name);
            fs::create_dir_all(if name.ends_with('/') { &path } else { path.parent().expect("a parent") })
                .expect("a new directory");
            if !name.ends_with('/') {
                fs::write(path, *name).expect("written");
            }
        }
        let data_dir = DataDir::new(directory.path());
        (directory, data_dir)
    }

    #[test]
    fn only_a_disk_without_raft_files_is_empty() {
        let table: [(&[&str], DiskState); 8] = [
            (&[], DiskState::Empty),
            (&["raft/"], DiskState::Empty),
            (&["raft/snapshots/", "raft/peers.json", "dkron-ha.json"], DiskState::Empty),
            (&["raft.removed-0/raft.db"], DiskState::Empty),
            (&["raft/raft.db"], DiskState::HasRaftState),
            // The Raft log of a storage engine other than dkron's default has another file name, and also counts as
            // Raft state.
            (&["raft/log.fast"], DiskState::HasRaftState),
            (&["raft/snapshots/3-17-1/state.bin"], DiskState::HasRaftState),
            (&["raft"], DiskState::Unknown),
        ];
        for (names, expected) in table {
            let (_directory, data_dir) = data_dir_with(names);
            let without_members = if expected == DiskState::HasRaftState { DiskState::Unknown } else { expected };
            assert_eq!(data_dir.inspect().disk, without_members, "{names:?}");
            for (members, expected) in [(1, expected), (0, without_members)] {
                data_dir.write_marker(&marker(members)).expect("a marker");
                let Contents { disk, marker, .. } = data_dir.inspect();
                assert_eq!((disk, marker.is_some()), (expected, expected != DiskState::Empty), "{names:?}");
            }
        }
        assert_eq!(DataDir::new(Path::new("/nowhere/at/all")).inspect().disk, DiskState::Empty);
    }

    #[test]
    fn moving_raft_state_aside_keeps_one_older_backup() {
        let (directory, data_dir) = data_dir_with(&["keep", "raft.removed-x/", "raft.removed-7/old"]);
        let list_names = || {
            let entries = fs::read_dir(directory.path()).expect("a directory");
            let mut names: Vec<_> =
                entries.map(|entry| entry.expect("entry").file_name().into_string().expect("text")).collect();
            names.sort();
            names
        };
        data_dir.move_raft_state_aside().expect("nothing to do");
        assert_eq!(list_names(), ["keep", "raft.removed-7", "raft.removed-x"]);
        for expected in [["raft.removed-7", "raft.removed-8"], ["raft.removed-8", "raft.removed-9"]] {
            fs::create_dir(directory.path().join("raft")).expect("a new directory");
            fs::write(directory.path().join("raft/raft.db"), "log").expect("written");
            data_dir.move_raft_state_aside().expect("moved");
            assert_eq!(list_names()[1..3], expected);
            assert_eq!(data_dir.inspect().disk, DiskState::Empty);
        }
        assert_eq!(fs::read(directory.path().join("raft.removed-9/raft.db")).expect("kept"), b"log");
    }

    #[test]
    fn corrupt_state_is_never_deleted() {
        let (directory, data_dir) = data_dir_with(&["raft/raft.db", "raft.corrupt-0/", "raft.corrupt-1/"]);
        data_dir.quarantine_raft_state().expect("moved");
        for _ in 0..3 {
            fs::create_dir(directory.path().join("raft")).expect("a new directory");
            data_dir.move_raft_state_aside().expect("moved");
        }
        for path in ["raft.corrupt-0", "raft.corrupt-1", "raft.corrupt-2/raft.db"] {
            assert!(directory.path().join(path).exists(), "{path}");
        }
    }

    #[test]
    fn lists_only_complete_snapshots() {
        let (_directory, data_dir) =
            data_dir_with(&["raft/snapshots/3-17-1/", "raft/snapshots/3-90-2.tmp/", "raft/snapshots/permTest"]);
        assert_eq!(data_dir.snapshots().expect("a list"), ["3-17-1".into()].into());
        assert!(data_dir_with(&[]).1.snapshots().expect("a list").is_empty());
    }
}
