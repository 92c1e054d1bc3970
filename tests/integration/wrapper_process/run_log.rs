//! The wrapper records what dkron logs about runs, and changes nothing in the container's log.

use std::fs;

use dkron_ha::common::protocol::run_log::{LineKind, PAGE_SIZE, RunLog, job_key};
use test_support::memory;
use test_support::wait::{eventually, eventually_some};

use crate::fakes::write_fake_dkron;
use crate::http::{get_body, get_status};
use crate::test_pod::TestPod;
use crate::wrapper::{RunningWrapper, WrapperCommand};

/// Lines of dkron's log, without their times.
const STARTED: &str = r#"level=info msg="agent: Dkron agent starting" node=a"#;
const STARTING: &str = r#"level=info msg="grpc_agent: Starting job" job=bill node=a"#;
const WARNING: &str = r#"level=warning msg="disk is slow" node=a"#;
const SIGNAL: &str = r#"level=info msg="Caught signal: hangup""#;

/// Defines the shell function `log`, which prints a line with the current time. `repeat COUNT LINE` does so many times.
const FUNCTIONS: &str = r#"log() { echo "time=\"$(date -u +%FT%TZ)\" $1"; }
repeat() { for _ in $(seq $(($1 / 2500))); do yes "$(log "$2")" | head -n 2500; done; }"#;

/// Runs a server whose dkron is `script`, with `$level` set to its last log level. It then creates the file `done`.
fn command(pod: &TestPod, script: &str) -> WrapperCommand {
    let header = "[ $1 = agent ] || exit 0\nlevel=${DKRON_LOG_LEVEL:-info}\nfor word; do case $word in --log-level=*) level=${word#*=};; esac; done";
    write_fake_dkron(
        &pod.path(""),
        &format!("{header}\n{FUNCTIONS}\n{script}\n: >'{}'; exec sleep 600", pod.path("done").display()),
    );
    pod.set_desired_state(1, &[0]);
    pod.wrapper_command(&[0])
}

/// Writes one line of each level, as dkron would, and then a long one and an unfinished one.
fn log_at_each_level(pod: &TestPod) -> WrapperCommand {
    let long = r#"log "$(printf 'level=info msg=%040000d node=a' 0)""#;
    let info = format!("[ $level = warn ] || {{ log '{STARTING}'; {long}; }}");
    command(pod, &format!("{{ {info}; log '{WARNING}'; log '{SIGNAL}'; printf waiting...; }} >&2"))
}

fn read(pod: &TestPod, after: i64) -> RunLog {
    eventually("the wrapper to listen", || std::net::TcpStream::connect(("127.0.0.1", pod.wrapper_port)).is_ok());
    serde_json::from_str(&get_body(pod.wrapper_port, &format!("/v1/run-log?after={after}"))).expect("a page")
}

fn count_starts(log: &RunLog) -> usize {
    log.lines.iter().filter(|line| line.kind == LineKind::Received && line.job == job_key("bill")).count()
}

fn without_time(line: &str) -> &str {
    line.strip_prefix("time=").and_then(|rest| rest.split_once(' ')).map_or(line, |(_, rest)| rest)
}

/// What dkron has written to standard error, without the times and without the wrapper's own lines.
fn dkron_log(wrapper: &RunningWrapper) -> Vec<String> {
    wrapper.wait_for_text("stderr", "waiting...");
    let of_dkron = |line: &&str| line.starts_with("time=") || line.starts_with('0');
    wrapper.read("stderr").lines().filter(of_dkron).map(without_time).map(str::to_owned).collect()
}

#[test]
fn records_a_run_and_passes_on_every_line() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    let wrapper = log_at_each_level(&pod).spawn();
    let long = format!("level=info msg={} node=a", "0".repeat(40_000));
    assert_eq!(dkron_log(&wrapper), [STARTING, &long, WARNING, SIGNAL]);
    let log = eventually_some("the run to be recorded", || Some(read(&pod, 0)).filter(|log| count_starts(log) == 1));
    assert_eq!(count_starts(&read(&pod, log.until)), 0, "the next page repeats a line");
}

#[test]
fn records_a_run_at_a_quiet_level_without_showing_it() {
    let by_flag = TestPod::standalone(&["--server", "--log-level=warn"]).with_data_dir();
    let by_variable = TestPod::standalone(&["--server"]).with_data_dir();
    let by_script = TestPod::standalone(&[]).with_script("exec dkron agent --server --log-level=warn");
    for (pod, variable) in [(by_flag, ""), (by_variable, "warn"), (by_script, "")] {
        let wrapper = log_at_each_level(&pod).env("DKRON_LOG_LEVEL", variable).spawn();
        assert_eq!(dkron_log(&wrapper), [WARNING, SIGNAL]);
        eventually("the run to be recorded", || count_starts(&read(&pod, 0)) == 1);
    }
}

