//! Reads a JSON job list one job at a time, so that a large list never has to be in memory as a whole. Does no I/O.

use std::io::{BufRead as _, BufReader, Read, Take};

use flate2::bufread::GzDecoder;
use serde_json::value::RawValue;

use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::json_array::JsonArray;

/// An iterator over the items of a JSON array. It ends after the first error.
///
/// Errors never quote the list, because it may hold passwords.
pub struct Items<'a> {
    reader: BufReader<Take<Box<dyn Read + Send + 'a>>>,
    max_json_bytes: usize,
    /// `None` after the end.
    array: Option<JsonArray>,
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
        // One byte more than the limit is allowed, so that reading it shows that the list is too long.
        let reader = BufReader::new(reader.take((max_json_bytes as u64).saturating_add(1)));
        Self { reader, max_json_bytes, array: Some(JsonArray::without_item_limit()) }
    }

    /// Reads on to the end after the last item, because gzip verifies its checksum there.
    fn read_item(&mut self) -> Result<Option<Box<RawValue>>, String> {
        let invalid = |_| "is truncated, or is not a JSON array of objects".to_owned();
        // The array is only put back after an item, so that the end or an error finishes the iteration.
        let Some(mut array) = self.array.take() else { return Ok(None) };
        loop {
            if let Some(item) = array.next_item().map_err(invalid)?.map(RawValue::to_owned) {
                self.array = Some(array);
                return Ok(Some(item));
            }
            let chunk = self.reader.fill_buf().map_err(|error| format!("cannot be decompressed ({error})"))?;
            array.extend(chunk);
            match chunk.len() {
                0 if self.reader.get_ref().limit() == 0 => {
                    return Err(format!("exceeds {} bytes of JSON", self.max_json_bytes));
                }
                0 => return array.finish().map(|()| None).map_err(invalid),
                length => self.reader.consume(length),
            }
        }
    }
}

impl Iterator for Items<'_> {
    type Item = Result<Box<RawValue>, JobError>;

    fn next(&mut self) -> Option<Self::Item> {
        let unreadable = |problem| JobError::new(diagnostics::BACKUP_UNREADABLE, format!("the job list {problem}"));
        self.read_item().map_err(unreadable).transpose()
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
    fn rejects_a_wrong_checksum_and_a_list_over_the_limit() {
        let mut compressed = compress(LIST);
        assert!(collect(Items::from_gzip(&compressed, LIST.len() - 1)).unwrap_err().contains("exceeds"));
        let checksum = compressed.len() - 8;
        compressed[checksum] ^= 1;
        assert!(collect(Items::from_gzip(&compressed, LIST.len())).unwrap_err().contains("decompressed"));
    }
}
