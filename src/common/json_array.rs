//! Splits a JSON array into its items while it arrives in chunks, so that a long list is never in memory as a whole.
//! Does no I/O.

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
}

impl JsonArray {
    pub fn extend(&mut self, chunk: &[u8]) -> Result<(), ArrayError> {
        self.buffer.drain(..std::mem::take(&mut self.position));
        if self.buffer.len() > MAX_ITEM_BYTES {
            return Err(ArrayError::ItemTooLarge);
        }
        self.buffer.extend_from_slice(chunk);
        Ok(())
    }

    /// Returns the next item, or `None` if it has not arrived completely.
    pub fn next_item(&mut self) -> Result<Option<&RawValue>, ArrayError> {
        while let Some(byte) = self.buffer.get(self.position) {
            self.expected = match (self.expected, byte) {
                (Expected::Nothing, _) => break,
                (expected, byte) if byte.is_ascii_whitespace() => expected,
                (Expected::OpeningBracket, b'[') => Expected::ItemOrClosingBracket,
                (Expected::ItemOrClosingBracket | Expected::CommaOrClosingBracket, b']') => Expected::Nothing,
                (Expected::CommaOrClosingBracket, b',') => Expected::Item,
                (Expected::ItemOrClosingBracket | Expected::Item, b'{') => return self.parse_item(),
                _ => return Err(ArrayError::Invalid),
            };
            self.position += 1;
        }
        Ok(None)
    }

    fn parse_item(&mut self) -> Result<Option<&RawValue>, ArrayError> {
        let rest = &self.buffer[self.position..];
        // An object ends with a brace. Parsing up to the last one keeps a number that a chunk has cut from being invalid.
        let Some(last_brace) = memchr::memrchr(b'}', rest) else { return Ok(None) };
        match serde_json::Deserializer::from_slice(&rest[..=last_brace]).into_iter::<&RawValue>().next() {
            Some(Ok(item)) => {
                self.position += item.get().len();
                self.expected = Expected::CommaOrClosingBracket;
                Ok(Some(item))
            }
            Some(Err(error)) if error.is_eof() => Ok(None),
            _ => Err(ArrayError::Invalid),
        }
    }

    /// Returns the text that follows the array. Fails unless the whole array has been read.
    pub fn into_remainder(mut self) -> Result<Vec<u8>, ArrayError> {
        (self.expected == Expected::Nothing).then(|| self.buffer.split_off(self.position)).ok_or(ArrayError::Invalid)
    }

    /// Fails unless the whole array has been read, and nothing follows it.
    pub fn finish(self) -> Result<(), ArrayError> {
        self.into_remainder()?.trim_ascii().is_empty().then_some(()).ok_or(ArrayError::Invalid)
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
            array.extend(chunk)?;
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
        let others = ["{}", "null", "[{},]", "[,{}]", "[{} {}]", "[{}][{}]", "[1]", "[{x}]"].map(str::as_bytes);
        for json in truncated.chain(others) {
            assert_eq!(split(json, 7), Err(ArrayError::Invalid), "{}", String::from_utf8_lossy(json));
        }
    }

    #[test]
    fn rejects_an_item_over_the_limit() {
        let json = format!("[{{\"name\": \"{}\"}}]", "x".repeat(2 * MAX_ITEM_BYTES));
        assert_eq!(split(json.as_bytes(), 1 << 20), Err(ArrayError::ItemTooLarge));
    }
}
