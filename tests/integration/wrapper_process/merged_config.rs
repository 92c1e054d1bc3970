//! Compares the wrapper's handling of dkron's configuration files with full YAML, TOML and JSON parsers (the reference
//! parsers).
//!
//! For every text that the reference parser accepts, each value that the wrapper reads must match the parser's. When
//! the wrapper adds its `reconcileinterval` setting to the text, nothing else may change. The texts are random
//! combinations of ordinary and tricky lines. Most of them are invalid, and for those the wrapper only has to avoid a
//! panic.

use std::cell::RefCell;
use std::ops::Range;

use dkron_ha::common::k8s::manifest;
use dkron_ha::wrapper::settings::config_file::{Format, MergeOutcome, RECONCILE_INTERVAL, Value, add_setting};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::TestRunner;
use serde_json::{Map, Value as Json};
use test_support::cases;

/// How many random configuration files are generated for each of YAML, TOML and JSON.
const DEFAULT_TEXT_COUNT: u64 = 4000;

const YAML_LINES: [&str; 63] = [
    "server: true",
    "node-name: a-0 # name",
    "Bind-Addr: 0.0.0.0:8946",
    "bootstrap-expect: 3",
    "data-dir: '/d''d'",
    "encrypt: \"a\\\"b\\\\c==\"",
    "http-addr: \":8080\"",
    "retry-join:",
    "- a-0.a",
    "- \"b # c\"",
    "  - c:8946",
    "  - 'd' # e",
    "join: [x, 'y', \"z,\", ]",
    "join2: [x,",
    "  y, [z]",
    "]",
    "tags:",
    "  dc: x",
    "  reconcileinterval: 9s",
    "  server: false",
    "tags2: {a: b, c: {d: e}}",
    "tags3: {a: b,",
    " c: d}",
    "mail-payload: |",
    "mail-folded: >-",
    "  text: of a mail",
    "    # no comment",
    "mail-subject: \"over",
    "  two lines\"",
    "plain: over",
    "  two lines",
    "url: http://a:1/#b",
    "empty:",
    "nothing: ~",
    "number: 007",
    "float: 1.50",
    "underscore: 1_000",
    "'quoted key': x",
    "\"escaped\\tkey\": x",
    "reconcileinterval: 5s",
    "ReconcileInterval: 6s",
    "\"reconcileinterval\": 7s",
    "anchor: &a x",
    "alias: *a",
    "base: &b",
    "<<: *b",
    "tagged: !!str 5",
    "? complex",
    ": value",
    "bad: x: y",
    "# comment",
    "  # deeper comment",
    "# reconcileinterval: 8s",
    "",
    "   ",
    "---",
    "--- # begin",
    "--- {a: b, server: true}",
    "{a: b, \"c\":\"d\", e: [f]}",
    "{a: b,",
    "c: 'd'}",
    "{}",
    "- item",
];

const TOML_LINES: [&str; 36] = [
    "server = true",
    "node-name = \"a-0\" # name",
    "\"Bind-Addr\" = '0.0.0.0:8946'",
    "bootstrap-expect=3",
    "data-dir = \"/d\\\"d\"",
    "encrypt = 'a\\b'",
    "retry-join = [\"a\", 'b']",
    "join = [",
    "  \"x\", # first",
    "  \"y, z\",",
    "]",
    "empty = []",
    "numbers = [1, 2]",
    "port = 6868",
    "big = 1_000",
    "hex = 0xff",
    "float = 1.5",
    "date = 2026-01-02",
    "payload = \"\"\"",
    "server = false",
    "\"\"\"",
    "literal = '''x",
    "y'''",
    "quotes = \"\"\"a\"\"\"\"\"",
    "tags.dc = \"x\"",
    "inline = { a = 1, reconcileinterval = \"9s\" }",
    "reconcileinterval = \"5s\"",
    "ReconcileInterval = '6s'",
    "# reconcileinterval = \"8s\"",
    "[tags]",
    "[[list]]",
    "reconcileinterval.x = 1",
    "",
    "  indented = true",
    "# comment",
    "unicode = \"\\u0061\"",
];

