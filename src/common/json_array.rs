//! Splits a JSON array into its items while it arrives in chunks, so that a long list is never in memory as a whole.
//! Does no I/O.
//!
//! Pass each chunk to [`JsonArray::extend`], call [`JsonArray::next_item`] until it returns `None`, and call
//! [`JsonArray::finish`] after the last chunk. The items must be objects, because the end of an item is found by
//! counting the braces outside strings.

use std::ops::Range;

use serde_json::value::RawValue;

/// The size limit of one item. Before they are written as JSON, dkron limits a job to 4 MiB, and etcd a Kubernetes
/// object to 1.5 MiB.
pub const MAX_ITEM_BYTES: usize = 8 << 20;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArrayError {
    #[error("the response is not a complete JSON array")]
    Invalid,
    #[error("an item of the response exceeds {} MiB", MAX_ITEM_BYTES >> 20)]
    ItemTooLarge,
}

/// What may come next between the items of the array.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Expected {
    #[default]
    OpeningBracket,
    ItemOrClosingBracket,
    Item,
    CommaOrClosingBracket,
    Nothing,
}

/// A partly received array of objects.
#[derive(Default)]
pub struct JsonArray {
    buffer: Vec<u8>,
    /// The number of bytes of `buffer` that have been parsed.
    position: usize,
    expected: Expected,
    /// Where the search for the end of the current item has stopped.
    scan: Option<Scan>,
    has_skipped_item: bool,
    accepts_any_size: bool,
}

/// The state of the search for an item's closing brace, which can span several chunks.
#[derive(Default)]
struct Scan {
    /// The number of the item's bytes that are in the buffer, and have been searched.
    length: usize,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    is_too_large: bool,
}

enum Item {
    Incomplete,
    /// It is over the limit, whether or not its end has arrived.
    Skipped,
    /// Its place in the buffer.
    Complete(Range<usize>),
}

impl Scan {
    /// Continues the search in `item`. Returns whether it has reached the closing brace.
    fn finds_end(&mut self, item: &[u8]) -> bool {
        for byte in &item[self.length..] {
            self.length += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' => self.is_escaped = true,
                b'"' => self.is_in_string = !self.is_in_string,
                b'{' if !self.is_in_string => self.depth += 1,
                b'}' if !self.is_in_string && self.depth == 1 => return true,
                b'}' if !self.is_in_string => self.depth -= 1,
                _ => {}
            }
        }
        false
    }
}

impl JsonArray {
    /// For a list whose size is limited as a whole.
    pub fn without_item_limit() -> Self {
        Self { accepts_any_size: true, ..Self::default() }
    }

    /// Appends the next chunk, and drops the bytes that have been parsed.
    pub fn extend(&mut self, chunk: &[u8]) {
        self.buffer.drain(..self.position);
        self.position = 0;
        self.buffer.extend_from_slice(chunk);
    }

    /// Returns the next item, or `None` if it has not arrived completely. An item over the limit is skipped, so that
    /// the others can be read. The end of the array then fails.
    pub fn next_item(&mut self) -> Result<Option<&RawValue>, ArrayError> {
        while let Some(&byte) = self.buffer.get(self.position) {
            if let Some(scan) = self.scan.take() {
                match self.continue_item(scan) {
                    Item::Incomplete => break,
                    Item::Skipped => {}
                    Item::Complete(range) => {
                        return serde_json::from_slice(&self.buffer[range]).map_err(|_| ArrayError::Invalid);
                    }
                }
            } else if self.expected == Expected::Nothing {
                break;
            } else {
                self.read_between_items(byte)?;
            }
        }
        Ok(None)
    }

    fn continue_item(&mut self, mut scan: Scan) -> Item {
        let start = self.position;
        let has_ended = scan.finds_end(&self.buffer[start..]);
        scan.is_too_large |= scan.length > MAX_ITEM_BYTES && !self.accepts_any_size;
        let item = if scan.is_too_large {
            // The searched bytes count as parsed, so that the next chunk replaces them.
            self.position += scan.length;
            scan.length = 0;
            self.has_skipped_item = true;
            Item::Skipped
        } else if has_ended {
            self.position += scan.length;
            Item::Complete(start..self.position)
        } else {
            Item::Incomplete
        };
        if has_ended {
            self.expected = Expected::CommaOrClosingBracket;
        } else {
            self.scan = Some(scan);
        }
        item
    }

