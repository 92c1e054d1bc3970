//! memberlist's exchange of member lists, in its real wire format, for the wrapper of an agent. Unlike memberlist, the
//! fake does not compress its response, and adds no state of Serf's own.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{IpAddr, TcpStream};

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::key::{ENCRYPTED, Key};
use super::table::{Liveness, MemberRecord};

const PUSH_PULL: u8 = 6;

/// The bytes with which an exchange can begin.
pub const FIRST_BYTES: [u8; 2] = [PUSH_PULL, ENCRYPTED];

/// The byte with which Serf marks a member's metadata as a map of tags.
const TAGS_MARKER: u8 = 0xff;

/// The states in the order of their numbers.
const STATES: [Liveness; 4] = [Liveness::Alive, Liveness::Suspect, Liveness::Dead, Liveness::Left];

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Header {
    nodes: usize,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeState {
    name: String,
    addr: ByteBuf,
    port: u16,
    meta: ByteBuf,
    incarnation: u64,
    state: usize,
}

impl NodeState {
    fn from_record(record: &MemberRecord) -> io::Result<Self> {
        let tags = rmp_serde::to_vec(&record.tags).map_err(io::Error::other)?;
        let ip = match record.ip {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        Ok(Self {
            name: record.name.clone(),
            addr: ip.octets().to_vec().into(),
            port: record.port,
            meta: [&[TAGS_MARKER], tags.as_slice()].concat().into(),
            incarnation: record.incarnation,
            state: STATES.iter().position(|state| *state == record.liveness).unwrap_or_default(),
        })
    }

    fn into_record(self) -> Option<MemberRecord> {
        let tags: BTreeMap<String, String> = rmp_serde::from_slice(self.meta.strip_prefix(&[TAGS_MARKER])?).ok()?;
        Some(MemberRecord {
            name: self.name,
            ip: IpAddr::from(<[u8; 16]>::try_from(self.addr.as_slice()).ok()?).to_canonical(),
            port: self.port,
            tags,
            incarnation: self.incarnation,
            liveness: *STATES.get(self.state)?,
            is_leaving: false,
        })
    }
}

/// Reads the caller's member records.
///
/// # Errors
/// Fails if the connection fails, or if the message is not a member list that is encrypted as `key` requires.
pub fn read(stream: &mut TcpStream, key: Option<&Key>) -> io::Result<Vec<MemberRecord>> {
    let Some(key) = key else { return read_plain(stream) };
    let mut header = [0; 5];
    stream.read_exact(&mut header)?;
    let [ENCRYPTED, length @ ..] = header else { return Err(io::ErrorKind::InvalidData.into()) };
    let mut message = header.to_vec();
    stream.take(u32::from_be_bytes(length).into()).read_to_end(&mut message)?;
    read_plain(&mut key.decrypt(&message)?.as_slice())
}

fn read_plain(reader: &mut impl Read) -> io::Result<Vec<MemberRecord>> {
    let mut message_type = [0];
    reader.read_exact(&mut message_type)?;
    if message_type != [PUSH_PULL] {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let header: Header = rmp_serde::from_read(&mut *reader).map_err(io::Error::other)?;
    let mut read_record = || rmp_serde::from_read::<_, NodeState>(&mut *reader).ok()?.into_record();
    (0..header.nodes).map(|_| read_record().ok_or_else(|| io::ErrorKind::InvalidData.into())).collect()
}

/// Writes this node's member records.
///
/// # Errors
/// Fails if the connection fails.
pub fn write(stream: &mut TcpStream, records: &[MemberRecord], key: Option<&Key>) -> io::Result<()> {
    let mut message = vec![PUSH_PULL];
    rmp_serde::encode::write_named(&mut message, &Header { nodes: records.len() }).map_err(io::Error::other)?;
    for record in records {
        rmp_serde::encode::write_named(&mut message, &NodeState::from_record(record)?).map_err(io::Error::other)?;
    }
    stream.write_all(&key.map_or_else(|| Ok(message.clone()), |key| key.encrypt(&message))?)
}
