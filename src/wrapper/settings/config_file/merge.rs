//! Inserts a setting into the text of dkron's configuration file, and preserves every byte of the original.
//! Does no I/O.
//!
//! The file is not regenerated from its parsed form, which could change how dkron reads a value. Instead, a few
//! insertions are tried, and the first after which the file parses to the expected settings is used.

use serde_json::{Map, Value};

use super::format::Format;

/// A top-level setting of dkron's configuration file.
#[derive(Clone, Copy, Debug)]
pub struct Setting<'a> {
    /// In lower case.
    pub key: &'a str,
    /// It must not contain a quote or a backslash.
    pub value: &'a str,
}

/// How often dkron's leader checks for servers that have joined, left or changed their address.
///
/// dkron has no flag for it, and the default is 60 s. A rejoining server cannot vote until the next check. With 2 s, one
/// restart in seven takes longer than 6 s. Each check appends an entry to the Raft log, which costs every server a few
/// kilobytes of writes and 2 ms of CPU time.
pub const RECONCILE_INTERVAL: Setting<'static> = Setting { key: "reconcileinterval", value: "1s" };

/// How many non-blank, non-comment lines of a YAML file are tried as the position at which to insert
/// a setting. Three are needed because a YAML directive and a `---` line can precede the file's first key.
const MAX_YAML_CANDIDATE_LINES: usize = 3;

/// How many occurrences of a key's name are tried. Comments and values can contain it too.
const MAX_KEY_CANDIDATES: usize = 16;

