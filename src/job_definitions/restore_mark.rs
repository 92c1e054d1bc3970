//! The *mark* with which dkron-ha keeps a job from running until it may: after a restore, during an apply, and while an
//! earlier run of a job with `concurrency: forbid` may be alive. Does no I/O.
//!
//! Such a job is disabled, and has a [`Mark`] in its metadata, which tells it from a job that a user has disabled:
//!
//! ```json
//! {"name": "billing", "disabled": true, "metadata": {"dkron-ha.io/restore": "held"}}
//! ```
//!
//! Because the mark is stored in dkron, any leader can see which jobs still have to be enabled. A
//! [maintenance pause](crate::job_runs::pause) disables a job in the same way, with a key of its own. The functions
//! here read and edit both in the JSON of a job.

use serde::de::IntoDeserializer as _;
use serde::de::value::Error;
use serde::{Deserialize, Serialize};
use serde_json::value::to_raw_value;

use super::JobFields;
use crate::common::names::{PAUSE_KEY, RESTORE_MARK_KEY};
use crate::dkron::types::Job;
use crate::job_runs::pause::Pauses;

const DISABLED_FIELD: &str = "disabled";
const METADATA_FIELD: &str = "metadata";

/// Says why a job is disabled, and so who may enable it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mark {
    /// The sidecar's restore.
    Automatic,
    /// `dkron-ha jobs restore`.
    Manual,
    /// Set on one job once `dkron-ha jobs restore` has created all jobs. That job is enabled last.
    ManualComplete,
    /// `dkron-ha jobs apply` has created the job, or is about to delete it. Its [record](super::files::owners) says which.
    Applying,
    /// A node may still be running this `forbid` job. The leader's sidecar enables it once none is.
    AwaitingRun,
    /// Like `AwaitingRun`, for a run of this cluster that dkron [overlooks](crate::job_runs::unblock::watch). Its
    /// execution says which node to ask.
    AwaitingResult,
    /// The backup had no [proof](crate::job_backup::restore_proof), so only a person can enable or discard the job.
    Held,
    /// Like `Held`, for a job that was disabled in the backup. It stays disabled when its mark is removed.
    HeldDisabled,
    /// A user has enabled a waiting or held job through dkron, and left its mark. This value is never stored.
    #[serde(skip)]
    Overridden,
}

impl Mark {
    /// Reads the value in the metadata of a job.
    pub fn parse(text: &str, is_disabled: bool) -> Option<Self> {
        let mark: Result<_, Error> = Self::deserialize(text.into_deserializer());
        match mark.ok()? {
            mark if !is_disabled && (mark.is_waiting() || mark.is_backed_up()) => Some(Self::Overridden),
            mark => Some(mark),
        }
    }

    pub fn of(job: &Job) -> Option<Self> {
        Self::parse(job.restore_mark()?, job.disabled)
    }

    /// Whether the job waits for the end of an earlier run. It is due all the same.
    pub fn is_waiting(self) -> bool {
        matches!(self, Self::AwaitingRun | Self::AwaitingResult)
    }

    /// Whether backups and exports keep the mark. Without it, a restore would start a job that may be unwanted.
    pub fn is_backed_up(self) -> bool {
        self.is_held() || self == Self::Applying
    }

    /// Whether only a command removes the mark, and that command has died if the mark stays.
    pub fn is_from_command(self) -> bool {
        matches!(self, Self::Manual | Self::ManualComplete | Self::Applying)
    }

    /// Whether the job can have a maintenance pause too, and then stays disabled until both have ended.
    pub fn allows_pause(self) -> bool {
        !matches!(self, Self::Automatic | Self::Overridden)
    }

    /// Whether the job waits for a person.
    pub fn is_held(self) -> bool {
        matches!(self, Self::Held | Self::HeldDisabled)
    }
}

/// Whether the job stays disabled once its mark and its pauses are gone.
pub fn is_disabled_by_user(is_disabled: bool, mark: Option<Mark>, has_pause: bool) -> bool {
    is_disabled && !has_pause && matches!(mark, None | Some(Mark::HeldDisabled))
}

#[derive(Deserialize)]
struct DisabledAndMetadata<'a> {
    disabled: Option<bool>,
    #[serde(borrow)]
    metadata: Option<JobFields<'a>>,
}

/// Returns the mark of the job with this JSON, if it has one.
pub fn find_mark(job: &str) -> Option<Mark> {
    if !job.contains(RESTORE_MARK_KEY) {
        return None;
    }
    let DisabledAndMetadata { disabled, metadata } = serde_json::from_str(job).ok()?;
    Mark::parse(serde_json::from_str(metadata?.get(RESTORE_MARK_KEY)?.get()).ok()?, disabled == Some(true))
}

/// Returns the job disabled with `mark`. Without a mark, it is enabled unless `is_disabled` is set.
///
/// # Errors
/// Fails if the job or its `metadata` is not a JSON object.
pub fn set_mark(job: &str, mark: Option<Mark>, is_disabled: bool) -> serde_json::Result<String> {
    set_metadata(job, RESTORE_MARK_KEY, mark, is_disabled)
}

