//! The tasks that only do their work while this pod's server is the leader.
//!
//! | module | purpose |
//! | --- | --- |
//! | `job_monitor` | follows the scheduler, unblocks jobs, and reports and catches up missed runs |
//! | `backup` | backs up and restores the jobs while that scheduler is running |
//! | `context` | the clients and shared state of those two |
//! | `job_list` | the one read of dkron's jobs that those two share |
//! | `announcements` | tells the agents where the leader is |

pub mod announcements;
mod backup;
pub mod context;
mod job_list;
pub mod job_monitor;
