//! Measures and prints the wrapper's overhead: its memory while dkron runs, and the delay before it starts dkron.
//!
//! The limits are generous enough for a debug build on a busy machine.

use std::fs;
use std::time::{Duration, Instant};

use rustix::process::Pid;
use test_support::time_limits::assert_below;
use test_support::wait::wait_until_with;

use crate::fakes::write_fake_dkron;
use crate::process_tree::status_field;
use crate::test_pod::TestPod;
use crate::wrapper::WrapperCommand;

/// How many times each kind of start is timed: dkron alone, as a wrapped server, and as a wrapped agent. The median is
/// reported.
const SAMPLES: usize = 9;

/// The most resident memory that the wrapper may use when it is Cargo's test build. That build is larger than a release
/// build because of its symbols.
const MAX_TEST_BUILD_RSS_KIB: u64 = 64 * 1024;
const MAX_RELEASE_RSS_KIB: u64 = 2 * 1024;
const MAX_ANONYMOUS_RSS_KIB: u64 = 16 * 1024;
const MAX_START_DELAY: Duration = Duration::from_millis(500);

/// Reads a memory field of `/proc/PID/status`.
fn memory_kib(pid: Pid, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).expect("read the process status");
    status_field(&status, field).trim_end_matches(" kB").parse().expect("a number of KiB")
}

#[test]
fn memory_stays_within_the_limits() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    pod.set_desired_state(1, &[0]);
    let server = pod.wrapper_command(&[0]).spawn();
    pod.wait_for_dkron_start();
    // Let the wrapper poll dkron a few times, so that all its threads have run.
    std::thread::sleep(Duration::from_secs(1));
    let agent = WrapperCommand::run_shell("echo up; exec sleep 600").spawn();
    agent.wait_for_text("stdout", "up");

    let is_release = std::env::var_os("DKRON_HA_INIT").is_some();
    let max_rss = if is_release { MAX_RELEASE_RSS_KIB } else { MAX_TEST_BUILD_RSS_KIB };
    for (role, pid) in [("a single server", server.pid()), ("an agent", agent.pid())] {
        let rss = memory_kib(pid, "VmRSS");
        let anonymous = memory_kib(pid, "RssAnon");
        println!("wrapper memory for {role}: {rss} KiB (VmRSS), of which {anonymous} KiB is private (RssAnon)");
        assert!(rss < max_rss, "VmRSS for {role} is {rss} KiB");
        assert!(anonymous < MAX_ANONYMOUS_RSS_KIB, "RssAnon for {role} is {anonymous} KiB");
    }
}

/// Measures how long it takes until the fake dkron has created the file `up`.
fn time_start(command: WrapperCommand) -> Duration {
    let started_at = Instant::now();
    let process = command.spawn();
    let is_up = || process.path("up").exists();
    wait_until_with(
        "dkron to start",
        Duration::from_secs(20),
        Duration::from_micros(100),
        || Ok(is_up().then_some(())),
    )
    .expect("the wait ends");
    started_at.elapsed()
}

fn median(mut samples: Vec<Duration>) -> Duration {
    samples.sort();
    samples[samples.len() / 2]
}

#[test]
fn starts_dkron_promptly_when_there_is_nothing_to_wait_for() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    write_fake_dkron(&pod.path(""), "[ $1 = agent ] || exit 0\n: > up; exec sleep 600");
    pod.set_desired_state(1, &[0]);
    let dkron_command: Vec<&str> = pod.dkron_command.iter().map(String::as_str).collect();

    let mut baseline_samples = Vec::new();
    let mut server_samples = Vec::new();
    let mut agent_samples = Vec::new();
    for _ in 0..SAMPLES {
        // To time dkron's start without the wrapper, put the fake dkron in front of the wrapper's command line. The
        // fake dkron then runs instead of the wrapper, and ignores the wrapper's path, which becomes its last argument.
        baseline_samples.push(time_start(WrapperCommand::new(&[]).prefix(&dkron_command)));
        server_samples.push(time_start(pod.wrapper_command(&[0])));
        agent_samples.push(time_start(pod.wrapper_command(&[0]).env("DKRON_HA_ROLE", "agent")));
    }

    let baseline = median(baseline_samples);
    for (role, samples) in [("a single server", server_samples), ("an agent", agent_samples)] {
        let total = median(samples);
        let delay = total.saturating_sub(baseline);
        println!("the wrapper delays the start of {role} by {delay:?} ({total:?} in total)");
        assert_below(delay, MAX_START_DELAY, &format!("the delay before the start of {role}"));
    }
}
