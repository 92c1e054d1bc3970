//! `dkron-ha check`: finds problems in an installation and in the namespaces that run dkron.
//!
//! `fetch` sends the API requests. [`installation`], [`namespace`], `admission`, `wrapper_port`, `monitoring`,
//! `production` and `cluster` evaluate the responses, and `summary` formats the results; they do no I/O. This file has
//! the result types, whose serialized form is the stable output of `check -o json`.

pub(super) mod admission;
mod cluster;
pub mod command;
pub(super) mod fetch;
pub mod installation;
mod monitoring;
pub mod namespace;
mod production;
mod summary;
mod wrapper_port;

use std::fmt;

use serde::Serialize;

use crate::cli::cluster::api_client::{ApiError, ApiResult};
use crate::cli::terminal::text_wrap::wrap;
use crate::common::diagnostics::Code;

/// The indentation of a check's detail lines. It is as wide as the first column, which shows the outcome.
const INDENT: &str = "         ";

/// The faults that a check found (an empty list if it passed), or the API error that prevented the check from running.
pub type Findings = ApiResult<Vec<Fault>>;

/// A problem that a check found, and how to fix it.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Fault {
    code: String,
    #[serde(rename = "found")]
    pub problem: String,
    #[serde(rename = "mend")]
    fix: String,
    #[serde(rename = "page")]
    docs_url: String,
}

impl Fault {
    fn new(code: Code, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { code: code.to_string(), problem: problem.into(), fix: fix.into(), docs_url: code.docs_link() }
    }
}

/// The outcome of a check. The variants are ordered from best to worst, so the maximum over all checks is the overall
/// outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Grade {
    Ok,
    /// The check could not be run, for example for lack of permissions.
    Unknown,
    Failed,
}

/// A kind of check that is repeated in every namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Topic {
    /// What one result is about, such as `namespace` or `cluster`.
    unit: &'static str,
    /// The condition that is checked, without the name of any object.
    statement: &'static str,
}

#[derive(Debug)]
struct Scope {
    namespace: String,
    topic: Topic,
}

/// The result of one check.
#[derive(Debug, Serialize)]
pub struct CheckResult {
    /// The condition that was checked, as a statement that is true if the check passes.
    #[serde(rename = "asked")]
    description: String,
    /// The problem, in the words that the text output prints after `FAILED`. It replaces the check's `description`
    /// there, because that is worded as if the check had passed.
    #[serde(skip)]
    failure_summary: String,
    pub outcome: Grade,
    faults: Vec<Fault>,
    /// Risks that do not affect the outcome.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Fault>,
    /// Why the outcome is unknown. Empty for other outcomes.
    #[serde(rename = "why", skip_serializing_if = "String::is_empty")]
    error: String,
    /// `None` for a check of the installation.
    #[serde(skip)]
    scope: Option<Scope>,
}

impl CheckResult {
    /// Builds a check's result from its `findings`. Consecutive equal faults, such as those of the pods of one
    /// workload, are reported once.
    pub fn new(description: impl Into<String>, failure_summary: impl Into<String>, findings: Findings) -> Self {
        let (outcome, mut faults, error) = match findings {
            Ok(faults) if faults.is_empty() => (Grade::Ok, faults, String::new()),
            Ok(faults) => (Grade::Failed, faults, String::new()),
            Err(error) => (Grade::Unknown, Vec::new(), error.message),
        };
        faults.dedup();
        let (description, failure_summary) = (description.into(), failure_summary.into());
        Self { description, failure_summary, outcome, faults, warnings: Vec::new(), error, scope: None }
    }

    /// The result of a check that each namespace gets once.
    fn of_namespace(namespace: &str, statement: &'static str, failure_summary: &str, findings: Findings) -> Self {
        Self::new(format!("{namespace}: {statement}"), format!("{namespace}: {failure_summary}"), findings)
            .in_namespace(namespace, Topic { unit: "namespace", statement })
    }

    fn with_warnings(self, warnings: Vec<Fault>) -> Self {
        Self { warnings, ..self }
    }

    fn in_namespace(self, namespace: &str, topic: Topic) -> Self {
        Self { scope: Some(Scope { namespace: namespace.into(), topic }), ..self }
    }

    fn passed(description: String) -> Self {
        Self::new(description, "", Ok(Vec::new()))
    }

    fn unknown(description: String, error: ApiError) -> Self {
        Self::new(description, "", Err(error))
    }
}

impl fmt::Display for CheckResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (outcome, summary) = match self.outcome {
            Grade::Ok if !self.warnings.is_empty() => ("warning", &self.description),
            Grade::Ok => ("ok", &self.description),
            Grade::Unknown => ("unknown", &self.description),
            Grade::Failed => ("FAILED", &self.failure_summary),
        };
        write!(f, "{outcome:9}{}", wrap(summary, INDENT).trim_start())?;
        if !self.error.is_empty() {
            f.write_str(&wrap(&format!("could not check: {}", self.error), INDENT))?;
        }
        for Fault { code, problem, fix, docs_url } in self.faults.iter().chain(&self.warnings) {
            f.write_str(&wrap(&format!("{code}: {problem}"), INDENT))?;
            // The suggested fix is not word-wrapped, because it is often a command to copy.
            writeln!(f, "{INDENT}fix:  {fix}")?;
            writeln!(f, "{INDENT}see:  {docs_url}")?;
        }
        Ok(())
    }
}
