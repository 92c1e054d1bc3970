//! Reads a bucket of a Bolt database, the B+ tree in which dkron keeps its Raft log. It checks every offset, so that a
//! damaged file cannot crash PID 1.
//!
//! The file consists of pages. The first two name the root page of a tree whose keys are the names of the buckets. Each
//! bucket is a tree of its own. A branch page points to other pages, and a leaf page holds keys and values.
//! [`Database::visit_backwards`] finds a bucket, and walks through its values.
//!
//! A page has a header of 16 bytes, followed by elements of 16 bytes that point to its keys and values. Numbers are
//! little-endian on both supported architectures. These are the fields that are read, with their offsets in bytes:
//!
//! | structure | fields |
//! | --- | --- |
//! | page header | 8: kind, 10: number of elements, 12: number of further pages that this one extends over |
//! | meta page, after its header | 0: magic, 8: page size, 16: root page, 48: transaction, 56: checksum |
//! | branch element | 0: distance to the key, 4: size of the key, 8: child page |
//! | leaf element | 4: distance to the key, 8: size of the key, 12: size of the value, which follows the key |
//! | bucket header | 0: root page, or 0 if the bucket's only page follows the header |

use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use crate::common::hash::fnv1a;

const MAGIC: u32 = 0xED0C_DAED;
const BRANCH_PAGE: u16 = 1;
const LEAF_PAGE: u16 = 2;

/// The size of a page's header, of an element, and of a bucket's header.
const UNIT: usize = 16;

/// A page grows with its values. dkron's largest ones are executions, whose output is limited to 256 KB.
const MAX_PAGE_BYTES: u64 = 16 << 20;

pub struct Database {
    file: File,
    page_size: u64,
    root: u64,
    /// A walk that visits more pages than the file has is in a cycle.
    page_count: u64,
}

/// A value, or a page, and where it is in the file.
pub struct Located<T> {
    pub offset: u64,
    pub bytes: T,
}

/// One of the two pages that take turns in describing the latest transaction.
struct Meta {
    page_size: u64,
    root: u64,
    transaction: u64,
}

impl Meta {
    fn read(file: &File, offset: u64) -> Option<Self> {
        let mut page = [0; UNIT + 64];
        file.read_exact_at(&mut page, offset).ok()?;
        let meta = &page[UNIT..];
        let is_valid = u32_at(meta, 0)? == MAGIC && fnv1a(&meta[..56]) == u64_at(meta, 56)?;
        is_valid.then_some(Self {
            page_size: u32_at(meta, 8)?.into(),
            root: u64_at(meta, 16)?,
            transaction: u64_at(meta, 48)?,
        })
    }
}

