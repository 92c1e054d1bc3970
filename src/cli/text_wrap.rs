//! Word wrapping for terminal output.

use crate::common::text::is_unprintable;

/// The width of the narrowest terminal that the output has to fit.
pub const COLUMNS: usize = 80;

/// Wraps `text` into lines that start with `indent` and end with a newline. Empty text produces no lines.
///
/// Long words are never split, because they may be URLs or names that the user wants to copy.
pub fn wrap(text: &str, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut().filter(|line| line.chars().count() + word.chars().count() < COLUMNS) {
            Some(line) => line.extend([" ", word]),
            None => lines.push([indent, word].concat()),
        }
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}

/// Strips control characters from text that comes from pods, jobs or other objects, to prevent terminal escape
/// injection.
pub fn printable(text: &str) -> String {
    text.replace(is_unprintable, "")
}
