//! Lists the differences between two JSON values.

use std::collections::BTreeSet;

use serde_json::Value;

/// Returns one line per difference, in the form `<path>: <left> against <right>`. For arrays of different lengths, the
/// line shows only the items that the other array lacks. Equal values produce no lines.
pub fn differences(left: &Value, right: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    collect_differences("", left, right, &mut lines);
    lines
}

fn collect_differences(path: &str, left: &Value, right: &Value, lines: &mut Vec<String>) {
    match (left, right) {
        (Value::Object(a), Value::Object(b)) => {
            let names: BTreeSet<_> = a.keys().chain(b.keys()).collect();
            for name in names {
                collect_differences(&format!("{path}.{name}"), &left[name], &right[name], lines);
            }
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            for (index, (a, b)) in a.iter().zip(b).enumerate() {
                collect_differences(&format!("{path}[{index}]"), a, b, lines);
            }
        }
        (Value::Array(a), Value::Array(b)) => {
            let only_in_first = |first: &[Value], second: &[Value]| {
                let missing: Vec<_> =
                    first.iter().filter(|item| !second.contains(item)).map(Value::to_string).collect();
                missing.join(", ")
            };
            lines.push(format!("{path}: [{}] against [{}]", only_in_first(a, b), only_in_first(b, a)));
        }
        // Compare numbers by value: 1e9 and 1000000000 are the same JSON number, but serde_json parses them as a float
        // and an integer.
        (Value::Number(a), Value::Number(b)) if a.is_f64() != b.is_f64() && a.as_f64() == b.as_f64() => {}
        _ if left == right => {}
        _ => lines.push(format!("{path}: {left} against {right}")),
    }
}
