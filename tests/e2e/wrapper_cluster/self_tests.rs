//! Tests of the suite's own measuring code, where a bug would falsify the results.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use libtest_mimic::{Failed, Trial};
use test_support::leadership::{Observer, Timeline};
use test_support::pod_client::jobs::{Execution, Executions};
use test_support::pod_client::raft;
use test_support::report::Times;
use test_support::wait::DEFAULT_TIMEOUT;
use test_support::workload::Report;
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Run;

type SelfTest = fn();

const SELF_TESTS: [(&str, SelfTest); 8] = [
    ("measures the gap between two leaders", measures_the_gap_between_two_leaders),
    ("counts a gap that lasts until the end", counts_a_gap_that_lasts_until_the_end),
    ("ignores the time before the first leader", ignores_the_time_before_the_first_leader),
    ("detects two simultaneous leaders", detects_two_simultaneous_leaders),
    ("ignores an old leader behind the Service", ignores_an_old_leader_behind_the_service),
    ("parses the Raft peer table", parses_the_raft_peer_table),
    ("the workload counts each kind of damage", the_workload_counts_each_kind_of_damage),
    ("sorts measured times", sorts_measured_times),
];

pub fn trials() -> Vec<Trial> {
    let trial = |(name, test): (&'static str, SelfTest)| {
        Trial::test(format!("self-test: {name}"), move || {
            test();
            Ok::<(), Failed>(())
        })
    };
    SELF_TESTS.into_iter().map(trial).collect()
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Builds a timeline from periods of leadership. Each period is given as the pod instance that was the leader, and the
/// first and last time at which it was, in milliseconds.
fn timeline(tenures: &[(&str, u64, u64)]) -> Timeline {
    let mut timeline = Timeline::default();
    for (instance, first, last) in tenures {
        timeline.record_leader(instance, ms(*first), false);
        timeline.record_leader(instance, ms(*last), true);
    }
    timeline
}

fn measures_the_gap_between_two_leaders() {
    let timeline = timeline(&[("a.1", 1000, 5000), ("b.1", 6500, 9000)]);
    let leadership = timeline.summarize(ms(2000), ms(9000));
    assert_eq!((leadership.gaps.as_slice(), leadership.changes), ([ms(1500)].as_slice(), 1));
    assert_eq!(leadership.longest_gap_start, ms(5000));
    assert_eq!(timeline.summarize(ms(7000), ms(9000)).changes, 0, "a change before the window must not count");
    assert_eq!(timeline.summarize(ms(5200), ms(9000)).gaps, [ms(1300)], "a gap must be clipped to the window");
    assert_eq!(timeline.first_leader_after(ms(5500)), Some(ms(6500)));
    assert_eq!(timeline.first_leader_after(ms(3000)), Some(ms(3000)));
}

fn counts_a_gap_that_lasts_until_the_end() {
    let timeline = timeline(&[("a.1", 1000, 5000)]);
    assert_eq!(timeline.summarize(ms(2000), ms(9000)).gaps, [ms(4000)]);
    assert_eq!(
        timeline.summarize(ms(2000), ms(5090)).leaderless(),
        ms(0),
        "a slightly stale last poll must not count as a gap"
    );
    assert_eq!(timeline.summarize(ms(6000), ms(9000)).gaps, [ms(3000)]);
    assert_eq!(timeline.first_leader_after(ms(6000)), None);
}

fn ignores_the_time_before_the_first_leader() {
    assert_eq!(timeline(&[]).summarize(ms(0), ms(9000)).leaderless(), ms(0));
    assert_eq!(timeline(&[("a.1", 4000, 9000)]).summarize(ms(0), ms(9000)).leaderless(), ms(0));
}

fn detects_two_simultaneous_leaders() {
    let leadership = timeline(&[("a.1", 1000, 5000), ("b.1", 4400, 9000)]).summarize(ms(2000), ms(9000));
    assert_eq!((leadership.gaps, leadership.changes, leadership.longest_overlap), (Vec::new(), 1, ms(600)));
    let leadership = timeline(&[("a.1", 1000, 9000), ("b.1", 4000, 4300)]).summarize(ms(2000), ms(9000));
    assert_eq!((leadership.gaps, leadership.longest_overlap), (Vec::new(), ms(300)));
}

/// After a handover, the leader Service routes to both servers until the old leader has lost its label.
fn ignores_an_old_leader_behind_the_service() {
    let service = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let observer = Observer::new(Instant::now(), drop);
    observer.start_polling_service(service.local_addr().expect("an address"));
    let (served, all_served) = mpsc::channel();
    thread::spawn(move || {
        for (connection, name) in service.incoming().zip(["new", "new", "old"].repeat(10)) {
            let mut connection = connection.expect("a connection");
            let head: Vec<String> =
                BufReader::new(&connection).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let status = match head.first().and_then(|line| line.split(' ').nth(1)) {
                Some("/v1") => 200,
                Some("/v1/isleader") if name == "new" => 200,
                _ => 404,
            };
            let body = serde_json::json!({"agent": {"name": name}});
            // The observer may have timed out on a busy machine.
            let _ = write!(connection, "HTTP/1.0 {status} Mock\r\nX-Whom: {name}\r\n\r\n{body}");
        }
        served.send(())
    });
    all_served.recv_timeout(DEFAULT_TIMEOUT).expect("the observer keeps polling");
    let tenures = observer.format_tenures();
    assert!(tenures.contains("new") && !tenures.contains("old"), "{tenures}");
}

fn parses_the_raft_peer_table() {
    let text = "time=\"…\" level=info msg=\"No valid config found\"\n\
                Node       ID       Address         State     Voter\n\
                dkron-1    dkron-1  10.77.0.2:6868  leader    true\n\
                (unknown)  dkron-0  10.77.0.1:6868  follower  false\n";
    let server = |id: &str, address: &str, voter| raft::Server { id: id.into(), address: address.into(), voter };
    let expected = vec![server("dkron-0", "10.77.0.1:6868", false), server("dkron-1", "10.77.0.2:6868", true)];
    assert_eq!(raft::parse(text).expect("a table"), expected);
    assert_eq!(raft::parse("Node  ID  Address  State  Voter\n").expect("a table"), Vec::new());
    assert!(raft::parse("Node  ID  Address  State  Voter\nError\n").is_err());
}

fn sorts_measured_times() {
    let mut times = Times::default();
    for millis in [300, 100, 200] {
        times.push(ms(millis));
    }
    assert_eq!((times.median(), times.longest(), times.within(ms(200))), (ms(200), ms(300), 2));
    assert_eq!(times.to_string(), "0.10 / 0.20 / 0.30 s");
}

fn the_workload_counts_each_kind_of_damage() {
    let jobs = [Job::new("a", Schedule::Every { period: 10, offset: 0 }, 1, &Tag::server())];
    let mut runs = Vec::new();
    let mut executions = Executions::new();
    let mut add = |due: u64, started: u64, ended: bool, success: bool| {
        let id = format!("run-{}", runs.len());
        let output = if success { id.clone() } else { String::new() };
        executions
            .insert(id.clone(), Execution { due, group: due, node: String::new(), output, finished: success, success });
        runs.push(Run { id, job: "a".to_owned(), started: Duration::from_secs(started), ended });
    };
    add(600, 600, true, true);
    // The run that is due at 610 s is missing. The run that is due at 620 s starts late, and is then dispatched a
    // second time.
    add(620, 623, true, true);
    add(620, 625, true, true);
    add(630, 630, false, false);
    add(640, 640, true, false);
    let records = [("a".to_owned(), executions)].into();

    let report = Report::count(&jobs, &runs, &records, &(600..650));
    assert_eq!((report.due, report.longest_gap), (5, ms(23_000)));
    assert_eq!(report.missed, ["a at 00:10:10"]);
    assert_eq!(report.duplicated, ["a at 00:10:20"]);
    assert_eq!(report.killed, ["a at 00:10:30"]);
    assert_eq!(report.unrecorded, ["a at 00:10:40"]);
    assert_eq!(report.blocked, ["a at 00:10:40"]);
    assert!(report.damage().is_some());
    assert_eq!(Report::count(&jobs, &runs, &records, &(600..610)).damage(), None);
}
