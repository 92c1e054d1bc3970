//! The user's configuration with one key more: text in, text out, and every byte of the user's kept.

use super::format::Format;

/// How often dkron's leader looks for servers that came, left or have another address. dkron has no flag for it, and takes
/// 60 s; every second costs a rejoining server its vote.
pub const KEY: &str = "reconcileinterval";

/// What is put there. With 2 s a server that comes back waits up to 2 s for its vote, and one restart in seven takes longer than 6 s;
/// each tick costs the leader some kilobytes of writes and no processor time worth the name.
pub const INTERVAL: &str = "1s";

/// What became of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Merged {
    /// The text with the key.
    Text(String),
    /// The user has set the key.
    Own,
    /// It cannot be done, for this reason; everything works without it, up to a minute slower.
    Refused(&'static str),
}

/// The file for a user who has none: YAML.
pub fn alone() -> String {
    format!("{KEY}: {INTERVAL}\n")
}

/// Puts the key into a text of this format: at the first place from which the text says the same, and one thing more.
pub fn merge(format: Format, text: &str) -> Merged {
    let mut says = match format.read(text) {
        Ok(says) => says,
        Err(why) => return Merged::Refused(why),
    };
    // dkron does not tell capital and small letters apart.
    if says.keys().any(|key| key.to_lowercase() == KEY) {
        return Merged::Own;
    }
    let places = places(format, text, says.is_empty());
    says.insert(KEY.to_owned(), INTERVAL.into());
    let merged = places.into_iter().map(|(at, put)| [&text[..at], &put, &text[at..]].concat());
    let mut proven = merged.filter(|merged| format.read(merged).as_ref() == Ok(&says));
    proven.next().map_or(Merged::Refused("no place was found for another key"), Merged::Text)
}

/// Where the key may stand, and how.
fn places(format: Format, text: &str, empty: bool) -> Vec<(usize, String)> {
    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let start = if text.starts_with('\u{feff}') { '\u{feff}'.len_utf8() } else { 0 };
    if format == Format::Toml {
        return vec![(start, format!("{KEY} = \"{INTERVAL}\"{line_end}"))];
    }
    let comma = if empty { "" } else { "," };
    let in_braces = text.find('{').map(|brace| (brace + 1, format!("\"{KEY}\": \"{INTERVAL}\"{comma}")));
    if format == Format::Json {
        return in_braces.into_iter().collect();
    }
    // YAML: before its first key, which may come behind a directive and `---`.
    let mut at = start;
    let mut places = Vec::new();
    for line in text[start..].split_inclusive('\n') {
        let content = line.trim_start();
        if !content.is_empty() && !content.starts_with('#') && places.len() < 3 {
            places.push((at, format!("{}{KEY}: {INTERVAL}{line_end}", &line[..line.len() - content.len()])));
        }
        at += line.len();
    }
    let apart = if text.is_empty() || text.ends_with('\n') { "" } else { line_end };
    places.extend(in_braces);
    places.push((text.len(), format!("{apart}{KEY}: {INTERVAL}{line_end}")));
    places
}
