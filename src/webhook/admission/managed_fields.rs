//! Removes `managedFields` from an admission request before it is parsed.
//!
//! They make up half of a pod's JSON, and no decision about a pod depends on them. Letting serde skip them takes a quarter more
//! instructions for a typical request.

use std::borrow::Cow;
use std::sync::LazyLock;

use memchr::memchr;
use memchr::memmem::Finder;

static LIST_START: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#""managedFields":["#));

/// Returns `json` with each `managedFields` list emptied up to the next `]`.
///
/// The entries of such a list contain no lists. If one of their strings contains a `]`, the result is invalid JSON, and
/// the caller must parse the original instead.
pub fn remove(json: &str) -> Cow<'_, str> {
    let mut kept = String::new();
    let mut rest = json;
    while let Some(start) = LIST_START.find(rest.as_bytes()) {
        let (before, list) = rest.split_at(start + LIST_START.needle().len());
        let Some(end) = memchr(b']', list.as_bytes()) else { break };
        kept.reserve(json.len() - kept.len());
        kept.push_str(before);
        rest = &list[end..];
    }
    if kept.is_empty() { json.into() } else { (kept + rest).into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empties_the_lists_and_keeps_everything_else() {
        let json = r#"{"a":{"managedFields":[{"f:x":{"k:é":{}}}],"b":"\"managedFields\":[1]"},"managedFields":[]}"#;
        assert_eq!(remove(json), r#"{"a":{"managedFields":[],"b":"\"managedFields\":[1]"},"managedFields":[]}"#);
        assert_eq!(remove(r#"{"a":["managedFields"]}"#), r#"{"a":["managedFields"]}"#);
    }
}
