//! The tasks that only do their work while this pod's server is the leader.
//!
//! A *term* is the time for which this server's scheduler runs without interruption. It is not a Raft term. In each
//! one, the *backup* saves the jobs in a Secret, the *unblocking* closes the executions whose result was lost, and the
//! *audit* finds the runs that were missed.
//!
//! | module | purpose |
//! | --- | --- |
//! | `job_monitor` | follows the scheduler, and for each of its terms starts the backup, the unblocking and the audit |
//! | `job_list` | reads dkron's jobs, once for those three |
//! | `backup` | backs up and restores the jobs |
//! | `backup_environment` | the backup's access to dkron, the Secret, the Lease and the other nodes |
//! | `backup_heartbeats` | records that the backup is being kept up |
//! | `backup_heartbeat_state` | remembers the latest such record |
//! | `before_leave` | answers the wrapper before dkron leaves, with the next two |
//! | `unscheduled_runs` | waits for the runs that dkron would abandon |
//! | `last_backup` | saves the jobs before dkron stops |
//! | `closed_api` | finds out whether the names of jobs must be hidden |
//! | `marked_jobs` | reports the jobs that a restore or a command has left disabled, and enables those whose earlier run has ended |
//! | `orphaned_backups` | finds the backups whose cluster no longer exists |
//! | `pods` | watches the namespace's dkron pods |
//! | `context` | the clients that these tasks share, and the status and Events that they publish |
//! | `announcements` | tells the agents where the leader is |

mod announcements;
mod backup;
mod backup_environment;
mod backup_heartbeat_state;
mod backup_heartbeats;
mod before_leave;
mod closed_api;
mod context;
mod job_list;
mod job_monitor;
mod last_backup;
mod marked_jobs;
mod orphaned_backups;
mod pods;
mod unscheduled_runs;

use tokio::sync::watch;

pub use context::Context;

/// Runs until `is_leader` is closed, and the end of the last term has been recorded.
pub async fn run(context: Context, is_leader: watch::Receiver<bool>) {
    let tasks = async {
        tokio::join!(announcements::run(&context, is_leader.clone()), job_monitor::run(&context, is_leader.clone()))
    };
    tokio::select! {
        () = context.pods.watch(context.api()) => {}
        () = before_leave::serve(&context) => {}
        () = backup_heartbeats::renew_without_leader(&context, &is_leader) => {}
        _ = tasks => {}
    }
}
