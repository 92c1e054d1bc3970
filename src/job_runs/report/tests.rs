use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};

use super::stored::MAX_COMPRESSED_BYTES;
use super::*;
use crate::dkron::types::Job;
use crate::job_runs::test_data::{at, job, nodes};

fn miss(job: &str, second: i64, cause: Cause) -> Miss {
    Miss::new(job, at(second), cause)
}

fn gap(start: i64, end: i64) -> Gap {
    Gap { start: at(start), end: at(end), ..Gap::default() }
}

fn start(elected: i64, started: i64) -> SchedulerStart {
    SchedulerStart {
        elected_by: at(elected),
        idle_at: Some(at(started - 1)),
        started_by: at(started),
        is_history_lost: false,
    }
}

fn heartbeat(running_at: i64, checked_until: Option<i64>) -> Heartbeat {
    let progress = Progress { checked_until: checked_until.map(at), latest_result: None };
    Heartbeat { running_at: at(running_at), stopped_by: at(running_at + 20), progress, ..Heartbeat::default() }
}

fn one_job() -> KnownJobs {
    KnownJobs::new([job("@daily")].iter())
}

#[test]
fn a_job_that_misses_every_second_has_one_growing_entry() {
    let mut report = Report::default();
    let mut new_entries = 0;
    for second in 0..5000 {
        let misses = vec![miss("tick", second, Cause::NoNode), miss("other", second, Cause::Blocked)];
        report.add(misses, at(second), |_, is_new| new_entries += usize::from(is_new));
    }
    assert_eq!(new_entries, 2);
    assert_eq!(report.misses[1], Miss { runs: 5000, last_due: at(4999), ..miss("tick", 0, Cause::NoNode) });
}

#[test]
fn another_cause_gap_or_day_gets_another_entry() {
    let mut report = Report { gaps: vec![gap(0, 10), gap(20, 30)], ..Report::default() };
    let causes = [(5, Cause::NoScheduler), (25, Cause::NoScheduler), (40, Cause::NoNode), (90_000, Cause::NoNode)];
    report.add(causes.map(|(second, cause)| miss("job", second, cause)).into(), at(90_000), |_, _| {});
    assert_eq!(report.misses.len(), 4);
    assert_eq!(report.gap_log().gaps.iter().map(|gap| gap.missed.len()).collect::<Vec<_>>(), [1, 1]);
}

#[test]
fn a_job_that_keeps_waiting_for_catch_up_has_lost_a_run_after_one_window() {
    let mut report = Report::default();
    let mut lost_at = |second| {
        let waiting =
            Miss { outcome: Outcome::Waiting { deadline: at(second + 300) }, ..miss("job", second, Cause::NoNode) };
        report.add(vec![waiting], at(second + 60), |_, _| {});
        report.misses[0].lost_at
    };
    assert_eq!([0, 120, 240, 360].map(&mut lost_at), [None, None, None, Some(at(420))]);
}

#[test]
fn a_new_leader_continues_at_the_later_of_the_two_marks() {
    let mut report = Report { checked_until: at(100), known_jobs: one_job(), ..Report::default() };
    report.resume(start(1005, 1015), Some(&heartbeat(1000, Some(990))));
    assert_eq!((report.checked_until, &report.known_jobs), (at(990), &one_job()));
    assert_eq!([1004, 1006, 1015].map(|second| report.gaps[0].was_idle_at(at(second))), [false, true, false]);

    // That leader fails before its first heartbeat, so the next one does not know for how long it ran.
    report.resume(start(1100, 1110), Some(&heartbeat(1000, Some(990))));
    assert_eq!((report.gaps[1].start, report.gaps[1].stopped_by), (at(1015), at(1100)));
}

#[test]
fn the_time_under_a_leader_that_did_not_audit_is_not_examined() {
    let marks = [("job".into(), Box::new(JobMark { checked_until: Some(at(90)), ..JobMark::default() }))].into();
    let mut report = Report { checked_until: at(100), marks, known_jobs: one_job(), ..Report::default() };
    report.resume(start(9005, 9015), Some(&heartbeat(9000, None)));
    assert_eq!((report.checked_since, report.checked_until), (at(8998), at(8998)));
    assert!(report.marks.is_empty() && report.known_jobs == KnownJobs::default());
}

