//! The wrapper forwards signals to its child, and to no other process.

use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::process::{Signal, kill_process};
use test_support::cases;
use test_support::wait::{eventually, wait_until_with};

use crate::process_tree::{children, descendants};
use crate::wrapper::{WrapperCommand, wrapper_path};

/// Every signal that can be caught, except SIGCHLD and those that report a fault in the wrapper itself (SIGILL, SIGBUS,
/// SIGFPE and SIGSEGV).
const FORWARDED_SIGNALS: [Signal; 24] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TRAP,
    Signal::ABORT,
    Signal::USR1,
    Signal::USR2,
    Signal::PIPE,
    Signal::ALARM,
    Signal::TERM,
    Signal::STKFLT,
    Signal::CONT,
    Signal::TSTP,
    Signal::TTIN,
    Signal::TTOU,
    Signal::URG,
    Signal::XCPU,
    Signal::XFSZ,
    Signal::VTALARM,
    Signal::PROF,
    Signal::WINCH,
    Signal::IO,
    Signal::POWER,
    Signal::SYS,
];

const DEFAULT_SIGNAL_COUNT: u64 = 400;

/// Returns how many signals a stress test sends.
pub fn signal_count() -> usize {
    cases::count(DEFAULT_SIGNAL_COUNT).try_into().expect("a small number")
}

#[test]
fn forwards_every_signal_to_the_child_only() {
    let numbers = FORWARDED_SIGNALS.map(|signal| signal.as_raw().to_string()).join(" ");
    // The script starts a grandchild of the wrapper, which must receive no signal although it is in the same process
    // group. dkron's plugins and jobs are in the same position.
    let script = format!(
        "listen() {{ for s in {numbers}; do trap \"echo $1 $s >> received\" $s; done; echo $1 >> ready; }}
         (listen grandchild; while :; do sleep 0.02; done) &
         listen child; while :; do sleep 0.02; done"
    );
    let wrapper = WrapperCommand::run_shell(&script).spawn();
    eventually("both shells to set their traps", || wrapper.read("ready").lines().count() == 2);
    for signal in FORWARDED_SIGNALS {
        wrapper.signal(signal);
        wrapper.wait_for_text("received", &format!("child {}\n", signal.as_raw()));
    }
    let received = wrapper.read("received");
    let expected = FORWARDED_SIGNALS.map(|signal| format!("child {}", signal.as_raw()));
    assert_eq!(received.lines().collect::<Vec<_>>(), expected);
    println!("{} signals forwarded", expected.len());

    for pid in descendants(wrapper.pid()) {
        let _ = kill_process(pid, Signal::KILL);
    }
    assert_eq!(wrapper.wait().code, Some(137));
}

#[test]
fn forwards_many_signals_exactly_once_and_in_order() {
    // Each trap appends the signal's number, padded to two bytes.
    let traps = FORWARDED_SIGNALS.map(|signal| format!("trap 'printf %2d {0} >> received' {0}", signal.as_raw()));
    // Keep the shell blocked in `wait`, because there it runs a trap immediately.
    let script = format!("{}\n: > received; sleep 600 & while :; do wait; done", traps.join("\n"));
    let wrapper = WrapperCommand::run_shell(&script).spawn();
    eventually("the child to set its traps", || wrapper.path("received").exists());
    let received_bytes = || fs::metadata(wrapper.path("received")).expect("read the metadata").len();
    let signals: Vec<_> = FORWARDED_SIGNALS.into_iter().cycle().take(signal_count()).collect();
    let started_at = Instant::now();
    for (index, signal) in signals.iter().enumerate() {
        wrapper.signal(*signal);
        // Wait for each signal to arrive, because the kernel merges pending signals of the same kind.
        let has_arrived = || received_bytes() > 2 * index as u64;
        let description = format!("signal {index} ({signal:?}) to arrive");
        wait_until_with(&description, Duration::from_secs(10), Duration::from_micros(200), || {
            Ok(has_arrived().then_some(()))
        })
        .expect("the wait ends");
    }
    println!("{} signals forwarded in {:?}", signals.len(), started_at.elapsed());
    let expected: String = signals.iter().map(|signal| format!("{:2}", signal.as_raw())).collect();
    assert_eq!(wrapper.read("received"), expected);
}

#[test]
fn does_not_lose_a_signal_that_arrives_during_startup() {
    // Before the child has started, SIGTERM must stop the wrapper itself. Afterwards it must stop the child.
    for batch in 0..60 {
        let start_and_signal = |index: u64| {
            let wrapper = WrapperCommand::run(&["sleep", "600"]).spawn();
            thread::sleep(Duration::from_micros(100 * index + batch));
            wrapper.signal(Signal::TERM);
            wrapper
        };
        let wrappers: Vec<_> = (0..20).map(start_and_signal).collect();
        for wrapper in wrappers {
            let code = wrapper.wait().code;
            // The exit code is `None` if SIGTERM killed the wrapper before it had installed its signal handlers.
            assert!(matches!(code, Some(143) | None), "unexpected exit code {code:?}");
        }
    }
}

#[test]
fn broken_stderr_stops_neither_the_wrapper_nor_the_child() {
    // Logging to the closed pipe raises SIGPIPE in the wrapper, which must not forward it to the child.
    let script = "exec 2>/dev/null; trap 'echo pipe >> received' PIPE; echo ready; sleep 0.3; exit 9";
    let wrapper = wrapper_path();
    let pipeline = format!("{{ '{wrapper}' run -- sh -c \"$SCRIPT\" 2>&1 >&3; echo $? > code; }} | true");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let status = Command::new("sh")
        .args(["-c", &format!("exec 3>out; {pipeline}")])
        .env("SCRIPT", script)
        .current_dir(directory.path())
        .status()
        .expect("run sh");
    assert!(status.success());
    let read = |name: &str| fs::read_to_string(directory.path().join(name)).unwrap_or_default();
    assert_eq!(read("out"), "ready\n");
    assert_eq!(read("code"), "9\n");
    assert_eq!(read("received"), "");
}

#[test]
fn does_not_mistake_a_stopped_child_for_an_exited_one() {
    let wrapper = WrapperCommand::run_shell("kill -STOP $$; exit 5").spawn();
    eventually("the child to stop", || children(wrapper.pid()).iter().any(|child| child.state == 'T'));
    wrapper.signal(Signal::CONT);
    assert_eq!(wrapper.wait().code, Some(5));
}
