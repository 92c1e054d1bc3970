//! Describes the changes that injection made to an object, with one line and a reason for each kind of change.

use std::collections::BTreeMap;

use serde_json::Value;

use super::changes::{Change, find_changes};

/// The summary line for one kind of change.
pub(super) struct SummaryRule {
    /// The rule matches a change if `<path>=<new value>` contains one of these strings.
    patterns: &'static [&'static str],
    /// The line to print, or `""` to print nothing. The placeholders `{new}` and `{old}` are filled in from the new and
    /// old value of the first change that this rule matches.
    pub(super) template: &'static str,
}

const fn rule(patterns: &'static [&'static str], template: &'static str) -> SummaryRule {
    SummaryRule { patterns, template }
}

/// The rules that turn an object's changes into summary lines. Each change belongs to the first rule that matches it,
/// and the lines are printed in the order of the rules. Each line must fit an 80-column terminal.
pub(super) const SUMMARY_RULES: [SummaryRule; 20] = [
    rule(&["/podManagementPolicy"], "podManagementPolicy {new}: a missing server does not hold up the others"),
    rule(&["/serviceName"], "serviceName {new}: gives each server a stable DNS name"),
    rule(&["/updateStrategy"], "updateStrategy OnDelete: dkron-ha replaces the pods itself, the leader last"),
    rule(&["/lifecycle"], "leave disabled in the preStop hook: the wrapper leaves when that is safe"),
    rule(&["/command="], "wrapper dkron-ha-init as PID 1: starts, monitors and safely stops dkron"),
    rule(&["/dkron-ha-install"], "init container dkron-ha-install: copies the wrapper into the pod"),
    rule(&["/dkron-ha-label-updater"], "sidecar: backs up the jobs, reports missed runs and labels the leader's pod"),
    rule(
        &["/env/DKRON_RETRY_JOIN", "/env/DKRON_HA_JOIN"],
        "retry-join by pod label: finds the servers even after their IPs change",
    ),
    rule(&["/env/"], "environment variables: set the pod's role, peers and initial cluster size"),
    // A probe that is added changes as a whole, whereas one that is redirected changes in its fields.
    rule(
        &["/startupProbe=", "/readinessProbe="],
        "probe added: a new agent is not ready until it has joined the cluster",
    ),
    rule(&["/livenessProbe"], "livenessProbe{old}: sent to the wrapper, which starts first"),
    rule(&["/readinessProbe"], "readinessProbe{old}: sent to the wrapper, which starts first"),
    rule(&["/startupProbe"], "startupProbe{old}: sent to the wrapper, which starts first"),
    rule(
        &["/terminationGracePeriodSeconds"],
        "terminationGracePeriodSeconds {new}: time to finish jobs and leave the cluster",
    ),
    rule(
        &["/topologySpreadConstraints"],
        "topologySpreadConstraints: prefer a different node and zone for each server",
    ),
    rule(&["/hostname", "/subdomain"], "hostname and subdomain: give the pod a DNS name that survives IP changes"),
    rule(&["/labels/"], "labels: show that the pod is injected, and name a server's cluster"),
    rule(
        &["/annotations/stamp.dkron-ha.io/skipped"],
        "annotation: tells the guard that the webhook has skipped this pod",
    ),
    // Print nothing for annotations that no earlier rule matched. Those annotations only record what was injected.
    rule(&["/annotations/"], ""),
    // Print nothing for changes to volumes and volume mounts, because they are only side effects of other changes: they
    // provide the wrapper binary and the sidecar's token.
    rule(&["/volumes/", "/volumeMounts"], ""),
];

/// Describes the changes from `before` to `after`. Returns the summary line of each rule in `SUMMARY_RULES` that
/// matches a change, followed by the path of each change that no rule matches.
pub fn describe_changes(before: &Value, after: &Value) -> Vec<String> {
    let mut lines_by_rule = BTreeMap::new();
    let mut unexplained_paths = Vec::new();
    for change in find_changes(before, after) {
        let subject = format!("{}={}", change.path, change.new.as_str().unwrap_or_default());
        match SUMMARY_RULES.iter().position(|rule| rule.patterns.iter().any(|pattern| subject.contains(pattern))) {
            Some(index) => {
                lines_by_rule.entry(index).or_insert_with(|| fill_template(SUMMARY_RULES[index].template, &change));
            }
            None => unexplained_paths.push(change.path),
        }
    }
    lines_by_rule.into_values().chain(unexplained_paths).filter(|line| !line.is_empty()).collect()
}

/// Replaces `{new}` with the new value, and `{old}` with ` (<field>: <old value>)` if the old value is a string.
fn fill_template(template: &str, change: &Change<'_>) -> String {
    let field = change.path.rsplit('/').next().unwrap_or_default();
    let old = change.old.as_str().map(|old| format!(" ({field}: {old})")).unwrap_or_default();
    let new = change.new.as_str().map_or_else(|| change.new.to_string(), str::to_owned);
    template.replace("{old}", &old).replace("{new}", &new)
}
