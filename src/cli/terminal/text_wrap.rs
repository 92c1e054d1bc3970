//! Word wrapping for terminal output.

use crate::common::text::is_unprintable;

/// The width of the narrowest terminal that the output has to fit.
pub const COLUMNS: usize = 80;

/// Wraps `text` into lines that start with `indent` and end with a newline. Empty text produces no lines.
///
/// Long words are never split, because they may be URLs or names that the user wants to copy. Neither is a command
/// in backticks, which could not be pasted with a line break in it.
pub fn wrap(text: &str, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in words(text) {
        match lines.last_mut().filter(|line| line.chars().count() + word.chars().count() < COLUMNS) {
            Some(line) => line.extend([" ", &word]),
            None => lines.push([indent, &word].concat()),
        }
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}

/// Splits `text` at whitespace, except within a command in backticks.
fn words(text: &str) -> Vec<String> {
    let is_open_command = |word: &&mut String| {
        let is_command = ["`dkron-ha", "`kubectl"].iter().any(|start| word.trim_start_matches('(').starts_with(start));
        is_command && word.matches('`').count() == 1
    };
    let mut words: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match words.last_mut().filter(is_open_command) {
            Some(command) => command.extend([" ", word]),
            None => words.push(word.into()),
        }
    }
    words
}

/// Strips control characters from text that comes from pods, jobs or other objects, to prevent terminal escape
/// injection.
pub fn printable(text: &str) -> String {
    text.replace(is_unprintable, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_stays_on_one_line() {
        let start = "x".repeat(60);
        let text = wrap(&format!("{start} `dkron-ha status -n billing`, or {start}"), "");
        assert_eq!(text, format!("{start}\n`dkron-ha status -n billing`, or\n{start}\n"));
    }
}
