//! Reads a bucket of a Bolt database, the B+ tree in which dkron keeps its Raft log. It checks every
//! offset, so that a damaged file cannot crash PID 1.
//!
//! A page has a header of 16 bytes, followed by elements of 16 bytes that point to its keys and values. Numbers are
//! little-endian on both supported architectures.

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
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let first = Meta::read(&file, 0);
        let second = Meta::read(&file, first.as_ref().map_or(4096, |meta| meta.page_size));
        let latest = first.into_iter().chain(second).filter(|meta| meta.page_size > 0).max_by_key(|it| it.transaction);
        let Meta { page_size, root, .. } = latest.ok_or_else(|| io::Error::other("it has no valid BoltDB header"))?;
        Ok(Self { page_count: file.metadata()?.len() / page_size, file, page_size, root })
    }

    /// Calls `visit` with the values of a bucket in descending order of their keys, from `last_key` on, until it breaks.
    pub fn visit_backwards(
        &self,
        bucket: &str,
        last_key: &[u8],
        mut visit: impl FnMut(Located<&[u8]>) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        let mut header = None;
        self.walk(self.read_page(self.root)?, bucket.as_bytes(), |key, Located { offset, bytes }| {
            header = (key == bucket.as_bytes()).then(|| Located { offset, bytes: bytes.to_vec() });
            Ok(ControlFlow::Break(()))
        })?;
        let Located { offset, bytes } = header.ok_or_else(|| io::Error::other(format!("it has no bucket {bucket}")))?;
        // A small bucket has no page of its own, and follows its header.
        let root = match u64_at(&bytes, 0).zip(bytes.get(UNIT..)).ok_or_else(|| damaged(offset))? {
            (0, page) => Located { offset: offset + UNIT as u64, bytes: page.to_vec() },
            (id, _) => self.read_page(id)?,
        };
        self.walk(root, last_key, |_, value| visit(value))
    }

    fn walk(
        &self,
        mut page: Located<Vec<u8>>,
        last_key: &[u8],
        mut visit: impl FnMut(&[u8], Located<&[u8]>) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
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

fn parse_page(Located { offset, bytes: page }: &Located<Vec<u8>>) -> Option<Vec<Element<'_>>> {
    let (kind, count) = (u16::from_le_bytes(bytes_at(page, 8)?), u16::from_le_bytes(bytes_at(page, 10)?));
    let parse = |number| {
        let element = page.get(number * UNIT..)?;
        let size_at = |offset| usize::try_from(u32_at(element, offset)?).ok();
        if kind == BRANCH_PAGE {
            let key = element.get(size_at(0)?..)?.get(..size_at(4)?)?;
            return Some(Element { key, target: Target::Child(u64_at(element, 8)?) });
        }
        let (key, rest) = element.get(size_at(4)?..)?.split_at_checked(size_at(8)?)?;
        let value = Located { offset: offset + (page.len() - rest.len()) as u64, bytes: rest.get(..size_at(12)?)? };
        Some(Element { key, target: Target::Value(value) })
    };
    matches!(kind, BRANCH_PAGE | LEAF_PAGE).then(|| (1..=usize::from(count)).map(parse).collect())?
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

fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    bytes_at(bytes, offset).map(u64::from_le_bytes)
}
