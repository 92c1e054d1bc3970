//! Lists the job runs that a server has dispatched, and works out what follows each of them.
//!
//! A server that stops uses the list to decide what it has to wait for. Two things can follow a run, apart from the
//! job's own children: a retry, and the job's *later siblings*. Those are the jobs that come after it in its parent's
//! list of dependent jobs.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prost::Message;
use serde::Deserialize;

use super::grpc;
use super::http::{self, Endpoint, Method};
use crate::common::dkron_proto::Execution;
use crate::common::mutex::lock;
use crate::common::protocol::state::Name;
use crate::wrapper::server::{DispatchedRun, RunState};

/// The timeout for the gRPC call. It leaves time for the fallback.
const GRPC_TIMEOUT: Duration = Duration::from_secs(2);

/// dkron's protobuf message `GetActiveExecutionsResponse`.
#[derive(Message)]
struct ActiveExecutions {
    #[prost(message, repeated, tag = "1")]
    executions: Vec<Execution>,
}

/// An element of `/v1/busy`.
#[derive(Deserialize)]
struct BusyExecution {
    job_name: Option<Name>,
    node_name: Option<Name>,
    /// When the run was dispatched, in nanoseconds of Unix time on the dispatching leader's clock.
    #[serde(default)]
    group: u64,
}

/// The fields of `/v1/jobs/NAME` that say what follows a run.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Job {
    retries: u32,
    #[serde(rename = "parent_job")]
    parent: String,
    #[serde(rename = "dependent_jobs")]
    children: Option<Vec<Name>>,
}

/// What dkron may start after a run of one job, apart from that job's own children.
#[derive(Clone, Debug, Default)]
struct FollowUps {
    retries: u32,
    later_siblings: Vec<Name>,
}

/// Lists the runs of the dkron in this pod.
#[derive(Debug)]
pub struct RunLister {
    node: Name,
    /// dkron's gRPC address. `None` if it is unknown, or if dkron may require TLS there.
    rpc_address: Option<SocketAddr>,
    /// What follows each job of the last list, so that a long run does not cost two more requests at every poll.
    follow_ups: Mutex<BTreeMap<String, FollowUps>>,
}

impl RunLister {
    pub fn new(node: Name, rpc_address: Option<SocketAddr>) -> Self {
        Self { node, rpc_address, follow_ups: Mutex::default() }
    }

    /// Lists the runs that this server has dispatched.
    ///
    /// The gRPC API has exactly those. Without it, the list comes from `/v1/busy`, which has the runs of all servers and
    /// fails if one of them is down. The runs that were dispatched up to `led_until` then count as this server's.
    ///
    /// # Errors
    /// A socket error, or `InvalidData` if dkron does not respond with a list of executions.
    pub fn list(&self, api: &Endpoint, led_until: SystemTime, deadline: Instant) -> io::Result<Vec<DispatchedRun>> {
        let Some(executions) = self.rpc_address.and_then(fetch_active_executions) else {
            return self.list_busy(api, led_until, deadline);
        };
        let mut follow_ups = lock(&self.follow_ups);
        follow_ups.retain(|job, _| executions.iter().any(|execution| execution.job_name == *job));
        for Execution { job_name, .. } in &executions {
            if !follow_ups.contains_key(job_name) {
                follow_ups.insert(job_name.clone(), fetch_follow_ups(api, job_name, deadline)?);
            }
        }
        Ok(describe(&executions, &follow_ups, &self.node, SystemTime::now()))
    }

    fn list_busy(&self, api: &Endpoint, led_until: SystemTime, deadline: Instant) -> io::Result<Vec<DispatchedRun>> {
        let mut runs = Vec::new();
        http::stream_array(api, "/v1/busy", deadline, &mut |execution: BusyExecution| {
            let dispatched_at = UNIX_EPOCH + Duration::from_nanos(execution.group);
            if dispatched_at <= led_until {
                runs.push(DispatchedRun {
                    job: execution.job_name.unwrap_or_default(),
                    is_local: execution.node_name.as_ref() == Some(&self.node),
                    node: execution.node_name.unwrap_or_default(),
                    state: RunState::Running,
                    age: dispatched_at.elapsed().unwrap_or_default(),
                    since_dispatch: dispatched_at.elapsed().unwrap_or_default(),
                    later_siblings: Vec::new(),
                });
            }
            Ok(())
        })?;
        Ok(runs)
    }
}

fn fetch_active_executions(server: SocketAddr) -> Option<Vec<Execution>> {
    let response = grpc::fetch(server, grpc::GET_ACTIVE_EXECUTIONS, Instant::now() + GRPC_TIMEOUT).ok()?;
    Some(ActiveExecutions::decode(response.message.as_slice()).ok()?.executions)
}

fn fetch_follow_ups(api: &Endpoint, name: &str, deadline: Instant) -> io::Result<FollowUps> {
    let job = fetch_job(api, name, deadline)?;
    let siblings = if job.parent.is_empty() { None } else { fetch_job(api, &job.parent, deadline)?.children };
    let from_this_job = siblings.into_iter().flatten().skip_while(|sibling| **sibling != *name);
    let later_siblings = from_this_job.filter(|sibling| **sibling != *name).collect();
    Ok(FollowUps { retries: job.retries, later_siblings })
}

