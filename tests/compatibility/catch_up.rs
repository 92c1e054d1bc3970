//! Checks that the Lease and the ConfigMap that commit 7b304a4 wrote open completely, and what becomes of the catch-ups
//! that it left waiting.

use dkron_ha::dkron::types::Member;
use dkron_ha::job_runs::Jobs;
use dkron_ha::job_runs::activity::{Activity, Unfinished};
use dkron_ha::job_runs::catch_up::{CatchUp, Decision};
use dkron_ha::job_runs::history::History;
use dkron_ha::job_runs::logs::Logs;
use dkron_ha::job_runs::report::{Doubt, Heartbeat, Outcome, Report, SchedulerStart, Stored};
use flate2::read::GzDecoder;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::SignedDuration;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{fixture, read_json};

fn object<T: DeserializeOwned>(file: &str) -> T {
    read_json(fixture("7b304a4").join(file))
}

fn heartbeat() -> Heartbeat {
    Heartbeat::from_lease(&object::<Lease>("lease.json").metadata, "dkron").expect("a heartbeat")
}

fn stored() -> Stored {
    Stored::from_keys(object::<ConfigMap>("config-map.json").binary_data.expect("data"), "dkron")
}

pub fn json(compressed: Option<&[u8]>) -> Value {
    serde_json::from_reader(GzDecoder::new(compressed.expect("a key"))).expect("JSON")
}

/// The report as the next leader continues it, a minute after the last heartbeat.
fn resumed() -> Report {
    let started_by = heartbeat().running_at + SignedDuration::from_mins(1);
    let mut report = stored().decode().expect("readable");
    let start = SchedulerStart { elected_by: started_by, idle_at: None, started_by, is_history_lost: false };
    report.resume(start, Some(&heartbeat()));
    report
}

#[test]
fn the_heartbeat_is_read_and_written_without_a_change() {
    let annotations = object::<Lease>("lease.json").metadata.annotations.expect("annotations");
    assert_eq!(serde_json::to_string(&heartbeat()).expect("JSON"), annotations[&Heartbeat::key("dkron")]);
    assert!(!heartbeat().is_from_backup);
}

#[test]
fn the_report_keeps_every_value() {
    let mut report = stored().decode().expect("readable");
    let written = report.encode(report.checked_until).expect("small enough");
    assert_eq!(serde_json::json!(report.gap_log()), json(stored().gap_log.as_deref()));

    let mut original = json(stored().report.as_deref());
    for mark in original["marks"].as_object_mut().expect("marks").values_mut() {
        mark["periodOrigin"] = mark.as_object_mut().and_then(|mark| mark.remove("periodStart")).expect("a period");
    }
    let differences = json_patch::diff(&original, &json(written.report.as_deref())).0;
    let is_addition = |operation| matches!(operation, &json_patch::PatchOperation::Add(_));
    assert!(differences.iter().all(is_addition), "{differences:?}");
}

#[test]
fn the_audit_continues_where_the_release_stopped() {
    let report = resumed();
    assert_eq!((report.checked_until, report.restored_at), (stored().decode().expect("readable").checked_until, None));
    let jobs = Jobs::new(object("jobs.json"), report.checked_until);
    assert!(jobs.all().iter().all(|job| report.known_jobs.find_change(job).is_none()));
}

#[test]
fn a_waiting_miss_is_started_only_if_it_meets_the_rule() {
    let mut report = resumed();
    let now = report.gaps.last().expect("a gap").end;
    let jobs = Jobs::new(object("jobs.json"), now);
    let agent = json!({"Name": "agent", "Addr": null, "Status": 1, "Tags": {"worker": "cron"}});
    report.nodes.record(&[serde_json::from_value::<Member>(agent).expect("a member")], now);
    let decisions: Vec<_> = report
        .misses
        .iter()
        .filter_map(|miss| {
            let catch_up = CatchUp {
                job: jobs.get(&miss.job),
                miss,
                deadline: miss.outcome().deadline()?,
                default_window: None,
                is_requested: false,
                activity: Activity { dispatched: Some(&[]), unfinished: &Unfinished::default() },
                dkron: &dkron_ha::dkron::types::Tags::default(),
                nodes: &report.nodes,
                logs: &Logs::default(),
                dispatch_limit: SignedDuration::from_secs(55),
                scheduler_start: Some(now),
                zones: &jobs.zones,
                now,
            };
            Some((&*miss.job, catch_up.decide(&History::default())))
        })
        .collect();
    let expected = [
        ("moved", Decision::Finish(Outcome::Cancelled)),
        ("periodic", Decision::Finish(Doubt::EarlierRelease.into())),
        ("waits", Decision::Start),
    ];
    assert_eq!(decisions, expected);
}
