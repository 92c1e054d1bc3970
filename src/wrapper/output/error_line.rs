//! Recognizes the line with which dkron says why it exits, and removes what could be a secret from it. Does no I/O.
//!
//! The line ends up in Events and in the pod's status, which more people may read than the log. dkron's errors quote
//! settings, and any setting may hold a password, so every value is removed.

use super::log_line::{field, split_at_closing_quote};
use crate::common::text::excerpt;

const MAX_BYTES: usize = 200;

/// A word of this length that has a digit or a capital letter could be a key or a token.
const MIN_TOKEN_LENGTH: usize = 16;

const REMOVED: &str = "[removed]";

/// Returns the error if `line` is one after which dkron exits: from its command line parser, a fatal log line, or a
/// panic.
pub fn find_error(line: &str) -> Option<String> {
    let error = if let Some(error) = line.strip_prefix("Error: ") {
        error.to_owned()
    } else if line.starts_with("panic: ") || line.starts_with("fatal error: ") {
        line.to_owned()
    } else if field(line, "level") == Some("fatal") {
        let escaped = ["msg", "error"].into_iter().filter_map(|key| field(line, key)).collect::<Vec<_>>().join(": ");
        escaped.replace("\\\"", "\"").replace("\\\\", "\\").replace("\\n", " ")
    } else {
        return None;
    };
    Some(excerpt(&remove_values(&error), MAX_BYTES))
}

/// Removes quoted text other than the name of a flag, and every word that looks like a value.
fn remove_values(error: &str) -> String {
    remove_unquoted_values(&remove_quoted_text(error)).replace('"', "")
}

/// Replaces all quoted text except the name of a flag. A flag keeps its quotes, which show that no value follows it.
fn remove_quoted_text(error: &str) -> String {
    let mut result = String::new();
    let mut rest = error;
    while let Some((before, after)) = rest.split_once('"') {
        let quoted;
        (quoted, rest) = split_at_closing_quote(after);
        let is_flag = quoted.starts_with("--") && quoted.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-');
        result.push_str(before);
        if is_flag {
            result.extend(["\"", quoted, "\""]);
        } else {
            result.push_str(REMOVED);
        }
    }
    result.push_str(rest);
    result
}

/// Replaces each word that could be a secret, and cuts the text off at the first value of a flag or of `name=value`.
fn remove_unquoted_values(error: &str) -> String {
    let mut words = Vec::new();
    let mut follows_flag = false;
    for word in error.split_whitespace() {
        // dkron quotes a whole argument that it does not know, such as `--password VALUE` in a single item of `args`.
        if follows_flag {
            words.push(REMOVED.to_owned());
            break;
        }
        follows_flag = word.len() > 1 && word.starts_with('-');
        // A value can contain spaces, so nothing after its start is kept.
        if let Some((name, _)) = word.split_once('=').filter(|(name, _)| !could_be_secret(name)) {
            words.push(format!("{name}={REMOVED}"));
            break;
        }
        words.push(if could_be_secret(word) { REMOVED } else { word }.to_owned());
    }
    words.join(" ")
}

fn could_be_secret(word: &str) -> bool {
    let is_address = word.trim_end_matches(':').parse::<std::net::SocketAddr>().is_ok();
    let is_mixed = word.contains(|letter: char| letter.is_ascii_digit() || letter.is_ascii_uppercase());
    word.contains("://") || word.contains('@') || (word.len() >= MIN_TOKEN_LENGTH && is_mixed && !is_address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_each_kind_of_last_line() {
        let fatal = r#"time="noon" level=fatal msg="agent: Raft failed" error="open /data/raft.db: read-only" node=a"#;
        assert_eq!(find_error(fatal).unwrap(), "agent: Raft failed: open /data/raft.db: read-only");
        assert_eq!(find_error("Error: unknown flag: --log-levl\n").unwrap(), "unknown flag: --log-levl");
        assert_eq!(find_error("panic: nil map\n").unwrap(), "panic: nil map");
        let address = "listen tcp 10.244.10.11:8080: bind: address already in use";
        assert_eq!(find_error(&format!("Error: {address}")).unwrap(), address);
        for line in ["  --log-level string", r#"time="noon" level=error msg="job failed" output="level=fatal""#] {
            assert_eq!(find_error(line), None, "{line}");
        }
    }

    #[test]
    fn keeps_no_value_of_a_setting() {
        let cases = [
            (r#"invalid argument "a \"hunter2\" b" for "--join" flag"#, "invalid argument [removed] for --join flag"),
            (
                "unknown shorthand flag: 'p' in -password=a hunter2",
                "unknown shorthand flag: 'p' in -password=[removed]",
            ),
            ("unknown flag: --mail-password open sesame", "unknown flag: --mail-password [removed]"),
            ("Post https://hooks.example/hunter2: refused", "Post [removed] refused"),
            ("invalid key kPpdjphiipNSsjd4QHWbkA== given", "invalid key [removed] given"),
            (r#"parsing "hunter2"#, "parsing [removed]"),
        ];
        for (error, expected) in cases {
            assert_eq!(find_error(&format!("Error: {error}")).unwrap(), expected);
        }
        let nested = r#"time="noon" level=fatal msg="bad config" error="parsing \"hunter2\": invalid syntax""#;
        assert_eq!(find_error(nested).unwrap(), "bad config: parsing [removed]: invalid syntax");
    }

    #[test]
    fn a_long_line_is_cut_and_loses_its_control_characters() {
        let error = find_error(&format!("Error: \u{1b}[2J {}", "word ".repeat(50_000))).unwrap();
        assert!(error.len() < 210 && !error.contains('\u{1b}'), "{error}");
    }
}
