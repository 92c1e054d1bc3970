//! Reads a JSON job list one job at a time, so that a large list never has to be in memory as a whole. Does no I/O.

use std::io::{self, BufRead as _, BufReader, Read, Take};

use flate2::bufread::GzDecoder;
use serde::Deserialize as _;
use serde_json::value::RawValue;

use crate::common::diagnostics;
use crate::common::job_error::JobError;

/// An iterator over the items of a JSON array. It ends after the first error.
///
/// Errors only give a position, because serde's messages quote values, which may be passwords.
pub struct Items<'a> {
    reader: BufReader<Take<Box<dyn Read + Send + 'a>>>,
    max_json_bytes: usize,
    count: usize,
    has_ended: bool,
}

impl<'a> Items<'a> {
    pub fn from_json(json: &'a [u8]) -> Self {
        Self::new(Box::new(json), json.len())
    }

    /// Reads a gzip-compressed list, and fails once its JSON exceeds `max_json_bytes`.
    pub fn from_gzip(compressed: &'a [u8], max_json_bytes: usize) -> Self {
        Self::new(Box::new(GzDecoder::new(compressed)), max_json_bytes)
    }

    fn new(reader: Box<dyn Read + Send + 'a>, max_json_bytes: usize) -> Self {
        let reader = BufReader::new(reader.take((max_json_bytes as u64).saturating_add(1)));
        Self { reader, max_json_bytes, count: 0, has_ended: false }
    }

    fn read_item(&mut self) -> io::Result<Option<Box<RawValue>>> {
        if self.count == 0 {
            self.expect(b'[')?;
        }
        if self.peek()? == Some(b']') {
            self.reader.consume(1);
            // Read on to the end, where gzip verifies its checksum.
            let is_complete = self.peek()?.is_none() && !self.exceeds_limit();
            return if is_complete { Ok(None) } else { Err(io::ErrorKind::InvalidData.into()) };
        }
        if self.count > 0 {
            self.expect(b',')?;
        }
        let item = Box::<RawValue>::deserialize(&mut serde_json::Deserializer::from_reader(&mut self.reader))?;
        self.count += 1;
        Ok(Some(item))
    }

    /// Skips white space, and returns the next byte without consuming it.
    fn peek(&mut self) -> io::Result<Option<u8>> {
        loop {
            match self.reader.fill_buf()?.first() {
                Some(byte) if byte.is_ascii_whitespace() => self.reader.consume(1),
                byte => return Ok(byte.copied()),
            }
        }
    }

    fn expect(&mut self, expected: u8) -> io::Result<()> {
        if self.peek()?.ok_or(io::ErrorKind::UnexpectedEof)? != expected {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.reader.consume(1);
        Ok(())
    }

    fn exceeds_limit(&self) -> bool {
        self.reader.get_ref().limit() == 0
    }

    fn describe(&self, error: &io::Error) -> JobError {
        let item = self.count + 1;
        let problem = match error.kind() {
            _ if self.exceeds_limit() => format!("exceeds {} bytes of JSON", self.max_json_bytes),
            io::ErrorKind::UnexpectedEof => format!("is empty or truncated (at item {item})"),
            io::ErrorKind::InvalidData => format!("is not a JSON array (at item {item})"),
            _ => format!("cannot be decompressed ({error})"),
        };
        JobError::new(diagnostics::BACKUP_UNREADABLE, format!("the job list {problem}"))
    }
}

impl Iterator for Items<'_> {
    type Item = Result<Box<RawValue>, JobError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_ended {
            return None;
        }
        let item = self.read_item().map_err(|error| self.describe(&error)).transpose();
        self.has_ended = !matches!(item, Some(Ok(_)));
        item
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    const LIST: &str = " [ {\"name\": \"a]\", \"tags\": [1, {}]} ,\r\n{\"name\":\"\\\",\"}]\n";

    fn collect(items: Items<'_>) -> Result<Vec<String>, String> {
        items.map(|item| item.map(|json| json.get().to_owned()).map_err(|error| error.detail)).collect()
    }

    fn compress(json: &str) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(json.as_bytes()).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn returns_each_item_unchanged() {
        let expected = [r#"{"name": "a]", "tags": [1, {}]}"#, r#"{"name":"\","}"#];
        assert_eq!(collect(Items::from_json(LIST.as_bytes())).unwrap(), expected);
        assert_eq!(collect(Items::from_gzip(&compress(LIST), LIST.len())).unwrap(), expected);
        assert!(collect(Items::from_json(b"[ ]")).unwrap().is_empty());
    }

    #[test]
    fn rejects_every_truncation() {
        for length in 0..LIST.trim_end().len() {
            let error = collect(Items::from_json(&LIST.as_bytes()[..length])).unwrap_err();
            assert!(error.contains("truncated"), "{length}: {error}");
        }
        let compressed = compress(LIST);
        for length in 0..compressed.len() {
            assert!(collect(Items::from_gzip(&compressed[..length], LIST.len())).is_err(), "{length}");
        }
    }

    #[test]
    fn rejects_other_json() {
        for json in ["{}", "null", "[{},]", "[,{}]", "[{} {}]", "[{}][{}]", "[{}] x"] {
            let error = collect(Items::from_json(json.as_bytes())).unwrap_err();
            assert!(error.contains("not a JSON array"), "{json}: {error}");
        }
    }

    #[test]
    fn rejects_a_wrong_checksum_and_a_list_over_the_limit() {
        let mut compressed = compress(LIST);
        assert!(collect(Items::from_gzip(&compressed, LIST.len() - 1)).unwrap_err().contains("exceeds"));
        let checksum = compressed.len() - 8;
        compressed[checksum] ^= 1;
        assert!(collect(Items::from_gzip(&compressed, LIST.len())).unwrap_err().contains("decompressed"));
    }
}
