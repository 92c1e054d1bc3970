//! The processes in the container: dkron, its subcommands and its jobs.
//!
//! | module | purpose |
//! | --- | --- |
//! | `find` | locates executables |
//! | `dkron_start` | reads the settings of one execution of dkron, and applies the wrapper's changes |
//! | `child`, `signals` | start, signal and reap the child; receive signals |
//! | `dkron_cli` | runs dkron subcommands such as `raft list-peers` |
//! | `process_tree` | identifies dkron, its plugins and its jobs among the wrapper's descendants |
//! | `jobs` | counts the jobs that run on an agent |
//! | `run_activity` | lists the processes and sockets that could be a run of a job |
//! | `time_zones` | finds the time zone files that dkron uses |

pub mod child;
pub mod dkron_cli;
pub mod dkron_start;
pub mod find;
pub mod jobs;
pub mod process_tree;
pub mod run_activity;
pub mod signals;
pub mod time_zones;
