//! Jobs outlive their disks: a copy of them in a Secret, and the way back. The leader's label updater drives this, or a person.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`eligibility`] | which pods keep a copy, and whose account may read it; pure |
//! | [`list`] | what people have set of each job, compressed; pure |
//! | [`order`] | in which order jobs go back; pure |
//! | [`copies`] | what the Secret holds of one cluster, and what is to be done next; pure |
//! | [`dkron`] | jobs out of dkron, and into it |

pub mod copies;
pub mod dkron;
pub mod eligibility;
pub mod list;
pub mod order;

use crate::common::diagnostics::{self, Code};

/// Why jobs are not copied, or not put back. The detail holds nothing of a job but its name: the rest may be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {}: {detail}; see {}", .code.title(), .code.anchor())]
pub struct Problem {
    /// Of which kind.
    pub code: Code,
    /// What was found.
    pub detail: String,
}

impl Problem {
    /// One of this kind.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self { code, detail: detail.into() }
    }

    /// dkron or the API server did not do what was asked, and may the next time.
    pub fn failed(detail: impl Into<String>) -> Self {
        Self::new(diagnostics::JOBS_OUT_OF_REACH, detail)
    }
}
