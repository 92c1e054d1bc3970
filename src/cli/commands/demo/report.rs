//! Formats the output of `dkron-ha demo`.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::time::Duration;

use anstyle::{AnsiColor, Style};

use super::summary;
use crate::cli::exit::Exit;
use crate::cli::offline::{AdmissionRecord, AppliedDocument};
use crate::cli::terminal::diff;
use crate::common::k8s::manifest::to_yaml;

/// Details and timings of the demo's connection to the webhook.
pub struct ConnectionStats<'a> {
    pub address: SocketAddr,
    /// The name that the server's certificate was verified for.
    pub server_name: &'a str,
    pub tls_version: &'a str,
    /// The time from starting the server until the first verified connection.
    pub startup_time: Duration,
    /// The round-trip time of each admission request.
    pub latencies: &'a [Duration],
}

const TITLE: Style = Style::new().bold();
const WARNING: Style = Style::new().fg_color(Some(anstyle::Color::Ansi(AnsiColor::Yellow)));
const ERROR: Style = Style::new().fg_color(Some(anstyle::Color::Ansi(AnsiColor::Red)));

/// Writes the demo's report: a summary of what the webhook changed in each object or, if `full` is set, a diff of each
/// object. Returns [`Exit::Failure`] if an object was rejected.
pub fn write(
    out: &mut impl Write,
    stats: &ConnectionStats<'_>,
    applied: &[AppliedDocument],
    full: bool,
) -> anyhow::Result<Exit> {
    if full {
        write_diffs(out, stats, applied)?;
    } else {
        write_summary(out, stats, applied)?;
    }
    write_latencies(out, stats.latencies)?;
    let mut records = applied.iter().flat_map(|document| &document.admissions);
    if records.clone().any(|record| record.outcome.rejection.is_some()) {
        return Ok(Exit::Failure);
    }
    let first_injected = records.find(|record| record.outcome.operations > 0);
    write_next_steps(out, first_injected.map_or("NAMESPACE", |record| &record.namespace))?;
    Ok(Exit::Success)
}

/// Lists the changes to each object with their reasons. Changes already listed for an earlier object are only counted.
fn write_summary(out: &mut impl Write, stats: &ConnectionStats<'_>, applied: &[AppliedDocument]) -> anyhow::Result<()> {
    writeln!(out, "Started a local webhook in {} ms. It makes these changes:\n", stats.startup_time.as_millis())?;
    let mut printed_lines = BTreeSet::new();
    let mut printed_warnings = BTreeSet::new();
    for entry in group_similar_pods(applied) {
        let Entry::Detailed { record, similar_pods } = entry else { continue };
        let suffix = if similar_pods > 0 { format!(" (and {similar_pods} more like it)") } else { String::new() };
        writeln!(out, "{TITLE}{}{TITLE:#}{suffix}", record.title)?;
        let before = serde_json::from_str(&record.submitted.json)?;
        let after = serde_json::from_str(&record.outcome.json)?;
        let (new, repeated): (Vec<_>, Vec<_>) =
            summary::describe_changes(&before, &after).into_iter().partition(|line| printed_lines.insert(line.clone()));
        for line in &new {
            writeln!(out, "  - {line}")?;
        }
        if !repeated.is_empty() {
            writeln!(out, "  - {} of the changes listed above", repeated.len())?;
        } else if new.is_empty() && record.outcome.rejection.is_none() {
            writeln!(out, "  unchanged")?;
        }
        write_diagnostics(out, record, |warning| printed_warnings.insert(warning.to_owned()))?;
    }
    writeln!(out)?;
    Ok(())
}

fn write_diffs(out: &mut impl Write, stats: &ConnectionStats<'_>, applied: &[AppliedDocument]) -> anyhow::Result<()> {
    let ConnectionStats { address, server_name, tls_version, startup_time, .. } = stats;
    writeln!(out, "Started a local webhook at https://{address} in {} ms.", startup_time.as_millis())?;
    writeln!(out, "Connected with {tls_version} and verified its certificate for {server_name}.")?;
    writeln!(out, "Each diff compares the submitted object with what the API server would store:\n")?;
    for entry in group_similar_pods(applied) {
        match entry {
            Entry::Detailed { record, .. } => write_object_diff(out, record)?,
            Entry::Similar { record, first_title } => {
                let title = &record.title;
                let operations = record.outcome.operations;
                writeln!(out, "{TITLE}{title}{TITLE:#}: {operations} patch operations, similar to {first_title}\n")?;
            }
        }
    }
    Ok(())
}

