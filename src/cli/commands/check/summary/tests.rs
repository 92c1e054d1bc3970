//! Tests of the text output for many namespaces.

use serde_json::json;

use super::*;
use crate::cli::cluster::api_client::ApiError;
use crate::cli::commands::check::{Fault, Findings};
use crate::cli::terminal::text_wrap::COLUMNS;
use crate::common::diagnostics::{LONG_EVERY_PERIOD, SCALED_TO_ZERO, SERVICE_MISCONFIGURED};

fn result(number: usize, statement: &'static str, findings: Findings) -> CheckResult {
    CheckResult::of_namespace(&format!("team-{number:04}"), statement, "it is broken", findings)
}

fn passed(number: usize) -> CheckResult {
    result(number, "Services exist", Ok(Vec::new()))
}

fn failed(number: usize, problem: &str) -> CheckResult {
    result(number, "Services exist", Ok(vec![Fault::new(SERVICE_MISCONFIGURED, problem, "create it")]))
}

#[test]
fn ten_namespaces_are_printed_in_full() {
    let results: Vec<_> = (0..10).map(passed).collect();
    assert_eq!(format_results(&results), results.iter().map(ToString::to_string).collect::<String>());
}

#[test]
fn passes_take_one_line_for_each_kind_of_check() {
    let mut results = vec![CheckResult::passed("installed".into())];
    results.extend((0..11).flat_map(|number| [result(number, "opted in", Ok(Vec::new())), passed(number)]));
    let expected = "\
ok       installed
ok       11 namespaces: opted in
ok       11 namespaces: Services exist

11 of 11 namespaces passed every check without a warning.
To see one namespace in full, run `dkron-ha check -n NAME`; for all, `-o json`.
";
    assert_eq!(format_results(&results), expected);
}

#[test]
fn rare_problems_are_printed_in_full_with_failures_last() {
    let problems = [
        failed(0, "Service a does not exist"),
        result(1, "Services exist", Err(ApiError { status: 403, message: "forbidden".into() })),
        passed(2).with_warnings(vec![Fault::new(LONG_EVERY_PERIOD, "a long period", "use cron")]),
    ];
    let expected: String = problems.iter().rev().map(ToString::to_string).collect();
    let text = format_results(&problems.into_iter().chain((3..50).map(passed)).collect::<Vec<_>>());
    assert!(
        text.starts_with(&format!("ok       47 of 50 namespaces: Services exist\n{expected}\n47 of 50 ")),
        "{text}"
    );
}

#[test]
fn a_frequent_failure_is_printed_once_with_all_its_namespaces_and_hides_no_other() {
    let mut results: Vec<_> = (0..300).map(|n| failed(n, &format!("Service team-{n:04}/a does not exist"))).collect();
    results.push(failed(300, "Service a is not headless"));
    let text = format_results(&results);
    assert_eq!(text.matches("does not exist").count(), 1, "{text}");
    assert!(text.contains("300 results are the same, in 300 namespaces: team-0000, "), "{text}");
    assert!(text.contains(&results[300].to_string()), "{text}");
    assert!((0..300).all(|number| text.contains(&format!("team-{number:04}"))), "{text}");
    assert!(text.lines().count() < 70 && !text.contains("ok   "), "{text}");
    assert!(text.lines().all(|line| line.len() <= COLUMNS || line.contains("see:")), "{text}");
}

#[test]
fn a_namespace_whose_name_is_part_of_a_word_has_the_same_failure_as_the_others() {
    let failed_in = |namespace: &str| {
        let fault = Fault::new(SERVICE_MISCONFIGURED, format!("Service {namespace}/dkron-leader is missing"), "add it");
        CheckResult::of_namespace(namespace, "Services exist", "it is broken", Ok(vec![fault]))
    };
    let results: Vec<_> = ["ice", "dkron", "e", "team"].map(failed_in).into_iter().chain((0..20).map(passed)).collect();
    let text = format_results(&results);
    assert!(text.contains("4 results are the same"), "{text}");
}

#[test]
fn failures_that_name_different_objects_are_grouped_as_similar() {
    let results: Vec<_> = (0..300).map(|n| failed(n, &format!("Service s{n} does not exist"))).collect();
    let text = format_results(&results);
    assert!(text.matches("FAILED").count() == 1 && text.contains("300 results are similar"), "{text}");
}

#[test]
fn the_same_namespaces_are_not_listed_twice_in_a_row() {
    let forbidden = |number, statement| result(number, statement, Err(ApiError { status: 403, message: "no".into() }));
    let results: Vec<_> = (0..20).flat_map(|n| [forbidden(n, "Services exist"), forbidden(n, "opted in")]).collect();
    let text = format_results(&results);
    assert!(text.matches("team-0019").count() == 1 && text.contains("20 namespaces: those listed above"), "{text}");
}

#[test]
fn the_scope_is_not_part_of_the_json_output() {
    assert_eq!(json!(passed(1)), json!({"asked": "team-0001: Services exist", "outcome": "ok", "faults": []}));
}

#[test]
fn a_user_who_may_not_check_the_installation_is_told_whether_their_cluster_is_healthy() {
    let forbidden = || ApiError { status: 403, message: "forbidden".into() };
    let fault = || vec![Fault::new(SERVICE_MISCONFIGURED, "a problem", "a fix")];
    let own = |findings| CheckResult::new("cron", "cron", findings).in_namespace("team-0001", cluster::TOPIC);
    for (results, expected) in [
        (vec![own(Ok(Vec::new()))], "in team-0001 are healthy.\n1 check could not be run"),
        (vec![own(Ok(Vec::new())), own(Ok(fault()))], "are NOT healthy"),
        (vec![own(Ok(Vec::new())).with_warnings(fault()), own(Ok(Vec::new()))], "but see the warnings"),
        (vec![own(Ok(Vec::new())), failed(1, "no Service")], "but another check has"),
        (vec![own(Ok(Vec::new())).with_warnings(vec![Fault::new(SCALED_TO_ZERO, "a", "b")])], "runs NO jobs"),
        (vec![own(Err(forbidden()))], "It is unknown whether"),
    ] {
        let installation = CheckResult::unknown("installed".into(), forbidden());
        let text = format_results(&[installation].into_iter().chain(results).collect::<Vec<_>>());
        assert!(text.split_once("\n\n").is_some_and(|(_, verdict)| verdict.contains(expected)), "{text}");
    }
}
