//! Opens the files below `<data-dir>/raft`, and fails with the same messages as dkron.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

use serde::de::DeserializeOwned;

use super::bolt_header::{self, ConfigurationEntry};

/// The error of dkron's database library for a file without a valid header.
const INVALID_DATABASE: &str = "invalid database";

/// Creates the directory for snapshots, and checks that a file can be created in it.
pub fn prepare_snapshot_dir(raft_dir: &Path) -> Result<(), String> {
    let snapshots = raft_dir.join("snapshots");
    for dir in [raft_dir, &snapshots] {
        fs::create_dir_all(dir)
            .map_err(|error| format!("snapshot path not accessible: {}", path_error("mkdir", dir, &error)))?;
    }
    let test_file = snapshots.join("permTest");
    File::create(&test_file)
        .and_then(|_| fs::remove_file(&test_file))
        .map_err(|error| format!("permissions test failed: {}", path_error("open", &test_file, &error)))
}

pub struct Database<T> {
    pub file: File,
    pub header: Vec<ConfigurationEntry>,
    /// One for each line after the header.
    pub records: Vec<T>,
}

/// Opens and locks `raft.db`, and seeks to its end.
///
/// A last line without a line break is a record that was cut short when the process was killed. It is removed, as
/// dkron discards an incomplete transaction. Any other invalid content is an error, and leaves the file unchanged.
pub fn open_database<T: DeserializeOwned>(path: &Path) -> Result<Database<T>, String> {
    let file = OpenOptions::new().create(true).read(true).write(true).truncate(false).open(path);
    let mut file = file.map_err(|error| path_error("open", path, &error))?;
    let mut content = Vec::new();
    file.lock().and_then(|()| file.read_to_end(&mut content)).map_err(|error| path_error("read", path, &error))?;
    if content.is_empty() {
        content = bolt_header::encode(std::iter::empty());
        file.write_all(&content).map_err(|error| path_error("write", path, &error))?;
    }
    let header = bolt_header::decode(&content).ok_or(INVALID_DATABASE)?;
    let content = &content[bolt_header::LENGTH..];
    let complete_length = content.iter().rposition(|byte| *byte == b'\n').map_or(0, |position| position + 1);
    let lines = content[..complete_length].split_inclusive(|byte| *byte == b'\n');
    let records = lines.map(serde_json::from_slice).collect::<Result<_, _>>().map_err(|_| INVALID_DATABASE)?;
    file.set_len((bolt_header::LENGTH + complete_length) as u64)
        .and_then(|()| file.seek(SeekFrom::End(0)))
        .map_err(|error| path_error("truncate", path, &error))?;
    Ok(Database { file, header, records })
}

/// Formats an error as Go does, for example `open /data/raft.db: read-only file system`.
fn path_error(operation: &str, path: &Path, error: &io::Error) -> String {
    let text = error.to_string().to_lowercase();
    let cause = text.split(" (os error").next().unwrap_or_default();
    format!("{operation} {}: {cause}", path.display())
}