    /// Consumes a bracket, a comma or a space, or begins an item.
    fn read_between_items(&mut self, byte: u8) -> Result<(), ArrayError> {
        self.expected = match (self.expected, byte) {
            (expected, byte) if byte.is_ascii_whitespace() => expected,
            (Expected::OpeningBracket, b'[') => Expected::ItemOrClosingBracket,
            (Expected::ItemOrClosingBracket | Expected::CommaOrClosingBracket, b']') => Expected::Nothing,
            (Expected::CommaOrClosingBracket, b',') => Expected::Item,
            (Expected::ItemOrClosingBracket | Expected::Item, b'{') => {
                self.scan = Some(Scan::default());
                return Ok(());
            }
            _ => return Err(ArrayError::Invalid),
        };
        self.position += 1;
        Ok(())
    }

    /// Returns the text that follows the array. Fails unless the whole array has been read.
    pub fn into_remainder(mut self) -> Result<Vec<u8>, ArrayError> {
        match self.expected {
            Expected::Nothing if self.has_skipped_item => Err(ArrayError::ItemTooLarge),
            Expected::Nothing => Ok(self.buffer.split_off(self.position)),
            _ => Err(ArrayError::Invalid),
        }
    }

    /// Fails unless the whole array has been read, and nothing follows it.
    pub fn finish(self) -> Result<(), ArrayError> {
        let remainder = self.into_remainder()?;
        if remainder.trim_ascii().is_empty() { Ok(()) } else { Err(ArrayError::Invalid) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = " [ {\"name\": \"ü}]\", \"n\": [{}, -1.5e3]} ,\r\n{\"name\":\"\\\",\"}]\n";

    fn split(json: &[u8], chunk_size: usize) -> Result<Vec<String>, ArrayError> {
        let mut array = JsonArray::default();
        let mut items = Vec::new();
        for chunk in json.chunks(chunk_size) {
            array.extend(chunk);
            while let Some(item) = array.next_item()? {
                items.push(item.get().to_owned());
            }
        }
        array.finish().map(|()| items)
    }

    #[test]
    fn returns_each_item_unchanged_wherever_the_chunks_end() {
        let expected = [r#"{"name": "ü}]", "n": [{}, -1.5e3]}"#, r#"{"name":"\","}"#];
        for chunk_size in 1..=LIST.len() {
            assert_eq!(split(LIST.as_bytes(), chunk_size).unwrap(), expected, "{chunk_size}");
        }
        assert!(split(b"[ ]", 1).unwrap().is_empty());
    }

    #[test]
    fn rejects_every_truncation_and_other_json() {
        let truncated = (0..LIST.trim_end().len()).map(|length| &LIST.as_bytes()[..length]);
        let others =
            ["{}", "null", "[{},]", "[,{}]", "[{} {}]", "[{}][{}]", "[{}] x", "[1]", "[{x}]"].map(str::as_bytes);
        for json in truncated.chain(others) {
            assert_eq!(split(json, 7), Err(ArrayError::Invalid), "{}", String::from_utf8_lossy(json));
        }
    }

    #[test]
    fn skips_an_item_over_the_limit_and_fails_at_the_end() {
        let json = format!(r#"[{{"name": "{}"}}, {{"a": 1}}]"#, r#"}\"x"#.repeat(MAX_ITEM_BYTES / 2));
        let (mut array, mut items) = (JsonArray::default(), Vec::new());
        for chunk in json.as_bytes().chunks(999_999) {
            array.extend(chunk);
            items.extend(array.next_item().unwrap().map(|item| item.get().to_owned()));
            assert!(array.buffer.len() < MAX_ITEM_BYTES + 1_000_000);
        }
        assert_eq!((items, array.next_item().unwrap().is_none()), (vec![r#"{"a": 1}"#.to_owned()], true));
        assert_eq!(array.finish(), Err(ArrayError::ItemTooLarge));
    }
}
