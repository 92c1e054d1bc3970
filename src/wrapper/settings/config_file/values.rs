//! The top-level settings of dkron's configuration file. Only scalars and lists of scalars are represented.
//! Does no I/O.

use serde_json::{Map, Value as Json};

/// The value of a top-level key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A string, number or boolean, formatted as dkron would convert it to a string.
    Scalar(String),
    /// A list of scalars.
    List(Vec<String>),
    /// An explicit null, for which dkron uses its default.
    Null,
    /// A value that the wrapper cannot determine, such as a map, or a number that dkron may format differently.
    Unknown,
}

/// The top-level keys and values of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Values {
    /// The lower-case keys and their values, in the order of the file.
    entries: Vec<(String, Value)>,
    /// Whether `entries` has all keys of the file. False if the file could not be parsed.
    is_complete: bool,
}

impl Default for Values {
    fn default() -> Self {
        Self::new(Vec::new(), true)
    }
}

impl Values {
    /// Stores the settings of a configuration file. `is_complete` is true if the file has no keys other than those in
    /// `entries`.
    pub fn new(entries: Vec<(String, Value)>, is_complete: bool) -> Self {
        // Store the keys in lower case, because dkron's configuration keys are case-insensitive.
        let entries = entries.into_iter().map(|(key, value)| (key.to_lowercase(), value)).collect();
        Self { entries, is_complete }
    }

    /// The settings of a file that could not be parsed, in which any key may have any value.
    pub fn unknown() -> Self {
        Self::new(Vec::new(), false)
    }

    /// The value of `key`, which must be in lower case. If the key is repeated, the last value wins.
    ///
    /// Returns `None` only if the file is known not to have the key, and `Value::Unknown` if the file could not be
    /// parsed.
    pub fn get(&self, key: &str) -> Option<&Value> {
        match self.entries.iter().rev().find(|(candidate, _)| candidate == key) {
            Some((_, value)) => Some(value),
            None if self.is_complete => None,
            None => Some(&Value::Unknown),
        }
    }
}

impl From<Map<String, Json>> for Values {
    fn from(map: Map<String, Json>) -> Self {
        Self::new(map.into_iter().map(|(key, value)| (key, value.into())).collect(), true)
    }
}

impl From<Json> for Value {
    fn from(value: Json) -> Self {
        match value {
            Json::Null => Self::Null,
            Json::Array(items) => {
                let to_scalar = |item: Json| if let Self::Scalar(text) = item.into() { Some(text) } else { None };
                items.into_iter().map(to_scalar).collect::<Option<_>>().map_or(Self::Unknown, Self::List)
            }
            Json::Object(_) => Self::Unknown,
            Json::String(text) => Self::Scalar(text),
            Json::Bool(boolean) => Self::Scalar(boolean.to_string()),
            // Only non-negative integers are converted, because dkron may format other numbers differently.
            Json::Number(number) => number.as_u64().map_or(Self::Unknown, |number| Self::Scalar(number.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wrapper::settings::config_file::Format;

    const YAML: &str = r#"# dkron
---
server: true   # a server
Node-Name: 'a''b'
bind-addr: 0.0.0.0:8946
port: 3
float: 1.50
nothing: ~
quic: yes
retry-join:
- a
- "b c" # d

- 'c'
tags:
  server: false
mail-payload: |
  server: false

  # text
---
other: true
"#;

    const TOML: &str = r#"server = true # a server
Node-Name = "a'b"
bind-addr = '0.0.0.0:8946'
port=3
float = 1.50
quic = 'yes'
retry-join = [
  "a", # first
  'b c', 'c'
]
mail-payload = """
server: false

# text
"""
[tags]
server = false
"#;

    #[test]
    fn keys_are_case_insensitive_and_the_last_one_wins() {
        let entries = [("Server", "false"), ("SERVER", "true")];
        let entries = entries.map(|(key, value)| (key.to_owned(), Value::Scalar(value.to_owned())));
        let values = Values::new(entries.to_vec(), true);
        assert_eq!(values.get("server"), Some(&Value::Scalar("true".into())));
        assert_eq!(values.get("join"), None);
        assert_eq!(Values::new(entries.to_vec(), false).get("join"), Some(&Value::Unknown));
    }

    #[test]
    fn parses_realistic_yaml_and_toml_files() {
        let scalar = |text: &str| Value::Scalar(text.into());
        let list = |items: &[&str]| Value::List(items.iter().map(|item| (*item).into()).collect());
        for (format, text) in [(Format::Yaml, YAML), (Format::Toml, TOML)] {
            let values = Values::from(format.parse(text).expect("parse the file"));
            for (key, expected) in [
                ("server", Some(scalar("true"))),
                ("node-name", Some(scalar("a'b"))),
                ("bind-addr", Some(scalar("0.0.0.0:8946"))),
                ("port", Some(scalar("3"))),
                ("float", Some(Value::Unknown)),
                ("nothing", (format == Format::Yaml).then_some(Value::Null)),
                ("quic", Some(scalar("yes"))),
                ("retry-join", Some(list(&["a", "b c", "c"]))),
                ("tags", Some(Value::Unknown)),
                ("mail-payload", Some(scalar("server: false\n\n# text\n"))),
                ("other", None),
            ] {
                assert_eq!(values.get(key), expected.as_ref(), "{key} in {format:?}");
            }
        }
    }
}
