//! Checks the rules that select the tests of a run. A mistake there would leave tests out without any failure.

use std::fs;
use std::path::Path;
use std::time::Duration;

use test_support::report::Row;
use test_support::scenario::{Need, Run, Scenario, Tier};

fn scenario(tier: Tier) -> Scenario<()> {
    Scenario::new(tier, Need::Shared, "example", ())
}

fn runs_of(scenario: Scenario<()>) -> Vec<Run> {
    let runs = [Run::Default, Run::Release, Run::Extended, Run::Measurements, Run::All];
    runs.into_iter().filter(|run| run.includes(&scenario)).collect()
}

#[test]
fn every_tier_has_a_run() {
    assert_eq!(runs_of(scenario(Tier::Default)), [Run::Default, Run::Release, Run::All]);
    assert_eq!(runs_of(scenario(Tier::Release)), [Run::Release, Run::All]);
    assert_eq!(runs_of(scenario(Tier::Extended)), [Run::Extended, Run::All]);
    assert_eq!(runs_of(scenario(Tier::Measurement)), [Run::Measurements, Run::All]);
}

#[test]
fn the_measurements_repeat_a_timed_scenario_alone() {
    let timed = scenario(Tier::Release).timed();
    assert_eq!(runs_of(timed), [Run::Release, Run::Measurements, Run::All]);
    assert_eq!(timed.need(true), Need::Alone);
    assert_eq!(timed.need(false), Need::Shared);
}

#[test]
fn a_scenario_must_declare_that_it_has_a_limit() {
    let body = |()| Row::with_cells(Vec::new(), true).at_most(Duration::ZERO, Duration::from_secs(1), "it").record();
    let error = scenario(Tier::Default).run(body).expect_err("the limit is not declared");
    assert!(error.to_string().contains(".timed()"), "{error}");
    scenario(Tier::Default).timed().run(body).expect("the limit is declared");
    scenario(Tier::Default).run(|()| Ok(())).expect("an earlier scenario's limit does not count");
}

/// Returns the line after each attribute that marks a test as slow, in this file or below this directory.
fn slow_tests(path: &Path) -> Vec<String> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flat_map(|entry| slow_tests(&entry.expect("a directory entry").path())).collect();
    }
    let text = fs::read_to_string(path).unwrap_or_default();
    let marked = text.lines().zip(text.lines().skip(1)).filter(|(line, _)| line.trim() == r#"#[ignore = "slow"]"#);
    marked.map(|(_, signature)| signature.to_owned()).collect()
}

#[test]
fn ci_can_select_every_slow_test_by_its_name() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let signatures = [slow_tests(&root.join("src")), slow_tests(&root.join("tests"))].concat();
    assert!(!signatures.is_empty());
    for signature in signatures {
        assert!(signature.contains("fn slow_"), "the name of a slow test must begin with slow_: {signature}");
    }
}
