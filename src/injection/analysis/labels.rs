//! Reads and validates the `dkron-ha.io/` labels that users set.

use crate::common::config::options::TABLE;
use crate::common::diagnostics;
use crate::common::names::{DOMAIN, label};
use crate::injection::json::{Pointer, StringMap};
use crate::injection::verdict::Rejection;

/// Returns the value of the label `dkron-ha.io/inject`, or `None` if it is missing or invalid.
pub fn inject_label(labels: &StringMap<'_>) -> Option<bool> {
    labels.get(label::INJECT)?.parse().ok()
}

/// Checks for labels that would have no effect: a boolean label with another value than `"true"` or `"false"`, or an
/// option that was set as a label instead of an annotation.
///
/// Only call this for new objects that a user submits. A running workload must never be rejected because of a label.
///
/// # Errors
/// The rejection names the first such label.
pub fn validate(labels: &StringMap<'_>, labels_path: &Pointer) -> Result<(), Rejection> {
    for (key, value) in labels.iter() {
        let Some(name) = key.strip_prefix(DOMAIN).and_then(|rest| rest.strip_prefix('/')) else { continue };
        let fix = match key {
            label::INJECT if !["true", "false"].contains(&value) => r#"use "true" or "false""#,
            // Allow `dkron-ha.io/cluster` as a label. Other options are only valid as annotations, but injection itself
            // adds a label with this name.
            label::CLUSTER => continue,
            _ if TABLE.iter().any(|option| option.name == name) => {
                "this is an annotation, so move it to metadata.annotations"
            }
            _ => continue,
        };
        return Err(Rejection {
            code: diagnostics::INVALID_LABEL,
            path: labels_path.key(key),
            problem: format!("the label value {value:?} would have no effect"),
            fix: fix.into(),
        });
    }
    Ok(())
}
