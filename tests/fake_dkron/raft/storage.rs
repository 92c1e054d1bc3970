//! Raft's persistent state: the term, the vote and the log.
//!
//! Every change is appended as one line of JSON to `<data-dir>/raft/raft.db`, and replayed on startup. There are no
//! snapshots, so the log is never compacted.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::bolt_header::{self, ConfigurationEntry};
use super::files;
use crate::jobs::store::Command;

/// The exit code of a Go program that panics.
const PANIC_EXIT_CODE: i32 = 2;

/// A server in the Raft configuration, or in `peers.json`. As in dkron, every server is a voter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    pub id: String,
    pub address: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Payload {
    /// An entry without content, which a new leader appends at the start of its term.
    Noop,
    Configuration(Vec<Server>),
    Command(Command),
}

/// A log entry. Its index is its position in the log, starting at 1.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Entry {
    pub term: u64,
    pub payload: Payload,
}

/// One line of `raft.db`.
#[derive(Serialize, Deserialize)]
enum Record {
    Term {
        term: u64,
        voted_for: Option<String>,
    },
    /// Stores an entry, and discards any existing entries at or after `index`.
    Entry {
        index: u64,
        entry: Entry,
    },
    /// Replaces all earlier configurations with the contents of `peers.json`.
    Recovered {
        servers: Vec<Server>,
    },
}

struct Configuration {
    /// The index of the log entry that contains this configuration, or 0 if it came from `peers.json`.
    index: u64,
    servers: Vec<Server>,
}

/// The persistent state and its file, which stays locked until the process exits.
pub struct Storage {
    file: File,
    pub term: u64,
    pub voted_for: Option<String>,
    entries: Vec<Entry>,
    /// All configurations, oldest first. Truncating the log can make an earlier one current again.
    configurations: Vec<Configuration>,
}

impl Storage {
    /// Loads the state from `data_dir`, and then applies and deletes `peers.json` if it exists. Blocks while another
    /// process has `raft.db` locked.
    ///
    /// # Errors
    /// Returns dkron's message if the data directory cannot be used, if `raft.db` is corrupt, if `peers.json` is
    /// invalid, or if `peers.json` exists but there is no Raft state.
    pub fn open(data_dir: &Path) -> Result<Self, String> {
        let raft_dir = data_dir.join("raft");
        files::prepare_snapshot_dir(&raft_dir).map_err(|error| format!("file snapshot store: {error}"))?;
        let files::Database { file, header, records } = files::open_database(&raft_dir.join("raft.db"))
            .map_err(|error| format!("error creating new raft store: {error}"))?;
        let mut storage = Self { file, term: 0, voted_for: None, entries: Vec::new(), configurations: Vec::new() };
        for record in records {
            storage.apply(record);
        }
        for entry in header {
            storage.adopt(entry);
        }
        let peers_path = raft_dir.join("peers.json");
        if peers_path.is_file() {
            fs::read_to_string(&peers_path)
                .and_then(|peers_json| storage.recover(&peers_json))
                .and_then(|()| fs::remove_file(&peers_path))
                .map_err(|error| format!("recovery failed: {error}"))?;
        }
        Ok(storage)
    }

    /// Takes the servers from an entry of the header, which the wrapper may have edited.
    fn adopt(&mut self, ConfigurationEntry { index, term, servers }: ConfigurationEntry) {
        let entry = (1..).zip(&mut self.entries).find(|(position, entry)| *position == index && entry.term == term);
        if let Some(((_, entry), configuration)) =
            entry.zip(self.configurations.iter_mut().find(|it| it.index == index))
        {
            entry.payload = Payload::Configuration(servers.clone());
            configuration.servers = servers;
        }
    }

    fn write_header(&self) -> io::Result<()> {
        let last_two = self.configurations.iter().rev().take(2).rev().filter(|it| it.index > 0);
        let entries = last_two.map(|it| ConfigurationEntry {
            index: it.index,
            term: self.term_at(it.index),
            servers: it.servers.clone(),
        });
        self.file.write_all_at(&bolt_header::encode(entries), 0)
    }

    fn recover(&mut self, peers_json: &str) -> io::Result<()> {
        let servers: Vec<Server> = serde_json::from_str(peers_json)
            .map_err(|error| io::Error::other(format!("failed to parse peers.json: {error}")))?;
        if !self.has_state() {
            return Err(io::Error::other(
                "refused to recover cluster with no initial state, this is probably an operator error",
            ));
        }
        self.persist(Record::Recovered { servers });
        Ok(())
    }

    /// Whether a term or a log entry has ever been stored.
    pub fn has_state(&self) -> bool {
        self.term > 0 || !self.entries.is_empty()
    }

    pub fn last_index(&self) -> u64 {
        self.entries.len() as u64
    }

    /// The term of the entry at `index`, or 0 if there is no such entry.
    pub fn term_at(&self, index: u64) -> u64 {
        self.entry(index).map_or(0, |entry| entry.term)
    }

    pub fn entry(&self, index: u64) -> Option<&Entry> {
        let position = usize::try_from(index.checked_sub(1)?).ok()?;
        self.entries.get(position)
    }

    pub fn entries_from(&self, first_index: u64, max_entries: usize) -> Vec<Entry> {
        (first_index..).take(max_entries).map_while(|index| self.entry(index).cloned()).collect()
    }

    /// The servers in the latest configuration, whether or not it is committed.
    pub fn servers(&self) -> &[Server] {
        self.configurations.last().map_or(&[], |configuration| &configuration.servers)
    }

    /// The log index of the latest configuration, or 0 if there is none or it came from `peers.json`.
    pub fn configuration_index(&self) -> u64 {
        self.configurations.last().map_or(0, |configuration| configuration.index)
    }

    /// Whether the latest configuration came from `peers.json`.
    pub fn is_from_peers_json(&self) -> bool {
        self.configurations.last().is_some_and(|configuration| configuration.index == 0)
    }

    /// Stores the current term, and the candidate that this server has voted for in that term.
    pub fn set_term(&mut self, term: u64, voted_for: Option<String>) {
        self.persist(Record::Term { term, voted_for });
    }

    /// Stores `entry` at `index`, and discards any existing entries at or after that index.
    pub fn put_entry(&mut self, index: u64, entry: Entry) {
        self.persist(Record::Entry { index, entry });
    }

    /// Applies `record` to the state in memory, and appends it to the file.
    ///
    /// Exits if the file cannot be written. Real dkron only does so for the term: if it cannot store a log entry, it
    /// rejects the entry and keeps running.
    fn persist(&mut self, record: Record) {
        let line = serde_json::to_string(&record).expect("a record is valid JSON") + "\n";
        self.apply(record);
        if let Err(error) = self.file.write_all(line.as_bytes()).and_then(|()| self.write_header()) {
            eprintln!("panic: failed to write to raft.db: {error}");
            std::process::exit(PANIC_EXIT_CODE);
        }
    }

    fn apply(&mut self, record: Record) {
        match record {
            Record::Term { term, voted_for } => {
                self.term = term;
                self.voted_for = voted_for;
            }
            Record::Recovered { servers } => self.configurations = vec![Configuration { index: 0, servers }],
            Record::Entry { index, entry } => {
                self.entries.truncate(usize::try_from(index.saturating_sub(1)).unwrap_or(usize::MAX));
                self.configurations.retain(|configuration| configuration.index < index);
                if let Payload::Configuration(servers) = &entry.payload {
                    self.configurations.push(Configuration { index, servers: servers.clone() });
                }
                self.entries.push(entry);
            }
        }
    }
}
