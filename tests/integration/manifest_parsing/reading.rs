//! Checks the manifest parser: its agreement with kubectl, its error messages and its limits.

use dkron_ha::common::k8s::manifest::{self, Document, Format};
use proptest::prelude::*;
use serde_json::Value;

use crate::cases::{FILES, KNOWN_DIFFERENCES, REJECTED, TRUNCATED_BY_KUBECTL, accepted_documents};
use crate::{expand_placeholders, object_names, parse_json, read};

#[test]
fn parses_documents_like_kubectl() {
    for (yaml, json) in accepted_documents() {
        let parsed = read(&yaml).map(|documents| parse_json(&documents[0].json));
        let matches_kubectl = parsed.is_ok_and(|parsed| parsed == parse_json(&json));
        assert_eq!(matches_kubectl, !KNOWN_DIFFERENCES.contains(&&*yaml), "{yaml:?}: {json}");
    }
}

#[test]
fn rejects_what_kubectl_rejects() {
    for yaml in REJECTED {
        assert_eq!(read(yaml).is_err(), !KNOWN_DIFFERENCES.contains(yaml), "{yaml:?}");
    }
}

#[test]
fn splits_files_into_objects_like_kubectl() {
    for (file, expected) in FILES {
        let parsed = read(&expand_placeholders(file));
        let matches_kubectl = parsed.as_deref().ok().map(object_names).as_deref() == *expected;
        assert_eq!(matches_kubectl, !KNOWN_DIFFERENCES.contains(file), "{file:?}: {parsed:?}");
    }
}

#[test]
fn never_drops_an_object_silently() {
    for (file, names_for_kubectl) in TRUNCATED_BY_KUBECTL {
        let parsed = read(&expand_placeholders(file)).map(|documents| object_names(&documents));
        assert!(
            parsed.is_ok_and(|names| names.len() > names_for_kubectl.len())
                || read(&expand_placeholders(file)).is_err(),
            "{file:?}"
        );
    }
}

#[test]
fn keeps_json_input_byte_for_byte() {
    let first = "{\"b\": 1.10,\n  \"a\": [1e3, 12345678901234567890123, -0],\"b\":\"\\u0041\\/\"}";
    let documents = read(&format!("\n {first}\n\n{{\"c\":1.0}}")).unwrap();
    let document = |json: &str, line| Document { json: json.to_owned(), format: Format::Json, line };
    assert_eq!(documents, [document(first, 2), document("{\"c\":1.0}", 5)]);
}

