//! Reads, compares and changes the jobs of a cluster. A restore, `dkron-ha jobs apply` and `dkron-ha jobs pause` all do
//! so in the same way: they read the jobs into a [`source`], make a [`plan`], and [`apply`] it.
//!
//! | module | contents | I/O |
//! | --- | --- | --- |
//! | [`definition`] | reads one job as dkron does | no |
//! | [`list`] | the format of one compressed job list | no |
//! | [`items`] | reads a job list one job at a time | no |
//! | [`source`] | the jobs of a file, a backup or a cluster, as the planner needs them | no |
//! | [`one_off`] | whether a job that deletes itself may have run since it was listed | no |
//! | [`restore_mark`] | the marks with which a restore or a command keeps a job from running | no |
//! | [`plan`] | the steps that turn a cluster's jobs into the wanted ones | no |
//! | [`files`] | the files that people edit, and what applying them means | no |
//! | [`apply`] | sends the steps of a plan to dkron | yes |

pub mod apply;
pub mod definition;
pub mod files;
pub mod items;
pub mod list;
pub mod one_off;
pub mod plan;
pub mod restore_mark;
pub mod source;

use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// The fields of a JSON object in a job, with each value exactly as dkron encoded it.
type JobFields<'a> = BTreeMap<String, &'a RawValue>;
