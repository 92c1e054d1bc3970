//! The runs that are due in a pause, and at its edges.

use super::*;
use crate::dkron::types::Metadata;

fn paused(schedule: &str, since: i64) -> Job {
    let pause = Some(format!(r#"{{"since": "{}"}}"#, at(since)).into());
    Job { disabled: true, metadata: Some(Box::new(Metadata { pause, ..Metadata::default() })), ..job(schedule) }
}

#[test]
fn a_run_in_a_pause_is_listed_at_once_whatever_else_has_happened() {
    let case = || Case { now: 102, ..Case::new(paused("*/20 * * * * *", 30), [finished(20, 1)]) };
    assert_eq!(case().result(), "4 40-100 Paused");
    assert_eq!(Case { gaps: vec![gap(35, 101)], ..case() }.result(), "4 40-100 Paused");
}

#[test]
fn a_fault_at_the_edge_of_a_pause_is_still_a_fault() {
    let before = |lines| Case::new(paused("50 0 0 * * *", 55), []).logged("as", lines).result();
    assert_eq!([before(&[]), before(&[(50, NoNode)])], ["1 50-50 Paused", "1 50-50 NoNode"]);
    let resumed = || Case { mark: JobMark { is_paused: true, ..JobMark::default() }, ..Case::new(at_50(), []) };
    assert_eq!(resumed().result(), "1 50-50 Paused");
    assert_eq!(Case { gaps: vec![gap(10, 90)], ..resumed() }.logged("as", &[]).result(), "1 50-50 NoScheduler");
}

#[test]
fn an_unknown_run_names_the_only_node_whose_log_is_missing() {
    let case = Case { gaps: vec![gap(40, 52)], ..Case::new(at_50(), []) }.logged("s", &[]);
    assert_eq!(case.check().misses[0].node.as_deref(), Some("a"));
}