/// The pieces from which random JSON texts are built. Those at the indices [`JSON_MEMBERS`] are complete object
/// members.
const JSON_FRAGMENTS: [&str; 24] = [
    "{",
    "}",
    "[",
    "]",
    ",",
    ", ",
    "\n",
    " ",
    "\"server\": true",
    "\"Node-Name\":\"a-0\"",
    "\"data-dir\" : \"/d\\\"d\\\\\"",
    "\"retry-join\": [\"a\", \"b,c\"]",
    "\"join\": [1, [2]]",
    "\"tags\": {\"a\": \"b\", \"reconcileinterval\": 1}",
    "\"expect\": 3",
    "\"float\": -1.5e3",
    "\"none\": null",
    "\"unicode\": \"\\u00e9\\ud83d\\ude00 é\"",
    "\"reconcileinterval\": \"5s\"",
    "\"RECONCILEINTERVAL\": 6",
    "\"\\u0072econcileinterval\": 7",
    "\"#\": \"// no comment\"",
    "\"\"",
    "true",
];

const JSON_MEMBERS: Range<usize> = 8..22;

/// Parses a configuration file with a full YAML, TOML or JSON parser, as a reference for the wrapper's own parsing.
/// Returns `None` if the text is invalid or its root is not a mapping.
fn parse_with_reference(format: Format, text: &str) -> Option<Map<String, Json>> {
    let root = match format {
        Format::Yaml => {
            // YAML is parsed with `manifest::read`, which, like kubectl, treats a file that starts with a brace as
            // JSON. dkron reads such a file as YAML, so put `---` in front of it to get dkron's behaviour.
            let starts_with_brace = text.trim_start_matches(['\u{feff}', ' ', '\r', '\n']).starts_with('{');
            let document_start = if starts_with_brace { "---\n" } else { "" };
            let documents = manifest::read([document_start, text].concat().as_bytes()).ok()?;
            match documents.first() {
                Some(first) => serde_json::from_str(&first.json).ok()?,
                None => Json::Object(Map::new()),
            }
        }
        Format::Json => serde_json::from_str(text).ok()?,
        _ => serde_json::to_value(toml::from_str::<toml::Table>(text).ok()?).ok()?,
    };
    let Json::Object(mut map) = root else { return None };
    // In `manifest::read`, as in kubectl, the YAML merge key `<<` overrides the keys written above it. In dkron the
    // explicitly written keys win, so restore their values.
    if text.contains("<<:")
        && let Some(mut explicit_keys) = parse_with_reference(format, &text.replace("<<:", "merged:"))
        && explicit_keys.remove("merged").is_some()
    {
        map.extend(explicit_keys);
    }
    Some(map)
}

