//! Checks the manifest writer: its output must look like kubectl's, and parse back to the same values.

use dkron_ha::common::k8s::manifest::{Document, Format, read, to_yaml, write};
use proptest::prelude::*;
use serde_json::{Map, Value};

use crate::parse_json;

#[test]
fn formats_objects_like_kubectl() {
    let json = r#"{"apiVersion":"apps/v1","kind":"StatefulSet",
        "metadata":{"name":"dkron","annotations":{"dkron-ha.io/size":"3",
        "note":"","about":"two\nlines\n"}},"spec":{"replicas":3,"template":{"spec":{"containers":[{"name":"dkron",
        "image":"dkron/dkron:4.0.1","args":["agent","--server","--bootstrap-expect=3","-c","a: b"],"env":[],
        "resources":{"limits":{"cpu":"1","memory":"128Mi"}},"command":null,"tty":false}],"x":[[1,[2]],{}]}}}}"#;
    let yaml = "\
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dkron
  annotations:
    dkron-ha.io/size: \"3\"
    note: \"\"
    about: |
      two
      lines
spec:
  replicas: 3
  template:
    spec:
      containers:
      - name: dkron
        image: dkron/dkron:4.0.1
        args:
        - agent
        - --server
        - --bootstrap-expect=3
        - -c
        - \"a: b\"
        env: []
        resources:
          limits:
            cpu: \"1\"
            memory: 128Mi
        command: null
        tty: false
      x:
      - - 1
        - - 2
      - {}
";
    assert_eq!(to_yaml(json).unwrap(), yaml);
    assert_eq!(parse_json(&read(yaml.as_bytes()).unwrap()[0].json), parse_json(json));
}

#[test]
fn rejects_json_that_is_invalid_or_has_no_yaml_form() {
    for json in ["", "{", "{} x", r#"{"a":1e400}"#, r#"{"a":"\ud800"}"#] {
        assert!(to_yaml(json).is_err(), "{json}");
    }
}

#[test]
fn writes_a_file_in_the_format_it_was_read_in() {
    let json = "{\"a\": 1.10}\n{\"b\":\n2}\n";
    assert_eq!(write(&read(json.as_bytes()).unwrap()).unwrap(), json);
    let yaml = "a: 1.1\n---\nb: |+\n  x\n\n---\nc: {}\n";
    assert_eq!(write(&read(yaml.as_bytes()).unwrap()).unwrap(), yaml);
    let mixed = [("{\"a\": 1.10}", Format::Json), ("{\"b\":2}", Format::Yaml)].map(|(json, format)| Document {
        json: json.to_owned(),
        format,
        line: 1,
    });
    assert_eq!(write(&mixed).unwrap(), "a: 1.1\n---\nb: 2\n");
    assert_eq!(write(&[]).unwrap(), "");
}

/// Strings that a YAML parser could mistake for another type or for syntax, unless they are quoted correctly. `<<` is
/// left out: as a key it does not survive a round trip, because the YAML library reads it as a merge key.
const AMBIGUOUS_STRINGS: &[&str] = &[
    "",
    "~",
    "null",
    "Null",
    "true",
    "yes",
    "No",
    "on",
    "OFF",
    "y",
    "N",
    "1",
    "-1",
    "+1",
    "012",
    "0o14",
    "0x1f",
    "0b-1",
    "1_000",
    "-_1",
    "1,000",
    "1e3",
    "1.",
    ".5",
    ".inf",
    "-.INF",
    ".nan",
    "1:30",
    "190:20:30.15",
    "2001-01-01",
    "2001-01-01 1:2:3",
    "=",
    "-",
    "?",
    ":",
    "- a",
    "? a",
    "a: b",
    "a:",
    "a #b",
    "#a",
    "&a",
    "*a",
    "!a",
    "|",
    ">",
    "%a",
    "@a",
    "`a",
    "'a'",
    "\"a\"",
    "[a]",
    "{a}",
    "---",
    "--- a",
    "...",
    " a",
    "a ",
    "\ta",
    "a\t",
    "a\nb",
    "a\n",
    "a\n\n",
    "\n",
    "\n\n",
    " a\nb",
    "a \n b",
    "a\n \n",
    "a\n\tb",
    "\r",
    "\r\n",
    "\u{0}",
    "\u{7f}",
    "\u{85}",
    "\u{2028}a\nb",
    "\u{feff}",
    "\u{ffff}",
    "\u{a0}",
    "\u{1F600}",
    "\\",
    "\\n",
    "a\\\nb",
    "'\n\"",
    "a\n---\nb",
    "a\n# b\n",
    "a\n: b",
];

fn any_string() -> impl Strategy<Value = String> {
    prop_oneof![
        3 => proptest::sample::select(AMBIGUOUS_STRINGS).prop_map(str::to_owned),
        2 => proptest::collection::vec(proptest::sample::select(AMBIGUOUS_STRINGS), 1..4)
            .prop_map(|parts| parts.concat()),
        2 => proptest::collection::vec(any::<char>(), 0..6).prop_map(String::from_iter),
        1 => "[ -~\\n\\t]{0,40}",
        1 => (200..1200usize).prop_map(|length| "long key ".repeat(length / 9)),
    ]
}

fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        proptest::num::f64::NORMAL.prop_map(Value::from),
        any_string().prop_map(Value::from),
    ];
    leaf.prop_recursive(6, 60, 6, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..6).prop_map(Value::from),
            any_object(inner).prop_map(Value::from),
        ]
    })
}

fn any_object(inner: impl Strategy<Value = Value>) -> impl Strategy<Value = Map<String, Value>> {
    proptest::collection::vec((any_string(), inner), 0..6).prop_map(Map::from_iter)
}

/// Compares two values, allowing numbers to differ in the last digit. The tolerance is needed because `serde_json` can
/// get the last digit of a float wrong.
fn is_nearly_equal(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Number(left), Value::Number(right)) => {
            let (left, right) = (left.as_f64().unwrap(), right.as_f64().unwrap());
            (left - right).abs() <= right.abs() * 1e-15
        }
        (Value::Array(left), Value::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(left, right)| is_nearly_equal(left, right))
        }
        (Value::Object(left), Value::Object(right)) => {
            left.len() == right.len()
                && left
                    .iter()
                    .zip(right)
                    .all(|((name, left), (other_name, right))| name == other_name && is_nearly_equal(left, right))
        }
        _ => left == right,
    }
}

proptest! {
    #[test]
    fn any_object_survives_a_round_trip_through_yaml(entries in any_object(any_json())) {
        let value = Value::from(entries);
        let yaml = to_yaml(&value.to_string()).unwrap();
        let documents = read(yaml.as_bytes()).unwrap();
        prop_assert_eq!(documents.len(), 1);
        prop_assert!(is_nearly_equal(&parse_json(&documents[0].json), &value), "{}", yaml);
    }
}
