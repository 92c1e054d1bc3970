//! The wire format of a member list in hashicorp/memberlist, the library under Serf, which calls it a push/pull message.
//!
//! A message is one byte for its type, a MessagePack header, one MessagePack map for each member, and Serf's own state.
//! It may be wrapped in a compressed message, and that in an encrypted one.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};

use aes_gcm::aead::consts::U12;
use aes_gcm::aead::{Aead, KeyInit, Payload};
use aes_gcm::aes::Aes192;
use aes_gcm::{Aes128Gcm, Aes256Gcm, AesGcm};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use weezl::BitOrder;

use crate::wrapper::sys::random;

/// The limit for a member list, compressed or not. A member takes about 250 bytes.
pub const MAX_MESSAGE_SIZE: usize = 8 << 20;

// Message types.
const PUSH_PULL: u8 = 6;
const COMPRESSED: u8 = 9;
const ENCRYPTED: u8 = 10;

/// The type of Serf's own state, which follows the members.
const SERF_PUSH_PULL: u8 = 2;

/// The encryption format without padding, which every version of dkron uses.
const ENCRYPTION_VERSION: u8 = 1;

const NONCE_SIZE: usize = 12;
const TAG_SIZE: usize = 16;

/// The byte with which Serf marks a member's metadata as a map of tags.
const TAGS_MARKER: u8 = 0xff;

#[derive(Debug)]
pub struct MemberList {
    pub members: Vec<Member>,
    /// Serf's logical clock.
    pub clock: Option<u64>,
    /// The whole message, neither compressed nor encrypted.
    pub encoded: Vec<u8>,
}

#[derive(Debug)]
pub struct Member {
    pub name: String,
    pub address: SocketAddr,
    pub liveness: MemberLiveness,
    pub is_server: bool,
    /// This member's part of the message.
    pub encoded: Vec<u8>,
}

/// A member's state in the failure detector, in the order of memberlist's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberLiveness {
    Alive,
    /// The member has missed a probe. Serf still lists it as alive.
    Suspect,
    Dead,
    Left,
}

