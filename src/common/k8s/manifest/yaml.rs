//! YAML's values as Go sends them to an API server.

use super::{Document, Format};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use serde_saphyr::options::{DuplicateKeyPolicy, MergeKeyPolicy};
use serde_saphyr::{Spanned, budget, from_str_multiple_with_options, options};
use std::fmt;

/// The documents of a file.
pub fn read(text: &str) -> Result<Vec<Document>, serde_saphyr::Error> {
    let options = options! {
        // Of two that are alike the last one counts, without a word.
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        // `<<` replaces what was written before it, too.
        merge_keys: MergeKeyPolicy::AsOrdinary,
        legacy_octal_numbers: true,
        with_snippet: false,
        // What a whole cluster prints fits, and what aliases make of a small file does not.
        budget: budget! {
            max_documents: 100_000,
            max_events: 4_000_000,
            max_nodes: 1_000_000,
            enforce_alias_anchor_ratio: false,
        },
    };
    let documents: Vec<Spanned<Sent>> = from_str_multiple_with_options(text, options)?;
    let document = |read: Spanned<Sent>| Document {
        json: read.value.0.to_string(),
        format: Format::Yaml,
        line: usize::try_from(read.referenced.line()).unwrap_or_default(),
    };
    Ok(documents.into_iter().map(document).collect())
}

/// A value as it is sent.
struct Sent(Value);

impl<'de> Deserialize<'de> for Sent {
    fn deserialize<D: Deserializer<'de>>(yaml: D) -> Result<Self, D::Error> {
        yaml.deserialize_any(Reader).map(Self)
    }
}

struct Reader;

impl<'de> Visitor<'de> for Reader {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("what JSON can say")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    /// Go writes `1e3` as 1000.
    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.to_string().parse::<i64>().map_or_else(|_| value.into(), Value::from))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(Sent(item)) = list.next_element()? {
            items.push(item);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some((Sent(key), Sent(value))) = map.next_entry()? {
            match key {
                Value::String(key) if key == "<<" => merge(value, &mut members).map_err(A::Error::custom)?,
                Value::String(key) => drop(members.insert(key, value)),
                // `yes: 1` has the key `true`.
                Value::Bool(_) | Value::Number(_) => drop(members.insert(key.to_string(), value)),
                _ => return Err(A::Error::custom("only text can be the key of a map")),
            }
        }
        Ok(members.into())
    }
}

/// Copies the members of a map, or of several: of these, the earlier ones win.
fn merge(from: Value, into: &mut Map<String, Value>) -> Result<(), &'static str> {
    let maps = if let Value::Array(maps) = from { maps } else { vec![from] };
    for map in maps.into_iter().rev() {
        let Value::Object(members) = map else { return Err("`<<` merges a map or a list of maps only") };
        into.extend(members);
    }
    Ok(())
}