/// A job that has been deleted, or that is too large to read, counts as having no retries and no relatives.
fn fetch_job(api: &Endpoint, name: &str, deadline: Instant) -> io::Result<Job> {
    let path = format!("/v1/jobs/{}", utf8_percent_encode(name, NON_ALPHANUMERIC));
    match http::request(api, Method::Get, &path, deadline) {
        // dkron sends an empty body for a job that it cannot encode. An error would hide the runs of all other jobs.
        Ok(response) => Ok(serde_json::from_slice(&response.body).unwrap_or_default()),
        Err(error) if error.kind() == ErrorKind::InvalidData => Ok(Job::default()),
        Err(error) => Err(error),
    }
}

/// Works out the state of each execution. dkron lists a run until the leader has done everything that follows from its
/// result, so the list includes runs that have ended.
fn describe(
    executions: &[Execution],
    follow_ups: &BTreeMap<String, FollowUps>,
    local_node: &str,
    now: SystemTime,
) -> Vec<DispatchedRun> {
    let describe = |execution: &Execution| {
        let FollowUps { retries, later_siblings } = follow_ups.get(&execution.job_name).cloned().unwrap_or_default();
        let state = run_state(execution, retries, executions);
        let seconds = execution.started_at.max(execution.finished_at).map_or(0, |time| time.seconds);
        let since_epoch = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        DispatchedRun {
            job: execution.job_name.as_str().into(),
            node: execution.node_name.as_str().into(),
            is_local: execution.node_name == local_node,
            state,
            age: since_epoch.saturating_sub(Duration::from_secs(seconds.try_into().unwrap_or(0))),
            since_dispatch: since_epoch.saturating_sub(Duration::from_nanos(execution.group.try_into().unwrap_or(0))),
            later_siblings,
        }
    };
    executions.iter().map(describe).collect()
}

/// `retries` is the job's setting, and `all` are the executions that dkron lists.
fn run_state(execution: &Execution, retries: u32, all: &[Execution]) -> RunState {
    let is_next_attempt = |other: &Execution| {
        other.group == execution.group && other.node_name == execution.node_name && other.attempt > execution.attempt
    };
    // A retry that is running still has the end time of the attempt before it.
    if execution.finished_at < execution.started_at {
        RunState::Running
    } else if !execution.success && execution.attempt <= retries && !all.iter().any(is_next_attempt) {
        RunState::AwaitingRetry
    } else {
        RunState::Ended
    }
}

#[cfg(test)]
mod tests {
    use test_support::mock_server::respond;

    use super::*;
    use crate::common::dkron_proto::Timestamp;
    use crate::wrapper::dkron::mocks::{free_port, ip, start_mock};

    /// Go's zero time, which dkron sends for a run that has not ended.
    const NEVER: i64 = -62_135_596_800;

    fn attempt(attempt: u32, started: i64, finished: i64) -> Execution {
        let at = |seconds| Some(Timestamp { seconds, nanos: 0 });
        Execution {
            job_name: "bill".into(),
            success: false,
            output: Vec::new(),
            node_name: "worker".into(),
            group: 7,
            attempt,
            started_at: at(started),
            finished_at: at(finished),
        }
    }

    /// The state and the age in seconds of each run, at second 100, for a job with one retry.
    fn states(executions: &[Execution]) -> Vec<(RunState, u64)> {
        let follow_ups = BTreeMap::from([("bill".to_owned(), FollowUps { retries: 1, ..FollowUps::default() })]);
        let runs = describe(executions, &follow_ups, "a-0", UNIX_EPOCH + Duration::from_secs(100));
        runs.iter().map(|run| (run.state, run.age.as_secs())).collect()
    }

    #[test]
    fn follows_a_run_through_its_attempts() {
        let failed = attempt(1, 10, 90);
        assert_eq!(states(&[attempt(1, 10, NEVER)]), [(RunState::Running, 90)]);
        assert_eq!(states(std::slice::from_ref(&failed)), [(RunState::AwaitingRetry, 10)]);
        assert_eq!(states(&[failed.clone(), attempt(2, 95, 90)]), [(RunState::Ended, 10), (RunState::Running, 5)]);
        assert_eq!(states(&[attempt(2, 95, 99)]), [(RunState::Ended, 1)], "the job has only one retry");
        assert_eq!(states(&[Execution { success: true, ..failed }]), [(RunState::Ended, 10)]);
        assert_eq!(states(&[attempt(1, 120, NEVER)]), [(RunState::Running, 0)], "the node's clock is ahead");
    }

    #[test]
    fn finds_the_children_that_come_after_a_job() {
        let port = free_port();
        let _dkron = start_mock(1, port, |line| match line {
            "GET /v1/jobs/parent" => respond(200, r#"{"parent_job":"","dependent_jobs":["a","b","c"]}"#),
            "GET /v1/jobs/gone" => respond(404, ""),
            "GET /v1/jobs/empty" => respond(200, ""),
            _ => respond(200, r#"{"parent_job":"parent","dependent_jobs":null}"#),
        });
        let api = SocketAddr::new(ip(1), port).into();
        let later = |job| {
            let follow_ups = fetch_follow_ups(&api, job, Instant::now() + Duration::from_secs(20));
            follow_ups.expect("a response").later_siblings.join(",")
        };
        assert_eq!(["a", "b", "c", "parent", "gone", "empty"].map(later), ["b,c", "c", "", "", "", ""]);
    }
}
