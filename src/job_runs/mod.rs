//! Whether jobs are running: when they are due, which runs were missed, and which of those to catch up. The leader's
//! sidecar runs the audit, and the CLI reads its reports.
//!
//! All modules use these words:
//!
//! - A *run* is one start of a job, and an *execution* is dkron's record of one attempt at it on one node.
//! - A *due time* is a time at which a run should start. To *dispatch* a run is to send it to a node.
//! - The *audit* compares the due times with the executions, in one *round* for each new job list.
//! - A *miss* is an entry in the audit's stored *report*, for runs that did not start or may not have.
//! - A *catch-up* is a late start that makes up for a miss.
//! - A *gap* is the time between the last sign of one leader's scheduler and the first sign of the next.
//! - A *`forbid` job* has `concurrency: forbid`, so dkron skips it while an earlier run is unfinished.
//! - A *child* is a job that dkron starts after each success of its `parent_job`.
//! - `/v1/busy` is dkron's list of the runs in progress.
//!
//! | module | contents | I/O |
//! | --- | --- | --- |
//! | [`schedule`] | when a schedule is due | no |
//! | [`zones`] | the time zones for that | no |
//! | [`upcoming`] | a job's next runs, for display | no |
//! | [`scheduled`] | whether a run was started by the scheduler | no |
//! | [`logs`] | what dkron has logged about runs, on every node | no |
//! | [`trace`] | what those lines say about one run | no |
//! | [`audit`] | the due times, and the rule that decides whether a run was missed | no |
//! | [`history`] | a job's executions, and whether some were erased | no |
//! | [`activity`] | whether a job is running, and whether that prevents a start | no |
//! | [`earlier_runs`] | whether a node may still be running a job that is being restored | no |
//! | [`catch_up`] | whether to start a job for a missed run | no |
//! | [`unblock`] | which executions have lost their result, and whether to close them | no |
//! | [`long_runs`] | which runs take too long | no |
//! | [`stop`] | which runs `dkron-ha jobs stop` ends | no |
//! | [`requests`] | the requests of `dkron-ha jobs run`, and their answers | no |
//! | [`report`] | the stored list of missed runs, and how far the audit has come | no |
//! | [`pause`] | the pause of `dkron-ha jobs pause` | no |
//! | [`overview`] | whether each job is going to run, and what the leader's sidecar serves about that | no |
//! | [`read_budget`] | how much of dkron's time the reads of executions may take | no |
//! | [`audit_loop`] | reads from dkron, stores the report, and starts jobs | yes |

pub mod activity;
pub mod audit;
pub mod audit_loop;
pub mod catch_up;
pub mod earlier_runs;
pub mod history;
mod jobs;
pub mod logs;
pub mod long_runs;
pub mod overview;
pub mod pause;
pub mod read_budget;
pub mod report;
pub mod requests;
pub mod schedule;
pub mod scheduled;
pub mod stop;
#[cfg(test)]
mod test_data;
pub mod trace;
pub mod unblock;
pub mod upcoming;
pub mod zones;

pub use jobs::Jobs;
