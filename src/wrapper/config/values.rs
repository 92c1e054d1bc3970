//! What a configuration file says: the keys of its top level with scalars and lists of scalars.

use serde_json::{Map, Value as Json};

/// What stands at a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Text, number or truth, as dkron would print it.
    Scalar(String),
    /// A list of such.
    List(Vec<String>),
    /// Nothing: dkron takes its default.
    Null,
    /// Something that is no scalar, or that dkron would print differently.
    Unread,
}

/// The top level of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Values {
    /// Keys in small letters, in the order of the file.
    keys: Vec<(String, Value)>,
    complete: bool,
}

impl Default for Values {
    fn default() -> Self {
        Self::of(Vec::new(), true)
    }
}

impl Values {
    /// The keys that were read; `complete` if the file has no other.
    pub fn of(keys: Vec<(String, Value)>, complete: bool) -> Self {
        // dkron does not tell capital and small letters apart.
        let keys = keys.into_iter().map(|(key, value)| (key.to_lowercase(), value)).collect();
        Self { keys, complete }
    }

    /// A file of which nothing is known.
    pub fn unread() -> Self {
        Self::of(Vec::new(), false)
    }

    /// What stands at `key`, which is in small letters. A key that was not found may be there all the same if the file
    /// was not read to its end: [`Value::Unread`].
    pub fn get(&self, key: &str) -> Option<&Value> {
        let found = self.keys.iter().rev().find(|(name, _)| name == key).map(|(_, value)| value);
        found.or(if self.complete { None } else { Some(&Value::Unread) })
    }
}

impl From<Map<String, Json>> for Values {
    fn from(map: Map<String, Json>) -> Self {
        Self::of(map.into_iter().map(|(key, value)| (key, value.into())).collect(), true)
    }
}

impl From<Json> for Value {
    fn from(value: Json) -> Self {
        match value {
            Json::Null => Self::Null,
            Json::Array(items) => {
                let items =
                    items.into_iter().map(|item| if let Self::Scalar(item) = item.into() { Some(item) } else { None });
                items.collect::<Option<_>>().map_or(Self::Unread, Self::List)
            }
            Json::Object(_) => Self::Unread,
            Json::String(text) => Self::Scalar(text),
            Json::Bool(truth) => Self::Scalar(truth.to_string()),
            // dkron prints others than whole numbers in its own way.
            Json::Number(number) => number.as_u64().map_or(Self::Unread, |number| Self::Scalar(number.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wrapper::config::Format;

    #[test]
    fn keys_are_found_in_small_letters_and_the_last_counts() {
        let keys = [("Server", "false"), ("SERVER", "true")];
        let keys = keys.map(|(key, value)| (key.to_owned(), Value::Scalar(value.to_owned())));
        let values = Values::of(keys.to_vec(), true);
        assert_eq!(values.get("server"), Some(&Value::Scalar("true".into())));
        assert_eq!(values.get("join"), None);
        assert_eq!(Values::of(keys.to_vec(), false).get("join"), Some(&Value::Unread));
    }

    #[test]
    fn files_as_people_write_them_are_read() {
        let scalar = |text: &str| Value::Scalar(text.into());
        let list = |items: &[&str]| Value::List(items.iter().map(|item| (*item).into()).collect());
        let yaml = "# dkron\n---\nserver: true   # a server\nNode-Name: 'a''b'\nbind-addr: 0.0.0.0:8946\nport: 3\nfloat: 1.50\n\
                    nothing: ~\nquic: yes\nretry-join:\n- a\n- \"b c\" # d\n\n- 'c'\ntags:\n  server: false\n\
                    mail-payload: |\n  server: false\n\n  # text\n---\nother: true\n";
        let toml = "server = true # a server\nNode-Name = \"a'b\"\nbind-addr = '0.0.0.0:8946'\nport=3\nfloat = 1.50\nquic = 'yes'\n\
                    retry-join = [\n  \"a\", # first\n  'b c', 'c'\n]\nmail-payload = \"\"\"\nserver: false\n\n# text\n\"\"\"\n[tags]\nserver = false\n";
        for (format, text) in [(Format::Yaml, yaml), (Format::Toml, toml)] {
            let values = Values::from(format.read(text).expect("read"));
            for (key, expected) in [
                ("server", Some(scalar("true"))),
                ("node-name", Some(scalar("a'b"))),
                ("bind-addr", Some(scalar("0.0.0.0:8946"))),
                ("port", Some(scalar("3"))),
                ("float", Some(Value::Unread)),
                ("nothing", (format == Format::Yaml).then_some(Value::Null)),
                ("quic", Some(scalar("yes"))),
                ("retry-join", Some(list(&["a", "b c", "c"]))),
                ("tags", Some(Value::Unread)),
                ("mail-payload", Some(scalar("server: false\n\n# text\n"))),
                ("other", None),
            ] {
                assert_eq!(values.get(key), expected.as_ref(), "{key} in {format:?}");
            }
        }
    }
}
