//! Finds the executions whose result was lost. One that blocks a job with `concurrency: forbid` is closed once its run has
//! provably ended, and the job is reported as blocked until then. Does no I/O: the leader's sidecar makes the requests.
//!
//! | module | question |
//! | --- | --- |
//! | [`scan`] | How likely is a job to have an unfinished execution? |
//! | [`watchlist`] | Whose executions are read, and which of them are followed? |
//! | [`proof`] | Has the run behind an unfinished execution ended? |
//! | [`watch`] | What is the next step for that execution? |
//! | [`waits`] | Which jobs have to be disabled or enabled again? |

pub mod proof;
pub mod scan;
pub mod waits;
pub mod watch;
pub mod watchlist;
