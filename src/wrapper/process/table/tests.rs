//! Tests the queries on tables that are written like the output of `ps`.

use super::*;

pub fn pid(number: i32) -> Pid {
    Pid::from_raw(number).expect("a positive number")
}

/// In these tests, the process with the PID n has started n seconds after the boot.
pub fn id(number: i32) -> ProcessId {
    ProcessId { pid: pid(number), started_after_boot: Duration::from_secs(number.unsigned_abs().into()) }
}

/// Parses processes of the form `PID PARENT ARGV…`, which are separated by commas. The wrapper is PID 1. The words
/// `+shim`, `+job`, `+script` and `+traps` describe a process, and `<n` and `>n` connect it to a pipe.
pub fn table(text: &str) -> ProcessTable {
    let parse = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        let number = |index: usize| words[index].parse().expect("a PID");
        let pipe = |sign| words.iter().find_map(|word| word.strip_prefix(sign)?.parse().ok());
        let details = Details {
            argv: words[2..]
                .iter()
                .filter(|word| !word.starts_with(['+', '<', '>']))
                .map(ToString::to_string)
                .collect(),
            has_plugin_variable: words.contains(&"+job"),
            has_script_variable: words.contains(&"+script"),
            job: words.contains(&"+job").then(|| "bill".into()),
            input_pipe: pipe('<'),
            output_pipes: [pipe('>'); 2],
        };
        Process {
            id: id(number(0)),
            parent: pid(number(1)),
            name: words[2].into(),
            threads: if words.contains(&"+shim") { 1 } else { 8 },
            caught_signals: if words.contains(&"+traps") { u64::MAX } else { 0 },
            details,
        }
    };
    ProcessTable::new(pid(1), text.split_terminator(',').map(parse), std::convert::identity)
}

pub fn dkron(number: i32) -> DkronPid {
    DkronPid(id(number))
}

#[test]
fn finds_dkron_wherever_it_is_and_takes_nothing_else_for_it() {
    for (text, expected) in [
        ("2 1 /bin/dkron agent", Some(2)),
        ("2 1 app, 3 2 worker, 4 1 dkron agent", Some(4)),
        ("2 1 sh, 3 2 scheduler agent, 4 3 scheduler shell", Some(3)),
        ("2 1 app agent, 3 2 worker", None),
        ("2 1 sh, 3 2 dkron agent +shim", None),
        ("2 1 app, 3 1 dkron agent +job", None),
        ("2 1 app, 3 1 dkron raft list-peers, 4 1 dkron shell", None),
        ("2 1 app, 8 7 dkron agent", None),
    ] {
        assert_eq!(table(text).find_dkron(), expected.map(dkron), "{text}");
    }
}

#[test]
fn finds_neither_a_replacement_nor_a_reused_pid_again() {
    let table = table("2 1 sh, 4 2 dkron agent");
    assert_eq!(table.find_again(dkron(4)), Some(dkron(4)));
    assert_eq!(table.find_again(dkron(3)), None);
    assert_eq!(table.find_again(DkronPid(ProcessId { pid: pid(4), ..id(3) })), None);
}

#[test]
fn a_script_that_was_executed_as_dkron_gives_way_to_the_real_one() {
    assert_eq!(table("2 1 sh dkron agent").find_executed(pid(2)), Some(dkron(2)));
    assert_eq!(table("2 1 sh dkron agent, 3 2 dkron.real agent").find_executed(pid(2)), Some(dkron(3)));
    assert_eq!(table("2 1 sh, 3 2 dkron agent, 4 2 sh dkron agent").find_executed(pid(4)), Some(dkron(4)));
}

#[test]
fn the_trees_of_dkrons_plugins_leave_out_an_application_and_another_dkron() {
    let table = table(
        "2 1 dkron agent, 3 2 app, 4 3 worker, 5 2 dkron shell, 6 5 sh +job, 7 6 sleep, 8 2 dkron agent --config=b, \
         9 8 dkron shell, 10 9 sh +job",
    );
    let found: Vec<_> = table.trees(|process| table.is_plugin_of(dkron(2), process)).collect();
    assert_eq!(found, [5, 6, 7].map(id));
}

