//! The job backup: saves a cluster's jobs in the Secret `dkron-ha-jobs`, and restores them after the cluster has lost
//! all its disks. The leader's sidecar does this automatically, and `dkron-ha jobs` does it on request.
//!
//! | module | contents | I/O |
//! | --- | --- | --- |
//! | [`store`] | the Secret's format, and the rules for when to back up and when to restore | no |
//! | [`kept`] | the list that retains jobs for a manual restore | no |
//! | [`restore_proof`] | whether the restored jobs may be enabled without a person | no |
//! | [`restore`] | the two passes of a restore | yes |
//! | [`sync`] | one round of the automatic backup | yes |

pub mod kept;
pub mod restore;
pub mod restore_proof;
pub mod store;
pub mod sync;
