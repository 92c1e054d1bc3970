//! Ways to damage a `raft.db`, as a faulty disk or an incomplete copy would.

use std::fs;
use std::io;
use std::path::Path;

const GARBAGE: u8 = 0xa5;

/// dkron's database begins with two meta pages of 4 KiB, and opens if either is valid.
const HEADER_LENGTH: usize = 2 * 4096;

#[derive(Clone, Copy, Debug)]
pub enum Damage {
    /// The header is overwritten.
    Header,
    /// Everything after the header is cut off. Only real dkron's file format has a header that can stay intact.
    Truncated,
    /// Everything after the header is overwritten. This also needs real dkron's file format.
    DataPages,
}

impl Damage {
    pub fn apply(self, database: &Path) -> io::Result<()> {
        let mut content = fs::read(database)?;
        let header_length = content.len().min(HEADER_LENGTH);
        match self {
            Self::Header => content[..header_length].fill(GARBAGE),
            Self::Truncated => content.truncate(header_length),
            Self::DataPages => content[header_length..].fill(GARBAGE),
        }
        fs::write(database, content)
    }
}
