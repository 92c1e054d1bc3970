//! Just enough of memberlist's push/pull state exchange for a relay, which is not a Serf member itself, to pass member
//! records from one fake dkron to another.
//!
//! The relay starts an exchange with a real memberlist message that lists no members. It can then forward the response
//! unchanged to another node. That response is in the fake's own format: the message type, a 4-byte big-endian length,
//! and a JSON body.

use std::io::{self, Read, Write};
use std::net::TcpStream;

use super::table::MemberRecord;

/// memberlist's message type for a push/pull exchange, which is the first byte of the message.
pub const MESSAGE_TYPE: u8 = 6;

/// memberlist's message type for an error response.
const ERROR_MESSAGE_TYPE: u8 = 13;

/// The MessagePack header of a real push/pull message with no members: `{Nodes: 0, UserStateLen: 0, Join: false}`.
const EMPTY_STATE_HEADER: &[u8] = b"\x83\xa5Nodes\x00\xacUserStateLen\x00\xa4Join\xc2";

const MAX_BODY_BYTES: u32 = 1 << 20;

/// Reads the other side's member records, from either a real message with no members or a message of a fake.
///
/// # Errors
/// Fails if the connection fails, or if the message is in any other format.
pub fn read(stream: &mut TcpStream) -> io::Result<Vec<MemberRecord>> {
    let mut prefix = [0; 2];
    stream.read_exact(&mut prefix)?;
    let [message_type, second_byte] = prefix;
    if second_byte == EMPTY_STATE_HEADER[0] {
        let mut rest = vec![0; EMPTY_STATE_HEADER.len() - 1];
        stream.read_exact(&mut rest)?;
        return if rest == EMPTY_STATE_HEADER[1..] { Ok(Vec::new()) } else { Err(io::ErrorKind::InvalidData.into()) };
    }
    let mut length_bytes = [second_byte, 0, 0, 0];
    stream.read_exact(&mut length_bytes[1..])?;
    let length = u32::from_be_bytes(length_bytes);
    if message_type != MESSAGE_TYPE || length > MAX_BODY_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut json = vec![0; length as usize];
    stream.read_exact(&mut json)?;
    Ok(serde_json::from_slice(&json)?)
}

/// Writes member records in the fake's format.
///
/// # Errors
/// Fails if the connection fails.
pub fn write(stream: &mut TcpStream, records: &[MemberRecord]) -> io::Result<()> {
    let json = serde_json::to_vec(records)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    stream.write_all(&[&[MESSAGE_TYPE], length.to_be_bytes().as_slice(), &json].concat())
}

/// Rejects the exchange, as a node with encrypted gossip does.
///
/// # Errors
/// Fails if the connection fails.
pub fn reject(stream: &mut TcpStream) -> io::Result<()> {
    stream.write_all(&[ERROR_MESSAGE_TYPE])
}
