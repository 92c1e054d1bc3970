//! Reads documents for which the suite has no types.

use serde_json::Value;

/// Iterates over a JSON array. Any other value counts as an empty array.
pub fn array_items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// Returns the contents of a JSON string, or `""` for any other value.
pub fn str_or_empty(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
