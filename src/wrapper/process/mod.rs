//! The processes in the container: dkron, its subcommands and its jobs.
//!
//! | module | purpose |
//! | --- | --- |
//! | `find` | locates executables |
//! | `dkron_start` | reads the settings of one execution of dkron, and applies the wrapper's changes |
//! | `child`, `incoming_signals` | start and reap the child; receive signals |
//! | `exit_watch` | waits for the exit of any other process |
//! | `kill` | kills processes with their descendants |
//! | `shim` | runs in place of dkron when a script starts it |
//! | `takeover` | reads what a script has prepared for a dkron that bypasses the shim |
//! | `dkron_cli` | runs dkron subcommands such as `raft list-peers` |
//! | `proc_fs` | reads the process table |
//! | `table` | identifies dkron, its plugins, its jobs and an application in one reading of that table |
//! | `tracker` | follows the command and its dkron from one reading to the next, and decides on their signals |
//! | `jobs` | counts the runs that an agent's connections show |
//! | `run_activity` | lists the processes and sockets that could be a run of a job |
//! | `run_sockets` | lists the sockets that dkron opens for its runs |
//! | `trial_run` | finds out whether this dkron opens such sockets |
//! | `time_zones` | finds the time zone files that dkron uses |

pub mod child;
pub mod dkron_cli;
pub mod dkron_start;
pub mod exit_watch;
pub mod find;
pub mod incoming_signals;
pub mod jobs;
pub mod kill;
pub mod proc_fs;
pub mod run_activity;
mod run_sockets;
pub mod shim;
pub mod table;
pub mod takeover;
pub mod time_zones;
pub mod tracker;
mod trial_run;

// `table` and `tracker` do no I/O, so these two plain values are all that they may use from rustix.
use rustix::process::{Pid, Signal};
