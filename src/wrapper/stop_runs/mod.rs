//! `dkron-ha-init stop-runs`, which `dkron-ha jobs stop` executes beside the running wrapper. It ends the processes of
//! some runs of one job:
//!
//! 1. It freezes the runs' processes with SIGSTOP. They can then neither end nor start others while it decides what
//!    dkron has to be told.
//! 2. It gives the leader a failure for each run that dkron would otherwise retry, or could take for a success.
//! 3. It sends SIGTERM, lets the processes continue, and waits for the grace period.
//! 4. It kills those that are left.
//!
//! Once it has read its request, it goes on even if the command is interrupted. `select` decides which processes belong
//! to the runs, `processes` reads and signals them, and `record` calls the leader.

mod processes;
mod record;
mod select;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, Read as _};
use std::thread::{self, sleep};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustix::process::Signal;

use crate::common::clock;
use crate::common::protocol::stop_runs::{END_DELAY, GRACE_PERIOD, StopReport, StopRequest};
use processes::{Reading, Target};
use select::{Container, OpenRun, Selection};

const MAX_REQUEST_BYTES: u64 = 4 << 20;

/// A process stops or dies within this time after its signal, unless it waits for a device.
const SETTLE_TIME: Duration = Duration::from_millis(50);

/// A process can fork before its SIGSTOP arrives, so the search is repeated.
const MAX_SEARCHES: usize = 20;

/// The time that a killed run has to end before its recorded end.
const KILL_TIMEOUT: Duration = END_DELAY.saturating_sub(GRACE_PERIOD);

/// Reads the request from standard input, and returns the report as JSON.
pub fn run() -> io::Result<String> {
    let mut line = String::new();
    io::stdin().lock().take(MAX_REQUEST_BYTES).read_line(&mut line)?;
    let request: StopRequest = serde_json::from_str(&line)?;
    // Without the lock, one command could continue a process that another has frozen.
    let program = File::open("/proc/self/exe")?;
    program.lock()?;
    let booted_at = unix_time().saturating_sub(clock::since_boot()).as_nanos().try_into().unwrap_or(0);
    let report = Stop { request, booted_at, frozen: Vec::new() }.carry_out()?;
    Ok(serde_json::to_string(&report)? + "\n")
}

/// One request in progress.
struct Stop {
    request: StopRequest,
    /// When the node booted, in Unix nanoseconds.
    booted_at: i64,
    /// The processes that have been sent SIGSTOP, and not SIGCONT yet.
    frozen: Vec<Target>,
}

impl Stop {
    fn carry_out(mut self) -> io::Result<StopReport> {
        let request = self.request.clone();
        let selection = self.freeze(|container| container.select(&request))?;
        if selection.runs.is_empty() {
            return Ok(StopReport::default());
        }
        let kill_at = Instant::now() + GRACE_PERIOD;
        self.record_failures(&selection)?;

        let mut members = self.frozen.clone();
        members.retain(|target| selection.members.contains(&target.pid()));
        signal_all(&members, Signal::TERM);
        signal_all(&std::mem::take(&mut self.frozen), Signal::CONT);
        let members = self.wait_for_exit(members, kill_at)?;
        Ok(StopReport {
            signalled: selection.runs.iter().map(|run| run.started_at).collect(),
            has_killed: !members.is_empty(),
            survivors: self.kill(&members)?,
            spared: selection.spared,
        })
    }

    /// Waits until `members` and their relatives have exited, or until `deadline`. Returns those that are left.
    fn wait_for_exit(&self, mut members: Vec<Target>, deadline: Instant) -> io::Result<Vec<Target>> {
        // A handler of SIGTERM may start processes, and exit before them.
        while !members.is_empty() && Instant::now() < deadline {
            sleep(SETTLE_TIME);
            let reading = Reading::new(self.booted_at)?;
            members = reading.targets(&Container::new(&reading.candidates).with_relatives(running_pids(&members)));
        }
        Ok(members)
    }

    /// Freezes what `select` finds, until it finds nothing new.
    fn freeze(&mut self, select: impl Fn(&Container<'_>) -> Selection) -> io::Result<Selection> {
        for _ in 0..MAX_SEARCHES {
            let reading = Reading::new(self.booted_at)?;
            let selection = select(&Container::new(&reading.candidates));
            let mut found = reading.targets(&selection.members);
            found.retain(|target| !self.frozen.contains(target));
            if found.is_empty() {
                return Ok(selection);
            }
            for target in found {
                let refused = |error| io::Error::other(format!("cannot signal the process {}: {error}", target.pid()));
                target.signal(Signal::STOP).map_err(refused)?;
                self.frozen.push(target);
            }
            sleep(SETTLE_TIME);
        }
        Err(io::Error::other("the run keeps starting new processes"))
    }

    /// Gives the leader a failure for each selected run that needs one, all at the same time.
    fn record_failures(&self, selection: &Selection) -> io::Result<()> {
        let ends_at = (unix_time() + END_DELAY).as_nanos().try_into().unwrap_or(i64::MAX);
        let record = |open: &OpenRun| self.record_failure(open, ends_at);
        thread::scope(|scope| {
            let calls: Vec<_> = selection.runs.iter().map(|open| scope.spawn(|| record(open))).collect();
            calls.into_iter().try_for_each(|call| call.join().unwrap_or_else(|it| std::panic::resume_unwind(it)))
        })
    }

    /// A run that fails for certain, and for the last time, needs no record. Its own result then has all of its output.
    /// A failure to record is only an error if dkron would retry the run.
    fn record_failure(&self, open: &OpenRun, ends_at: i64) -> io::Result<()> {
        let run = self.request.runs.iter().find(|run| run.started_at == open.started_at);
        let Some(run) = run.filter(|run| run.would_be_retried || open.may_succeed) else { return Ok(()) };
        let leader = self.request.leader.ok_or_else(|| io::Error::other("this dkron is older than 4.2"));
        match leader.and_then(|leader| record::fail(leader, &self.request, run, ends_at)) {
            Err(error) if run.would_be_retried => Err(io::Error::other(format!(
                "cannot keep dkron from retrying the run ({error}); pause the job first, or set its retries to 0"
            ))),
            _ => Ok(()),
        }
    }

    /// Freezes and kills `members` and their relatives. Returns the PIDs of those that have not ended in time.
    fn kill(&mut self, members: &[Target]) -> io::Result<Vec<i32>> {
        let pids = running_pids(members);
        self.freeze(|container| Selection { members: container.with_relatives(pids.clone()), ..Selection::default() })?;
        signal_all(&self.frozen, Signal::KILL);
        let deadline = Instant::now() + KILL_TIMEOUT;
        while !running_pids(&self.frozen).is_empty() && Instant::now() < deadline {
            sleep(SETTLE_TIME);
        }
        Ok(running_pids(&self.frozen).into_iter().collect())
    }
}

/// After an error, the runs go on.
impl Drop for Stop {
    fn drop(&mut self) {
        signal_all(&self.frozen, Signal::CONT);
    }
}

fn signal_all(targets: &[Target], signal: Signal) {
    for target in targets {
        // Each has accepted SIGSTOP, which needs the same permission.
        _ = target.signal(signal);
    }
}

fn running_pids(targets: &[Target]) -> BTreeSet<i32> {
    targets.iter().filter(|target| target.is_running()).map(|target| target.pid()).collect()
}

fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