/// How the demo's report shows one object that went through admission.
enum Entry<'a> {
    /// The report shows this object's changes. `similar_pods` counts the later pods from the same manifest document,
    /// whose changes are not shown because they match this object's.
    Detailed { record: &'a AdmissionRecord, similar_pods: usize },
    /// Do not show this pod's changes, and refer instead to `first_title`, the first pod from the same manifest
    /// document.
    Similar { record: &'a AdmissionRecord, first_title: &'a str },
}

/// Decides for each admitted object whether the report shows it in detail. The pods of a workload differ only in their
/// names, so of the pods from one manifest document, only the first and any rejected ones are shown in detail.
fn group_similar_pods(applied: &[AppliedDocument]) -> Vec<Entry<'_>> {
    let mut entries = Vec::new();
    for document in applied {
        let admitted_pods = document.admissions.iter().filter(|record| record.is_admitted_pod_preview()).count();
        let mut first_pod: Option<&AdmissionRecord> = None;
        for record in &document.admissions {
            entries.push(match first_pod {
                Some(first) if record.is_admitted_pod_preview() => Entry::Similar { record, first_title: &first.title },
                None if record.is_pod_preview => {
                    first_pod = Some(record);
                    Entry::Detailed { record, similar_pods: admitted_pods.saturating_sub(1) }
                }
                _ => Entry::Detailed { record, similar_pods: 0 },
            });
        }
    }
    entries
}

fn write_object_diff(out: &mut impl Write, record: &AdmissionRecord) -> anyhow::Result<()> {
    let origin = if record.is_pod_preview { " (created by its controller)" } else { "" };
    let outcome = &record.outcome;
    write!(out, "{TITLE}{}{TITLE:#}{origin}: ", record.title)?;
    if outcome.operations == 0 && outcome.rejection.is_none() {
        writeln!(out, "unchanged (a real cluster only sends dkron workloads to the webhook)")?;
    } else {
        writeln!(out, "{} patch operations", outcome.operations)?;
    }
    write_diagnostics(out, record, |_| true)?;
    diff::write(out, &to_yaml(&record.submitted.json)?, &to_yaml(&outcome.json)?)?;
    writeln!(out)?;
    Ok(())
}

/// Writes the warnings and the rejection that kubectl would print for an object.
fn write_diagnostics(
    out: &mut impl Write,
    record: &AdmissionRecord,
    mut include_warning: impl FnMut(&str) -> bool,
) -> io::Result<()> {
    for warning in record.outcome.warnings.iter().filter(|warning| include_warning(warning)) {
        writeln!(out, "  {WARNING}Warning: {warning}{WARNING:#}")?;
    }
    if let Some(rejection) = &record.outcome.rejection {
        writeln!(out, "  {ERROR}Rejected: {rejection}{ERROR:#}")?;
    }
    Ok(())
}

fn write_latencies(out: &mut impl Write, latencies: &[Duration]) -> io::Result<()> {
    let mut sorted = latencies.to_vec();
    sorted.sort();
    let (Some(fastest), Some(slowest)) = (sorted.first(), sorted.last()) else {
        return writeln!(out, "No admission requests were sent: the input has no dkron workloads.");
    };
    let millis = |latency: &Duration| latency.as_secs_f64() * 1e3;
    writeln!(
        out,
        "Admission requests: {} on one connection, {:.2} to {:.2} ms each (median {:.2}).",
        sorted.len(),
        millis(fastest),
        millis(slowest),
        millis(&sorted[sorted.len() / 2])
    )
}

fn write_next_steps(out: &mut impl Write, namespace: &str) -> io::Result<()> {
    writeln!(
        out,
        "
Use --full to see every changed line. To install dkron-ha, run the following,
where IMAGE is a release image or your own build:
  dkron-ha manifests --image IMAGE | kubectl apply -f -
  kubectl label namespace {namespace} dkron-ha.io/injection=enabled"
    )
}
