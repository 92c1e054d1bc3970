//! The job backup: saves a cluster's jobs in the Secret `dkron-ha-jobs`, and restores them after the cluster has lost
//! all its disks. The leader's sidecar does this automatically, and `dkron-ha jobs` does it on request.
//!
//! | module | contents | I/O |
//! | --- | --- | --- |
//! | [`store`] | the Secret's format, and the rules for when to back up and when to restore | no |
//! | [`restore_proof`] | whether the restored jobs may be enabled without a person | no |
//! | [`list`] | the format of one compressed job list | no |
//! | [`items`] | reads a job list one job at a time | no |
//! | [`kept`] | the list that retains jobs for a manual restore | no |
//! | [`one_off`] | whether a job that deletes itself may have run since the backup | no |
//! | [`definition`] | reads one job as dkron does | no |
//! | [`file`](mod@file) | reads and writes the jobs of a JSON or YAML file | no |
//! | [`check`] | finds the mistakes in such a job | no |
//! | [`warnings`] | finds what is valid, but almost always a mistake | no |
//! | [`schema`] | the JSON Schema of such a file | no |
//! | [`syntax`] | the schedules, times and limits that dkron accepts | no |
//! | [`owners`] | who has applied which job, and what an interrupted apply has begun | no |
//! | [`managed`] | which jobs `dkron-ha jobs apply` wants, and which it may delete | no |
//! | [`joined_pauses`] | the pauses that a job joins when an apply creates or enables it | no |
//! | [`source`] | the jobs of a file, a backup or a cluster, as the planner needs them | no |
//! | [`plan`] | the steps that turn a cluster's jobs into the wanted ones | no |
//! | [`pause`] | the marks with which a restore keeps a job from running | no |
//! | [`apply`] | sends the steps of a plan to dkron | yes |
//! | [`restore`] | the two passes of a restore | yes |
//! | [`sync`] | one round of the automatic backup | yes |

pub mod apply;
pub mod check;
pub mod definition;
pub mod file;
pub mod items;
pub mod joined_pauses;
pub mod kept;
pub mod list;
pub mod managed;
pub mod one_off;
pub mod owners;
pub mod pause;
pub mod plan;
pub mod restore;
pub mod restore_proof;
pub mod schema;
pub mod source;
pub mod store;
pub mod sync;
pub mod syntax;
pub mod warnings;

use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// The fields of a JSON object in a job, with each value exactly as dkron encoded it.
type JobFields<'a> = BTreeMap<String, &'a RawValue>;
