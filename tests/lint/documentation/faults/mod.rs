//! Every code and every warning Event has a finding and an alert, or is listed with the reason why it has not.
//!
//! The codes and Events come from the source. Each faulty cluster of `examples` goes through the real rules and the
//! sidecar's real metrics, whose series are then matched with the selectors in `rules.yaml`.

mod examples;
mod exceptions;

use std::collections::{BTreeMap, BTreeSet};

use dkron_ha::common::diagnostics;
use dkron_ha::common::k8s::manifest;
use dkron_ha::common::metrics::render;
use dkron_ha::health::{self, Cluster};
use dkron_ha::sidecar::Metrics;
use serde::Deserialize;
use serde_json::Value;
use test_support::source;

use crate::{files, read, root, words};
use exceptions::{Coverage, Event};

#[derive(Deserialize)]
struct Rule {
    alert: String,
    expr: String,
}

fn rules() -> Vec<Rule> {
    let documents = manifest::read(read("deploy/monitoring/rules.yaml").as_bytes()).expect("YAML");
    let rules: Value = serde_json::from_str(&documents[0].json).expect("JSON");
    Vec::deserialize(&rules["spec"]["groups"][0]["rules"]).expect("rules")
}

impl Rule {
    /// Whether the expression selects this line of the metrics.
    fn selects(&self, series: &str) -> bool {
        let name = series.split(['{', ' ']).next().expect("a name");
        let Some((_, rest)) = self.expr.split_once(name) else { return false };
        let Some(matchers) = rest.strip_prefix('{') else { return !rest.starts_with('_') };
        matchers.split('}').next().expect("matchers").split(", ").all(|matcher| {
            let (label, pattern) = matcher.split_once('"').expect("a quoted value");
            // The only regular expressions are of the form `DKHA-(601|610)`.
            let (prefix, values) = pattern.split_once('(').unwrap_or(("", pattern));
            let has =
                |value| series.contains(&format!("{}=\"{prefix}{value}\"", label.trim_end_matches(['=', '!', '~'])));
            values.trim_end_matches([')', '"']).split('|').any(has) != label.contains('!')
        })
    }
}

fn series_of(cluster: &Cluster) -> BTreeSet<String> {
    let metrics = Metrics::default();
    metrics.set_findings(&health::findings(cluster));
    metrics.set_jobs_status(cluster.jobs_status().expect("a status"));
    render(&metrics.registry)
        .expect("metrics")
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(str::to_owned)
        .collect()
}

/// The alerts that select a series which a healthy cluster's sidecar does not have.
fn alerts_for(mut cluster: Cluster) -> Vec<String> {
    // A sidecar may not read budgets.
    cluster.overlapping_budgets.clear();
    let changed = &series_of(&cluster) - &series_of(&examples::healthy());
    rules()
        .into_iter()
        .filter(|rule| changed.iter().any(|series| rule.selects(series)))
        .map(|rule| rule.alert)
        .collect()
}

#[test]
fn every_code_has_a_finding_and_one_alert_or_a_reason() {
    assert_eq!(health::findings(&examples::healthy()), []);
    for &code in diagnostics::ALL {
        let coverage = exceptions::of_code(code);
        let Some(cluster) = examples::with_fault(code) else {
            match coverage {
                Coverage::NoFinding(reason) => println!("{code} has no finding: {reason}"),
                Coverage::ReportedAs(other) => assert!(examples::with_fault(other).is_some(), "{other} has no finding"),
                _ => panic!("{code} needs a cluster with its finding in examples.rs, or a reason in exceptions.rs"),
            }
            continue;
        };
        let findings = health::findings(&cluster);
        assert!(matches!(&findings[..], [finding] if finding.code == code), "{code}: {findings:?}");
        let alerts = alerts_for(cluster);
        assert_eq!(alerts.len(), usize::from(coverage == Coverage::Complete), "{code} fires {alerts:?}");
        match coverage {
            Coverage::Complete => {}
            Coverage::OutsideAlert(alert) => {
                assert!(rules().iter().any(|rule| rule.alert == alert), "no alert {alert}");
            }
            Coverage::NoAlert(reason) => println!("{code} has no alert: {reason}"),
            Coverage::NoFinding(_) | Coverage::ReportedAs(_) => panic!("{code} has a finding after all"),
        }
    }
}

#[test]
fn every_warning_event_has_a_code_or_a_reason() {
    const PUBLISHERS: [&str; 4] =
        ["crate::sidecar", "crate::controller", "crate::wrapper::notices", "crate::wrapper::unmanaged"];
    let modules = source::modules(root());
    let publishers = modules.iter().filter(|module| PUBLISHERS.iter().any(|it| source::is_within(&module.name, it)));
    let looks_like_a_reason = |text: &&String| {
        text.starts_with(char::is_uppercase)
            && text.ends_with(char::is_lowercase)
            && text.chars().all(char::is_alphabetic)
    };
    let reasons: BTreeSet<_> = publishers.flat_map(|module| &module.strings).filter(looks_like_a_reason).collect();
    assert!(reasons.len() > 40, "only {reasons:?}");
    for reason in reasons {
        match exceptions::of_event(reason).unwrap_or_else(|| panic!("add the Event {reason} to exceptions.rs")) {
            Event::Reports(code) => println!("{reason} is covered like {code}"),
            Event::Uncovered(why) => println!("{reason} has no finding: {why}"),
            Event::NoWarning => {}
        }
    }
}

/// Two loops that write one field would clear each other's errors.
#[test]
fn each_field_of_the_sidecars_status_has_one_writer() {
    let mut writers = BTreeMap::<_, BTreeSet<_>>::new();
    for file in files("src/sidecar", ".rs") {
        let text = read(&file);
        for field in words(&text, "status.", |c| c.is_ascii_lowercase() || c == '_') {
            if [" = ", ".clone_from("].iter().any(|write| text.contains(&format!("{field}{write}"))) {
                writers.entry(field.to_owned()).or_default().insert(file.clone());
            }
        }
    }
    let status = serde_json::to_value(examples::healthy().jobs_status()).expect("JSON");
    let unserved = ["changed_at", "is_api_closed"].len();
    assert_eq!(Some(writers.len() - unserved), status.as_object().map(serde_json::Map::len), "{writers:?}");
    assert!(writers.values().all(|files| files.len() == 1), "{writers:?}");
}
