//! An injection undone: what was added goes, what was replaced comes back. Pure.
//!
//! The record is the annotation `dkron-ha.io/status`. A set of the first release has none; one is made up of what kubectl has noted.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::common::names::{annotation, label, object};

/// Places of a set's own spec. All others are of its template.
const OF_THE_SET: [&str; 3] = ["podManagementPolicy", "serviceName", "updateStrategy"];
const ACCOUNT: [&str; 3] = ["serviceAccountName", "serviceAccount", "automountServiceAccountToken"];
const GRACE: &str = "terminationGracePeriodSeconds";

#[derive(Default, Deserialize)]
struct Record {
    container: String,
    added: Vec<String>,
    was: Map<String, Value>,
}

/// Undoes the injection of a Pod or a StatefulSet, or of all in a list, and says what is not known of their former selves.
pub fn uninject(object: &mut Value) -> Vec<String> {
    if let Some(items) = object.get_mut("items").and_then(Value::as_array_mut) {
        return items.iter_mut().flat_map(uninject).collect();
    }
    let (kind, name) = (object["kind"].as_str().unwrap_or_default(), object["metadata"]["name"].as_str());
    let (title, is_set) = (format!("{kind} {}", name.unwrap_or_default()), kind == "StatefulSet");
    if !is_injected(object) || !is_set && kind != "Pod" {
        return Vec::new();
    }
    let mut unknown = Vec::new();
    let Record { container, added, was } = match annotated(object, annotation::STATUS) {
        Some(record) => record,
        None if is_set => made_up(object, &mut unknown),
        None => return vec![format!("{title} is left as it is: it has no annotation {}", annotation::STATUS)],
    };
    let changes =
        added.into_iter().map(|place| (place, None)).chain(was.into_iter().map(|(place, was)| (place, Some(was))));
    let changes: Vec<_> = changes.filter(|(place, _)| !is_set || is_still_ours(object, place)).collect();
    for (place, was) in changes {
        if place == ACCOUNT[0] && was.is_none() {
            // The API server has copied it to its old spelling, and would copy it back.
            put(object, &steps(ACCOUNT[1], &container, is_set), None);
        }
        put(object, &steps(&place, &container, is_set), was);
    }
    for key in [annotation::STATUS, annotation::ROLLOUT_STATUS, annotation::FORMED] {
        put(object, &["metadata", "annotations", key], None);
    }
    put(object, &["metadata", "labels", if is_set { label::INJECTED } else { label::LEADER }], None);
    if is_set && has_our_account(object) {
        unknown.push("it keeps an account of dkron-ha: what it had before is not known".into());
    }
    if object["spec"]["updateStrategy"]["type"] == "OnDelete" {
        unknown.push("its updateStrategy stays OnDelete: nobody but you replaces its pods".into());
    }
    unknown.into_iter().map(|what| format!("{title}: {what}")).collect()
}

/// The same for a set that is stored: what Kubernetes never lets change stays, and a label keeps the webhook away.
pub fn uninject_live(set: &mut Value) -> Vec<String> {
    let before = set["spec"].clone();
    // It may have been asked for after the record was made, and nobody would replace a pod.
    if before["template"]["metadata"]["annotations"][annotation::ROLLOUT] == "leader-last"
        || set["metadata"]["annotations"][annotation::ROLLOUT_STATUS].is_string()
    {
        put(set, &["spec", "updateStrategy"], None);
    }
    let mut told = uninject(set);
    if let Some(cluster) = before["template"]["metadata"]["labels"][label::SERVER_OF].as_str() {
        // Agents and the headless Service go on finding the servers by it.
        put(set, &["spec", "template", "metadata", "labels", label::SERVER_OF], Some(cluster.into()));
        told.push(format!("nobody labels a leader any more: the Service {cluster}-leader will lead nowhere"));
    }
    for field in &OF_THE_SET[..2] {
        if set["spec"][field] != before[field] {
            told.push(format!("{field} stays {}, which cannot be changed: write it into your manifest", before[field]));
            put(set, &["spec", field], Some(before[field].clone()));
        }
    }
    put(set, &["spec", "template", "metadata", "labels", label::INJECT], Some("false".into()));
    told
}

/// Whether any flag, script or variable of a set speaks of joining: without, its plain pods find nobody.
pub fn joins_by_itself(set: &Value) -> bool {
    set["spec"]["template"]["spec"]["containers"].to_string().to_lowercase().contains("join")
}