#[test]
fn tells_plugins_and_jobs_from_an_application() {
    let table =
        table("2 1 dkron agent, 3 2 app, 4 2 dkron shell, 5 2 /x/dkron-executor-nats, 6 4 sh +job, 7 1 dkron http");
    let plugins: Vec<_> = table.children(pid(2)).filter_map(|child| table.plugin_name(child)).collect();
    assert_eq!(plugins, ["shell", "dkron-executor-nats"]);
    assert_eq!(table.jobs(dkron(2)).count(), 1);
    assert_eq!(table.orphaned_plugins().collect::<Vec<_>>(), [id(7)]);
    let application = JobTree { job: None, started_after_boot: id(3).started_after_boot, is_orphaned: true };
    let job = JobTree { job: Some("bill".into()), started_after_boot: id(6).started_after_boot, is_orphaned: false };
    assert_eq!(table.job_trees(), [application, job]);
}

#[test]
fn dkron_is_restartable_only_if_the_command_does_nothing_else() {
    use Restartable::{IfKilled, No, Yes};
    let setup = Duration::from_secs(2)..Duration::from_secs(10);
    for (text, expected) in [
        ("2 1 dkron agent, 11 2 dkron shell, 12 11 sh +job, 13 1 daemon +job, 14 1 dkron raft", Yes),
        ("2 1 sh, 3 2 dkron agent, 14 1 daemon", No),
        ("2 1 busybox sh, 3 2 dkron agent", Yes),
        ("2 1 busybox httpd, 3 2 dkron agent", No),
        ("2 1 tini, 3 2 sh, 4 3 dkron agent", Yes),
        ("2 1 sh, 3 2 dkron agent >1, 4 2 grep <1 >2, 5 2 tee <2", Yes),
        ("2 1 sh, 3 2 dkron agent >1, 14 2 app <2", No),
        ("2 1 app, 3 2 dkron agent", No),
        ("2 1 sh, 4 1 dkron agent", No),
        ("2 1 dkron agent, 3 2 app", No),
        ("2 1 dkron agent, 4 1 nginx", No),
        ("2 1 sh, 3 2 dkron agent, 14 1 app +script", No),
        ("2 1 dkron agent, 3 2 tail", Yes),
        ("2 1 supervisord, 3 2 dkron agent", Yes),
        ("2 1 supervisord, 3 2 dkron agent, 4 2 app", IfKilled),
    ] {
        let table = table(text);
        assert_eq!(table.restartable(pid(2), table.find_dkron().expect("dkron"), &setup), expected, "{text}");
    }
}

#[test]
fn a_script_that_waits_for_dkron_has_no_application_but_one_with_a_background_loop_has() {
    let restartable =
        |text| table(text).without_waiting().restartable(pid(2), dkron(3), &(Duration::ZERO..Duration::MAX));
    assert_eq!(restartable("2 1 sh, 3 2 dkron agent, 4 2 busybox wget"), Restartable::Yes);
    assert_eq!(restartable("2 1 sh, 3 2 dkron agent, 4 2 sh, 5 4 sleep"), Restartable::No);
}

#[test]
fn without_a_script_a_daemon_can_only_be_from_a_job() {
    let table = table("2 1 dkron agent, 13 1 daemon");
    assert_eq!(table.restartable(pid(2), dkron(2), &(Duration::ZERO..Duration::ZERO)), Restartable::Yes);
}

#[test]
fn the_handlers_of_an_init_program_do_not_count() {
    assert!(!table("2 1 tini +traps, 3 2 sh").has_handler(pid(2), Signal::TERM));
    assert!(table("2 1 tini +traps, 3 2 sh +traps").has_handler(pid(2), Signal::TERM));
}
