//! The job backup: saves a cluster's jobs in the Secret `dkron-ha-jobs`, and restores them after the cluster has lost
//! all its disks. The leader's sidecar does this automatically, and `dkron-ha jobs` does it on request.
//!
//! | module | contents |
//! | --- | --- |
//! | `store` | the Secret's format, and the rules for when to back up and when to restore |
//! | [`list`] | the format of one compressed job list |
//! | [`order`] | the order in which jobs are restored |
//! | [`eligibility`] | which pods back up their jobs, and whether their ServiceAccount may safely access the Secret |
//! | [`dkron`] | reads and creates jobs through dkron's HTTP API; the only module here that does I/O |

pub mod dkron;
pub mod eligibility;
pub mod list;
pub mod order;
pub mod store;

use crate::common::diagnostics::{self, Code};

/// Why jobs could not be backed up or restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {}: {detail}; see {}", .code.title(), .code.docs_link())]
pub struct BackupError {
    pub code: Code,
    /// The description of the failure. It may contain job names, but no other job fields, because those can contain
    /// passwords.
    pub detail: String,
}

impl BackupError {
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self { code, detail: detail.into() }
    }

    /// Creates the error for a request to dkron or the API server that failed, but may succeed when it is retried.
    pub fn transient(detail: impl Into<String>) -> Self {
        Self::new(diagnostics::JOBS_INACCESSIBLE, detail)
    }
}