const BYTE_ORDER_MARK: char = '\u{feff}';

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MergeOutcome {
    /// The setting was added. Holds the new text of the configuration file.
    Added(String),
    /// The user's file already has the setting.
    AlreadySet,
    /// The setting cannot be added, for the given reason.
    Unsupported(&'static str),
}

/// A candidate edit: insert `text` at the byte offset `offset`.
struct Insertion {
    offset: usize,
    text: String,
}

/// Adds a setting to the text of a configuration file.
///
/// Several positions are tried in turn. A result is only accepted if it parses to the original settings plus the new
/// one.
pub fn add_setting(format: Format, text: &str, setting: Setting<'_>) -> MergeOutcome {
    let mut settings = match format.parse(text) {
        Ok(settings) => settings,
        Err(reason) => return MergeOutcome::Unsupported(reason),
    };
    // Look for the setting in any letter case, because dkron's keys are case-insensitive.
    if settings.keys().any(|key| key.to_lowercase() == setting.key) {
        return MergeOutcome::AlreadySet;
    }
    let insertions = candidate_insertions(format, text, setting, settings.is_empty());
    settings.insert(setting.key.to_owned(), setting.value.into());
    insert(format, text, insertions, &settings).map_or(
        MergeOutcome::Unsupported("no setting can be added to the file without changing its meaning"),
        MergeOutcome::Added,
    )
}

/// Adds a tag of the form `name=value` to the map or the list of tags that the file has under `key`. Returns `None` if
/// the map has that name already, or if the tag cannot be added.
pub fn add_tag(format: Format, text: &str, Setting { key, value: tag }: Setting<'_>) -> Option<String> {
    let mut settings = format.parse(text).ok()?;
    let (name, value) = tag.split_once('=')?;
    // Add the tag to the expected settings, and choose its syntax: the bracket that opens the collection if that is
    // written inline, and what starts a line of it otherwise.
    let (bracket, line_prefix, entry) = match settings.iter_mut().find(|(found, _)| found.to_lowercase() == key)?.1 {
        Value::Object(tags) if !tags.contains_key(name) => {
            tags.insert(name.into(), value.into());
            ('{', "", format!("\"{name}\"{} \"{value}\"", if format == Format::Toml { " =" } else { ":" }))
        }
        // An empty list lets dkron use the map instead.
        Value::Array(tags) if !tags.is_empty() => {
            tags.insert(0, tag.into());
            ('[', "- ", format!("\"{tag}\""))
        }
        _ => return None,
    };
    let mut insertions = Vec::new();
    for (start, _) in text.to_ascii_lowercase().match_indices(key).take(MAX_KEY_CANDIDATES) {
        let after = |character| text[start..].find(character).map(|index| start + index + 1);
        // Try the start of an inline collection, which needs no comma if it is empty.
        if let Some(offset) = after(bracket) {
            insertions.extend([",", ""].map(|comma| Insertion { offset, text: format!("{entry}{comma}") }));
        }
        // Try a new line below the key, indented like the entry that follows.
        if let Some(offset) = after('\n') {
            let next = text[offset..].lines().find(|line| !is_blank_or_comment(line)).unwrap_or_default();
            insertions.push(Insertion { offset, text: format!("{}{line_prefix}{entry}\n", indent(next)) });
        }
    }
    insert(format, text, insertions, &settings)
}

/// Applies the first of the edits after which the file has exactly the `expected` settings.
fn insert(format: Format, text: &str, edits: Vec<Insertion>, expected: &Map<String, Value>) -> Option<String> {
    let mut results = edits.into_iter().map(|edit| [&text[..edit.offset], &edit.text, &text[edit.offset..]].concat());
    results.find(|merged| format.parse(merged).as_ref() == Ok(expected))
}

fn is_blank_or_comment(line: &str) -> bool {
    line.trim_start().chars().next().is_none_or(|first| first == '#')
}

fn indent(line: &str) -> &str {
    &line[..line.len() - line.trim_start().len()]
}

/// The edits that may add the setting correctly, the preferred one first. `has_no_keys` is true if the file
/// sets nothing.
fn candidate_insertions(
    format: Format,
    text: &str,
    Setting { key, value }: Setting<'_>,
    has_no_keys: bool,
) -> Vec<Insertion> {
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let start = if text.starts_with(BYTE_ORDER_MARK) { BYTE_ORDER_MARK.len_utf8() } else { 0 };
    if format == Format::Toml {
        // In TOML, a top-level key must come before the first table.
        return vec![Insertion { offset: start, text: format!("{key} = \"{value}\"{newline}") }];
    }

    let comma = if has_no_keys { "" } else { "," };
    let after_opening_brace =
        text.find('{').map(|brace| Insertion { offset: brace + 1, text: format!("\"{key}\": \"{value}\"{comma}") });
    if format == Format::Json {
        return after_opening_brace.into_iter().collect();
    }

    // In YAML, try to insert the setting before the first key, then inside a flow mapping (`{…}`), and then at
    // the end of the file.
    let quote = if value.chars().all(char::is_alphanumeric) { "" } else { "\"" };
    let entry = format!("{key}: {quote}{value}{quote}{newline}");
    let mut insertions = Vec::new();
    let mut offset = start;
    for line in text[start..].split_inclusive('\n') {
        if !is_blank_or_comment(line) && insertions.len() < MAX_YAML_CANDIDATE_LINES {
            insertions.push(Insertion { offset, text: format!("{}{entry}", indent(line)) });
        }
        offset += line.len();
    }
    insertions.extend(after_opening_brace);
    let separator = if text.is_empty() || text.ends_with('\n') { "" } else { newline };
    insertions.push(Insertion { offset: text.len(), text: format!("{separator}{entry}") });
    insertions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_a_tag_to_those_of_the_file_in_every_notation() {
        for (format, key, text) in [
            (Format::Yaml, "tags", "# tags: {}\nTags: # ours\r\n\n    a: 1.0\nui: true\n"),
            (Format::Yaml, "tags", "dog-statsd-tags: [x]\ntags: {a: b c}"),
            (Format::Yaml, "tags", "tags: {}"),
            (Format::Yaml, "tag", "tag:\n- a=b\n"),
            (Format::Json, "tags", r#"{"tags": {"a": "b"}}"#),
            (Format::Json, "tag", r#"{"tag": ["a=b"]}"#),
            (Format::Toml, "tags", "[tags]\na = 'b'\n"),
            (Format::Toml, "tags", "tags = {a = 'b'}"),
        ] {
            let merged = add_tag(format, text, Setting { key, value: "rpc_addr=[fd00::2]:6868" });
            assert!(merged.is_some_and(|merged| merged.contains("[fd00::2]:6868")), "{text}");
        }
        assert_eq!(add_tag(Format::Yaml, "tag: []\ntags: {a: b}", Setting { key: "tag", value: "c=d" }), None);
    }
}