/// Returns the job with these [maintenance pauses](crate::job_runs::pause). Without any, only a mark keeps it disabled.
///
/// # Errors
/// The same as for [`set_mark`].
pub fn set_pauses(job: &str, pauses: Option<&Pauses>) -> serde_json::Result<String> {
    let changed = set_metadata(job, PAUSE_KEY, pauses.map(serde_json::to_string).transpose()?, false)?;
    // The job was only disabled in the backup because of its pause.
    if pauses.is_none() && find_mark(job) == Some(Mark::HeldDisabled) {
        return set_mark(&changed, Some(Mark::Held), true);
    }
    Ok(changed)
}

/// Begins or ends a job's wait for the result of an earlier run. Returns the changed job, or `None` if it needs no
/// change.
///
/// A job that has [`Mark::AwaitingResult`] gets `wait` in its place. Any other job can only begin to wait, and only if
/// it is enabled or merely paused. So a job that its owner or a restore has disabled is left alone.
///
/// # Errors
/// Fails if `job` is not a job.
pub fn set_wait(job: &str, wait: Option<Mark>) -> serde_json::Result<Option<String>> {
    let current = Job::from_definition(job)?;
    let mark = Mark::of(&current);
    match wait {
        _ if mark == wait => Ok(None),
        _ if mark == Some(Mark::AwaitingResult) => set_mark(job, wait, false).map(Some),
        // A pause that a user has overridden would count again once the job is disabled.
        Some(Mark::AwaitingResult) if !current.disabled => set_mark(&set_pauses(job, None)?, wait, false).map(Some),
        Some(Mark::AwaitingResult) if current.is_paused() && mark.is_none() => set_mark(job, wait, false).map(Some),
        _ => Ok(None),
    }
}

/// Sets `key`, which is that of the mark or of the pauses, to `value` in the job's metadata, or removes it. The job is
/// enabled unless `is_disabled` is set, there is a `value`, or it has both a pause and a mark that allows one.
fn set_metadata(job: &str, key: &str, value: Option<impl Serialize>, is_disabled: bool) -> serde_json::Result<String> {
    let value = value.map(|value| to_raw_value(&value)).transpose()?;
    let mut metadata = serde_json::from_str::<DisabledAndMetadata<'_>>(job)?.metadata.unwrap_or_default();
    // Only one key is removed, so the other then still keeps the job disabled.
    let has_mark_and_pause = metadata.contains_key(PAUSE_KEY) && find_mark(job).is_some_and(Mark::allows_pause);
    let disabled = to_raw_value(&(is_disabled || value.is_some() || has_mark_and_pause))?;
    metadata.remove(key);
    if let Some(value) = value.as_deref() {
        metadata.insert(key.to_owned(), value);
    }
    let metadata_or_null = if metadata.is_empty() { None } else { Some(metadata) };
    let metadata = to_raw_value(&metadata_or_null)?;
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
            let paused = set_mark(&job, Some(Mark::Automatic), false).unwrap();
            assert!(paused.contains(r#""disabled":true"#), "{paused}");
            assert_eq!(find_mark(&paused), Some(Mark::Automatic));
            assert_eq!(set_mark(&paused, None, false).unwrap(), job);
        }
    }

    #[test]
    fn a_wait_and_a_pause_end_independently_in_either_order() {
        let pause: Pauses =
            serde_json::from_str(r#"{"since": "2027-01-01T00:00:00Z", "until": "2027-01-01T01:00:00Z"}"#).unwrap();
        let original = r#"{"disabled":false,"metadata":null,"name":"a"}"#;
        // Capital letters begin the wait or the pause, and small letters end it.
        for order in ["WPwp", "WPpw", "PWwp", "PWpw"] {
            let mut job = original.to_owned();
            for letter in order.chars() {
                assert_eq!(Job::from_definition(&job).unwrap().disabled, job != original, "{order}: {job}");
                job = match letter {
                    'W' => set_wait(&job, Some(Mark::AwaitingResult)).unwrap().unwrap(),
                    'w' => set_wait(&job, None).unwrap().unwrap(),
                    'P' => set_pauses(&job, Some(&pause)).unwrap(),
                    _ => set_pauses(&job, None).unwrap(),
                };
            }
            assert_eq!(job, original, "{order}");
        }
    }

    #[test]
    fn a_paused_job_stays_disabled_at_the_end_of_the_wait_of_a_restored_one() {
        let metadata = r#"{"dkron-ha.io/pause":"{}","dkron-ha.io/restore":"awaiting-result"}"#;
        let job = format!(r#"{{"name":"a","disabled":true,"metadata":{metadata}}}"#);
        let waiting = set_wait(&job, Some(Mark::AwaitingRun)).unwrap().unwrap();
        assert!(Job::from_definition(&set_mark(&waiting, None, false).unwrap()).unwrap().is_paused());
        assert_eq!(find_mark(&set_pauses(&waiting, None).unwrap()), Some(Mark::AwaitingRun));
    }

    #[test]
    fn a_wait_never_enables_a_job_that_someone_else_has_disabled() {
        let off = r#"{"name":"a","disabled":true}"#;
        for job in [off.to_owned(), set_mark(off, Some(Mark::Held), true).unwrap()] {
            for wait in [None, Some(Mark::AwaitingResult), Some(Mark::AwaitingRun)] {
                assert_eq!(set_wait(&job, wait).unwrap(), None, "{job} {wait:?}");
            }
        }
    }

    #[test]
    fn only_the_metadata_can_mark_a_job() {
        assert_eq!(find_mark(r#"{"name":"a","disabled":true,"tags":{"dkron-ha.io/restore":"automatic"}}"#), None);
    }
}
