//! Runs one test in a child process, so that its memory use, signals and resource limits are isolated from other tests.

use std::io::{BufRead as _, BufReader, Lines};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::WAIT_TIMEOUT;

/// A copy of this test program that runs one `#[ignore]` test. It is killed when dropped.
pub struct ChildTest {
    child: Child,
    stdout_lines: Lines<BufReader<ChildStdout>>,
}

impl ChildTest {
    pub fn start(test_name: &str, environment: &[(&str, &str)]) -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", test_name, "--ignored", "--nocapture", "--test-threads=1"])
            .envs(environment.iter().copied())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdout_lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, stdout_lines }
    }

    /// Reads stdout up to a line that starts with `prefix`, and returns the rest of that line.
    ///
    /// The child must print a newline before the prefix, because the test harness leaves its own line unfinished.
    pub fn read_line_after(&mut self, prefix: &str) -> Option<String> {
        self.stdout_lines.by_ref().map_while(Result::ok).find_map(|line| line.strip_prefix(prefix).map(str::to_owned))
    }

    pub fn send_signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.child.id()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// Returns `None` while the child is running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }

    pub fn wait(&mut self) -> ExitStatus {
        let started = Instant::now();
        loop {
            if let Some(status) = self.exit_status() {
                return status;
            }
            assert!(started.elapsed() < WAIT_TIMEOUT, "the child process did not exit within {WAIT_TIMEOUT:?}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for ChildTest {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
