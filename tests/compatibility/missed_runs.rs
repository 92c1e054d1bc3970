//! Checks that the Lease and the ConfigMap that commit af9d602 wrote can still be read completely.

use dkron_ha::job_runs::report::{DISPATCH_DELAY, GapLog, Heartbeat, Outcome, Report, SchedulerStart, Stored};
use flate2::read::GzDecoder;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{fixture, read_json};

fn object<T: DeserializeOwned>(file: &str) -> T {
    read_json(fixture("af9d602").join(file))
}

fn heartbeat_json() -> String {
    let annotations = object::<Lease>("lease.json").metadata.annotations.expect("annotations");
    annotations[&Heartbeat::key("dkron")].clone()
}

fn stored() -> Stored {
    Stored::from_keys(object::<ConfigMap>("config-map.json").binary_data.expect("data"), "dkron")
}

fn gap_log<T: DeserializeOwned>(stored: &Stored) -> T {
    serde_json::from_reader(GzDecoder::new(stored.gap_log.as_deref().expect("a gap log"))).expect("JSON")
}

#[test]
fn the_heartbeat_is_read_and_written_without_a_change() {
    let heartbeat = Heartbeat::parse(&heartbeat_json()).expect("readable");
    assert_eq!(serde_json::to_string(&heartbeat).expect("JSON"), heartbeat_json());
}

#[test]
fn every_missed_run_is_kept_and_none_waits_for_catch_up() {
    let mut report = stored().decode().expect("readable");
    let misses: Vec<_> = report.misses.iter().map(|miss| (&*miss.job, miss.runs, miss.outcome())).collect();
    assert_eq!(misses, [("invoices", 1, &Outcome::Lost), ("poll", 5, &Outcome::Lost), ("sync", 3, &Outcome::Lost)]);

    let written = report.encode(report.gaps[0].end).expect("small enough");
    assert_eq!(serde_json::json!(report.gap_log()), gap_log::<Value>(&stored()));
    // The old key stays if another field manager owns it.
    let written = Stored { gap_log: stored().gap_log, ..written };
    assert_eq!(written.decode().expect("readable").misses, report.misses, "no miss may be imported twice");
}

#[test]
fn the_audit_begins_at_the_last_heartbeat_of_the_release() {
    let heartbeat = Heartbeat::parse(&heartbeat_json()).expect("readable");
    let started_by: Timestamp = heartbeat.running_at + SignedDuration::from_mins(5);
    let start = SchedulerStart { elected_by: started_by, idle_at: None, started_by, is_history_lost: false };
    let mut report: Report = stored().decode().expect("readable");
    report.resume(start, Some(&heartbeat));

    let last_dispatch = heartbeat.running_at - DISPATCH_DELAY;
    assert_eq!(report.checked_until, last_dispatch);
    let gaps = report.gap_log().gaps;
    assert_eq!(gaps[..1], gap_log::<GapLog>(&stored()).gaps);
    assert_eq!((gaps[1].start, gaps[1].end), (last_dispatch, started_by));
}
