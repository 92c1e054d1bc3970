//! Formats the results of `dkron-ha check` as text, and condenses them if there are many namespaces. Does no I/O.
//!
//! In the condensed form, the passed results of each check become one line, such as
//! `40 namespaces: namespace is opted in to injection`. A problem that many namespaces share is printed once, followed
//! by their names.

use std::collections::{BTreeMap, BTreeSet};

use super::{CheckResult, Grade, INDENT, Topic, cluster};
use crate::cli::terminal::text_wrap::wrap;
use crate::common::diagnostics::SCALED_TO_ZERO;
use crate::common::text::count_of;

/// With more namespaces than this, their results are summarised.
const MAX_NAMESPACES_IN_FULL: usize = 10;

/// If more results than this have the same problem, only the first is printed in full.
const MAX_REPEATS_IN_FULL: usize = 3;

/// The result of a check in one namespace.
#[derive(Clone, Copy)]
struct SummaryEntry<'a> {
    namespace: &'a str,
    topic: Topic,
    result: &'a CheckResult,
}

/// Results that are printed as their first one, followed by the namespaces of the others.
struct Group<'a> {
    entries: Vec<SummaryEntry<'a>>,
    /// Whether the results differ in nothing but their namespace.
    is_uniform: bool,
}

/// Returns the text output, in full or condensed.
pub fn format_results(results: &[CheckResult]) -> String {
    let entries: Vec<_> = results.iter().filter_map(SummaryEntry::new).collect();
    let namespace_count = namespaces(&entries).len();
    if namespace_count <= MAX_NAMESPACES_IN_FULL {
        return results.iter().map(ToString::to_string).chain(format_verdict(results, &entries)).collect();
    }

    let mut text: String = results.iter().filter(|result| result.scope.is_none()).map(ToString::to_string).collect();
    text.extend(group_by(&entries, |entry| entry.topic).iter().filter_map(|entries| format_passes(entries)));

    let mut problems: Vec<_> = entries.into_iter().filter(|entry| !entry.is_clean()).collect();
    // Failures come last, where they are still on the screen.
    problems.sort_by_key(|entry| entry.result.outcome);
    let mut previous_namespaces = BTreeSet::new();
    for group in group_by(&problems, SummaryEntry::kind_of_problem).iter().flat_map(|entries| split_by_details(entries))
    {
        text += &group.format(&previous_namespaces);
        previous_namespaces = namespaces(&group.entries);
    }
    let clean_count = namespace_count - namespaces(&problems).len();
    let hint = format!(
        "{clean_count} of {namespace_count} namespaces passed every check without a warning.\n\
         To see one namespace in full, run `dkron-ha check -n NAME`; for all, `-o json`."
    );
    format!("{text}\n{hint}\n")
}

/// Says whether the dkron of a single namespace is healthy, if some checks could not be run. A user whose role ends at
/// that namespace always gets such checks, and the exit code 3, so neither answers that question.
fn format_verdict(results: &[CheckResult], entries: &[SummaryEntry<'_>]) -> Option<String> {
    let unknown = results.iter().filter(|result| result.outcome == Grade::Unknown).count();
    if unknown == 0 || namespaces(entries).len() != 1 {
        return None;
    }
    let clusters = entries.iter().filter(|entry| entry.topic == cluster::TOPIC);
    let SummaryEntry { namespace, result: worst, .. } =
        clusters.max_by_key(|entry| (entry.result.outcome, !entry.is_clean()))?;
    let subject = format!("servers, agents and jobs in {namespace}");
    let is_scaled_to_zero = |entry: &SummaryEntry<'_>| {
        entry.result.warnings.iter().any(|warning| warning.code == SCALED_TO_ZERO.to_string())
    };
    let verdict = match worst.outcome {
        Grade::Failed => format!("The {subject} are NOT healthy; see FAILED above."),
        Grade::Unknown => format!("It is unknown whether the {subject} are healthy."),
        Grade::Ok if entries.iter().any(is_scaled_to_zero) => {
            format!("A cluster in {namespace} is scaled to 0, and runs NO jobs; see the warnings above.")
        }
        Grade::Ok if results.iter().any(|result| result.outcome == Grade::Failed) => {
            format!("The {subject} have no error, but another check has FAILED.")
        }
        Grade::Ok if worst.warnings.is_empty() => format!("The {subject} are healthy."),
        Grade::Ok => format!("The {subject} have no error, but see the warnings above."),
    };
    let rest = format!("{} could not be run; see `unknown` above for why.", count_of(unknown, "check"));
    Some(format!("\n{}{}", wrap(&verdict, ""), wrap(&rest, "")))
}