/// Whether a value that the wrapper read from a configuration file equals `reference`, the value that a full parser
/// read. A value that the wrapper skipped always counts as equal.
fn matches_reference(value: &Value, reference: &Json) -> bool {
    let scalar_matches = |text: &str, reference: &Json| match reference {
        Json::String(string) => string == text,
        Json::Number(number) => number.to_string() == text,
        Json::Bool(boolean) => text == if *boolean { "true" } else { "false" },
        _ => false,
    };
    match (value, reference) {
        (Value::Unknown, _) | (Value::Null, Json::Null) => true,
        (Value::Scalar(text), reference) => scalar_matches(text, reference),
        (Value::List(items), Json::Array(references)) => {
            items.len() == references.len()
                && items.iter().zip(references).all(|(item, reference)| scalar_matches(item, reference))
        }
        _ => false,
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    /// The full YAML, TOML or JSON parser rejects the configuration file.
    Invalid,
    /// The configuration file already sets `reconcileinterval`.
    AlreadySet,
    /// The configuration file is valid, but the wrapper declines to add `reconcileinterval` to it.
    Unsupported,
    /// The wrapper added `reconcileinterval`.
    Added,
}

/// Has the wrapper read the configuration file `text` and add `reconcileinterval` to it. Panics if either result
/// disagrees with a full YAML, TOML or JSON parser.
fn check_against_parser(format: Format, text: &str) -> Outcome {
    // Run the wrapper's code before checking that the text is valid, so that invalid texts are also tested for panics.
    let values = format.parse_values(text);
    let merge_outcome = add_setting(format, text, RECONCILE_INTERVAL);
    let Some(original) = parse_with_reference(format, text) else { return Outcome::Invalid };
    for name in original.keys() {
        let key = name.to_lowercase();
        let value = values.get(&key).unwrap_or_else(|| panic!("the wrapper missed key {name} in\n{text}"));
        // dkron ignores the case of keys. If the text has the same key in several spellings, the wrapper may therefore
        // return the value of any of them.
        let mut spellings = original.iter().filter(|(name, _)| name.to_lowercase() == key);
        let is_correct = spellings.any(|(_, reference)| matches_reference(value, reference));
        assert!(is_correct, "the wrapper misread {key} as {value:?} in\n{text}");
    }
    match merge_outcome {
        MergeOutcome::Unsupported(_) => Outcome::Unsupported,
        MergeOutcome::AlreadySet => {
            assert!(
                original.keys().any(|name| name.to_lowercase() == RECONCILE_INTERVAL.key),
                "reconcileinterval is not actually set in\n{text}"
            );
            Outcome::AlreadySet
        }
        MergeOutcome::Added(merged) => {
            let mut expected = original;
            assert!(
                expected.insert(RECONCILE_INTERVAL.key.to_owned(), RECONCILE_INTERVAL.value.into()).is_none(),
                "reconcileinterval is set twice in\n{merged}"
            );
            let mut actual =
                parse_with_reference(format, &merged).unwrap_or_else(|| panic!("the result is invalid:\n{merged}"));
            expected.sort_keys();
            actual.sort_keys();
            assert_eq!(actual, expected, "merging changed\n{text}\nto\n{merged}");
            Outcome::Added
        }
    }
}

/// Generates texts of up to eight lines from `pool`, with varying preambles, indentation and line endings.
fn random_text(pool: &'static [&'static str]) -> impl Strategy<Value = String> {
    let line_end = prop_oneof![9 => Just("\n"), 1 => Just("\r\n")];
    let preamble = prop_oneof![12 => Just(""), 1 => Just("\u{feff}"), 1 => Just("# first\n\n"), 1 => Just("---\n")];
    let indent = prop_oneof![9 => Just(""), 1 => Just("  ")];
    (preamble, vec(select(pool), 0..9), indent, line_end, any::<bool>()).prop_map(
        |(preamble, mut lines, indent, line_end, has_final_line_end)| {
            // Drop duplicate keys, which dkron rejects but the reference parser accepts.
            let mut seen_keys = Vec::new();
            lines.retain(|line| {
                let key = line.split_once(':').map(|(key, _)| key.replace('"', ""));
                let is_new = key.as_ref().is_none_or(|key| !seen_keys.contains(key));
                seen_keys.extend(key);
                is_new
            });
            let lines: Vec<String> = lines.iter().map(|line| format!("{indent}{line}")).collect();
            [preamble, &lines.join(line_end), if has_final_line_end { line_end } else { "" }].concat()
        },
    )
}

/// Checks the wrapper against a full parser on many random configuration files. Also asserts that enough of the files
/// were valid, because invalid ones allow no comparison.
fn check_random_texts(format: Format, texts: &impl Strategy<Value = String>) {
    let cases = cases::count(DEFAULT_TEXT_COUNT).try_into().expect("a small number");
    let config = ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() };
    let outcomes = RefCell::new(Vec::new());
    let result = TestRunner::new(config).run(texts, |text| {
        let outcome = check_against_parser(format, &text);
        outcomes.borrow_mut().push(outcome);
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));

    let outcomes = outcomes.into_inner();
    let count = |expected: Outcome| outcomes.iter().filter(|outcome| **outcome == expected).count();
    let added = count(Outcome::Added);
    let already_set = count(Outcome::AlreadySet);
    let unsupported = count(Outcome::Unsupported);
    let invalid = count(Outcome::Invalid);
    println!("{format:?}: {added} merged, {already_set} already set, {unsupported} unsupported, {invalid} invalid");
    assert!(already_set > 0 && added > cases as usize / 50, "too few of the generated texts exercise the merge");
}

