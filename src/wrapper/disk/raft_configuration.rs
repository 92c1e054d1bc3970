//! Reads the latest Raft configuration from dkron's log and snapshots, as Raft does when it starts. dkron itself only
//! reports the configuration once it is running, and has begun to dial the other members.

use std::fs;
use std::ops::ControlFlow::{Break, Continue};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_bytes::ByteBuf;

use super::bolt::Database;
use crate::common::protocol::state::RaftServer;

/// hashicorp/raft's `LogConfiguration`.
const CONFIGURATION_ENTRY: u8 = 5;

/// hashicorp/raft's `Voter`.
const VOTER: u8 = 0;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    index: u64,
    r#type: u8,
    data: Option<ByteBuf>,
}

/// The file `meta.json` of a snapshot.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Snapshot {
    term: u64,
    index: u64,
    configuration: Configuration,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Configuration {
    servers: Vec<Server>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Server {
    #[serde(rename = "ID")]
    id: String,
    address: String,
    suffrage: u8,
}

/// Returns `None` if there is no configuration, or if any later one may have been overlooked.
pub fn read(log: &Path, snapshot_dirs: impl Iterator<Item = PathBuf>) -> Option<Vec<RaftServer>> {
    let read_snapshot = |dir: PathBuf| serde_json::from_slice::<Snapshot>(&fs::read(dir.join("meta.json")).ok()?).ok();
    let snapshot = snapshot_dirs.filter_map(read_snapshot).max_by_key(|snapshot| (snapshot.term, snapshot.index));
    let snapshot_index = snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
    let last_relevant = Database::open(log)?.visit_backwards(b"logs", |_, value| match decode::<Entry>(value) {
        Some(entry) if entry.index > snapshot_index && entry.r#type != CONFIGURATION_ENTRY => Continue(()),
        entry => Break(entry),
    })?;
    let configuration = match last_relevant {
        Break(None) => return None,
        Break(Some(entry)) if entry.index > snapshot_index => decode(&entry.data?)?,
        _ => snapshot?.configuration,
    };
    let convert = |Server { id, address, suffrage }| RaftServer {
        id: id.into(),
        address: address.into(),
        voter: suffrage == VOTER,
    };
    Some(configuration.servers.into_iter().map(convert).collect())
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    // Deep nesting in a damaged file could overflow the stack.
    deserializer.set_max_depth(8);
    T::deserialize(&mut deserializer).ok()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    /// Written by a follower of dkron 4.1.2, in a cluster that grew from one server to three and then stored 30 jobs.
    const THREE_VOTERS: &[u8] = include_bytes!("../../../tests/fixtures/raft/three-voters.db.gz");

    /// The same log after dkron has applied a `peers.json`, which leaves the configuration in [`SNAPSHOT`].
    const RECOVERED: &[u8] = include_bytes!("../../../tests/fixtures/raft/recovered.db.gz");
    const SNAPSHOT: &str = include_str!("../../../tests/fixtures/raft/meta.json");

    fn unpack(compressed: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        flate2::read::GzDecoder::new(compressed).read_to_end(&mut bytes).unwrap();
        bytes
    }

    fn describe(log: &[u8], snapshot: &str) -> Option<String> {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("raft.db"), log).unwrap();
        fs::write(directory.path().join("meta.json"), snapshot).unwrap();
        let servers = read(&directory.path().join("raft.db"), [directory.path().to_owned()].into_iter())?;
        let voters = servers.iter().filter(|server| server.voter);
        Some(voters.map(|server| format!("{}={}", server.id, server.address)).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn reads_the_later_of_the_configurations_in_the_log_and_the_snapshot() {
        let in_log = Some("dkron-0=127.0.0.2:6868 dkron-1=127.0.0.3:6868 dkron-2=127.0.0.4:6868");
        let in_snapshot = Some("dkron-0=127.0.0.1:0 dkron-1=127.0.0.3:6868");
        let log = unpack(THREE_VOTERS);
        assert_eq!(describe(&log, "").as_deref(), in_log);
        assert_eq!(describe(&log, &SNAPSHOT.replace(r#""Index":56"#, r#""Index":2"#)).as_deref(), in_log);
        assert_eq!(describe(&log, SNAPSHOT).as_deref(), in_snapshot);
        assert_eq!(describe(&unpack(RECOVERED), SNAPSHOT).as_deref(), in_snapshot);
        assert_eq!([describe(&unpack(RECOVERED), ""), describe(b"another engine", SNAPSHOT)], [None, None]);
    }

    #[test]
    fn a_damaged_log_causes_no_panic() {
        let (log, mut random) = (unpack(THREE_VOTERS), fastrand::Rng::with_seed(1));
        let mut is_unreadable = |_: &_| {
            let mut damaged = log.clone();
            // The structure of a page is at its start.
            (0..20).for_each(|_| damaged[random.usize(..log.len() / 4096) * 4096 + random.usize(..64)] = random.u8(..));
            describe(&damaged, "").is_none()
        };
        assert!((1..300).contains(&(0..300).filter(&mut is_unreadable).count()));
    }
}
