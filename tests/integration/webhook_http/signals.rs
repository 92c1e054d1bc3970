//! Sends real signals to a server in a child process.

use std::time::Duration;

use dkron_ha::webhook::server::{Drain, Shutdown, ShutdownOutcome};
use rustix::process::Signal;

use crate::support::child::ChildTest;
use crate::support::reviewer::MockReviewer;
use crate::support::server::test_config;
use crate::support::wait_for;

const DRAIN_DELAY_VARIABLE: &str = "DKRON_HA_TEST_DELAY_SECONDS";

#[tokio::test]
#[ignore = "runs as a child process of the other tests in this module"]
async fn serve_until_signalled() {
    let delay_seconds = std::env::var(DRAIN_DELAY_VARIABLE).unwrap().parse().unwrap();
    let (mut config, _) = test_config();
    config.drain =
        Drain { finish_timeout: Duration::from_secs(5), ..Drain::with_delay(Duration::from_secs(delay_seconds)) };
    let server = config.bind(MockReviewer::new()).await.unwrap();
    let shutdown = Shutdown::on_signals().unwrap();
    println!("\nlistening");
    let outcome = wait_for("a signal", server.run(shutdown)).await.unwrap();
    assert_eq!(outcome, ShutdownOutcome::Drained);
    println!("\nstopped");
}

fn start_child(drain_delay_seconds: &str) -> ChildTest {
    let mut child = ChildTest::start("signals::serve_until_signalled", &[(DRAIN_DELAY_VARIABLE, drain_delay_seconds)]);
    child.read_line_after("listening").unwrap();
    child
}

#[test]
fn sigterm_and_sigint_both_shut_down_gracefully() {
    for signal in [Signal::TERM, Signal::INT] {
        let mut child = start_child("0");
        child.send_signal(signal);
        assert!(child.read_line_after("stopped").is_some(), "no graceful shutdown after {signal:?}");
        assert!(child.wait().success());
    }
}

#[test]
fn a_second_signal_stops_the_server_at_once() {
    let mut child = start_child("600");
    child.send_signal(Signal::TERM);
    std::thread::sleep(Duration::from_millis(300));
    assert!(child.exit_status().is_none(), "the server exited during its drain delay of ten minutes");
    child.send_signal(Signal::TERM);
    assert!(child.read_line_after("stopped").is_some());
    assert!(child.wait().success());
}
