//! Reads and edits the Raft configuration in dkron's log and snapshots, while dkron is not running.
//!
//! The configuration is the list of the servers with their addresses. Raft stores it as an entry of its log, `raft.db`,
//! and in the `meta.json` of each snapshot. [`Stored::read`] reads both, and [`edit`] changes both.
//!
//! Raft's own way to replace a configuration, `peers.json`, turns the whole log into a snapshot. The server then takes
//! its uncommitted entries as applied, and never applies those that a later leader has put at the same indexes. An edit
//! changes only the servers' addresses, so Raft still decides which entries are committed.
//!
//! An entry is overwritten in place, which leaves Bolt's structure as it is. Longer addresses fit because the new entry
//! omits the optional fields and, if necessary, the names of the others. The structs here therefore have their fields
//! in Raft's order. Raft ignores the bytes that follow an entry.

use std::cmp::Reverse;
use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow::{Break, Continue};
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::bolt::{Database, Located};
use crate::common::atomic_file::{self, WriteMode};
use crate::common::protocol::state::RaftServer;

/// hashicorp/raft's `LogConfiguration`.
const CONFIGURATION_ENTRY: u8 = 5;

/// hashicorp/raft's `Voter` and `Nonvoter`.
const VOTER: u8 = 0;
const NON_VOTER: u8 = 1;

/// Raft uses the latest configuration. If a leader discards it as uncommitted, Raft returns to the one before it.
const CONFIGURATIONS_IN_USE: usize = 2;

/// An entry of the Raft log, without its optional fields.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    index: u64,
    term: u64,
    r#type: u8,
    data: Option<ByteBuf>,
}

/// The file `meta.json` of a snapshot.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RaftSnapshot {
    #[serde(skip)]
    path: PathBuf,
    term: u64,
    index: u64,
    configuration: Configuration,
    /// The index of the log entry that `configuration` came from.
    configuration_index: u64,
    #[serde(flatten)]
    other_fields: serde_json::Map<String, serde_json::Value>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Configuration {
    servers: Vec<StoredServer>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoredServer {
    suffrage: u8,
    #[serde(rename = "ID")]
    id: String,
    address: String,
}

impl Configuration {
    fn members(&self) -> Vec<RaftServer> {
        let convert = |server: &StoredServer| RaftServer {
            id: server.id.as_str().into(),
            address: server.address.as_str().into(),
            voter: server.suffrage == VOTER,
        };
        self.servers.iter().map(convert).collect()
    }

    /// Returns `None` if `edit` changes nothing.
    fn edited(&self, edit: &Edit<'_>) -> Option<Self> {
        let members = Some(edit(&self.members())).filter(|new| *new != self.members())?;
        let convert = |member: &RaftServer| StoredServer {
            id: member.id.to_string(),
            address: member.address.to_string(),
            suffrage: if member.voter { VOTER } else { NON_VOTER },
        };
        Some(Self { servers: members.iter().map(convert).collect() })
    }
}

/// Turns the members of a stored configuration into its new members.
pub type Edit<'a> = dyn Fn(&[RaftServer]) -> Vec<RaftServer> + 'a;

/// A configuration in the log, and the bytes that its entry takes in the file.
struct LoggedConfiguration {
    entry: Entry,
    configuration: Configuration,
    offset: u64,
    length: usize,
}

/// The snapshots, and the configurations that the log has after the newest of them.
pub struct Stored {
    database: Database,
    /// The latest comes first, here and in `snapshots`.
    logged: Vec<LoggedConfiguration>,
    snapshots: Vec<RaftSnapshot>,
}

impl Stored {
    /// Like Raft, this ignores a snapshot whose `meta.json` is unreadable.
    pub fn read(log: &Path, snapshot_dirs: impl Iterator<Item = PathBuf>) -> io::Result<Self> {
        let read_snapshot = |dir: PathBuf| {
            let path = dir.join("meta.json");
            serde_json::from_slice(&fs::read(&path).ok()?).ok().map(|snapshot| RaftSnapshot { path, ..snapshot })
        };
        let mut snapshots: Vec<_> = snapshot_dirs.filter_map(read_snapshot).collect();
        snapshots.sort_by_key(|snapshot| Reverse((snapshot.term, snapshot.index)));
        let database = Database::open(log).map_err(|error| failure("read", &error))?;
        let first_index = snapshots.first().map_or(0, |snapshot| snapshot.index.saturating_add(1));
        Ok(Self { logged: read_configurations(&database, first_index..=u64::MAX)?, database, snapshots })
    }

    /// The configuration with which dkron would start.
    pub fn latest(&self) -> Vec<RaftServer> {
        let logged = self.logged.first().map(|logged| &logged.configuration);
        let latest = logged.or(self.snapshots.first().map(|snapshot| &snapshot.configuration));
        latest.map(Configuration::members).unwrap_or_default()
    }
}

/// Reads the last [`CONFIGURATIONS_IN_USE`] among the log entries with these indexes, the latest first.
fn read_configurations(database: &Database, indexes: RangeInclusive<u64>) -> io::Result<Vec<LoggedConfiguration>> {
    let mut found = Vec::new();
    let visited = database.visit_backwards("logs", &indexes.end().to_be_bytes(), |Located { offset, bytes }| {
        let invalid = || io::Error::other(format!("the log entry at byte {offset} is invalid"));
        let entry: Entry = decode(bytes).ok_or_else(invalid)?;
        let is_last = entry.index <= *indexes.start();
        if entry.r#type == CONFIGURATION_ENTRY && indexes.contains(&entry.index) {
            let configuration = entry.data.as_ref().and_then(|data| decode(data)).ok_or_else(invalid)?;
            found.push(LoggedConfiguration { entry, configuration, offset, length: bytes.len() });
        }
        Ok(if is_last || found.len() == CONFIGURATIONS_IN_USE { Break(()) } else { Continue(()) })
    });
    visited.map(|()| found).map_err(|error| failure("read", &error))
}

