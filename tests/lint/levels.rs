//! Checks the rules that select the tests of a run. A mistake there would leave tests out without any failure.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use test_support::report::Row;
use test_support::scenario::{Level, Need, Run, Scenario, is_named, published_names};

fn scenario(level: Level) -> Scenario<()> {
    Scenario::new(level, Need::Shared, "example", ())
}

#[test]
fn each_run_contains_the_one_before() {
    let runs = [Level::Default, Level::Release, Level::Nightly].map(Run::UpTo);
    let included = |level| runs.map(|run| run.includes(&scenario(level)));
    assert_eq!(included(Level::Default), [true, true, true]);
    assert_eq!(included(Level::Release), [false, true, true]);
    assert_eq!(included(Level::Nightly), [false, false, true]);
    assert_eq!(runs.map(Run::checks_limits), [false, false, true]);
}

#[test]
fn a_timed_scenario_runs_alone_while_limits_are_checked() {
    let timed = scenario(Level::Release).timed();
    assert_eq!([timed.need(true), timed.need(false)], [Need::Alone, Need::Shared]);
}

#[test]
fn the_figures_are_the_scenarios_that_the_manual_names() {
    let is_figure = |name| Run::Figures.includes(&Scenario::new(Level::Nightly, Need::Alone, name, ()));
    assert!(is_figure("jobs::command_speed") && is_figure("job_recovery::audit::daily_jobs"));
    assert!(!is_figure("check::reports_each_fault") && !is_figure("example"));

    let lists = [
        include_str!("../e2e/cluster/scenarios/mod.rs"),
        include_str!("../e2e/wrapper_cluster/scenarios/mod.rs"),
        include_str!("../e2e/apiserver/foreign_sets.rs"),
        include_str!("../e2e/apiserver/many_namespaces/mod.rs"),
    ];
    let declared: Vec<_> = lists.iter().flat_map(|list| list.split([' ', '"', ')'])).collect();
    for name in published_names() {
        assert!(declared.iter().any(|scenario| is_named(scenario, name)), "no scenario is named {name}");
    }
}

/// The variables in the table of `CONTRIBUTING.md` are all that a person can set.
#[test]
fn every_variable_of_the_scripts_is_listed() {
    let pattern = r"\b(DKRON_HA_|DKRON_BIN|KUBE_)[A-Z0-9_]*";
    let find = |paths: &[&str]| -> BTreeSet<String> {
        let mut grep = Command::new("grep");
        let found = grep.args(["-rhoE", pattern]).args(paths).current_dir(env!("CARGO_MANIFEST_DIR")).output();
        String::from_utf8_lossy(&found.expect("grep").stdout).lines().map(String::from).collect()
    };
    let scripts = [".ci", "tests/e2e/cluster/run", "tests/e2e/apiserver/run", "tests/e2e/wrapper_cluster/run"];
    let (listed, of_the_product) = (find(&["CONTRIBUTING.md"]), find(&["src"]));
    let unlisted: Vec<_> = (&(&find(&scripts) - &listed) - &of_the_product).into_iter().collect();
    assert!(unlisted.is_empty() && listed.len() < 20, "not listed: {unlisted:?}; listed: {listed:?}");
}

#[test]
fn a_scenario_must_declare_that_it_has_a_limit() {
    let body = |()| Row::with_cells(Vec::new(), true).at_most(Duration::ZERO, Duration::from_secs(1), "it").record();
    let error = scenario(Level::Default).run(body).expect_err("the limit is not declared");
    assert!(error.to_string().contains(".timed()"), "{error}");
    scenario(Level::Default).timed().run(body).expect("the limit is declared");
    scenario(Level::Default).run(|()| Ok(())).expect("an earlier scenario's limit does not count");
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
