//! dkron's data directory: raft's log and snapshots, and the marker beside them.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use serde::Serialize;

use super::marker::{self, MarkerError};
use crate::common::atomic_file::{self, Kind};
use crate::common::protocol::state::{Disk, Server};
use crate::wrapper::state_machine::Marker;

/// Where dkron has it, in its data directory.
const NAME: &str = "raft";

/// What dkron takes for its raft configuration at its next start, and then removes.
const PEERS: &str = "peers.json";

/// What may lie in the directory before raft has ever run there: dkron makes the directory of snapshots before the log.
const BEFORE_RAFT: [&str; 4] = ["snapshots", PEERS, "peers.json.new", "peers.info"];

/// A server as raft reads it from `peers.json`.
#[derive(Serialize)]
struct Peer<'a> {
    id: &'a str,
    address: &'a str,
    non_voter: bool,
}

/// A data directory.
#[derive(Clone, Debug)]
pub struct DataDir {
    path: PathBuf,
}

impl DataDir {
    /// The one at `path`.
    pub fn at(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    /// What it holds, and the marker in it. A marker that cannot be believed is told, and counts as none.
    ///
    /// Empty needs proof: dkron's own log is `raft/raft.db`, that of other storage engines has other names, so any file
    /// there counts; and whatever cannot be looked at is unknown.
    pub fn holds(&self) -> (Disk, Option<Marker>, Option<MarkerError>) {
        let (marker, error) = match marker::read(&self.path) {
            Ok(marker) => (marker, None),
            Err(error) => (None, Some(error)),
        };
        match has_run(&self.raft()) {
            // A marker beside nothing tells of raft state that somebody has taken away.
            Ok(false) => (Disk::Empty, None, error),
            Ok(true) if marker.as_ref().is_some_and(|marker| !marker.members.is_empty()) => {
                (Disk::State, marker, error)
            }
            Ok(true) | Err(_) => (Disk::Unknown, marker, error),
        }
    }

    /// Writes the marker, also before dkron has made the directory.
    ///
    /// # Errors
    /// What the system says.
    pub fn mark(&self, marker: &Marker) -> io::Result<()> {
        make(&std::path::absolute(&self.path)?)?;
        marker::write(&self.path, marker)
    }

    /// Renames the raft directory to `raft.removed-<n>`, so that dkron starts empty; of older such copies only one is kept.
    ///
    /// # Errors
    /// What the system says. Where there is no directory nothing is done.
    pub fn move_aside(&self) -> io::Result<()> {
        if !self.raft().try_exists()? {
            return Ok(());
        }
        let (mut copies, mut next) = (Vec::new(), 0);
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|name| name.strip_prefix(NAME)?.strip_prefix(".removed-"));
            if let Some(number) = number.and_then(|number| number.parse::<u32>().ok()) {
                next = next.max(number.saturating_add(1));
                copies.push(number);
            }
        }
        let copy = |number| self.path.join(format!("{NAME}.removed-{number}"));
        fs::rename(self.raft(), copy(next))?;
        copies.sort_unstable();
        copies.pop();
        for number in copies {
            fs::remove_dir_all(copy(number))?;
        }
        Ok(())
    }

    /// Writes what raft is to take for its configuration at the next start.
    ///
    /// # Errors
    /// What the system says.
    pub fn write_peers_json(&self, servers: &[Server]) -> io::Result<()> {
        let peers: Vec<Peer<'_>> =
            servers.iter().map(|Server { id, address, voter }| Peer { id, address, non_voter: !voter }).collect();
        atomic_file::write(&self.raft().join(PEERS), &serde_json::to_vec(&peers)?, Kind::State)
    }

    fn raft(&self) -> PathBuf {
        self.path.join(NAME)
    }
}

/// Makes a directory for all who could have made it themselves: a command may start dkron as another user.
fn make(directory: &Path) -> io::Result<()> {
    let Some(parent) = directory.parent().filter(|_| !directory.exists()) else { return Ok(()) };
    make(parent)?;
    fs::create_dir(directory)?;
    let like = fs::metadata(parent)?;
    // Where these are refused, nobody becomes another user, or the volume has no owners.
    _ = fs::set_permissions(directory, fs::Permissions::from_mode(like.mode() | 0o700));
    _ = chown(directory, Some(like.uid()), Some(like.gid()));
    Ok(())
}

