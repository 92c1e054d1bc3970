//! One problem of a cluster, and its fix.

use serde::{Serialize, Serializer};

use crate::common::diagnostics::{API_ON_LOOPBACK, Code, LONG_EVERY_PERIOD};
use crate::common::text::Names;

/// The length at which a finding cuts a text from elsewhere.
pub(super) const MAX_DETAIL_BYTES: usize = 500;

/// The most severe sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Jobs are not running or not audited, or a part of the cluster has failed and will not recover by itself.
    Error,
    /// A part of the cluster could not be observed.
    Unknown,
    Warning,
}

impl Severity {
    pub fn text(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    #[serde(serialize_with = "as_text")]
    pub code: Code,
    pub severity: Severity,
    /// The pods or jobs that have the problem. Empty if it is one of the whole cluster.
    pub subjects: Names,
    pub problem: String,
    pub fix: String,
}

impl Finding {
    pub(super) fn new(severity: Severity, code: Code, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { code, severity, subjects: Names::default(), problem: problem.into(), fix: fix.into() }
    }

    pub(super) fn about(self, subjects: Names) -> Self {
        Self { subjects, ..self }
    }

    /// Whether a cluster can have this finding for months, while all of its jobs run.
    pub fn is_advice(&self) -> bool {
        self.severity == Severity::Warning && [LONG_EVERY_PERIOD, API_ON_LOOPBACK].contains(&self.code)
    }

    /// Whether this is an error that names the pod or job.
    pub fn is_error_about(&self, name: &str) -> bool {
        self.severity == Severity::Error && self.subjects.first.iter().any(|subject| subject == name)
    }
}

/// The fix of a problem that needs more than a sentence.
pub(super) fn explain(code: Code) -> String {
    format!("dkron-ha explain {code}")
}

fn as_text<S: Serializer>(code: &Code, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(code)
}