#[test]
fn a_deleted_report_does_not_make_the_leader_examine_its_whole_term_again() {
    let mut report = Report::default();
    report.resume(start(5, 15), Some(&heartbeat(90_000, Some(89_990))));
    assert_eq!(
        (report.checked_until, report.known_jobs, report.gaps),
        (at(89_998), KnownJobs::new([].iter()), Vec::new())
    );
}

#[test]
fn a_lease_that_is_younger_than_its_heartbeat_comes_from_a_backup() {
    let resume = |created_at: Option<i64>| {
        let annotations = [(Heartbeat::key("dkron"), serde_json::to_string(&heartbeat(1000, Some(990))).unwrap())];
        let lease = created_at.map(|second| ObjectMeta {
            annotations: Some(annotations.into()),
            creation_timestamp: Some(Time(at(second))),
            ..ObjectMeta::default()
        });
        let waiting = Miss { outcome: Outcome::Waiting { deadline: at(9000) }, ..miss("job", 50, Cause::NoNode) };
        let mut report = Report { checked_until: at(100), misses: vec![waiting], ..Report::default() };
        report.resume(start(5005, 5015), lease.and_then(|lease| Heartbeat::from_lease(&lease, "dkron")).as_ref());
        (report.restored_at, report.gaps[0].was_idle_at(at(3000)), report.misses[0].is_unknown())
    };
    assert_eq!(resume(Some(1005)), (None, true, false), "the first heartbeat creates the Lease");
    assert_eq!(resume(Some(4900)), (Some(at(5005)), false, true));
    assert_eq!(resume(None), (Some(at(5005)), false, true), "only the ConfigMap was restored");
}

#[test]
fn the_next_leader_knows_which_node_was_gone_and_which_job_has_lost_results() {
    let daily = |success_count| Job { success_count, ..job("@daily") };
    let known_jobs = KnownJobs::new([daily(3)].iter());
    let nodes = nodes(&[(48, "ab"), (53, "b")]);
    let mut report = Report { checked_until: at(49), known_jobs, nodes, ..Report::default() };
    let report = report.encode(at(60)).unwrap().decode().unwrap();
    assert_eq!(["a", "b"].map(|node| report.nodes.was_without(node, at(50))), [true, false]);
    let changes = [daily(4), daily(0), job("@hourly")].map(|job| report.known_jobs.find_change(&job));
    assert_eq!(changes, [Some(Change::GainedResults), Some(Change::LostResults), Some(Change::New)]);
}

#[test]
fn a_run_causes_no_write_unless_it_is_the_first() {
    let known = |success_count| KnownJobs::new([Job { success_count, ..job("@daily") }].iter());
    assert_eq!([(1, 2), (0, 1), (2, 0)].map(|(old, new)| known(old).is_outdated_by(&known(new))), [false, true, true]);
}

#[test]
fn keeps_ten_gaps_with_misses_and_the_latest_gap_for_ever() {
    let mut report = Report::default();
    for number in 0..30 {
        report.gaps.push(gap(number * 100, number * 100 + 50));
        report.misses.extend((number < 12).then(|| miss("job", number * 100 + 1, Cause::NoScheduler)));
    }
    report.misses.push(miss("job", 5000, Cause::NoNode));
    let report = report.encode(at(100 * 86_400)).unwrap().decode().unwrap();
    let numbers = [2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 29];
    assert_eq!(report.gaps.iter().map(|gap| gap.start).collect::<Vec<_>>(), numbers.map(|number| at(number * 100)));
    assert_eq!(report.misses.len(), 10);
}

