//! The metrics of each job, which the leader's sidecar derives from dkron's job list.

use k8s_openapi::jiff::Timestamp;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::common::metrics::register;
use crate::dkron::types::Job;
use crate::job_runs::Jobs;
use crate::job_runs::overview::job_state::next_run;
use crate::job_runs::schedule::is_one_off;

/// The limits that keep the page, and the series in Prometheus, small.
const MAX_JOBS: usize = 1000;
const MAX_NAME_BYTES: usize = 253;

const NAME_LABEL: &str = "job_name";

type TimeByJob = Family<[(&'static str, String); 1], Gauge>;

pub struct JobMetrics {
    last_success: TimeByJob,
    last_failure: TimeByJob,
    next_run: TimeByJob,
    omitted: Gauge,
}

impl JobMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        Self {
            last_success: register(registry, "job_last_success_timestamp_seconds", "When the job last succeeded, or 0"),
            last_failure: register(registry, "job_last_failure_timestamp_seconds", "When the job last failed, or 0"),
            next_run: register(registry, "job_next_run_timestamp_seconds", "When the job is next due, if it is"),
            omitted: register(
                registry,
                "jobs_without_metrics",
                "Enabled, recurring jobs that have no series of their own",
            ),
        }
    }

    pub fn clear(&self) {
        [&self.last_success, &self.last_failure, &self.next_run].into_iter().for_each(Family::clear);
        self.omitted.set(0);
    }

    /// Replaces all series. The jobs with our metadata come first, and then the others, each in the order of their names.
    /// So every leader chooses the same.
    pub fn set(&self, jobs: &Jobs, scheduler_start: Option<Timestamp>) {
        self.clear();
        let recurring =
            || jobs.all().iter().filter(|job| !job.disabled && !job.ephemeral && !is_one_off(&job.schedule));
        let ordered =
            recurring().filter(|job| job.metadata.is_some()).chain(recurring().filter(|job| job.metadata.is_none()));
        let mut omitted = recurring().count();
        for job in ordered.filter(|job| is_valid_label(job)).take(MAX_JOBS) {
            let labels = [(NAME_LABEL, job.name.to_string())];
            self.last_success.get_or_create(&labels).set(job.last_success.map_or(0, Timestamp::as_second));
            self.last_failure.get_or_create(&labels).set(job.last_error.map_or(0, Timestamp::as_second));
            if let Some(time) = next_run(job, &jobs.zones, scheduler_start, jobs.read_at) {
                self.next_run.get_or_create(&labels).set(time.as_second());
            }
            omitted -= 1;
        }
        self.omitted.set(omitted.try_into().unwrap_or(i64::MAX));
    }
}

/// Removes the series that name a job from a page of metrics.
pub(super) fn without_job_series(page: &str) -> String {
    page.split_inclusive('\n').filter(|line| !line.contains(NAME_LABEL)).collect()
}

/// The encoder escapes nothing. dkron itself rejects names with such characters.
fn is_valid_label(job: &Job) -> bool {
    job.name.len() <= MAX_NAME_BYTES
        && !job.name.contains(|letter: char| letter.is_control() || "\"\\".contains(letter))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::job_runs::zones::Zones;
    use crate::sidecar::Metrics;

    fn series(jobs: impl IntoIterator<Item = Value>) -> Vec<String> {
        let jobs = jobs.into_iter().map(|job| Job::from_definition(&job.to_string()).unwrap()).collect();
        let metrics = Metrics::default();
        metrics
            .jobs_by_name
            .set(&Jobs::new(jobs, Timestamp::from_second(9000).unwrap()).observed_with(Zones::UTC, None), None);
        let page = crate::common::metrics::render(&metrics.registry).unwrap();
        let lines = page.lines().filter_map(|line| line.strip_prefix("dkron_ha_label_"));
        let mut lines: Vec<_> = lines
            .filter(|line| line.starts_with("job_") || line.starts_with("jobs_without"))
            .map(str::to_owned)
            .collect();
        lines.sort();
        lines
    }

    #[test]
    fn exports_the_times_of_enabled_recurring_jobs() {
        let lines = series([
            json!({"name": "bill", "schedule": "@hourly", "last_success": "1970-01-01T02:00:01Z"}),
            json!({"name": "child", "parent_job": "bill", "last_error": "1970-01-01T02:00:02Z"}),
            json!({"name": "off", "schedule": "@hourly", "disabled": true}),
            json!({"name": "once", "schedule": "@at 2030-01-01T00:00:00Z"}),
            json!({"name": "ephemeral", "schedule": "@hourly", "ephemeral": true}),
            json!({"name": "a\"} 1\nother{", "schedule": "@hourly"}),
        ]);
        let expected = [
            r#"job_last_failure_timestamp_seconds{job_name="bill"} 0"#,
            r#"job_last_failure_timestamp_seconds{job_name="child"} 7202"#,
            r#"job_last_success_timestamp_seconds{job_name="bill"} 7201"#,
            r#"job_last_success_timestamp_seconds{job_name="child"} 0"#,
            r#"job_next_run_timestamp_seconds{job_name="bill"} 10800"#,
            "jobs_without_metrics 1",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn exports_a_thousand_jobs_and_prefers_those_with_our_metadata() {
        let plain = (0..1200).rev().map(|number| json!({"name": format!("job-{number:04}")}));
        let lines = series(plain.chain([json!({"name": "zz", "metadata": {"dkron-ha.io/expected-duration": "0"}})]));
        let has = |name| lines.iter().any(|line| line.contains(name));
        assert!(lines.len() == 2001 && has("jobs_without_metrics 201"));
        assert!(has("\"zz\"") && has("job-0998") && !has("job-0999"));
    }
}
