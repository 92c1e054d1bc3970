//! `dkron-ha jobs missed`: prints the runs that were missed in a cluster's recent scheduling gaps.

use std::fmt::{self, Write as _};

use anyhow::Context as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;

use crate::cli::api_client;
use crate::cli::check::{array_items, str_or_empty};
use crate::cli::text_wrap::{printable, wrap};
use crate::common::names::{label, object};
use crate::common::text::count_of;
use crate::job_runs::gap_log::{Gap, GapLog, KEY_SUFFIX};

/// Reads the stored gaps of `set`, or of the only cluster in the namespace. This works while no server is running.
pub async fn read_log(client: &Client, set: Option<&str>) -> anyhow::Result<GapLog> {
    let namespace = client.default_namespace();
    let name = object::MISSED_RUNS_CONFIG_MAP;
    let stored = match api_client::get(client, &format!("/api/v1/namespaces/{namespace}/configmaps/{name}")).await {
        Err(error) if error.status == 404 => ConfigMap::default(),
        response => serde_json::from_value(response?)?,
    };
    let stored = stored.binary_data.unwrap_or_default();
    // A running cluster that has had no gap yet has no key in the ConfigMap.
    let pods_path = format!("/api/v1/namespaces/{namespace}/pods?labelSelector={}", label::SERVER_OF);
    let pods = api_client::get(client, &pods_path).await?;
    let running = array_items(&pods["items"]).map(|pod| str_or_empty(&pod["metadata"]["labels"][label::SERVER_OF]));
    let clusters = stored.keys().filter_map(|key| key.strip_suffix(KEY_SUFFIX)).chain(running).collect();
    let cluster = api_client::select_cluster(set, &clusters, &format!("dkron cluster in namespace {namespace}"))?;
    let Some(log) = stored.get(&format!("{cluster}{KEY_SUFFIX}")) else { return Ok(GapLog::default()) };
    GapLog::decode(&log.0)
        .with_context(|| format!("ConfigMap {name} is damaged; the next gap will replace its contents"))
}

pub fn format_log(log: &GapLog) -> Result<String, fmt::Error> {
    let mut text = String::new();
    for gap in log.gaps.iter().filter(|gap| gap.has_findings()) {
        format_gap(&mut text, gap)?;
    }
    if text.is_empty() {
        return Ok("No missed runs have been recorded.\n".into());
    }
    Ok(text + "Nothing is rerun automatically. To start a job: dkron-ha jobs run JOB\n")
}

fn format_gap(text: &mut String, gap: &Gap) -> fmt::Result {
    writeln!(text, "Scheduling was interrupted between {:.0} and {:.0}", gap.start, gap.end)?;
    // The name comes last, so that a long one does not push the other columns out of line.
    let mut row =
        |runs: &str, first: &str, last: &str, job: &str| writeln!(text, "{runs:7}  {first:20}  {last:20}  {job}");
    row("MISSED", "FIRST DUE", "LAST DUE", "JOB")?;
    for missed in &gap.missed {
        let runs = format!("{}{}", missed.runs, if missed.at_least { "+" } else { "" });
        let last_due = if missed.at_least { "-".into() } else { format!("{:.0}", missed.last_due) };
        row(&runs, &format!("{:.0}", missed.first_due), &last_due, &printable(&missed.job))?;
    }
    for unknown in &gap.unknown {
        writeln!(text, "{:7}  {:20}  {:20}  {}", "unknown", "-", "-", printable(&unknown.job))?;
        text.push_str(&wrap(&unknown.reason, "  "));
    }
    if gap.omitted > 0 {
        writeln!(text, "{} did not fit into the stored list.", count_of(gap.omitted, "more job"))?;
    }
    writeln!(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn prints_each_gap_with_findings_and_no_control_characters() {
        let time = "2026-06-01T09:00:00Z";
        let missed = json!({"job": "bill\u{1b}[2J", "runs": 100, "firstDue": time, "lastDue": time, "atLeast": true});
        let gap = |missed, unknown| json!({"start": time, "end": time, "missed": missed, "unknown": unknown});
        let gaps = [gap(json!([missed]), json!([{"job": "odd", "reason": "why"}])), gap(json!([]), json!([]))];
        let text = format_log(&serde_json::from_value(json!({"gaps": gaps})).unwrap()).unwrap();
        let expected = "\
Scheduling was interrupted between 2026-06-01T09:00:00Z and 2026-06-01T09:00:00Z
MISSED   FIRST DUE             LAST DUE              JOB
100+     2026-06-01T09:00:00Z  -                     bill[2J
unknown  -                     -                     odd
  why

Nothing is rerun automatically. To start a job: dkron-ha jobs run JOB
";
        assert_eq!(text, expected);
    }
}
