//! Parses the webhook's metrics into counts of admission requests by kind, operation, outcome and code.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, Result};

const SERIES_PREFIX: &str = "dkron_ha_admission_requests_total{";

/// Counts of admission requests. The API server repeats admission for a PATCH that conflicts with a concurrent change,
/// so one request from a user may be counted twice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdmissionCounts(BTreeMap<Labels, u64>);

/// Label values by label name.
type Labels = BTreeMap<String, String>;

impl AdmissionCounts {
    /// Parses the body of a `/metrics` response.
    pub fn parse(metrics: &str) -> Result<Self> {
        let series = metrics.lines().filter_map(|line| line.strip_prefix(SERIES_PREFIX));
        let counts: Result<_> =
            series.map(|rest| parse_series(rest).with_context(|| format!("parsing {SERIES_PREFIX}{rest}"))).collect();
        Ok(Self(counts?))
    }

    /// The increase since the earlier snapshot `before`. Series that did not increase are omitted.
    pub fn since(&self, before: &Self) -> Self {
        let added = self.0.iter().map(|(labels, count)| {
            let earlier = before.0.get(labels).copied().unwrap_or_default();
            (labels.clone(), count.saturating_sub(earlier))
        });
        Self(added.filter(|(_, count)| *count > 0).collect())
    }

    pub fn plus(mut self, other: &Self) -> Self {
        for (labels, count) in &other.0 {
            *self.0.entry(labels.clone()).or_default() += count;
        }
        self
    }

    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }

    /// The number of requests whose labels have all of these values.
    pub fn matching(&self, selector: &[(&str, &str)]) -> u64 {
        let is_match = |labels: &Labels| {
            selector.iter().all(|(name, value)| labels.get(*name).is_some_and(|found| found == value))
        };
        self.0.iter().filter(|(labels, _)| is_match(labels)).map(|(_, count)| count).sum()
    }
}

/// Parses the rest of a line after [`SERIES_PREFIX`], such as `kind="Pod",operation="CREATE"} 3`.
fn parse_series(rest: &str) -> Result<(Labels, u64)> {
    let (labels, count) = rest.split_once("} ").context("the series has no value")?;
    let pairs = labels.split(',').map(|pair| {
        let (name, value) = pair.split_once('=').context("a label has no value")?;
        Ok((name.to_owned(), value.trim_matches('"').to_owned()))
    });
    Ok((pairs.collect::<Result<_>>()?, count.trim().parse()?))
}

impl fmt::Display for AdmissionCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.iter().map(|(labels, count)| {
            let value = |name: &str| labels.get(name).map_or("?", String::as_str);
            let code = value("code");
            let code = if code.is_empty() { String::new() } else { format!(" {code}") };
            format!("{count} {} {} {}{code}", value("kind"), value("operation"), value("outcome"))
        });
        f.write_str(&entries.collect::<Vec<_>>().join(", "))
    }
}
