//! Reads and writes the marker file, `dkron-ha.json`.
//!
//! The file records which cluster the Raft state on this disk belongs to, and the last known Raft configuration. While
//! the disk has no Raft state yet, the file instead records which other servers had Raft state when this server began
//! to join them.

use std::fmt::Display;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use crate::common::atomic_file::{self, WriteMode};
use crate::wrapper::server::Marker;

/// The name of the wrapper's marker file, which describes the Raft state on this disk. The file is stored in dkron's
/// data directory, so that it is kept or lost together with that state.
pub const FILE: &str = "dkron-ha.json";

/// A marker file (`dkron-ha.json`) with more bytes than this is rejected. The limit is far above the size of any that
/// the wrapper writes.
const MAX_FILE_SIZE: u64 = 1 << 20;

/// Reads the marker file (`dkron-ha.json`) in `data_dir`. Returns `None` if it does not exist.
///
/// # Errors
/// The file exists, but is unreadable, too large or invalid. If the data directory also contains Raft state, the disk
/// then counts as `DiskState::Unknown`.
pub fn read(data_dir: &Path) -> io::Result<Option<Marker>> {
    let path = data_dir.join(FILE);
    let failure = |reason: &dyn Display| io::Error::other(format!("{}: {reason}", path.display()));
    let metadata = match fs::metadata(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        metadata => metadata.map_err(|error| failure(&error))?,
    };
    if metadata.len() > MAX_FILE_SIZE {
        return Err(failure(&"too large for a marker file"));
    }
    let json = fs::read(&path).map_err(|error| failure(&error))?;
    serde_json::from_slice(&json).map(Some).map_err(|_| failure(&"not a valid marker file"))
}

/// Replaces the marker file (`dkron-ha.json`) atomically. After a node crash, either the old or the new file is there
/// in full.
///
/// # Errors
/// The file cannot be written.
pub fn write(data_dir: &Path, marker: &Marker) -> io::Result<()> {
    let mut json = serde_json::to_vec(marker)?;
    json.push(b'\n');
    atomic_file::write(&data_dir.join(FILE), &json, WriteMode::Durable)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::common::protocol::state::{DiskOwner, RaftServer};

    pub fn marker(set_uid: &str) -> Marker {
        let owner = DiskOwner {
            namespace: "n".into(),
            cluster: "a".into(),
            set_uid: Some(set_uid.into()),
            former: vec!["older".into()],
            cluster_id: Some("f0".into()),
        };
        let member = RaftServer { id: "a-0".into(), address: "10.0.0.1:6868".into(), voter: true };
        Marker { owner, members: vec![member], peers_with_state: vec!["a-1".into()], ..Marker::default() }
    }

    #[test]
    fn reads_back_what_was_written() {
        let directory = tempfile::tempdir().expect("a directory");
        assert_eq!(read(directory.path()).expect("no error"), None);
        for set_uid in ["one", "two"] {
            write(directory.path(), &marker(set_uid)).expect("written");
            assert_eq!(read(directory.path()).expect("no error"), Some(marker(set_uid)));
        }
        let entries: Vec<_> = fs::read_dir(directory.path()).expect("a directory").collect();
        assert_eq!(entries.len(), 1, "a temporary file was left behind: {entries:?}");
    }

    #[test]
    fn reports_why_a_marker_file_is_invalid() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join(FILE);
        let oversized = "x".repeat(1 << 21);
        let valid = String::from_utf8(serde_json::to_vec(&marker("one")).expect("text")).expect("text");
        let broken =
            [&valid[1..], &valid.replace("cluster", "c"), &valid.replace("members", "m"), &valid.replace("true", "1")]
                .map(str::to_owned);
        let texts = broken.iter().map(String::as_str).chain(["", "{\"namespace\":\"n\"", "{}", &oversized]);
        for text in texts {
            fs::write(&file, text).expect("a file");
            let error = read(directory.path()).expect_err(text).to_string();
            let reason = if text.len() > 1000 { "too large for a marker file" } else { "not a valid marker file" };
            assert!(error.contains(FILE) && error.ends_with(reason), "{error}");
        }
        fs::remove_file(&file).and_then(|()| fs::create_dir(&file)).expect("a directory");
        read(directory.path()).expect_err("a directory is not a marker file");
    }

    #[test]
    fn fails_to_write_into_a_missing_directory() {
        let directory = tempfile::tempdir().expect("a directory");
        write(&directory.path().join("nowhere"), &marker("one")).expect_err("no directory");
    }
}