impl Member {
    pub fn is_live_server(&self) -> bool {
        self.is_server && matches!(self.liveness, MemberLiveness::Alive | MemberLiveness::Suspect)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Compressed {
    buf: ByteBuf,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Header {
    nodes: usize,
    #[serde(skip_deserializing)]
    user_state_len: usize,
    #[serde(skip_deserializing)]
    join: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SerfState<'a> {
    l_time: u64,
    /// The time of each member's latest intent to join or to leave.
    #[serde(skip_deserializing)]
    status_l_times: BTreeMap<&'a str, u64>,
    #[serde(skip_deserializing)]
    left_members: Vec<&'a str>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GossipMember {
    name: String,
    addr: ByteBuf,
    port: u16,
    meta: Option<ByteBuf>,
    incarnation: u32,
    state: u8,
    /// The member's protocol versions.
    vsn: Option<ByteBuf>,
}

#[derive(Deserialize)]
struct GossipTags {
    server: Option<String>,
}

/// Encodes a list with one member or none. Sending an empty list changes nothing on the receiver.
pub fn encode(member: Option<&Member>) -> Vec<u8> {
    match member {
        Some(member) => [encode_header(1, 0).as_slice(), &member.encoded].concat(),
        None => encode_header(0, 0),
    }
}

/// Encodes a list that says that `member` has left. memberlist ignores that about a dead member, so the same list first
/// says that it is alive.
///
/// # Errors
/// `InvalidData` if `member` is not from a decoded list.
pub fn encode_departure(member: &Member) -> io::Result<Vec<u8>> {
    let mut raw: GossipMember = read_value(&mut member.encoded.as_slice())?;
    raw.incarnation = raw.incarnation.saturating_add(1);
    let mut message = encode_header(2, 0);
    for state in [MemberLiveness::Alive, MemberLiveness::Left] {
        raw.state = state as u8;
        rmp_serde::encode::write_named(&mut message, &raw).map_err(|_| invalid())?;
    }
    Ok(message)
}

/// Encodes an empty list with Serf's logical `clock`, and with the intent of the member `leaving` to leave just after that.
///
/// # Errors
/// None in practice, because writing to memory does not fail.
pub fn encode_serf_state(clock: u64, leaving: Option<&str>) -> io::Result<Vec<u8>> {
    let status_l_times = leaving.iter().map(|name| (*name, clock)).collect();
    let state = SerfState { l_time: clock, status_l_times, left_members: Vec::from_iter(leaving) };
    let state = rmp_serde::to_vec_named(&state).map_err(|_| invalid())?;
    Ok([encode_header(0, 1 + state.len()), vec![SERF_PUSH_PULL], state].concat())
}

fn encode_header(nodes: usize, user_state_len: usize) -> Vec<u8> {
    [vec![PUSH_PULL], rmp_serde::to_vec_named(&Header { nodes, user_state_len, join: false }).unwrap_or_default()]
        .concat()
}

/// Decodes a message that is not encrypted.
///
/// # Errors
/// `InvalidData` if the message is not a member list.
pub fn decode(mut message: Vec<u8>) -> io::Result<MemberList> {
    if let Some(mut rest) = message.strip_prefix(&[COMPRESSED]) {
        message = decompress(&read_value::<Compressed>(&mut rest)?.buf)?;
    }
    let mut rest = message.strip_prefix(&[PUSH_PULL]).ok_or_else(invalid)?;
    let header: Header = read_value(&mut rest)?;
    let members = (0..header.nodes).map(|_| read_member(&mut rest)).collect::<io::Result<_>>()?;
    let state = rest.strip_prefix(&[SERF_PUSH_PULL]).and_then(|mut state| read_value::<SerfState<'_>>(&mut state).ok());
    Ok(MemberList { members, clock: state.map(|state| state.l_time), encoded: message })
}

fn decompress(mut compressed: &[u8]) -> io::Result<Vec<u8>> {
    let mut decoder = weezl::decode::Decoder::new(BitOrder::Lsb, 8);
    let mut message = Vec::new();
    let mut chunk = [0; 4096];
    while message.len() <= MAX_MESSAGE_SIZE {
        let result = decoder.decode_bytes(compressed, &mut chunk);
        compressed = &compressed[result.consumed_in..];
        message.extend(&chunk[..result.consumed_out]);
        match result.status {
            Ok(weezl::LzwStatus::Ok) => {}
            Ok(weezl::LzwStatus::Done) => return Ok(message),
            Ok(weezl::LzwStatus::NoProgress) | Err(_) => break,
        }
    }
    Err(invalid())
}

/// Reads one member, and advances `rest` past it.
fn read_member(rest: &mut &[u8]) -> io::Result<Member> {
    let start = *rest;
    let raw: GossipMember = read_value(rest)?;
    let ipv4 = <[u8; 4]>::try_from(raw.addr.as_slice()).map(IpAddr::from);
    let ip = ipv4.or_else(|_| <[u8; 16]>::try_from(raw.addr.as_slice()).map(IpAddr::from)).map_err(|_| invalid())?;
    let tags =
        raw.meta.as_ref().and_then(|meta| read_value::<GossipTags>(&mut meta.strip_prefix(&[TAGS_MARKER])?).ok());
    let states = [MemberLiveness::Alive, MemberLiveness::Suspect, MemberLiveness::Dead, MemberLiveness::Left];
    Ok(Member {
        name: raw.name,
        address: SocketAddr::new(ip.to_canonical(), raw.port),
        liveness: *states.get(usize::from(raw.state)).ok_or_else(invalid)?,
        is_server: tags.is_some_and(|tags| tags.server.as_deref() == Some("true")),
        encoded: start[..start.len() - rest.len()].to_vec(),
    })
}

/// Reads one MessagePack value, and advances `rest` past it.
fn read_value<T: DeserializeOwned>(rest: &mut &[u8]) -> io::Result<T> {
    let mut deserializer = rmp_serde::Deserializer::new(rest);
    // Deep nesting could overflow the small stack of this thread. All valid values are flat maps.
    deserializer.set_max_depth(4);
    T::deserialize(&mut deserializer).map_err(|_| invalid())
}

pub(super) fn invalid() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the response is not a Serf member list; check dkron's setting encrypt")
}

/// The key with which a cluster's gossip is encrypted.
#[derive(Clone)]
pub struct Key(Vec<u8>);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

#[derive(Clone, Copy)]
enum Direction {
    Encrypt,
    Decrypt,
}

impl Key {
    pub fn from_base64(text: &str) -> Option<Self> {
        // Like Go, ignore line breaks. A key from a Secret often ends in one.
        STANDARD.decode(text.replace(['\r', '\n'], "")).ok().map(Self)
    }

    /// Wraps `message` in an encrypted one: its type, four bytes of length, the format's version, a nonce, and the
    /// AES-GCM ciphertext with its tag. The type and the length are authenticated too.
    ///
    /// # Errors
    /// The kernel has no random numbers, or the key has an invalid length.
    pub fn encrypt(&self, message: &[u8]) -> io::Result<Vec<u8>> {
        let length = u32::try_from(1 + NONCE_SIZE + message.len() + TAG_SIZE).map_err(|_| invalid())?;
        let header = [&[ENCRYPTED], length.to_be_bytes().as_slice()].concat();
        let nonce = random::bytes()?;
        let ciphertext = self.apply(Direction::Encrypt, nonce, Payload { msg: message, aad: &header })?;
        Ok([header.as_slice(), &[ENCRYPTION_VERSION], &nonce, &ciphertext].concat())
    }

    /// # Errors
    /// `InvalidData` unless the message was encrypted with this key.
    pub fn decrypt(&self, message: &[u8]) -> io::Result<Vec<u8>> {
        let (header, rest) = message.split_first_chunk::<5>().ok_or_else(invalid)?;
        let rest = rest.strip_prefix(&[ENCRYPTION_VERSION]).ok_or_else(invalid)?;
        let (nonce, ciphertext) = rest.split_first_chunk().ok_or_else(invalid)?;
        self.apply(Direction::Decrypt, *nonce, Payload { msg: ciphertext, aad: header })
    }

    /// Returns a value by which keys can be compared. It is the authentication tag of an empty message, and so reveals no
    /// more about the key than any gossip packet does.
    pub fn check_value(&self) -> Option<String> {
        let tag = self.apply(Direction::Encrypt, *b"dkron-ha key", Payload { msg: &[], aad: b"check" }).ok()?;
        Some(STANDARD.encode(tag.get(..6)?))
    }

    fn apply(&self, direction: Direction, nonce: [u8; NONCE_SIZE], payload: Payload<'_, '_>) -> io::Result<Vec<u8>> {
        let result = match self.0.len() {
            16 => self.apply_with::<Aes128Gcm>(direction, nonce, payload),
            24 => self.apply_with::<AesGcm<Aes192, U12>>(direction, nonce, payload),
            _ => self.apply_with::<Aes256Gcm>(direction, nonce, payload),
        };
        result.ok_or_else(invalid)
    }

    fn apply_with<Cipher: KeyInit + Aead<NonceSize = U12>>(
        &self,
        direction: Direction,
        nonce: [u8; NONCE_SIZE],
        payload: Payload<'_, '_>,
    ) -> Option<Vec<u8>> {
        let cipher = Cipher::new_from_slice(&self.0).ok()?;
        match direction {
            Direction::Encrypt => cipher.encrypt(&nonce.into(), payload).ok(),
            Direction::Decrypt => cipher.decrypt(&nonce.into(), payload).ok(),
        }
    }
}

#[cfg(test)]
mod tests;
