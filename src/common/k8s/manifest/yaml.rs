//! Converts YAML to the same JSON that kubectl would send to the API server, including the quirks of Go's YAML parser.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use serde_saphyr::options::{DuplicateKeyPolicy, MergeKeyPolicy};
use serde_saphyr::{Spanned, budget, from_str_multiple_with_options, options};

use super::{Document, Format};

/// Parses all documents of a YAML file.
pub fn parse(text: &str) -> Result<Vec<Document>, serde_saphyr::Error> {
    let options = options! {
        // Allow duplicate keys, because kubectl silently uses the last of them.
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        // Let the parser treat the merge key `<<` as an ordinary key. `visit_map` does the merging instead, because in
        // kubectl the merged entries also override the keys that precede `<<`.
        merge_keys: MergeKeyPolicy::AsOrdinary,
        legacy_octal_numbers: true,
        with_snippet: false,
        // These limits fit a dump of a whole cluster, but stop a small file whose aliases expand exponentially.
        budget: budget! {
            max_documents: 100_000,
            max_events: 4_000_000,
            max_nodes: 1_000_000,
            enforce_alias_anchor_ratio: false,
        },
    };
    let values: Vec<Spanned<KubectlValue>> = from_str_multiple_with_options(text, options)?;
    let to_document = |spanned: Spanned<KubectlValue>| Document {
        json: spanned.value.0.to_string(),
        format: Format::Yaml,
        line: usize::try_from(spanned.referenced.line()).unwrap_or_default(),
    };
    Ok(values.into_iter().map(to_document).collect())
}

/// A JSON value that is deserialized from YAML by kubectl's rules.
struct KubectlValue(Value);

impl<'de> Deserialize<'de> for KubectlValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(KubectlVisitor).map(Self)
    }
}

struct KubectlVisitor;

impl<'de> Visitor<'de> for KubectlVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value that can be represented in JSON")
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

    /// Go serializes a float without a fraction as an integer, so `1e3` becomes `1000`.
    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.to_string().parse::<i64>().map_or_else(|_| value.into(), Value::from))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(KubectlValue(item)) = list.next_element()? {
            items.push(item);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some((KubectlValue(key), KubectlValue(value))) = map.next_entry()? {
            match key {
                Value::String(key) if key == "<<" => apply_merge_key(value, &mut object).map_err(A::Error::custom)?,
                Value::String(key) => {
                    object.insert(key, value);
                }
                // Boolean and numeric keys are converted to strings. YAML reads `yes` as a boolean, so `yes: 1` gets
                // the key `"true"`.
                Value::Bool(_) | Value::Number(_) => {
                    object.insert(key.to_string(), value);
                }
                _ => return Err(A::Error::custom("a map key must be a string, a number or a boolean")),
            }
        }
        Ok(object.into())
    }
}

/// Copies the entries of `<<: source` into `target`. If `source` is a list of maps, the earlier maps take precedence.
fn apply_merge_key(source: Value, target: &mut Map<String, Value>) -> Result<(), &'static str> {
    let maps = if let Value::Array(maps) = source { maps } else { vec![source] };
    for map in maps.into_iter().rev() {
        let Value::Object(entries) = map else { return Err("the value of `<<` must be a map or a list of maps") };
        target.extend(entries);
    }
    Ok(())
}