#[test]
fn records_the_first_line_of_each_document() {
    let documents = read("{\"a\": 1}\n---\n# about b\n\nb: 2\n---\n---\n{\"c\": 1.10}\n").unwrap();
    let parsed: Vec<_> = documents.iter().map(|document| (document.json.as_str(), document.line)).collect();
    assert_eq!(parsed, [(r#"{"a":1}"#, 1), (r#"{"b":2}"#, 5), (r#"{"c":1.1}"#, 8)]);
}

#[test]
fn errors_include_the_position() {
    for (text, position) in [
        ("a: 1\n---\nb: 'c\n", "line 3, column 4"),
        ("a:\n\tb: 1\n", "line 2, column 2"),
        ("a: 1\n---\n\n- b\n", "line 4"),
        ("{\"a\": 1}\n 7\n", "line 2"),
        ("a: [b, .INF]", "line 1, column 8"),
        ("a: &x\n  b: *x", "line 2, column 6"),
        ("a: *x", "line 1, column 4"),
        ("{\"a\": 1} {\"b\": 2} {\"c\": }", "line 1"),
    ] {
        let error = read(text).unwrap_err().to_string();
        assert!(error.contains(position), "{text:?}: {error}");
    }
    let error = manifest::read(b"a: 1\nb: \xc3\xa9\xff").unwrap_err();
    assert_eq!(error.to_string(), "line 2: the file is not valid UTF-8 or UTF-16; save it as UTF-8");
}

#[test]
fn reads_utf16_and_explains_copy_and_paste_mistakes() {
    let text = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: ä\n";
    let from_utf8 = read(text).unwrap();
    let to_utf16 = |to_bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(to_bytes).collect()
    };
    assert_eq!(manifest::read(&to_utf16(u16::to_le_bytes)).unwrap(), from_utf8);
    assert_eq!(manifest::read(&to_utf16(u16::to_be_bytes)).unwrap(), from_utf8);
    let error_for = |text: String| read(&text).unwrap_err().to_string();
    assert!(error_for(format!("```yaml\n{text}```\n")).starts_with("line 1: found a Markdown code fence"));
    assert!(error_for(text.replace("  ", "\u{a0}\u{a0}")).starts_with("line 4: found a non-breaking space"));
    assert!(error_for(text.replace("kind: ", "kind:\u{a0}")).starts_with("line 2: found a non-breaking space"));
}

#[test]
#[ignore = "slow"]
fn slow_rejects_excessive_alias_expansion_and_nesting() {
    let add_alias_level = |text, number| format!("{text}a{number}: &a{number} [*a{0}, *a{0}]\n", number - 1);
    let exponential_aliases = (1..30).fold("a0: &a0 [x]\n".to_owned(), add_alias_level);
    let many_keys: String = (0..20_000).map(|number| format!("k{number}: 1, ")).collect();
    let repeated_merges = format!("a: &a {{{many_keys}}}\nb: {{{}}}\n", "<<: *a, ".repeat(5_000));
    let repeated_long_string = format!("a: &a {}\nb: [{}]\n", "x".repeat(100_000), "*a, ".repeat(1_000));
    let deeply_nested = ["[", "{", "- ", "? ", "[{"].map(|open| format!("a:\n  {}", open.repeat(300_000)));
    for text in [exponential_aliases, repeated_merges, repeated_long_string].iter().chain(&deeply_nested) {
        assert!(read(text).is_err(), "{:?}", &text[..40]);
    }
}

proptest! {
    #[test]
    fn does_not_panic_on_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = manifest::read(&bytes);
    }

    #[test]
    fn arbitrary_syntax_gives_valid_json_or_an_error(
        fragments in proptest::collection::vec(proptest::sample::select(SYNTAX_FRAGMENTS), 0..30)
    ) {
        for document in read(&fragments.concat()).unwrap_or_default() {
            prop_assert!(serde_json::from_str::<Value>(&document.json).is_ok());
        }
    }
}

/// Pieces of YAML and JSON syntax, which a property test joins in random order.
const SYNTAX_FRAGMENTS: &[&str] = &[
    "a",
    "b: ",
    "b:",
    "\n",
    "\n  ",
    "\n    ",
    " ",
    "\t",
    "- ",
    "-",
    "? ",
    "?",
    ": ",
    ":",
    ",",
    "[",
    "]",
    "{",
    "}",
    "&x ",
    "*x",
    "!!int ",
    "!!str ",
    "!",
    "!<",
    "|",
    ">",
    "|2-\n",
    "'",
    "\"",
    "\\",
    "#",
    " # ",
    "%",
    "@",
    "`",
    "---\n",
    "\n---\n",
    "...\n",
    "<<: ",
    "~",
    "yes",
    "012",
    "1e3",
    ".inf",
    "{\"a\": 1}",
    "\"b\": ",
    "a: 1\n",
    "é",
    "\u{feff}",
    "\u{85}",
    "\r\n",
    "\r",
    "\0",
];

#[test]
#[ignore = "slow"]
fn slow_a_refusal_names_the_limit_in_words() {
    let nested = |depth: usize| format!("{}1{}", r#"{"a": "#.repeat(depth), "}".repeat(depth));
    assert!(manifest::read(nested(127).as_bytes()).is_ok());
    for (text, limit) in [
        (nested(128), "line 1: the object is nested more than 127 levels deep"),
        (format!("---\n{}", nested(70)), "line 2: the file is nested more than 64 levels deep"),
        ("---\na: 1\n".repeat(100_001), "the file has more than 100000 documents"),
    ] {
        let error = manifest::read(text.as_bytes()).expect_err("a refusal").to_string();
        assert!(error.contains(limit), "{error}");
    }
}
