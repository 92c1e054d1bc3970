//! Formats names, counts and users' text for messages.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The number of job names that a message lists.
const MAX_NAMES_IN_MESSAGE: usize = 10;

/// The length at which a job name is cut in a message, so that ten names fit into an Event.
const MAX_NAME_BYTES: usize = 60;

/// The length at which [`Names`] cuts a name. It is that of the longest name of a pod.
const MAX_STORED_NAME_BYTES: usize = 253;

/// Lists the first few `names` for a message, and says how many more there are.
pub fn list_names<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    names.into_iter().collect::<Names>().to_string()
}

/// Makes a job's name safe to paste as a part of a command.
pub fn as_argument(job: &str) -> String {
    list_names([job]).replace(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter), "?")
}

/// The first few of any number of names, and that number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Names {
    pub count: usize,
    pub first: Vec<String>,
}

impl Names {
    pub fn add(&mut self, name: &str) {
        self.count += 1;
        if self.first.len() < MAX_NAMES_IN_MESSAGE {
            self.first.push(excerpt(name, MAX_STORED_NAME_BYTES));
        }
    }
}

impl<'a> FromIterator<&'a str> for Names {
    fn from_iter<I: IntoIterator<Item = &'a str>>(iterator: I) -> Self {
        let mut names = Self::default();
        iterator.into_iter().for_each(|name| names.add(name));
        names
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed: Vec<_> = self.first.iter().map(|name| excerpt(name, MAX_NAME_BYTES)).collect();
        match self.count.saturating_sub(listed.len()) {
            0 => f.write_str(&listed.join(", ")),
            more => write!(f, "{} and {more} more", listed.join(", ")),
        }
    }
}

/// Makes a user's text fit into a message: on one line, without control characters, and cut after about `max_bytes`.
pub fn excerpt(text: &str, max_bytes: usize) -> String {
    let end = (max_bytes..text.len()).find(|offset| text.is_char_boundary(*offset)).unwrap_or(text.len());
    let words: Vec<_> = text[..end].split_whitespace().collect();
    words.join(" ").replace(is_unprintable, "") + if end < text.len() { "..." } else { "" }
}

/// Returns the part of a command line, argument or setting that a message may quote: the name, number, path or address
/// with which it begins. What follows can be a secret, as in `--encrypt=KEY`, or in several arguments that were
/// written as one by mistake.
pub fn leading_name(text: &str) -> String {
    let ends_name = |character: char| !character.is_alphanumeric() && !"-_./:[]".contains(character);
    match text.trim_end().char_indices().find(|(_, character)| ends_name(*character)) {
        None => text.to_owned(),
        // The text before `@` is a user and a password.
        Some((_, '@')) => "…".to_owned(),
        Some((end, separator)) => format!("{}{separator}…", &text[..end]),
    }
}

/// Whether a character could control a terminal, or reverse the direction of the text around it.
pub fn is_unprintable(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns the one of the `known` names of which `name` is probably a misspelling.
#[cfg(feature = "webhook")]
pub fn closest_name<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let distance = |known: &str| strsim::damerau_levenshtein(known, name);
    // The edit distance needs memory for every pair of characters, which is too much for a very long `name`.
    let comparable = known.into_iter().filter(|known| name.len() <= 2 * known.len());
    comparable.min_by_key(|known| distance(known)).filter(|known| distance(known) <= 1 + known.len() / 3)
}

/// Formats a count with its noun, such as `1 job` or `3 jobs`.
pub fn count_of(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_names_is_capped_and_has_no_control_characters() {
        assert_eq!(list_names(["a", "b\u{1b}[2J"]), "a, b[2J");
        let long_name = "ü".repeat(500);
        let text = list_names([long_name.as_str(); 25]);
        assert!(text.ends_with("ü... and 15 more") && text.len() < 700, "{text}");
    }

    #[test]
    fn a_leading_name_has_no_value() {
        for whole in ["", "--server", "/opt/dkron", "[fd00::1]:8946", "3\n"] {
            assert_eq!(leading_name(whole), whole);
        }
        assert_eq!(leading_name("--encrypt=hunter2"), "--encrypt=…");
        assert_eq!(leading_name("dkron --password hunter2"), "dkron …");
        assert_eq!(leading_name("[dkron,--password,hunter2]"), "[dkron,…");
        assert_eq!(leading_name("admin:hunter2@dkron"), "…");
    }

    #[test]
    fn an_excerpt_is_one_short_line() {
        assert_eq!(excerpt("a\r\n\t\"b\"\u{7}\u{202e} c\n", 100), "a \"b\" c");
        assert_eq!(excerpt(&"é".repeat(125_000), 5), "ééé...");
    }
}
