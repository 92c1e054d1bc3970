//! Chooses the runs that `dkron-ha jobs stop` ends, and describes them to the wrapper's program. Does no I/O.

use k8s_openapi::jiff::Timestamp;

use crate::common::protocol::stop_runs::{MAX_OUTPUT_BYTES, OtherRun, RunToStop, StopRequest};
use crate::dkron::types::{Execution, ExecutionWithOutput, Job, Tags};

/// What dkron says about one job.
pub struct JobRuns {
    pub job: Job,
    pub stored: Vec<Execution>,
    /// The job's entries in `/v1/busy`, each with its latest piece of output.
    pub dispatched: Vec<ExecutionWithOutput>,
}

impl JobRuns {
    /// dkron erases the execution of a run in progress when it deletes the job, or one whose name is a prefix of its name.
    pub fn new(job: Job, mut stored: Vec<Execution>, dispatched: Vec<ExecutionWithOutput>) -> Self {
        for run in dispatched.iter().map(|run| &run.execution) {
            if !stored.iter().any(|other| other.is_same(run)) {
                stored.push(run.clone());
            }
        }
        Self { job, stored, dispatched }
    }

    /// The run with this ID, or else all, that may be in progress. One that dkron has given up usually is not, so it
    /// counts only until the next run.
    pub fn in_progress(&self, id: Option<&str>) -> Vec<Execution> {
        let latest_group = self.stored.iter().map(|run| run.group).max();
        let is_meant = |run: &&Execution| match id {
            Some(id) => run.id() == id,
            None => run.given_up.is_none() || Some(run.group) == latest_group,
        };
        self.stored.iter().filter(|run| self.may_be_running(run)).filter(is_meant).cloned().collect()
    }

    /// A run can outlast the failure that an earlier `jobs stop` has recorded for it.
    fn may_be_running(&self, run: &Execution) -> bool {
        let is_dispatched = self.find_dispatched(run).is_some_and(|other| other.execution.ended_at().is_none());
        run.has_started() && (run.lacks_result() || (run.was_stopped() && is_dispatched))
    }

    fn find_dispatched(&self, run: &Execution) -> Option<&ExecutionWithOutput> {
        self.dispatched.iter().find(|other| other.execution.is_same(run))
    }

    /// The request for those of the `planned` runs that are still in progress on `node`.
    pub fn request(&self, node: &str, planned: &[Execution], leader: &Tags) -> StopRequest {
        let mut request = StopRequest {
            job: self.job.name.to_string(),
            node: node.into(),
            retries: self.job.retries,
            leader: leader.rpc_address().filter(|_| leader.release().ignores_earlier_results()),
            ..StopRequest::default()
        };
        for run in self.stored.iter().filter(|run| run.node_name == node) {
            let may_be_running = self.may_be_running(run);
            if may_be_running && planned.iter().any(|other| other.is_same(run)) {
                request.runs.push(self.to_stop(run));
            } else {
                let ended_at = run.ended_at().filter(|_| !may_be_running).map(nanos);
                request.other_runs.push(OtherRun { started_at: start_nanos(run), ended_at });
            }
        }
        request
    }

    fn to_stop(&self, stored: &Execution) -> RunToStop {
        let dispatched = self.find_dispatched(stored);
        let attempt = dispatched.map_or(stored.attempt, |run| run.execution.attempt);
        let output = dispatched.map_or("", |run| &run.output);
        let cut =
            (output.len().saturating_sub(MAX_OUTPUT_BYTES)..output.len()).find(|index| output.is_char_boundary(*index));
        // dkron drops the retry of a disabled job that has no parent. But the sidecar enables a waiting job at any moment.
        let can_be_retried = !self.job.is_paused() || !self.job.parent_job.is_empty();
        RunToStop {
            started_at: start_nanos(stored),
            group: stored.group,
            attempt,
            would_be_retried: attempt <= self.job.retries && can_be_retried,
            last_output: output[cut.unwrap_or(0)..].into(),
        }
    }
}

pub fn start_nanos(run: &Execution) -> i64 {
    nanos(run.started_at)
}

fn nanos(time: Timestamp) -> i64 {
    time.as_nanosecond().try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dkron::types::GivenUp;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn run(node: &str, second: i64, end: Option<i64>) -> Execution {
        let (started_at, finished_at) = (at(second), end.map(at));
        Execution { node_name: node.into(), started_at, finished_at, group: second, attempt: 1, ..Execution::default() }
    }

    fn runs(stored: Vec<Execution>) -> JobRuns {
        JobRuns {
            job: Job::from_definition(r#"{"name": "bill", "retries": 1}"#).unwrap(),
            stored,
            dispatched: Vec::new(),
        }
    }

    fn leader(version: &str) -> Tags {
        Tags([("version".into(), version.into()), ("rpc_addr".into(), "10.0.0.1:6868".into())].into())
    }

    #[test]
    fn a_run_that_dkron_has_given_up_is_stopped_only_by_name_or_as_the_latest() {
        let given_up =
            |second| Execution { given_up: Some(GivenUp::BrokenStream), ..run("a", second, Some(second + 1)) };
        let runs = runs(vec![given_up(10), run("a", 20, Some(21)), run("b", 30, None), given_up(40)]);
        let groups = |id: Option<&str>| -> Vec<_> { runs.in_progress(id).iter().map(|run| run.group).collect() };
        assert_eq!(groups(None), [30, 40]);
        assert_eq!(groups(Some("10000000000-a")), [10]);
        assert!(groups(Some("20000000000-a")).is_empty());
    }

    #[test]
    fn a_run_that_began_or_ended_during_the_question_is_spared() {
        let planned = [run("a", 10, None), run("a", 20, None), run("b", 20, None)];
        let current = runs(vec![run("a", 10, Some(25)), run("a", 20, None), run("b", 20, None), run("a", 30, None)]);
        let request = current.request("a", &planned, &leader("4.2.1"));
        assert_eq!(request.runs.iter().map(|run| run.group).collect::<Vec<_>>(), [20]);
        assert_eq!(request.other_runs.iter().map(|run| run.ended_at).collect::<Vec<_>>(), [Some(nanos(at(25))), None]);
        assert!(request.runs[0].would_be_retried && request.leader.is_some());
        assert_eq!(current.request("a", &planned, &leader("4.1.3")).leader, None);
    }

    #[test]
    fn a_run_whose_execution_was_erased_is_still_in_progress() {
        let dispatched =
            [10, 20].map(|it| ExecutionWithOutput { execution: run("a", it, None), output: String::new() });
        let runs = JobRuns::new(runs(Vec::new()).job, vec![run("a", 20, None)], dispatched.into());
        assert_eq!(runs.in_progress(None).len(), 2);
    }

    #[test]
    fn a_long_output_keeps_its_end() {
        let mut current = runs(vec![run("a", 10, None)]);
        let output = "é".repeat(MAX_OUTPUT_BYTES) + "end";
        current.dispatched.push(ExecutionWithOutput { execution: run("a", 10, None), output });
        let kept = current.to_stop(&current.stored[0]).last_output;
        assert!(kept.len() <= MAX_OUTPUT_BYTES && kept.ends_with("éend"));
    }
}
