//! The JSON Schema of job files, for editors. It knows the keys and their types, and `jobs validate` checks the rest.

use serde_json::{Map, Value, json};

use super::file::{FIELDS, Kind, known_keys};

pub fn schema() -> Value {
    // YAML keeps a number or a boolean as it was typed, where dkron expects text.
    let text = json!({"type": ["string", "number", "boolean", "null"]});
    let map_of = |values: &Value| json!({"type": ["object", "null"], "additionalProperties": values});
    let mut properties: Map<_, _> = known_keys().map(|key| (key.to_owned(), json!({}))).collect();
    for (key, kind) in FIELDS {
        properties[key] = match kind {
            Kind::Text => text.clone(),
            Kind::Texts => json!({"type": ["array", "null"], "items": text}),
            Kind::TextMap => map_of(&text),
            Kind::TextMaps => map_of(&map_of(&text)),
            Kind::Flag => json!({"type": ["boolean", "null"]}),
            Kind::Count => json!({"type": ["integer", "null"], "minimum": 0}),
        };
    }
    let job = json!({"$ref": "#/definitions/job"});
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "A dkron job, or a list of jobs",
        "anyOf": [job, {"type": "array", "items": job}],
        "definitions": {
            "job": {"type": "object", "required": ["name"], "properties": properties, "additionalProperties": false},
        },
    })
}