/// Whether it carries the label of all that was injected.
pub fn is_injected(object: &Value) -> bool {
    object["metadata"]["labels"][label::INJECTED] == "true"
}

fn annotated<T: serde::de::DeserializeOwned>(object: &Value, key: &str) -> Option<T> {
    serde_json::from_str(object["metadata"]["annotations"][key].as_str()?).ok()
}

/// The record of a set that has none.
fn made_up(set: &Value, unknown: &mut Vec<String>) -> Record {
    let applied = annotated(set, annotation::LAST_APPLIED).filter(|applied| !is_injected(applied));
    let labels = [label::INJECT, label::INJECTED, label::CLUSTER, label::SERVER_OF].map(|key| format!("labels/{key}"));
    let frozen = [
        annotation::GRACE,
        annotation::INITIAL_CLUSTER_SIZE,
        annotation::ORDINALS_START,
        annotation::DEFAULTS,
        annotation::CLUSTER,
    ];
    let mut fields = ACCOUNT.to_vec();
    if applied.is_some() {
        fields.extend(OF_THE_SET.into_iter().chain([GRACE]));
    } else {
        unknown.push(format!("not known, and left as they are: {}, {GRACE}", OF_THE_SET.join(", ")));
        unknown.extend(has_our_account(set).then(|| format!("not known, and taken out: {}", ACCOUNT[2])));
    }
    let mut record = Record::default();
    let frozen = frozen.map(|key| format!("annotations/{key}"));
    for place in labels.into_iter().chain(frozen).chain(fields.into_iter().map(str::to_owned)) {
        match applied.as_ref().and_then(|applied| steps(&place, "", true).into_iter().try_fold(applied, Value::get)) {
            Some(was) => drop(record.was.insert(place, was.clone())),
            None => record.added.push(place),
        }
    }
    record
}

fn has_our_account(set: &Value) -> bool {
    let account = &set["spec"]["template"]["spec"][ACCOUNT[0]];
    account == object::SERVER_ACCOUNT || account == object::AGENT_ACCOUNT
}

/// A set's record is of its first day: what a person has chosen since stays.
fn is_still_ours(set: &Value, place: &str) -> bool {
    let template = &set["spec"]["template"];
    match place {
        GRACE => template["spec"][GRACE].as_u64() == annotated(template, annotation::GRACE),
        "updateStrategy" => set["spec"][place]["type"] == "OnDelete",
        _ if place.ends_with(label::INJECT) => template["metadata"]["labels"][label::INJECT] == "true",
        _ => !ACCOUNT.contains(&place) || has_our_account(set),
    }
}

/// The way to a place of the record: members of objects, and items of lists by their names.
fn steps<'a>(place: &'a str, container: &'a str, is_set: bool) -> Vec<&'a str> {
    let mut steps = if is_set && !OF_THE_SET.contains(&place) { vec!["spec", "template"] } else { Vec::new() };
    match place.split_once('/') {
        Some((map @ ("labels" | "annotations"), key)) => steps.extend(["metadata", map, key]),
        Some(("container", rest)) => {
            steps.extend(["spec", "containers", container].into_iter().chain(rest.splitn(2, '/')));
        }
        _ => steps.extend(["spec"].into_iter().chain(place.splitn(4, '/'))),
    }
    steps
}

/// Puts a value there, or takes out what is there; and a list or a map that has nothing else.
fn put(within: &mut Value, steps: &[&str], value: Option<Value>) {
    let Some((step, rest)) = steps.split_first() else { return };
    match (within, value) {
        (Value::Array(items), value) if rest.is_empty() => {
            items.retain(|item| item["name"] != *step);
            items.extend(value);
        }
        (Value::Array(items), value) => {
            if let Some(item) = items.iter_mut().find(|item| item["name"] == *step) {
                put(item, rest, value);
            }
        }
        (Value::Object(members), Some(value)) if rest.is_empty() => drop(members.insert((*step).into(), value)),
        (Value::Object(members), None) if rest.is_empty() => drop(members.shift_remove(*step)),
        (Value::Object(members), value) => {
            let inner = members.entry(*step).or_insert(if step.starts_with("volume") { json!([]) } else { json!({}) });
            put(inner, rest, value);
            if *inner == json!([]) || *inner == json!({}) {
                members.shift_remove(*step);
            }
        }
        _ => {}
    }
}
