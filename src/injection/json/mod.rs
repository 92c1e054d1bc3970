//! JSON that is read in one pass into structs which borrow from its text, and patches of it.

mod patch;
mod places;
mod pointer;
mod read;
mod steps;

use std::borrow::Cow;

pub use patch::{Operation, Patch};
pub use places::Place;
pub use pointer::Pointer;
pub(crate) use read::objects;
pub use read::{Given, List, MAX_ITEMS, Map, Members, Name, Part, Raw, Text, misfit, object};
pub use steps::{step, steps};

/// JSON text of a string.
pub fn quoted(text: &str) -> String {
    ["\"", &escaped(text), "\""].concat()
}

/// The same without its quotes.
pub fn escaped(text: &str) -> Cow<'_, str> {
    // Most texts need no escapes, and a fold takes many bytes at once.
    if !text.bytes().fold(false, |any, byte| any || byte < b' ' || byte == b'"' || byte == b'\\') {
        return text.into();
    }
    // Text is always written into memory.
    serde_json::to_string(text).map(|json| json[1..json.len() - 1].to_owned()).unwrap_or_default().into()
}
