//! The wrapper records what dkron logs about runs, and changes nothing in the container's log.

use std::fs;

use dkron_ha::common::protocol::run_log::{LineKind, PAGE_SIZE, RunLog, job_key};
use test_support::memory;
use test_support::wait::{eventually, eventually_some};

use crate::fakes::write_fake_dkron;
use crate::http::{get_body, get_status};
use crate::test_pod::TestPod;
use crate::wrapper::{RunningWrapper, WrapperCommand};

const STARTING: &str = r#"time="noon" level=info msg="grpc_agent: Starting job" job=bill node=a"#;
const WARNING: &str = r#"time="noon" level=warning msg="disk is slow" node=a"#;
const SIGNAL: &str = r#"time="noon" level=info msg="Caught signal: hangup""#;

/// Runs a server whose dkron is `script`, with `$level` set to its last log level. It then creates the file `done`.
fn command(pod: &TestPod, script: &str) -> WrapperCommand {
    let header = "[ $1 = agent ] || exit 0\nlevel=${DKRON_LOG_LEVEL:-info}\nfor word; do case $word in --log-level=*) level=${word#*=};; esac; done";
    write_fake_dkron(
        &pod.path(""),
        &format!("{header}\n{script}\n: >'{}'; exec sleep 600", pod.path("done").display()),
    );
    pod.set_desired_state(1, &[0]);
    pod.wrapper_command(&[0])
}

/// Writes one line of each level, as dkron would, and then a long one and an unfinished one.
fn log_at_each_level(pod: &TestPod) -> WrapperCommand {
    let long = r#"printf 'time="noon" level=info msg=%040000d node=a\n' 0"#;
    let info = format!("[ $level = warn ] || {{ echo '{STARTING}'; {long}; }}");
    command(pod, &format!("{{ {info}; echo '{WARNING}'; echo '{SIGNAL}'; printf waiting...; }} >&2"))
}

fn read(pod: &TestPod, after: i64) -> RunLog {
    eventually("the wrapper to listen", || std::net::TcpStream::connect(("127.0.0.1", pod.wrapper_port)).is_ok());
    serde_json::from_str(&get_body(pod.wrapper_port, &format!("/v1/run-log?after={after}"))).expect("a page")
}

fn count_starts(log: &RunLog) -> usize {
    log.lines.iter().filter(|line| line.kind == LineKind::Received && line.job == job_key("bill")).count()
}

/// What dkron has written to standard error, without the wrapper's own lines.
fn dkron_log(wrapper: &RunningWrapper) -> Vec<String> {
    wrapper.wait_for_text("stderr", "waiting...");
    let of_dkron = |line: &&str| line.starts_with("time=") || line.starts_with('0');
    wrapper.read("stderr").lines().filter(of_dkron).map(str::to_owned).collect()
}

#[test]
fn records_a_run_and_passes_on_every_line() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    let wrapper = log_at_each_level(&pod).spawn();
    let long = format!(r#"time="noon" level=info msg={} node=a"#, "0".repeat(40_000));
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
fn leaves_the_level_alone_if_a_script_redirects_the_log() {
    let pod = TestPod::standalone(&[]).with_script("exec dkron agent --server --log-level=warn 2>own.log");
    let _wrapper = log_at_each_level(&pod).spawn();
    eventually("dkron to write its log", || pod.path("done").exists());
    let log = fs::read_to_string(pod.path("own.log")).expect("dkron's log");
    assert_eq!(log, format!("{WARNING}\n{SIGNAL}\nwaiting..."));
    assert!(!read(&pod, 0).recognized.contains(&LineKind::Received));
}

#[test]
fn a_log_reader_that_hangs_holds_dkron_back_and_loses_nothing() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    let reader = r#""$0" "$@" | { until [ -e go ]; do sleep 0.05; done; head -n 5000 | wc -l; }"#;
    let wrapper = command(&pod, &format!("yes '{STARTING}' | head -n 5000")).prefix(&["sh", "-c", reader]).spawn();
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
fn memory_stays_bounded_in_a_flood_of_lines() {
    let is_release = std::env::var_os("DKRON_HA_INIT").is_some();
    let (lines, limit) = if is_release { (1_000_000, 2048) } else { (100_000, 3072) };
    let pod = TestPod::standalone(&["--server", "--log-level=warn"]).with_data_dir();
    let wrapper = command(&pod, &format!("yes '{STARTING}' | head -n {lines} >&2; echo '{WARNING}' >&2")).spawn();
    wrapper.wait_for_text("stderr", WARNING);
    let mut log = read(&pod, 0);
    assert!(log.lines.iter().all(|line| line.kind == LineKind::Received), "the oldest line was kept");
    while log.lines.len() == PAGE_SIZE {
        log = read(&pod, log.until);
    }
    let private = memory::private_kib(wrapper.pid().as_raw_nonzero()).expect("the wrapper is running");
    println!("the wrapper's private memory after {lines} log lines: {private} KiB");
    assert!(private < limit, "{private} KiB");
}
