//! A JSON reader that parses in one pass into structs that borrow from the input, and a writer for JSON Patches.

mod check;
mod patch;
mod pointer;
mod read;
mod step_counter;

use std::borrow::Cow;

pub use check::Node;
pub use patch::{Operation, Patch};
pub use pointer::Pointer;
pub(crate) use read::objects;
pub use read::{
    FromMembers, List, MAX_ITEMS, Presence, Raw, StringMap, Text, WithRaw, deserialize_object, type_mismatch,
};
pub use step_counter::{add_steps, step_count};

/// Encodes `text` as a JSON string, including the quotes.
pub fn quoted(text: &str) -> String {
    ["\"", &escaped(text), "\""].concat()
}

/// Escapes `text` for use inside a JSON string. Adds no quotes.
pub fn escaped(text: &str) -> Cow<'_, str> {
    // Check first whether `text` needs escaping at all, because most strings do not. The check uses `fold` instead of
    // `any`, because without an early exit the compiled loop can test many bytes at once.
    let needs_escaping = text.bytes().fold(false, |found, byte| found || byte < b' ' || byte == b'"' || byte == b'\\');
    if !needs_escaping {
        return text.into();
    }
    // Serializing a string into memory cannot fail.
    serde_json::to_string(text).map(|json| json[1..json.len() - 1].to_owned()).unwrap_or_default().into()
}
