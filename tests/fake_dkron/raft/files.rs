//! Opens the files below `<data-dir>/raft`, and fails with the same messages as dkron.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::path::Path;

use serde::de::DeserializeOwned;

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

/// Opens and locks `raft.db` for appending, and returns it with its records, one for each line.
///
/// A last line without a line break is a record that was cut short when the process was killed. It is removed, as
/// dkron discards an incomplete transaction. Any other invalid content is an error, and leaves the file unchanged.
pub fn open_database<T: DeserializeOwned>(path: &Path) -> Result<(File, Vec<T>), String> {
    let file = OpenOptions::new().create(true).read(true).append(true).open(path);
    let mut file = file.map_err(|error| path_error("open", path, &error))?;
    let mut content = Vec::new();
    file.lock().and_then(|()| file.read_to_end(&mut content)).map_err(|error| path_error("read", path, &error))?;
    if content.first().is_some_and(|byte| *byte != b'{') {
        return Err(INVALID_DATABASE.to_owned());
    }
    let complete_length = content.iter().rposition(|byte| *byte == b'\n').map_or(0, |position| position + 1);
    let lines = content[..complete_length].split_inclusive(|byte| *byte == b'\n');
    let records = lines.map(serde_json::from_slice).collect::<Result<_, _>>().map_err(|_| INVALID_DATABASE)?;
    file.set_len(complete_length as u64).map_err(|error| path_error("truncate", path, &error))?;
    Ok((file, records))
}

/// Formats an error as Go does, for example `open /data/raft.db: read-only file system`.
fn path_error(operation: &str, path: &Path, error: &io::Error) -> String {
    let text = error.to_string().to_lowercase();
    let cause = text.split(" (os error").next().unwrap_or_default();
    format!("{operation} {}: {cause}", path.display())
}
