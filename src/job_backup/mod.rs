//! The job backup: saves a cluster's jobs in the Secret `dkron-ha-jobs`, and restores them after the cluster has lost
//! all its disks. The leader's sidecar does this automatically, and `dkron-ha jobs` does it on request.
//!
//! | module | contents | I/O |
//! | --- | --- | --- |
//! | [`store`] | the Secret's format, and the rules for when to back up and when to restore | no |
//! | [`list`] | the format of one compressed job list | no |
//! | [`items`] | reads a job list one job at a time | no |
//! | [`kept`] | the list that retains jobs for a manual restore | no |
//! | [`one_off`] | whether a job that deletes itself may have run since the backup | no |
//! | [`order`] | the order in which jobs are restored | no |
//! | [`pause`] | how a job is kept from running during a restore | no |
//! | [`eligibility`] | which pods back up their jobs, and whether jobs can read the pod's token | no |
//! | [`restore`] | the two passes of a restore | yes |
//! | [`sync`] | one round of the automatic backup | yes |

pub mod eligibility;
pub mod items;
pub mod kept;
pub mod list;
pub mod one_off;
pub mod order;
pub mod pause;
pub mod restore;
pub mod store;
pub mod sync;

use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// The fields of a JSON object in a job, with each value exactly as dkron encoded it.
type JobFields<'a> = BTreeMap<String, &'a RawValue>;
