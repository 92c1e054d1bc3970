//! Reads a bucket of a Bolt database, the B+ tree in which dkron keeps its Raft log. It checks every
//! offset, so that a damaged file cannot crash PID 1.
//!
//! A page has a header of 16 bytes, followed by elements of 16 bytes that point to its keys and values. Numbers are
//! little-endian on both supported architectures.

use std::fs::File;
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
    /// Returns `None` unless the file is a Bolt database.
    pub fn open(path: &Path) -> Option<Self> {
        let file = File::open(path).ok()?;
        let first = Meta::read(&file, 0);
        let second = Meta::read(&file, first.as_ref().map_or(4096, |meta| meta.page_size));
        let Meta { page_size, root, .. } = first.into_iter().chain(second).max_by_key(|meta| meta.transaction)?;
        Some(Self { page_count: file.metadata().ok()?.len().checked_div(page_size)?, file, page_size, root })
    }

    /// Calls `visit` with the keys and values of a bucket, the last key first. Returns `None` if the file is damaged, or
    /// lacks that bucket.
    pub fn visit_backwards<T>(
        &self,
        bucket: &[u8],
        visit: impl FnMut(&[u8], Located<&[u8]>) -> ControlFlow<T>,
    ) -> Option<ControlFlow<T>> {
        let find = |key: &[u8], Located { offset, bytes }: Located<&[u8]>| {
            if key == bucket {
                ControlFlow::Break(Located { offset, bytes: bytes.to_vec() })
            } else {
                ControlFlow::Continue(())
            }
        };
        let header = self.walk(self.read_page(self.root)?, find)?.break_value()?;
        // A small bucket has no page of its own, and follows its header.
        let root = match u64_at(&header.bytes, 0)? {
            0 => Located { offset: header.offset + UNIT as u64, bytes: header.bytes.get(UNIT..)?.to_vec() },
            id => self.read_page(id)?,
        };
        self.walk(root, visit)
    }

    fn walk<T>(
        &self,
        mut current: Located<Vec<u8>>,
        mut visit: impl FnMut(&[u8], Located<&[u8]>) -> ControlFlow<T>,
    ) -> Option<ControlFlow<T>> {
        let mut unvisited = Vec::new();
        for _ in 0..self.page_count {
            let page = &current.bytes;
            let (kind, count) = (u16::from_le_bytes(bytes_at(page, 8)?), u16::from_le_bytes(bytes_at(page, 10)?));
            let elements = (1..=usize::from(count)).map(|number| page.get(number * UNIT..));
            match kind {
                BRANCH_PAGE if (unvisited.len() as u64) < self.page_count => {
                    unvisited.extend(elements.map(|element| u64_at(element?, 8)).collect::<Option<Vec<_>>>()?);
                }
                LEAF_PAGE => {
                    for element in elements.rev() {
                        let size_at = |offset| usize::try_from(u32_at(element?, offset)?).ok();
                        let (key, rest) = element?.get(size_at(4)?..)?.split_at_checked(size_at(8)?)?;
                        let offset = current.offset + (page.len() - rest.len()) as u64;
                        let value = Located { offset, bytes: rest.get(..size_at(12)?)? };
                        if let found @ ControlFlow::Break(_) = visit(key, value) {
                            return Some(found);
                        }
                    }
                }
                _ => return None,
            }
            let Some(next) = unvisited.pop() else { return Some(ControlFlow::Continue(())) };
            current = self.read_page(next)?;
        }
        None
    }

    fn read_page(&self, id: u64) -> Option<Located<Vec<u8>>> {
        let offset = id.checked_mul(self.page_size)?;
        let mut header = [0; UNIT];
        self.file.read_exact_at(&mut header, offset).ok()?;
        let length = (u64::from(u32_at(&header, 12)?) + 1).checked_mul(self.page_size)?;
        let mut page = vec![0; usize::try_from(length).ok().filter(|_| length <= MAX_PAGE_BYTES)?];
        self.file.read_exact_at(&mut page, offset).ok().map(|()| Located { offset, bytes: page })
    }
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