#[test]
#[ignore = "slow"]
fn slow_holds_ten_thousand_jobs_counts_those_that_do_not_fit_and_keeps_every_claim() {
    let mut random = fastrand::Rng::with_seed(1);
    let new_job = |number: u32| Job { success_count: random.u32(..1000), ..job(&number.to_string()) };
    let known_jobs = KnownJobs::new((0..10_000).map(new_job).collect::<Vec<_>>().iter());
    let mut report = Report { gaps: vec![gap(0, 10_000)], known_jobs, ..Report::default() };
    let waiting = |second: i64| Miss {
        outcome: Outcome::Waiting { deadline: at(second + 1800) },
        stamp: Some(JobStamp::of(&Job { success_count: 500, ..job(&second.to_string()) })),
        ..miss(&format!("invoice-customer-{second}"), second, Cause::NoScheduler)
    };
    report.add((1..=10_000).map(waiting).collect(), at(10_000), |_, _| {});
    assert_eq!(report.encode(at(10_000)).unwrap().decode().unwrap().misses.len(), 10_000);

    let claim = Outcome::Claimed { at: at(1), deadline: at(2) };
    let mut report =
        Report { misses: vec![Miss { outcome: claim, ..miss("claimed", 0, Cause::NoNode) }], ..Report::default() };
    let long_name = |second| miss(&(0..300).map(|_| random.lowercase()).collect::<String>(), second, Cause::NoNode);
    report.add((1..=3000).map(long_name).collect(), at(3000), |_, _| {});
    let stored = report.encode(at(3000)).unwrap();
    let report = stored.decode().unwrap();
    assert!(stored.report.unwrap().len() <= MAX_COMPRESSED_BYTES && report.omitted > 0);
    assert_eq!(report.misses.len() + report.omitted, 3001);
    assert!(report.misses.iter().any(|miss| miss.job == "claimed"));
}

#[test]
fn adds_only_the_gaps_that_an_earlier_release_has_logged_since() {
    let with_gaps = |count: i64| {
        let mut report = Report { gaps: (0..count).map(|n| gap(n * 100, n * 100 + 50)).collect(), ..Report::default() };
        report.misses = (0..count).map(|n| miss("job", n * 100 + 1, Cause::NoScheduler)).collect();
        report
    };
    let gap_log = stored::compress(&with_gaps(3).gap_log()).ok();
    let report = Stored { gap_log, ..with_gaps(1).encode(at(1000)).unwrap() }.decode().unwrap();
    assert_eq!(report.gap_log(), with_gaps(3).gap_log());
    assert_eq!(report.misses.len(), 3);
}

#[test]
fn rejects_truncated_data() {
    let stored = Report::default().encode(at(0)).unwrap().report.unwrap();
    let decode = |length| Stored { report: Some(stored[..length].to_vec()), gap_log: None }.decode();
    assert!((0..stored.len()).all(|length| decode(length).is_err()));
}

#[test]
fn an_open_miss_is_kept_beyond_the_retention() {
    let lost = |job, outcome| Miss { lost_at: Some(at(10)), outcome, ..miss(job, 10, Cause::NoNode) };
    let misses = vec![lost("hourly", Outcome::Superseded { at: at(3600) }), lost("yearly", Outcome::Lost)];
    let mut report = Report { misses, alerts_from: Some(at(0)), ..Report::default() };
    report.prune(at(20) + RETENTION);
    assert_eq!(report.misses.iter().map(|miss| &*miss.job).collect::<Vec<_>>(), ["yearly"]);
}

#[test]
fn an_entry_keeps_the_proof_of_its_latest_run() {
    let mut report = Report::default();
    for (second, proof) in [(10, Proof::NotSent), (30, Proof::NotReceived), (20, Proof::NextUnmoved)] {
        report.add(vec![Miss { proof: Some(proof), ..miss("job", second, Cause::NoNode) }], at(40), |_, _| {});
    }
    let stored = report.encode(at(40)).unwrap().decode().unwrap();
    assert_eq!(stored.misses.iter().map(|miss| miss.proof).collect::<Vec<_>>(), [Some(Proof::NotReceived)]);
    assert_eq!(serde_json::from_str::<Proof>("\"fromALaterRelease\"").unwrap(), Proof::Other);
}

#[test]
fn proofs_take_no_room_from_misses() {
    let kept = |has_proofs: bool| {
        let mut random = fastrand::Rng::with_seed(1);
        let entry = |_| {
            let proof = random.choice([Proof::NoScheduler, Proof::NotSent, Proof::NotReceived]);
            Miss { proof: proof.filter(|_| has_proofs), ..miss(&format!("{:x}", random.u128(..)), 10, Cause::NoNode) }
        };
        let mut report = Report { misses: (0..18_000).map(entry).collect(), ..Report::default() };
        report.encode(at(20)).unwrap();
        assert!(report.misses.iter().all(|miss| miss.proof.is_none()), "the proofs fit, so this tests nothing");
        report.misses.len()
    };
    assert_eq!(kept(true), kept(false));
}
