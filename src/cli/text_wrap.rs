//! Sentences in the lines of a terminal.

/// Of the narrowest one.
pub const COLUMNS: usize = 80;

/// Whole lines, each behind `indent`. No word is cut: it may be a link, or a name to be copied.
pub fn wrap(text: &str, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut().filter(|line| line.chars().count() + word.chars().count() < COLUMNS) {
            Some(line) => line.extend([" ", word]),
            None => lines.push([indent, word].concat()),
        }
    }
    // Pods and objects have a say in these texts, and none in the terminal.
    lines.into_iter().map(|line| line.replace(char::is_control, "") + "\n").collect()
}