#[test]
fn reads_and_merges_yaml_like_a_full_parser() {
    check_random_texts(Format::Yaml, &random_text(&YAML_LINES));
}

#[test]
fn explicit_yaml_key_takes_precedence_over_a_merge_key() {
    let text = "server: true\nbase: &b\n  server: false\n<<: *b\n";
    assert_eq!(check_against_parser(Format::Yaml, text), Outcome::Added);
}

#[test]
fn reads_and_merges_toml_like_a_full_parser() {
    check_random_texts(Format::Toml, &random_text(&TOML_LINES));
}

#[test]
fn reads_and_merges_json_like_a_full_parser() {
    let members = vec(select(&JSON_FRAGMENTS[JSON_MEMBERS]), 0..6);
    let objects = members.prop_map(|members| format!("{{\n {}\n}}", members.join(",\n ")));
    let arbitrary_texts = vec(select(&JSON_FRAGMENTS[..]), 0..9).prop_map(|fragments| fragments.concat());
    check_random_texts(Format::Json, &prop_oneof![objects, arbitrary_texts]);
}

#[test]
fn adds_the_interval_to_typical_files() {
    let cases = [
        (Format::Yaml, "", "reconcileinterval: 1s\n"),
        (Format::Yaml, "# only this", "# only this\nreconcileinterval: 1s\n"),
        (Format::Yaml, "--- &a\nserver: true\n", "--- &a\nreconcileinterval: 1s\nserver: true\n"),
        (Format::Yaml, "---\n# x\n  server: true\n", "---\n# x\n  reconcileinterval: 1s\n  server: true\n"),
        (Format::Yaml, "server: true\r\n", "reconcileinterval: 1s\r\nserver: true\r\n"),
        (Format::Yaml, "{server: true}", "{\"reconcileinterval\": \"1s\",server: true}"),
        (Format::Yaml, "{ }\n", "{\"reconcileinterval\": \"1s\" }\n"),
        (Format::Yaml, "a: b\n---\nc: d\n", "reconcileinterval: 1s\na: b\n---\nc: d\n"),
        (Format::Json, " {}", " {\"reconcileinterval\": \"1s\"}"),
        (Format::Json, "{\n  \"a\": 1\n}\n", "{\"reconcileinterval\": \"1s\",\n  \"a\": 1\n}\n"),
        (Format::Toml, "", "reconcileinterval = \"1s\"\n"),
        (Format::Toml, "[tags]\na = 1\n", "reconcileinterval = \"1s\"\n[tags]\na = 1\n"),
        (Format::Toml, "\u{feff}a = 1\n", "\u{feff}reconcileinterval = \"1s\"\na = 1\n"),
    ];
    for (format, text, expected) in cases {
        assert_eq!(add_setting(format, text, RECONCILE_INTERVAL), MergeOutcome::Added(expected.to_owned()), "{text}");
        check_against_parser(format, text);
    }
}

#[test]
fn gives_a_reason_when_a_file_cannot_be_merged_safely() {
    let cases = [
        (Format::Yaml, "- server\n"),
        (Format::Yaml, "a: b: c\n"),
        (Format::Json, "[]"),
        (Format::Json, "{\"a\": 1,}"),
        (Format::Toml, "a\nreconcileinterval = 1\n"),
        (Format::Unsupported, "server = true\n"),
    ];
    for (format, text) in cases {
        assert!(
            matches!(add_setting(format, text, RECONCILE_INTERVAL), MergeOutcome::Unsupported(reason) if !reason.is_empty()),
            "{text}"
        );
    }
}
