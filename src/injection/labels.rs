//! Labels of dkron-ha that say nothing where they stand.

use super::verdict::Rejection;
use crate::common::config::options::TABLE;
use crate::common::diagnostics;
use crate::common::names::{DOMAIN, label};
use crate::injection::json::{Map, Pointer};

/// Whether each says something: `inject` has two values, and options are annotations.
///
/// # Errors
/// A [`Rejection`] of the first that does not. For objects that a person sends: what runs already is never refused for it.
pub fn speak(labels: &Map<'_>, path: &Pointer) -> Result<(), Rejection> {
    let fault = labels.iter().find_map(|(key, value)| {
        let name = key.strip_prefix(DOMAIN)?.strip_prefix('/')?;
        let fix = match key {
            label::INJECT if !["true", "false"].contains(&value) => r#"allowed: "true" and "false""#,
            label::CLUSTER => return None,
            _ if TABLE.iter().any(|row| row.name == name) => {
                "this is an annotation: write it into metadata.annotations"
            }
            _ => return None,
        };
        Some((key, value, fix))
    });
    fault.map_or(Ok(()), |(key, value, fix)| {
        let problem = format!("the label {value:?} says nothing");
        Err(Rejection { code: diagnostics::IDLE_LABEL, path: path.key(key), problem, fix: fix.into() })
    })
}