/// What makes two problems similar, even if their messages name different objects.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct KindOfProblem<'a> {
    topic: Topic,
    outcome: Grade,
    codes: BTreeSet<&'a str>,
}

impl<'a> SummaryEntry<'a> {
    fn new(result: &'a CheckResult) -> Option<Self> {
        result.scope.as_ref().map(|scope| Self { namespace: &scope.namespace, topic: scope.topic, result })
    }

    fn is_clean(&self) -> bool {
        self.result.outcome == Grade::Ok && self.result.warnings.is_empty()
    }

    fn kind_of_problem(&self) -> KindOfProblem<'a> {
        let codes = self.result.faults.iter().chain(&self.result.warnings).map(|fault| &*fault.code).collect();
        KindOfProblem { topic: self.topic, outcome: self.result.outcome, codes }
    }

    fn details_without_namespace(&self) -> Vec<String> {
        let problems = self.result.faults.iter().chain(&self.result.warnings).map(|fault| &fault.problem);
        problems.chain([&self.result.error]).map(|text| remove_name(text, self.namespace)).collect()
    }
}

/// Removes `name` from `text`, except where it is part of a longer word or name.
fn remove_name(text: &str, name: &str) -> String {
    let ends_name = |character: char| !character.is_ascii_alphanumeric() && character != '-';
    let without_name = |word| str::strip_prefix(word, name).filter(|rest| rest.chars().all(ends_name)).unwrap_or(word);
    text.split_inclusive(ends_name).map(without_name).collect()
}

/// Formats one line for the results of one topic, unless none of them passed.
fn format_passes(entries: &[SummaryEntry<'_>]) -> Option<String> {
    let Topic { unit, statement } = entries.iter().find(|entry| entry.is_clean())?.topic;
    let passed = entries.iter().filter(|entry| entry.is_clean()).count();
    let share = if passed < entries.len() { format!("{passed} of ") } else { String::new() };
    Some(CheckResult::passed(format!("{share}{}: {statement}", count_of(entries.len(), unit))).to_string())
}

/// Splits results with the same kind of problem, so that a rare message is not hidden behind a frequent one.
fn split_by_details<'a>(entries: &[SummaryEntry<'a>]) -> Vec<Group<'a>> {
    let (frequent, rare): (Vec<_>, Vec<_>) = group_by(entries, SummaryEntry::details_without_namespace)
        .into_iter()
        .partition(|same| same.len() > MAX_REPEATS_IN_FULL);
    let mut groups: Vec<_> = frequent.into_iter().map(|entries| Group { entries, is_uniform: true }).collect();
    let rare = rare.concat();
    if rare.len() > MAX_NAMESPACES_IN_FULL {
        groups.push(Group { entries: rare, is_uniform: false });
    } else {
        groups.extend(rare.into_iter().map(|entry| Group { entries: vec![entry], is_uniform: true }));
    }
    groups
}

impl Group<'_> {
    /// Names every namespace, so that users can search for theirs, unless the previous group has just named the same.
    fn format(&self, previous_namespaces: &BTreeSet<&str>) -> String {
        let Some((first, others)) = self.entries.split_first() else { return String::new() };
        if others.is_empty() {
            return first.result.to_string();
        }
        let problem = if self.is_uniform { "the same" } else { "similar" };
        let affected = namespaces(&self.entries);
        let count = count_of(affected.len(), "namespace");
        let names = if affected == *previous_namespaces {
            "those listed above".into()
        } else {
            Vec::from_iter(affected).join(", ")
        };
        let line = format!("{} results are {problem}, in {count}: {names}", self.entries.len());
        first.result.to_string() + &wrap(&line, INDENT)
    }
}

fn namespaces<'a>(entries: &[SummaryEntry<'a>]) -> BTreeSet<&'a str> {
    entries.iter().map(|entry| entry.namespace).collect()
}

/// Groups the entries that have the same key, in the order of each key's first appearance.
fn group_by<'a, K: Ord>(
    entries: &[SummaryEntry<'a>],
    key: impl Fn(&SummaryEntry<'a>) -> K,
) -> Vec<Vec<SummaryEntry<'a>>> {
    let mut positions = BTreeMap::new();
    let mut groups: Vec<Vec<_>> = Vec::new();
    for entry in entries {
        let position = *positions.entry(key(entry)).or_insert_with(|| {
            groups.push(Vec::new());
            groups.len() - 1
        });
        groups[position].push(*entry);
    }
    groups
}

#[cfg(test)]
mod tests;
