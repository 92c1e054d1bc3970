//! Tells whether a one-off job in a backup may have run since. Does no I/O.
//!
//! dkron deletes a job with `ephemeral: true` after its first success, together with its executions. If such a job is
//! missing, nothing shows whether it has run or was lost.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use crate::dkron::types::Job;
use crate::job_runs::schedule::Schedule;
use crate::job_runs::zones::Zones;

/// A run that was due this long before the backup may still have been in progress.
const MAX_RUN_TIME: SignedDuration = SignedDuration::from_hours(24);

/// The time in which a backup has not seen what became of its jobs.
#[derive(Clone, Copy, Debug)]
pub struct Unobserved {
    pub backed_up_at: Timestamp,
    pub now: Timestamp,
    pub outage: Option<Outage>,
}

/// The time from the end of the old cluster's scheduler to the creation of the new cluster. No job has run in it.
#[derive(Clone, Copy, Debug)]
pub struct Outage {
    pub start: Timestamp,
    pub end: Timestamp,
}

#[derive(Deserialize)]
struct Lifetime {
    ephemeral: bool,
    /// dkron does not delete a job that has children.
    #[serde(rename = "dkron_ha_dependent_jobs")]
    children: Option<Vec<IgnoredAny>>,
}

impl Unobserved {
    /// Whether `definition` is a one-off job that dkron may have started by itself, and would start again.
    pub fn may_have_run(self, definition: &RawValue) -> bool {
        let Ok(lifetime) = serde_json::from_str::<Lifetime>(definition.get()) else { return false };
        let deletes_itself = lifetime.ephemeral && lifetime.children.is_none_or(|children| children.is_empty());
        if !deletes_itself {
            return false;
        }
        let Ok(job) = Job::from_definition(definition.get()) else { return true };
        if job.disabled || job.starts_at.is_some_and(|start| start > self.now) {
            return false;
        }
        let since = self.backed_up_at.saturating_sub(MAX_RUN_TIME).unwrap_or(Timestamp::MIN);
        match Schedule::of(&job, &Zones::UTC) {
            // A child job needs no schedule, because it runs after its parent.
            Ok(Schedule::Never) => !job.parent_job.is_empty(),
            Ok(Schedule::Once(due)) => due <= self.now && !self.outage.is_some_and(|it| it.start < due && due < it.end),
            // The zones of dkron's container are not known here, so the outage cannot rule out a run.
            Ok(schedule @ Schedule::Cron { .. }) => schedule.next_after(since).is_some_and(|due| due <= self.now),
            Ok(Schedule::Every(_)) | Err(_) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use serde_json::value::to_raw_value;

    use super::*;

    #[test]
    fn only_a_one_off_job_that_has_been_due_may_have_run() {
        let [backed_up_at, now] = ["2026-06-10T12:00:00Z", "2026-06-10T12:05:00Z"].map(|time| time.parse().unwrap());
        let [start, end] = ["2026-06-10T12:02:00Z", "2026-06-10T12:04:00Z"].map(|time| time.parse().unwrap());
        let unobserved = Unobserved { backed_up_at, now, outage: Some(Outage { start, end }) };
        for (mut job, expected) in [
            (json!({"schedule": "@at 2026-06-10T12:01:00Z"}), true),
            (json!({"schedule": "@at 2026-06-10T12:03:00Z"}), false),
            (json!({"schedule": "@at 2026-06-10T12:04:30Z"}), true),
            (json!({"schedule": "@at 2026-06-10T12:06:00Z"}), false),
            (json!({"schedule": "0 0 11 10 6 *"}), true),
            (json!({"schedule": "0 0 11 11 6 *"}), false),
            (json!({"schedule": "@every 1h"}), true),
            (json!({"parent_job": "bill"}), true),
            (json!({"schedule": "@manually"}), false),
            (json!({"schedule": "@hourly", "disabled": true}), false),
            (json!({"schedule": "@hourly", "starts_at": "2026-07-01T00:00:00Z"}), false),
            (json!({"schedule": "@hourly", "ephemeral": false}), false),
            (json!({"schedule": "@hourly", "dkron_ha_dependent_jobs": ["remind"]}), false),
        ] {
            job.as_object_mut().unwrap().entry("ephemeral").or_insert(true.into());
            assert_eq!(unobserved.may_have_run(&to_raw_value(&job).unwrap()), expected, "{job}");
        }
    }
}