impl Database {
    /// Opens the database as of its latest transaction that has a valid meta page.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let first = Meta::read(&file, 0);
        let second = Meta::read(&file, first.as_ref().map_or(4096, |meta| meta.page_size));
        let latest = first.into_iter().chain(second).filter(|meta| meta.page_size > 0).max_by_key(|it| it.transaction);
        let Meta { page_size, root, .. } = latest.ok_or_else(|| io::Error::other("it has no valid BoltDB header"))?;
        Ok(Self { page_count: file.metadata()?.len() / page_size, file, page_size, root })
    }

    /// Calls `visit` with the values of a bucket in descending order of their keys, from `last_key` on, until it
    /// breaks.
    pub fn visit_backwards(
        &self,
        bucket: &str,
        last_key: &[u8],
        mut visit: impl FnMut(Located<&[u8]>) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        self.walk(self.read_bucket_root(bucket)?, last_key, |_, value| visit(value))
    }

    fn read_bucket_root(&self, bucket: &str) -> io::Result<Located<Vec<u8>>> {
        let mut header = None;
        // If the bucket exists, its name is the first key that the walk visits.
        self.walk(self.read_page(self.root)?, bucket.as_bytes(), |key, Located { offset, bytes }| {
            header = (key == bucket.as_bytes()).then(|| Located { offset, bytes: bytes.to_vec() });
            Ok(ControlFlow::Break(()))
        })?;
        let Located { offset, bytes } = header.ok_or_else(|| io::Error::other(format!("it has no bucket {bucket}")))?;
        // A small bucket has no page of its own, and follows its header.
        match u64_at(&bytes, 0).zip(bytes.get(UNIT..)).ok_or_else(|| damaged(offset))? {
            (0, page) => Ok(Located { offset: offset + UNIT as u64, bytes: page.to_vec() }),
            (id, _) => self.read_page(id),
        }
    }

    /// Visits the keys up to `last_key` in the tree below `page`, the highest first.
    fn walk(
        &self,
        mut page: Located<Vec<u8>>,
        last_key: &[u8],
        mut visit: impl FnMut(&[u8], Located<&[u8]>) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        // A stack of page IDs, with the page that has the highest keys on top.
        let mut unvisited = Vec::new();
        for _ in 0..self.page_count {
            let elements = parse_page(&page).filter(|_| (unvisited.len() as u64) < self.page_count);
            let first_child = unvisited.len();
            for Element { key, target } in elements.ok_or_else(|| damaged(page.offset))?.into_iter().rev() {
                match target {
                    _ if key > last_key => {}
                    Target::Child(id) => unvisited.push(id),
                    Target::Value(value) => {
                        if visit(key, value)?.is_break() {
                            return Ok(());
                        }
                    }
                }
            }
            unvisited[first_child..].reverse();
            let Some(next) = unvisited.pop() else { return Ok(()) };
            page = self.read_page(next)?;
        }
        Err(damaged(page.offset))
    }

    fn read_page(&self, id: u64) -> io::Result<Located<Vec<u8>>> {
        let offset = id.saturating_mul(self.page_size);
        let read = |bytes: &mut [u8]| {
            self.file.read_exact_at(bytes, offset).map_err(|error| io::Error::other(format!("page {id}: {error}")))
        };
        let mut header = [0; UNIT];
        read(&mut header)?;
        let length = u32_at(&header, 12).map(|overflow| (u64::from(overflow) + 1).saturating_mul(self.page_size));
        let length = length.filter(|length| *length <= MAX_PAGE_BYTES).and_then(|length| length.try_into().ok());
        let mut bytes = vec![0; length.ok_or_else(|| io::Error::other(format!("page {id} is larger than 16 MiB")))?];
        read(&mut bytes).map(|()| Located { offset, bytes })
    }
}

struct Element<'a> {
    key: &'a [u8],
    target: Target<'a>,
}

enum Target<'a> {
    /// The page whose keys begin with the element's key.
    Child(u64),
    Value(Located<&'a [u8]>),
}

/// Returns the elements of a page in ascending order of their keys, or `None` if the page is damaged.
fn parse_page(page: &Located<Vec<u8>>) -> Option<Vec<Element<'_>>> {
    let kind = u16::from_le_bytes(bytes_at(&page.bytes, 8)?);
    let count = u16::from_le_bytes(bytes_at(&page.bytes, 10)?);
    // The first unit is the page's header.
    let starts = (1..=usize::from(count)).map(|number| number * UNIT);
    match kind {
        BRANCH_PAGE => starts.map(|start| parse_branch_element(page, start)).collect(),
        LEAF_PAGE => starts.map(|start| parse_leaf_element(page, start)).collect(),
        _ => None,
    }
}

fn parse_branch_element(page: &Located<Vec<u8>>, start: usize) -> Option<Element<'_>> {
    let element = page.bytes.get(start..)?;
    let (key_distance, key_size) = (size_at(element, 0)?, size_at(element, 4)?);
    let key = element.get(key_distance..)?.get(..key_size)?;
    Some(Element { key, target: Target::Child(u64_at(element, 8)?) })
}

fn parse_leaf_element(page: &Located<Vec<u8>>, start: usize) -> Option<Element<'_>> {
    let element = page.bytes.get(start..)?;
    let (key_distance, key_size, value_size) = (size_at(element, 4)?, size_at(element, 8)?, size_at(element, 12)?);
    let (key, rest) = element.get(key_distance..)?.split_at_checked(key_size)?;
    let value_start = start + key_distance + key_size;
    let value = Located { offset: page.offset + value_start as u64, bytes: rest.get(..value_size)? };
    Some(Element { key, target: Target::Value(value) })
}

fn damaged(offset: u64) -> io::Error {
    io::Error::other(format!("the page at byte {offset} is damaged"))
}

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    bytes_at(bytes, offset).map(u32::from_le_bytes)
}

fn size_at(bytes: &[u8], offset: usize) -> Option<usize> {
    usize::try_from(u32_at(bytes, offset)?).ok()
}

fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    bytes_at(bytes, offset).map(u64::from_le_bytes)
}
