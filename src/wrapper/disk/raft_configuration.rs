//! Reads and edits the Raft configuration in dkron's log and snapshots, while dkron is not running.
//!
//! Raft's own way to replace a configuration, `peers.json`, turns the whole log into a snapshot. The server then takes
//! its uncommitted entries as applied, and never applies those that a later leader has put at the same indexes. An edit
//! changes only the list of servers, so Raft still decides which entries are committed.
//!
//! An entry is overwritten in place, which leaves Bolt's structure as it is. Longer addresses fit because the new entry
//! omits the optional fields and, if necessary, the names of the others. The structs here therefore have their fields in
//! Raft's order. Raft ignores the bytes that follow an entry.

use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow::{Break, Continue};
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
struct Snapshot {
    #[serde(skip)]
    path: PathBuf,
    term: u64,
    index: u64,
    configuration: Configuration,
    #[serde(flatten)]
    other_fields: serde_json::Map<String, serde_json::Value>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Configuration {
    servers: Vec<Server>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Server {
    suffrage: u8,
    #[serde(rename = "ID")]
    id: String,
    address: String,
}

impl Configuration {
    fn members(&self) -> Vec<RaftServer> {
        let convert = |server: &Server| RaftServer {
            id: server.id.as_str().into(),
            address: server.address.as_str().into(),
            voter: server.suffrage == VOTER,
        };
        self.servers.iter().map(convert).collect()
    }

    /// Returns `None` if `edit` changes nothing, or leaves no server.
    fn edited(&self, edit: &Edit<'_>) -> Option<Self> {
        let members = Some(edit(&self.members())).filter(|new| !new.is_empty() && *new != self.members())?;
        let convert = |member: &RaftServer| Server {
            id: member.id.to_string(),
            address: member.address.to_string(),
            suffrage: if member.voter { VOTER } else { NON_VOTER },
        };
        Some(Self { servers: members.iter().map(convert).collect() })
    }
}

/// Turns the members of a stored configuration into its new members.
pub type Edit<'a> = dyn Fn(&[RaftServer]) -> Vec<RaftServer> + 'a;

struct LoggedConfiguration {
    entry: Entry,
    configuration: Configuration,
    offset: u64,
    length: usize,
}

/// The configurations that Raft can still use, or send to a follower.
pub struct Stored {
    /// The latest comes first.
    logged: Vec<LoggedConfiguration>,
    snapshot: Option<Snapshot>,
}

impl Stored {
    /// Returns `None` if the log is damaged, or is not a Bolt database.
    pub fn read(log: &Path, snapshot_dirs: impl Iterator<Item = PathBuf>) -> Option<Self> {
        let read_snapshot = |dir: PathBuf| {
            let path = dir.join("meta.json");
            serde_json::from_slice(&fs::read(&path).ok()?).ok().map(|snapshot| Snapshot { path, ..snapshot })
        };
        let newest = snapshot_dirs.filter_map(read_snapshot).max_by_key(|snapshot| (snapshot.term, snapshot.index));
        let mut logged = Vec::new();
        let mut add = |Located { offset, bytes }: Located<&[u8]>| {
            let entry: Entry = decode(bytes)?;
            if entry.r#type == CONFIGURATION_ENTRY {
                let configuration = decode(entry.data.as_ref()?)?;
                logged.push(LoggedConfiguration { entry, configuration, offset, length: bytes.len() });
            }
            Some(logged.len())
        };
        let end = Database::open(log)?.visit_backwards(b"logs", |_, value| match add(value) {
            Some(..CONFIGURATIONS_IN_USE) => Continue(()),
            count => Break(count),
        })?;
        let is_in_use = |snapshot: &Snapshot| {
            logged.iter().filter(|logged| logged.entry.index > snapshot.index).count() < CONFIGURATIONS_IN_USE
        };
        (end != Break(None)).then_some(Self { snapshot: newest.filter(is_in_use), logged })
    }

    /// The configuration with which dkron would start.
    pub fn latest(&self) -> Option<Vec<RaftServer>> {
        let snapshot_index = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
        match self.logged.first().filter(|logged| logged.entry.index > snapshot_index) {
            Some(logged) => Some(logged.configuration.members()),
            None => Some(self.snapshot.as_ref()?.configuration.members()),
        }
    }
}

/// Applies `edit` to each configuration that is in use.
///
/// # Errors
/// A file cannot be written. Or the log is unreadable, locked or has no room for the result: nothing has then changed.
pub fn edit(log: &Path, snapshot_dirs: impl Iterator<Item = PathBuf>, edit: &Edit<'_>) -> io::Result<()> {
    let file = File::options().write(true).open(log)?;
    // Bolt holds the same lock while dkron runs.
    file.try_lock().map_err(|error| io::Error::other(format!("cannot lock raft.db: {error}")))?;
    let stored =
        Stored::read(log, snapshot_dirs).ok_or_else(|| io::Error::other("raft.db is not a readable BoltDB file"))?;
    let mut writes = Vec::new();
    for LoggedConfiguration { entry, configuration, offset, length } in stored.logged.into_iter().rev() {
        let Some(configuration) = configuration.edited(edit) else { continue };
        let encode_entry =
            |with_names| encode(&Entry { data: Some(encode(&configuration, with_names)?.into()), ..entry }, with_names);
        let fitting = [true, false].into_iter().filter_map(encode_entry).find(|bytes| bytes.len() <= length);
        let mut bytes =
            fitting.ok_or_else(|| io::Error::other("the new addresses are too long for their entry in raft.db"))?;
        bytes.resize(length, 0);
        writes.push(Located { offset, bytes });
    }
    if let Some(snapshot) = stored.snapshot
        && let Some(configuration) = snapshot.configuration.edited(edit)
    {
        let snapshot = Snapshot { configuration, ..snapshot };
        atomic_file::write(&snapshot.path, &serde_json::to_vec(&snapshot)?, WriteMode::Durable)?;
    }
    writes.iter().try_for_each(|write| file.write_all_at(&write.bytes, write.offset).and_then(|()| file.sync_data()))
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
