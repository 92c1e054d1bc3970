//! dkron Pro: its HTTP API speaks TLS, and wants a name and a password. The label updater asks it, and opens a door for the wrapper: it
//! gets them from where the manifest has them for dkron.

use std::collections::BTreeSet;

use super::container::Container;
use super::object::Variable;
use super::said::By;
use crate::common::dkron_args::{is_variable_of, truth};
use crate::common::names::{env, path};
use crate::injection::json::{Raw, quoted};

/// Flags that dkron alone does not have.
const OF_PRO: [&str; 4] = ["username", "cert-file", "auto-tls", "disable-http-tls"];

/// Variables of the label updater, as JSON; none for a dkron that anybody may ask over plain HTTP.
pub fn variables(container: &Container<'_>) -> Vec<String> {
    let is_said = |name: &str| container.setting(name).by != By::Nobody;
    let is_pro = container.json.image.contains("/dkron-pro") || OF_PRO.iter().any(|name| is_said(name));
    let is_plain = container.setting("disable-http-tls").value.is_some_and(|text| truth(&text) != Some(false));
    if !is_pro || is_plain && !is_said("username") {
        return Vec::new();
    }
    let mut entries = vec![entry(env::DOOR, &quoted(path::DOOR), Raw(""))];
    let (all, mut copied) = (&*container.json.env, BTreeSet::new());
    for (name, ours) in [("username", env::DKRON_USERNAME), ("password", env::DKRON_PASSWORD)] {
        if let Some(text) = container.flags().get(name) {
            copy(all, text, &mut copied, &mut entries);
            entries.push(entry(ours, &quoted(text), Raw("")));
        } else if let Some((at, theirs)) = all.iter().enumerate().rfind(|(_, one)| is_variable_of(name, &one.name)) {
            copy(&all[..at], &theirs.value, &mut copied, &mut entries);
            entries.push(entry(ours, &quoted(&theirs.value), theirs.from));
        }
    }
    entries
}

/// The variables that a text refers to, and before each those that it refers to itself: so Kubernetes can put them in.
fn copy(all: &[Variable<'_>], text: &str, copied: &mut BTreeSet<usize>, entries: &mut Vec<String>) {
    let mut wanted: BTreeSet<&str> = referred(text).collect();
    let before = entries.len();
    // A variable can only refer to those in front of it.
    for (at, variable) in all.iter().enumerate().rev() {
        if wanted.remove(&*variable.name) && copied.insert(at) {
            wanted.extend(referred(&variable.value));
            entries.push(entry(&variable.name, &quoted(&variable.value), variable.from));
        }
    }
    entries[before..].reverse();
}

fn referred(text: &str) -> impl Iterator<Item = &str> {
    text.split("$(").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0))
}

fn entry(name: &str, value: &str, from: Raw<'_>) -> String {
    let (member, value) = if from.is_null() { ("value", value) } else { ("valueFrom", from.0) };
    [r#"{"name":"#, &quoted(name), ",\"", member, "\":", value, "}"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_means_the_last_of_that_name_in_front_of_it() {
        let all = [("A", "1"), ("C", "2"), ("B", "$(A)$(D)"), ("A", "3"), ("D", "4")];
        let all = all.map(|(name, value)| entry(name, &quoted(value), Raw("")));
        let mut entries = Vec::new();
        copy(&all.each_ref().map(|text| Raw(text).read()), "$(A)$(B)", &mut BTreeSet::new(), &mut entries);
        assert_eq!(entries, [0, 2, 3].map(|at| &*all[at]));
    }
}
