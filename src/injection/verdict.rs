//! The result of an injection decision: a patch, a skip or a rejection, and warnings for the user.

use std::borrow::Cow;
use std::ops::ControlFlow::{self, Break, Continue};

use crate::common::diagnostics::{self, Code};
use crate::injection::json::{Patch, Pointer};

/// The maximum length of a warning in characters, including its code. Kubernetes recommends this limit for webhooks.
pub const MAX_WARNING_LENGTH: usize = 120;

/// The maximum length of the path, the problem and the fix in a rejection message, in characters. Each can contain
/// names and values of any length from the manifest.
const MAX_REJECTION_PART_LENGTH: usize = 1000;

/// The outcome of the injection decision for one object, with the warnings for the user.
#[derive(Debug)]
pub struct Verdict {
    pub decision: Decision,
    pub warnings: Vec<Warning>,
}

impl Verdict {
    pub fn new(decision: Decision, warnings: Vec<Warning>) -> Self {
        Self { decision, warnings }
    }

    /// Admits the object unchanged, without a warning.
    pub fn skip() -> Self {
        Self::new(Decision::Skip(None), Vec::new())
    }

    /// Admits the object unchanged, with a warning that explains why it was not injected.
    pub fn skip_with_warning(code: Code, text: impl Into<String>) -> Self {
        Self::new(Decision::Skip(Some(code)), vec![Warning::new(code, text)])
    }

    pub fn reject(rejection: Rejection) -> Self {
        Self::new(Decision::Reject(rejection), Vec::new())
    }
}

/// What to do with an object.
#[derive(Debug)]
pub enum Decision {
    /// Apply this patch. It is empty if the object already has everything that it needs.
    Patch(Patch),
    /// Admit the object unchanged. If the user may have expected an injection, the diagnostic code says why there was
    /// none.
    Skip(Option<Code>),
    Reject(Rejection),
    /// The request must be retried. The object is an agent that names no cluster, and the list of clusters in its
    /// namespace has not been loaded yet.
    Retry,
}

/// The result of one step in deciding whether and how to inject an object. `Continue` carries a value for the next
/// step, and `Break` ends the decision early with its final verdict, such as a skip or a rejection.
pub type Flow<T> = ControlFlow<Verdict, T>;

/// Turns the result of a validation into a step of a decision.
pub trait OrReject<T> {
    /// Continues with the value, or ends the decision with the rejection.
    fn or_reject(self) -> Flow<T>;
}

impl<T> OrReject<T> for Result<T, Rejection> {
    fn or_reject(self) -> Flow<T> {
        match self {
            Ok(value) => Continue(value),
            Err(rejection) => Break(Verdict::reject(rejection)),
        }
    }
}

/// A mistake in a manifest that the user must fix before the object is admitted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{code}: {}: {}; {} ({})",
    truncate_part(&path.to_field_path()),
    truncate_part(problem),
    truncate_part(fix),
    code.docs_link()
)]
pub struct Rejection {
    pub code: Code,
    /// The field that contains the mistake.
    pub path: Pointer,
    /// What is wrong with the field.
    pub problem: String,
    /// What the user should do about it.
    pub fix: String,
}

impl Rejection {
    /// Rejects a value that does not match the Kubernetes schema. `expected` is a phrase such as "a list".
    pub fn malformed(path: Pointer, expected: &str) -> Self {
        Self {
            code: diagnostics::MALFORMED_OBJECT,
            path,
            problem: format!("{expected} is expected here"),
            fix: "see the Kubernetes API reference for this field".into(),
        }
    }
}

fn truncate_part(text: &str) -> Cow<'_, str> {
    truncate(text, MAX_REJECTION_PART_LENGTH)
}

/// Limits `text` to `max_chars` characters. A text that was cut ends in an ellipsis.
pub fn truncate(text: &str, max_chars: usize) -> Cow<'_, str> {
    if text.len() <= max_chars || text.chars().nth(max_chars).is_none() {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.chars().take(max_chars - 1).chain(['…']).collect())
}

/// An admission warning, which `kubectl apply` prints as one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    pub code: Code,
    /// The message, without the code.
    pub text: String,
}

impl Warning {
    /// Creates a warning that fits into `MAX_WARNING_LENGTH`. The text is truncated if necessary, since it can contain
    /// long names from the manifest.
    pub fn new(code: Code, text: impl Into<String>) -> Self {
        let max_text_length = MAX_WARNING_LENGTH - code.to_string().len() - ": ".len();
        Self { code, text: truncate(&text.into(), max_text_length).into_owned() }
    }
}

impl std::fmt::Display for Warning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.code, self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncates_only_warnings_over_the_length_limit() {
        let warning = Warning::new(diagnostics::EVEN_SIZE, "é".repeat(500));
        assert_eq!(warning.to_string().chars().count(), MAX_WARNING_LENGTH);
        assert!(warning.to_string().ends_with('…'));
        let short = Warning::new(diagnostics::EVEN_SIZE, "two");
        assert_eq!(short.to_string(), "DKHA-106: two");
    }

    #[test]
    fn a_rejection_shows_its_code_path_problem_fix_and_link() {
        let rejection = Rejection {
            code: diagnostics::MULTIPLE_DKRON_CONTAINERS,
            path: Pointer::new("/spec/containers/1"),
            problem: "a and b".into(),
            fix: "name one".into(),
        };
        let text = rejection.to_string();
        assert_eq!(text, "DKHA-003: spec.containers[1]: a and b; name one (docs/codes.md#dkha-003)");
    }
}