/// Applies `edit` to each configuration that Raft can still use, and returns whether that has changed any. A single
/// server never returns to an earlier configuration, so only its latest one decides whether anything is written.
///
/// # Errors
/// A file cannot be written. Or the log is unreadable, locked or has no room for the result: nothing has then changed.
pub fn edit(log: &Path, snapshot_dirs: impl Iterator<Item = PathBuf>, edit: &Edit<'_>) -> io::Result<bool> {
    let file = File::options().write(true).open(log).map_err(|error| failure("open", &error))?;
    // Bolt holds the same lock while dkron runs.
    file.try_lock().map_err(|error| failure("lock", &error))?;
    let stored = Stored::read(log, snapshot_dirs)?;
    let latest = stored.latest();
    if latest.len() <= 1 && edit(&latest) == latest {
        return Ok(false);
    }
    let Stored { database, mut logged, snapshots } = stored;
    // If a snapshot is damaged, Raft loads the one before it, and finds the damaged one's configuration in the log.
    for index in snapshots.iter().map(|snapshot| snapshot.configuration_index) {
        if logged.iter().all(|known| known.entry.index != index) {
            logged.extend(read_configurations(&database, index..=index)?);
        }
    }
    // Encode every entry before anything is written, so that nothing changes if one does not fit.
    let writes = logged.iter().rev().filter_map(|old| Some(EntryWrite::new(old, old.configuration.edited(edit)?)));
    let writes = writes.collect::<io::Result<Vec<_>>>()?;
    let mut has_changed = !writes.is_empty();
    for snapshot in snapshots {
        let Some(configuration) = snapshot.configuration.edited(edit) else { continue };
        let snapshot = RaftSnapshot { configuration, ..snapshot };
        atomic_file::write(&snapshot.path, &serde_json::to_vec(&snapshot)?, WriteMode::Durable)
            .map_err(|error| io::Error::other(format!("cannot write {}: {error}", snapshot.path.display())))?;
        has_changed = true;
    }
    writes.iter().try_for_each(|write| write.apply(&file, &database)).map(|()| has_changed)
}

/// The replacement of one log entry.
struct EntryWrite<'a> {
    old: &'a LoggedConfiguration,
    configuration: Configuration,
    bytes: Vec<u8>,
}

impl<'a> EntryWrite<'a> {
    /// Encodes the entry with its field names if that fits into the old entry's bytes, and otherwise without them.
    fn new(old: &'a LoggedConfiguration, configuration: Configuration) -> io::Result<Self> {
        let encode_entry = |with_names| {
            encode(&Entry { data: Some(encode(&configuration, with_names)?.into()), ..old.entry }, with_names)
        };
        let fitting = [true, false].into_iter().filter_map(encode_entry).find(|bytes| bytes.len() <= old.length);
        let mut bytes = fitting.ok_or_else(|| failure("edit", &"the new addresses are too long for their entry"))?;
        bytes.resize(old.length, 0);
        Ok(Self { old, configuration, bytes })
    }

    /// Writes the entry, and reads it back through Bolt's tree.
    fn apply(&self, file: &File, database: &Database) -> io::Result<()> {
        let written = file.write_all_at(&self.bytes, self.old.offset).and_then(|()| file.sync_data());
        written.map_err(|error| failure("write", &error))?;
        let Entry { index, term, .. } = self.old.entry;
        match read_configurations(database, index..=index)?.first() {
            Some(new) if new.entry.term == term && new.configuration.members() == self.configuration.members() => {
                Ok(())
            }
            _ => Err(failure("edit", &format_args!("log entry {index} differs from what was written"))),
        }
    }
}

fn failure(action: &str, cause: &dyn Display) -> io::Error {
    io::Error::other(format!("cannot {action} raft.db: {cause}"))
}

fn encode(value: &impl Serialize, with_names: bool) -> Option<Vec<u8>> {
    if with_names { rmp_serde::to_vec_named(value).ok() } else { rmp_serde::to_vec(value).ok() }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    // Deep nesting in a damaged file could overflow the stack.
    deserializer.set_max_depth(8);
    T::deserialize(&mut deserializer).ok()
}

#[cfg(test)]
mod tests;
