//! What the reader makes of forms, and what it says of what it refuses.

use dkron_ha::common::k8s::manifest::{Document, Format};
use proptest::prelude::*;
use serde_json::Value;

use crate::forms::{DROPPED, FILES, OTHERWISE, REFUSED, accepted};
use crate::{names, read, value, written_out};

#[test]
fn forms_mean_what_kubectl_makes_of_them() {
    for (yaml, json) in accepted() {
        let found = read(&yaml).map(|documents| value(&documents[0].json));
        assert_eq!(found.is_ok_and(|found| found == value(&json)), !OTHERWISE.contains(&&*yaml), "{yaml:?}: {json}");
    }
}

#[test]
fn what_kubectl_refuses_is_refused() {
    for yaml in REFUSED {
        assert_eq!(read(yaml).is_err(), !OTHERWISE.contains(yaml), "{yaml:?}");
    }
}

#[test]
fn files_fall_apart_as_for_kubectl() {
    for (file, expected) in FILES {
        let found = read(&written_out(file));
        let same = found.as_deref().ok().map(names).as_deref() == *expected;
        assert_eq!(same, !OTHERWISE.contains(file), "{file:?}: {found:?}");
    }
}

#[test]
fn nothing_is_dropped_without_a_word() {
    for (file, names_for_kubectl) in DROPPED {
        let found = read(&written_out(file)).map(|documents| names(&documents));
        assert!(
            found.is_ok_and(|names| names.len() > names_for_kubectl.len()) || read(&written_out(file)).is_err(),
            "{file:?}"
        );
    }
}

#[test]
fn json_keeps_the_authors_own_text() {
    let first = "{\"b\": 1.10,\n  \"a\": [1e3, 12345678901234567890123, -0],\"b\":\"\\u0041\\/\"}";
    let documents = read(&format!("\n {first}\n\n{{\"c\":1.0}}")).unwrap();
    let document = |json: &str, line| Document { json: json.to_owned(), format: Format::Json, line };
    assert_eq!(documents, [document(first, 2), document("{\"c\":1.0}", 5)]);
}

#[test]
fn a_document_knows_where_it_began() {
    let documents = read("{\"a\": 1}\n---\n# about b\n\nb: 2\n---\n---\n{\"c\": 1.10}\n").unwrap();
    let found: Vec<_> = documents.iter().map(|document| (document.json.as_str(), document.line)).collect();
    assert_eq!(found, [(r#"{"a":1}"#, 1), (r#"{"b":2}"#, 5), (r#"{"c":1.1}"#, 8)]);
}

#[test]
fn errors_name_the_place() {
    for (text, place) in [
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
        assert!(error.contains(place), "{text:?}: {error}");
    }
    let error = dkron_ha::common::k8s::manifest::read(b"a: 1\nb: \xc3\xa9\xff").unwrap_err();
    assert_eq!(error.to_string(), "line 2: this is neither UTF-8 nor UTF-16 text: save it as UTF-8");
}

#[test]
fn files_as_editors_and_pages_give_them_are_read_or_told_apart() {
    let text = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: ä\n";
    let plain = read(text).unwrap();
    let saved = |order: fn(u16) -> [u8; 2]| -> Vec<u8> {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(order).collect()
    };
    assert_eq!(dkron_ha::common::k8s::manifest::read(&saved(u16::to_le_bytes)).unwrap(), plain);
    assert_eq!(dkron_ha::common::k8s::manifest::read(&saved(u16::to_be_bytes)).unwrap(), plain);
    let fault = |text: String| read(&text).unwrap_err().to_string();
    assert!(fault(format!("```yaml\n{text}```\n")).starts_with("line 1: a fence of Markdown"));
    assert!(fault(text.replace("  ", "\u{a0}\u{a0}")).starts_with("line 4: YAML takes a non-breaking space"));
    assert!(fault(text.replace("kind: ", "kind:\u{a0}")).starts_with("line 2: YAML takes a non-breaking space"));
}

#[test]
fn what_grows_beyond_all_bounds_is_refused() {
    let next = |text, number| format!("{text}a{number}: &a{number} [*a{0}, *a{0}]\n", number - 1);
    let aliases = (1..30).fold("a0: &a0 [x]\n".to_owned(), next);
    let wide: String = (0..20_000).map(|number| format!("k{number}: 1, ")).collect();
    let merges = format!("a: &a {{{wide}}}\nb: {{{}}}\n", "<<: *a, ".repeat(5_000));
    let long = format!("a: &a {}\nb: [{}]\n", "x".repeat(100_000), "*a, ".repeat(1_000));
    let deep = ["[", "{", "- ", "? ", "[{"].map(|open| format!("a:\n  {}", open.repeat(300_000)));
    for text in [aliases, merges, long].iter().chain(&deep) {
        assert!(read(text).is_err(), "{:?}", &text[..40]);
    }
}

proptest! {
    #[test]
    fn no_bytes_make_the_reader_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = dkron_ha::common::k8s::manifest::read(&bytes);
    }

    /// Pieces of syntax in any order.
    #[test]
    fn no_syntax_makes_the_reader_panic(pieces in proptest::collection::vec(proptest::sample::select(PIECES), 0..30)) {
        for document in read(&pieces.concat()).unwrap_or_default() {
            prop_assert!(serde_json::from_str::<Value>(&document.json).is_ok());
        }
    }
}

const PIECES: &[&str] = &[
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
