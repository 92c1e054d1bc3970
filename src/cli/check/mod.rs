//! Whether all is well: answers of the API server in, lines for people out. Pure; `fetch` asks.
//!
//! | module | judges |
//! | --- | --- |
//! | [`installation`] | Kubernetes, the objects of dkron-ha, its certificates, rights and replicas |
//! | [`namespace`] | what dkron pods need around them, and whether they would be admitted |

pub(super) mod command;
mod fetch;
pub mod installation;
pub mod namespace;

use std::fmt;

use serde::Serialize;
use serde_json::Value;

use crate::cli::text_wrap::wrap;
use crate::common::diagnostics::Code;

/// What the API server says.
pub type Answer = Result<Value, Refusal>;

/// What it says instead.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// Of HTTP; 0 without an answer.
    pub status: u16,
    /// In its own words.
    pub message: String,
}

/// What is wrong; or why that is not known.
pub type Judged = Result<Vec<Fault>, Refusal>;

/// Something that a person can mend.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Fault {
    code: String,
    found: String,
    mend: String,
    page: String,
}

impl Fault {
    fn new(code: Code, found: impl Into<String>, mend: impl Into<String>) -> Self {
        Self { code: code.to_string(), found: found.into(), mend: mend.into(), page: code.anchor() }
    }
}

/// From good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It holds.
    Ok,
    /// It could not be asked.
    Unknown,
    /// It does not hold.
    Failed,
}

/// One question, and what became of it.
#[derive(Debug, Serialize)]
pub struct Line {
    asked: String,
    /// Whether it holds.
    pub outcome: Outcome,
    faults: Vec<Fault>,
    #[serde(skip_serializing_if = "String::is_empty")]
    why: String,
}

impl Line {
    /// A fault that several objects have is told once.
    pub fn new(asked: impl Into<String>, judged: Judged) -> Self {
        let (outcome, mut faults, why) = match judged {
            Ok(faults) => (if faults.is_empty() { Outcome::Ok } else { Outcome::Failed }, faults, String::new()),
            Err(refusal) => (Outcome::Unknown, Vec::new(), refusal.message),
        };
        faults.dedup();
        Self { asked: asked.into(), outcome, faults, why }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const INDENT: &str = "         ";
        let word = match self.outcome {
            Outcome::Ok => "ok",
            Outcome::Unknown => "unknown",
            Outcome::Failed => "FAILED",
        };
        write!(f, "{word:9}{}{}", wrap(&self.asked, INDENT).trim_start(), wrap(&self.why, INDENT))?;
        for Fault { code, found, mend, page } in &self.faults {
            // A mend stays on one line, to be copied.
            writeln!(f, "{}{INDENT}mend: {mend}\n{INDENT}see:  {page}", wrap(&format!("{code}: {found}"), INDENT))?;
        }
        Ok(())
    }
}

/// The items of what should be a list.
pub fn each(list: &Value) -> impl Iterator<Item = &Value> + Clone {
    list.as_array().into_iter().flatten()
}

/// What should be a string.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Of an object.
pub fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// The objects of a list that was asked for.
///
/// # Errors
/// Why it was not told.
pub fn items(list: &Answer) -> Result<impl Iterator<Item = &Value> + Clone, Refusal> {
    list.as_ref().map(|list| each(&list["items"])).map_err(Refusal::clone)
}

/// An object that was asked for, if it exists.
fn found(object: &Answer) -> Result<Option<&Value>, Refusal> {
    match object {
        Ok(object) => Ok(Some(object)),
        Err(Refusal { status: 404, .. }) => Ok(None),
        Err(refusal) => Err(refusal.clone()),
    }
}
