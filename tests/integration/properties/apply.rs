//! RFC 6902 once more, by hand: what another implementation is held against.

use serde_json::Value;

/// Carries out `add`, `replace` and `remove`.
pub fn applied(object: &Value, patch: &Value) -> Value {
    let mut object = object.clone();
    for operation in patch.as_array().expect("a list") {
        let path = operation["path"].as_str().expect("a path");
        let (parent, last) = path.rsplit_once('/').expect("a member or an item");
        let last = last.replace("~1", "/").replace("~0", "~");
        let value = operation.get("value").cloned();
        let parent = object.pointer_mut(parent).unwrap_or_else(|| panic!("no place for {operation}"));
        match (operation["op"].as_str(), parent, value) {
            (Some("add"), Value::Object(members), Some(value)) => drop(members.insert(last, value)),
            (Some("add"), Value::Array(items), Some(value)) if last == "-" => items.push(value),
            (Some("add"), Value::Array(items), Some(value)) => items.insert(number(&last), value),
            (Some("replace"), Value::Object(members), Some(value)) => {
                *members.get_mut(&last).expect("a member") = value;
            }
            (Some("replace"), Value::Array(items), Some(value)) => items[number(&last)] = value,
            (Some("remove"), Value::Object(members), None) => drop(members.shift_remove(&last).expect("a member")),
            (Some("remove"), Value::Array(items), None) => drop(items.remove(number(&last))),
            _ => panic!("{operation}"),
        }
    }
    object
}

fn number(step: &str) -> usize {
    assert!(step == "0" || !step.starts_with(['0', '+']), "{step}");
    step.parse().expect("an index")
}
