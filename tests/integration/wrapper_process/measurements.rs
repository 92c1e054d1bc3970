//! Measures and prints the wrapper's overhead: its memory while dkron runs, and the delay before it starts dkron.
//!
//! The limits are generous enough for a debug build on a busy machine.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use test_support::memory;
use test_support::time_limits::assert_below;
use test_support::wait::{eventually, wait_until_with};

use crate::fakes::{FakeServer, NO_LEADER, write_fake_dkron};
use crate::http::get_status;
use crate::test_pod::TestPod;
use crate::wrapper::WrapperCommand;

/// How many times each kind of start is timed: dkron alone, as a wrapped server, and as a wrapped agent. The median is
/// reported.
const SAMPLES: usize = 9;

/// The most private memory of the released wrapper: about twice what it uses.
const MAX_RELEASE_PRIVATE_KIB: u32 = 512;

/// The same for Cargo's test build, which has larger stack frames and the data of shared libraries.
const MAX_TEST_BUILD_PRIVATE_KIB: u32 = 2 * 1024;

/// With this many probes before the measurement, a leak of 64 bytes in each takes the released wrapper over its limit.
const PROBES: usize = 5_000;

const MAX_START_DELAY: Duration = Duration::from_millis(500);

#[test]
#[ignore = "measures memory; see .ci/run --nightly"]
fn memory_stays_within_the_limits() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    pod.set_desired_state(1, &[0]);
    let server = pod.wrapper_command(&[0]).spawn();
    pod.wait_for_dkron_start();
    let dkron = FakeServer::dkron(Ipv4Addr::LOCALHOST, pod.dkron_port, NO_LEADER);
    eventually("the wrapper to poll dkron a few times", || dkron.connection_count() > 5);
    let answered = (0..PROBES).filter(|_| get_status(pod.wrapper_port, "/probe/ready") == 503).count();
    // On a busy machine, the wrapper may close a connection whose request is late.
    assert!(answered > PROBES * 9 / 10, "the wrapper answered only {answered} probes");
    let agent = WrapperCommand::run_shell("echo up; exec sleep 600").spawn();
    agent.wait_for_text("stdout", "up");

    let is_release = std::env::var_os("DKRON_HA_INIT").is_some();
    let limit = if is_release { MAX_RELEASE_PRIVATE_KIB } else { MAX_TEST_BUILD_PRIVATE_KIB };
    for (role, pid) in [("a single server", server.pid()), ("an agent", agent.pid())] {
        let resident = memory::resident_kib(pid.as_raw_nonzero()).expect("the wrapper is running");
        let private = memory::private_kib(pid.as_raw_nonzero()).expect("the wrapper is running");
        println!("wrapper memory for {role}: {resident} KiB (VmRSS), of which {private} KiB is private (RssAnon)");
        assert!(private < limit, "the wrapper of {role} has {private} KiB of private memory; the limit is {limit} KiB");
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
#[ignore = "measures time; see .ci/run --nightly"]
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