/// Whether raft has ever run in `directory`.
fn has_run(directory: &Path) -> io::Result<bool> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let snapshots = name == BEFORE_RAFT[0] && fs::read_dir(entry.path())?.next().is_some();
        if snapshots || !BEFORE_RAFT.iter().any(|early| name == *early) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::protocol::state::Owner;

    fn marker(members: usize) -> Marker {
        let owner =
            Owner { namespace: "n".into(), cluster: "a".into(), set_uid: None, former: vec![], cluster_id: None };
        Marker { owner, members: vec![server("a-0", true); members], elsewhere: vec!["a-1".into()], complete: false }
    }

    fn server(id: &str, voter: bool) -> Server {
        Server { id: id.into(), address: "10.0.0.1:6868".into(), voter }
    }

    #[test]
    fn the_first_marker_comes_before_the_directory() {
        let (volume, _) = with(&[]);
        fs::set_permissions(volume.path(), fs::Permissions::from_mode(0o770)).expect("a mode");
        let path = volume.path().join("state/dkron.data");
        DataDir::at(&path).mark(&marker(0)).expect("written");
        assert_eq!(marker::read(&path).expect("a marker"), Some(marker(0)));
        assert_eq!(fs::metadata(&path).expect("made").mode() & 0o777, 0o770);
    }

    /// A data directory with these files, or directories where the name ends in a slash.
    fn with(names: &[&str]) -> (tempfile::TempDir, DataDir) {
        let directory = tempfile::tempdir().expect("a directory");
        for name in names {
            let path = directory.path().join(name);
            fs::create_dir_all(if name.ends_with('/') { &path } else { path.parent().expect("a parent") })
                .expect("made");
            if !name.ends_with('/') {
                fs::write(path, *name).expect("written");
            }
        }
        let raft = DataDir::at(directory.path());
        (directory, raft)
    }

    #[test]
    fn only_a_disk_without_any_trace_of_raft_is_empty() {
        let table: [(&[&str], Disk); 8] = [
            (&[], Disk::Empty),
            (&["raft/"], Disk::Empty),
            (&["raft/snapshots/", "raft/peers.json", "dkron-ha.json"], Disk::Empty),
            (&["raft.removed-0/raft.db"], Disk::Empty),
            (&["raft/raft.db"], Disk::State),
            // Another storage engine, whatever it calls its file.
            (&["raft/log.fast"], Disk::State),
            (&["raft/snapshots/3-17-1/state.bin"], Disk::State),
            (&["raft"], Disk::Unknown),
        ];
        for (names, expected) in table {
            let (_directory, raft) = with(names);
            let without = if expected == Disk::State { Disk::Unknown } else { expected };
            assert_eq!(raft.holds().0, without, "{names:?}");
            for (members, expected) in [(1, expected), (0, without)] {
                raft.mark(&marker(members)).expect("a marker");
                let (disk, marker, _) = raft.holds();
                assert_eq!((disk, marker.is_some()), (expected, expected != Disk::Empty), "{names:?}");
            }
        }
        assert_eq!(DataDir::at(Path::new("/nowhere/at/all")).holds().0, Disk::Empty);
    }

    #[test]
    fn of_what_was_moved_aside_one_older_copy_is_kept() {
        let (directory, raft) = with(&["keep", "raft.removed-x/", "raft.removed-7/old"]);
        let listed = || {
            let entries = fs::read_dir(directory.path()).expect("a directory");
            let mut names: Vec<_> =
                entries.map(|e| e.expect("entry").file_name().into_string().expect("text")).collect();
            names.sort();
            names
        };
        raft.move_aside().expect("nothing to do");
        assert_eq!(listed(), ["keep", "raft.removed-7", "raft.removed-x"]);
        for expected in [["raft.removed-7", "raft.removed-8"], ["raft.removed-8", "raft.removed-9"]] {
            fs::create_dir(directory.path().join("raft")).expect("made");
            fs::write(directory.path().join("raft/raft.db"), "log").expect("written");
            raft.move_aside().expect("moved");
            assert_eq!(listed()[1..3], expected);
            assert_eq!(raft.holds().0, Disk::Empty);
        }
        assert_eq!(fs::read(directory.path().join("raft.removed-9/raft.db")).expect("kept"), b"log");
    }

    #[test]
    fn peers_are_written_as_raft_reads_them() {
        let (directory, raft) = with(&["raft/"]);
        raft.write_peers_json(&[server("a-0", true), server("a\"1", false)]).expect("written");
        let text = fs::read_to_string(directory.path().join("raft/peers.json")).expect("text");
        let expected = "[{\"id\":\"a-0\",\"address\":\"10.0.0.1:6868\",\"non_voter\":false},\
                        {\"id\":\"a\\\"1\",\"address\":\"10.0.0.1:6868\",\"non_voter\":true}]";
        assert_eq!(text, expected);
    }
}
