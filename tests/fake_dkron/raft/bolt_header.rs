//! The first two pages of `raft.db`: a Bolt database with only the last two configuration entries of the log. The wrapper
//! reads and edits those entries in dkron's format.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::storage::Server;

const PAGE: usize = 4096;
pub const LENGTH: usize = 2 * PAGE;
const MAGIC: u32 = 0xED0C_DAED;
const BUCKET: &[u8] = b"logs";

/// The size of a page's header, of an element, and of a bucket's header.
const UNIT: usize = 16;

/// Every entry is padded to this length, so that it can be found again without reading the tree.
const ENTRY_LENGTH: usize = 1024;

pub struct ConfigurationEntry {
    pub index: u64,
    pub term: u64,
    pub servers: Vec<Server>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    index: u64,
    term: u64,
    r#type: u8,
    data: ByteBuf,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Configuration {
    servers: Vec<Member>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    suffrage: u8,
    #[serde(rename = "ID")]
    id: String,
    address: String,
}

pub fn encode(entries: impl Iterator<Item = ConfigurationEntry>) -> Vec<u8> {
    let values = entries.map(|ConfigurationEntry { index, term, servers }| {
        let servers = servers.into_iter().map(|Server { id, address }| Member { suffrage: 0, id, address }).collect();
        let data = rmp_serde::to_vec_named(&Configuration { servers }).expect("valid MessagePack").into();
        let mut value = rmp_serde::to_vec_named(&Entry { index, term, r#type: 5, data }).expect("valid MessagePack");
        value.resize(ENTRY_LENGTH, 0);
        value
    });
    let bucket = [vec![0; UNIT], leaf_page(b"", &values.collect::<Vec<_>>())].concat();
    // The meta page has the magic number, the page size and the root's page, and ends with an FNV-1a checksum.
    let meta = [MAGIC.into(), PAGE as u64, 1, 0, 0, 0, 0].map(u64::to_le_bytes).concat();
    let checksum =
        meta.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3));
    let mut header = [&[0; UNIT], &meta[..], &checksum.to_le_bytes()].concat();
    header.resize(PAGE, 0);
    header.extend(leaf_page(BUCKET, &[bucket]));
    header.resize(LENGTH, 0);
    header
}

fn leaf_page(key: &[u8], values: &[Vec<u8>]) -> Vec<u8> {
    let mut words = vec![0, 0, 2 | values.len() << 16, 0];
    let mut data = Vec::new();
    for (number, value) in values.iter().enumerate() {
        words.extend([0, (values.len() - number) * UNIT + data.len(), key.len(), value.len()]);
        data.extend([key, value].concat());
    }
    words.into_iter().flat_map(|word| u32::try_from(word).expect("a small number").to_le_bytes()).chain(data).collect()
}

/// Returns `None` if the header is damaged.
pub fn decode(file: &[u8]) -> Option<Vec<ConfigurationEntry>> {
    let page =
        file.get(PAGE + 3 * UNIT + BUCKET.len()..LENGTH).filter(|_| file[UNIT..].starts_with(&MAGIC.to_le_bytes()))?;
    let count = usize::from(page[10]);
    let decode = |value| {
        let Entry { index, term, data, .. } = rmp_serde::from_slice(value).ok()?;
        let Configuration { servers } = rmp_serde::from_slice(&data).ok()?;
        let servers = servers.into_iter().map(|Member { id, address, .. }| Server { id, address }).collect();
        Some(ConfigurationEntry { index, term, servers })
    };
    page.get((count + 1) * UNIT..)?.chunks(ENTRY_LENGTH).take(count).map(decode).collect()
}