#[test]
fn neither_records_nor_hides_the_lines_that_a_job_prints() {
    let pod = TestPod::standalone(&["--server", "--log-level=warn"]).with_data_dir();
    let foreign = STARTING.replace("node=a", "node=b");
    let copies = format!(r#"echo 'time="2020-01-01T00:00:00Z" {STARTING}'; log '{foreign}'"#);
    let on_stdout = format!("until [ -e go ]; do sleep 0.05; done; log '{STARTING}'");
    let wrapper =
        command(&pod, &format!("{{ log '{STARTED}'; {copies}; printf waiting...; }} >&2; {on_stdout}")).spawn();
    assert_eq!(dkron_log(&wrapper), [STARTING, &foreign]);
    fs::write(wrapper.path("go"), "").expect("let the job go on");
    wrapper.wait_for_text("stdout", STARTING);
    assert!(!read(&pod, 0).recognized.contains(&LineKind::Received));
}

#[test]
fn a_read_that_exactly_fills_the_buffer_does_not_freeze_the_record() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    let wrapper = command(&pod, "printf '%08188dend\\n' 0 >output; dd if=output bs=8192 2>/dev/null").spawn();
    wrapper.wait_for_text("stdout", "0end");
    let written_by = read(&pod, 0).now;
    eventually("the record to advance", || read(&pod, 0).until > written_by);
}

#[test]
fn leaves_the_level_alone_if_a_script_redirects_the_log() {
    let pod = TestPod::standalone(&[]).with_script("exec dkron agent --server --log-level=warn 2>own.log");
    let _wrapper = log_at_each_level(&pod).spawn();
    eventually("dkron to write its log", || pod.path("done").exists());
    let log = fs::read_to_string(pod.path("own.log")).expect("dkron's log");
    assert_eq!(log.lines().map(without_time).collect::<Vec<_>>(), [WARNING, SIGNAL, "waiting..."]);
    assert!(!read(&pod, 0).recognized.contains(&LineKind::Received));
}

#[test]
fn a_log_that_passes_through_another_process_shows_runs_but_not_their_absence() {
    for (script, is_complete) in [("dkron agent --server 2>&1 | cat", false), ("dkron agent --server 2>&1", true)] {
        let pod = TestPod::standalone(&[]).with_script(script);
        let _wrapper = log_at_each_level(&pod).spawn();
        eventually("the run to be recorded", || count_starts(&read(&pod, 0)) == 1);
        assert_eq!(read(&pod, 0).recognized.contains(&LineKind::Received), is_complete, "{script}");
    }
}

#[test]
fn a_log_reader_that_hangs_holds_dkron_back_and_loses_nothing() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    let reader = r#""$0" "$@" | { until [ -e go ]; do sleep 0.05; done; head -n 5000 | wc -l; }"#;
    let wrapper = command(&pod, &format!("repeat 5000 '{STARTING}'")).prefix(&["sh", "-c", reader]).spawn();
    eventually("the record to fall behind", || Some(read(&pod, 0)).is_some_and(|log| log.now - log.until > 500_000));
    assert!(!pod.path("done").exists(), "the wrapper has queued dkron's output");
    assert_eq!(get_status(pod.wrapper_port, "/probe/live"), 200);
    fs::write(wrapper.path("go"), "").expect("release the reader");
    wrapper.wait_for_text("stdout", "5000");
    let (mut starts, mut position) = (0, 0);
    eventually("all runs to be recorded", || {
        let log = read(&pod, position);
        (starts, position) = (starts + count_starts(&log), log.until);
        starts == 5000
    });
}

/// The test build is too slow for more lines, and needs more memory to begin with.
#[test]
#[ignore = "measures memory; see .ci/run --nightly"]
fn memory_stays_bounded_in_a_flood_of_lines() {
    let is_release = std::env::var_os("DKRON_HA_INIT").is_some();
    let (lines, limit) = if is_release { (1_000_000, 2048) } else { (100_000, 3072) };
    let pod = TestPod::standalone(&["--server", "--log-level=warn"]).with_data_dir();
    // On a busy machine, the whole flood takes longer than one wait allows.
    let batches = 20;
    let batch = format!("repeat {} '{STARTING}'; log '{WARNING}'", lines / batches);
    let wrapper = command(&pod, &format!("for _ in $(seq {batches}); do {batch}; done >&2")).spawn();
    for done in 1..=batches {
        eventually("the next batch of lines", || wrapper.read("stderr").matches(WARNING).count() >= done);
    }
    let mut log = read(&pod, 0);
    assert!(log.lines.iter().all(|line| line.kind == LineKind::Received), "the oldest line was kept");
    while log.lines.len() == PAGE_SIZE {
        log = read(&pod, log.until);
    }
    let private = memory::private_kib(wrapper.pid().as_raw_nonzero()).expect("the wrapper is running");
    println!("the wrapper's private memory after {lines} log lines: {private} KiB");
    assert!(private < limit, "{private} KiB");
}
