//! The tasks that only do their work while this pod's server is the leader.
//!
//! | module | purpose |
//! | --- | --- |
//! | `job_monitor` | follows the scheduler, and for each of its terms starts the backup, the unblocking and the audit |
//! | `job_list` | reads dkron's jobs, once for those three |
//! | `backup` | backs up and restores the jobs |
//! | `context` | the clients that these tasks share, and the status and Events that they publish |
//! | `announcements` | tells the agents where the leader is |

mod announcements;
mod backup;
mod context;
mod job_list;
mod job_monitor;

use tokio::sync::watch;

pub use context::Context;

/// Runs forever.
pub async fn run(context: Context, is_leader: watch::Receiver<bool>) {
    let pods = job_monitor::Pods::default();
    tokio::join!(
        pods.watch(&context),
        announcements::run(&context, &pods, is_leader.clone()),
        job_monitor::run(&context, &pods, is_leader),
    );
}
