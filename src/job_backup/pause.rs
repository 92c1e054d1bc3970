//! Pauses a job during a restore, so that it cannot run before all other jobs exist. Does no I/O.
//!
//! A paused job is disabled, and has a mark in its `metadata`. The mark tells it from a job that a user has disabled.
//! Because the mark is stored in dkron, any leader can see which jobs still have to be enabled.

use serde::{Deserialize, Serialize};
use serde_json::value::to_raw_value;

use super::JobFields;
use crate::common::names::RESTORE_MARK_KEY;

pub const DISABLED_FIELD: &str = "disabled";
const METADATA_FIELD: &str = "metadata";

/// Says which restore has paused a job. Only that kind of restore enables it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mark {
    /// The sidecar's restore.
    Automatic,
    /// `dkron-ha jobs restore`.
    Manual,
    /// Set on one job once `dkron-ha jobs restore` has created all jobs. That job is enabled last.
    ManualComplete,
}

#[derive(Deserialize)]
struct PauseState<'a> {
    disabled: Option<bool>,
    #[serde(borrow)]
    metadata: Option<JobFields<'a>>,
}

/// Returns the mark of the job with this JSON, if it is paused.
pub fn find_mark(job: &str) -> Option<Mark> {
    if !job.contains(RESTORE_MARK_KEY) {
        return None;
    }
    let metadata = serde_json::from_str::<PauseState<'_>>(job).ok()?.metadata?;
    serde_json::from_str(metadata.get(RESTORE_MARK_KEY)?.get()).ok()
}

/// Whether a user has disabled the job. Such a job needs no pause, and must not be enabled after the restore.
pub fn is_disabled_by_user(job: &str) -> bool {
    let is_disabled = serde_json::from_str::<PauseState<'_>>(job).is_ok_and(|job| job.disabled == Some(true));
    is_disabled && find_mark(job).is_none()
}

/// Returns the job paused with `mark`, or enabled and without a mark if that is `None`.
///
/// # Errors
/// Fails if the job or its `metadata` is not a JSON object.
pub fn set_mark(job: &str, mark: Option<Mark>) -> serde_json::Result<String> {
    let disabled = to_raw_value(&mark.is_some())?;
    let mark = mark.map(|mark| to_raw_value(&mark)).transpose()?;
    let mut metadata = serde_json::from_str::<PauseState<'_>>(job)?.metadata.unwrap_or_default();
    metadata.remove(RESTORE_MARK_KEY);
    metadata.extend(mark.as_deref().map(|mark| (RESTORE_MARK_KEY.to_owned(), mark)));
    let metadata = to_raw_value(&Some(metadata).filter(|metadata| !metadata.is_empty()))?;
    let mut fields: JobFields<'_> = serde_json::from_str(job)?;
    fields.insert(DISABLED_FIELD.into(), &disabled);
    fields.insert(METADATA_FIELD.into(), &metadata);
    serde_json::to_string(&fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enabling_a_paused_job_gives_the_original() {
        for metadata in ["null", r#"{"team":"a \u0026 b"}"#] {
            let job = format!(r#"{{"disabled":false,"metadata":{metadata},"name":"a"}}"#);
            let paused = set_mark(&job, Some(Mark::Automatic)).unwrap();
            assert!(paused.contains(r#""disabled":true"#) && !is_disabled_by_user(&paused), "{paused}");
            assert_eq!(find_mark(&paused), Some(Mark::Automatic));
            assert_eq!(set_mark(&paused, None).unwrap(), job);
        }
    }

    #[test]
    fn only_the_metadata_can_mark_a_job() {
        let job = r#"{"name":"a","disabled":true,"tags":{"dkron-ha.io/restore":"automatic"}}"#;
        assert_eq!(find_mark(job), None);
        assert!(is_disabled_by_user(job));
    }
}
