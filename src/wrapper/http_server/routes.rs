//! Routes an HTTP request and builds its response.
//!
//! [`handle`] is the entry point. Every route answers `GET`, apart from the leader's announcement to an agent, and from
//! the path to which the webhook redirects a hook that would make dkron leave. Most responses come straight from the
//! [`SharedStatus`]. The routes that are [slow](is_slow) read files or call dkron.

use percent_encoding::percent_decode_str;
use serde::Serialize;

use super::metrics;
use super::shared_status::SharedStatus;
use crate::common::names::path;
use crate::common::protocol::announcement::{Announcement, ClusterRef};
use crate::common::protocol::run_log::{LineKind, RunLogQuery};
use crate::common::protocol::runs::TrialRun;
use crate::common::protocol::state::WrapperState;
use crate::common::protocol::zone::ZoneFile;
use crate::wrapper::agent::MemberReport;
use crate::wrapper::process::time_zones;

const TEXT_CONTENT_TYPE: &str = "text/plain; charset=utf-8";
const METRICS_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

const OK: &str = "200 OK";
const BAD_REQUEST: &str = "400 Bad Request";
const NOT_FOUND: &str = "404 Not Found";
const METHOD_NOT_ALLOWED: &str = "405 Method Not Allowed";
const INTERNAL_SERVER_ERROR: &str = "500 Internal Server Error";
const SERVICE_UNAVAILABLE: &str = "503 Service Unavailable";

/// The paths of all `GET` routes. Those that end with a slash are only prefixes, to which requests append a name.
const PATHS: [&str; 12] = [
    path::STATE,
    path::DIAGNOSIS,
    path::NOTICES,
    path::MEMBER,
    path::RUNS,
    path::RUN_LOG,
    path::TRIAL_RUN,
    path::ZONES,
    path::PROBE_LIVE,
    path::PROBE_READY,
    path::PROBE_START,
    path::METRICS,
];

#[derive(Debug, PartialEq, Eq)]
pub struct RouteResponse {
    /// The status code and reason phrase.
    pub status: &'static str,
    pub content_type: &'static str,
    pub body: Vec<u8>,
}

impl RouteResponse {
    /// Serializes the response. The connection must be closed after it.
    pub fn to_bytes(&self) -> Vec<u8> {
        let Self { status, content_type, body } = self;
        // RFC 9110 requires an `Allow` header in a 405 response.
        let allow = if *status == METHOD_NOT_ALLOWED { "Allow: GET\r\n" } else { "" };
        let length = body.len();
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {length}\r\n\
             {allow}Connection: close\r\n\r\n"
        );
        [head.into_bytes(), body.clone()].concat()
    }

    fn json(value: &impl Serialize) -> Self {
        match serde_json::to_vec(value) {
            Ok(body) => Self { status: OK, content_type: "application/json", body },
            Err(error) => Self::text(INTERNAL_SERVER_ERROR, &error.to_string()),
        }
    }

    fn text(status: &'static str, text: &str) -> Self {
        Self { status, content_type: TEXT_CONTENT_TYPE, body: format!("{text}\n").into_bytes() }
    }
}

struct RequestLine<'a> {
    method: &'a str,
    path: &'a str,
    query: &'a str,
}

impl<'a> RequestLine<'a> {
    /// Returns `None` unless `request` starts with a complete HTTP/1 head. No route needs a header, so headers are
    /// neither parsed nor limited in number.
    fn parse(request: &'a [u8]) -> Option<Self> {
        let head = std::str::from_utf8(&request[..find_head_end(request)?]).ok()?;
        let line = head.lines().next()?;
        let without_version = line.strip_suffix(" HTTP/1.1").or_else(|| line.strip_suffix(" HTTP/1.0"))?;
        let (method, target) = without_version.split_once(' ')?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        Some(Self { method, path, query })
    }
}

/// Returns the offset just after the empty line that ends the headers, if that line has arrived.
pub fn find_head_end(bytes: &[u8]) -> Option<usize> {
    bytes.windows(4).position(|window| window == b"\r\n\r\n").map(|start| start + 4)
}

/// Whether `request` is complete, and its route reads files or calls dkron. With many processes or a slow disk, that
/// takes a while.
pub fn is_slow(request: &[u8]) -> bool {
    let slow_paths = [path::RUNS, path::ZONES, path::TRIAL_RUN];
    RequestLine::parse(request).is_some_and(|line| slow_paths.iter().any(|path| line.path.starts_with(path)))
}

/// Builds the response to `request`, which holds the bytes received so far. If the headers are incomplete, the response
/// is 400 Bad Request.
pub fn handle(request: &[u8], status: &SharedStatus) -> RouteResponse {
    let Some(request) = RequestLine::parse(request) else {
        return RouteResponse::text(BAD_REQUEST, "not a valid HTTP/1.0 or HTTP/1.1 request");
    };
    if request.path == path::ANNOUNCE && request.method == "POST" {
        return post_announcement(request.query, status);
    }
    if request.path == path::SKIPPED_LEAVE {
        return RouteResponse::text(OK, "the wrapper makes dkron leave after SIGTERM");
    }
    let snapshot = status.snapshot();
    if !PATHS.iter().any(|path| request.path == *path || (path.ends_with('/') && request.path.starts_with(path))) {
        return RouteResponse::text(NOT_FOUND, &format!("unknown path; try one of {}", PATHS.join(", ")));
    }
    if request.method != "GET" {
        return RouteResponse::text(METHOD_NOT_ALLOWED, "only GET is supported");
    }
    if let Some(name) = request.path.strip_prefix(path::MEMBER) {
        return get_member(name, snapshot.state.as_ref(), status);
    }
    if let Some(job) = request.path.strip_prefix(path::RUNS) {
        return get_runs(job, status);
    }
    if let Some(zone) = request.path.strip_prefix(path::ZONES) {
        return get_zone(zone);
    }
    match request.path {
        path::STATE => get_state(request.query, snapshot.state.as_ref(), status),
        path::DIAGNOSIS => RouteResponse::json(&status.diagnosis()),
        path::RUN_LOG => {
            RouteResponse::json(&status.runs.sign(status.output.runs.read(RunLogQuery::parse(request.query))))
        }
        path::TRIAL_RUN => get_trial_run(status),
        path::NOTICES => match status.read_notices() {
            Some(notices) => RouteResponse::json(&*notices),
            None => RouteResponse::text(NOT_FOUND, "notices are only available on dkron servers"),
        },
        path::METRICS => RouteResponse {
            status: OK,
            content_type: METRICS_CONTENT_TYPE,
            body: metrics::render(&snapshot).into_bytes(),
        },
        path::PROBE_READY => probe_response(&snapshot.health.ready),
        // The liveness and startup probes check only the wrapper, because dkron does not run while the wrapper waits
        // for its peers.
        _ => probe_response(&snapshot.health.live),
    }
}

/// Handles `/v1/state`. A polling wrapper identifies itself with the query `by=NAMESPACE/POD`, which lets this server
/// discover peers that it has not heard of from Kubernetes.
fn get_state(query: &str, state: Option<&WrapperState>, status: &SharedStatus) -> RouteResponse {
    let Some(state) = state else {
        return RouteResponse::text(NOT_FOUND, "the state is only available on dkron servers");
    };
    if let Some((namespace, pod)) = query.strip_prefix("by=").and_then(|caller| caller.split_once('/'))
        && *namespace == *state.namespace
    {
        status.record_caller(pod);
    }
    RouteResponse::json(state)
}

/// Handles `/v1/runs/JOB`, which lists what could be a run of the job in this container.
fn get_runs(encoded_job: &str, status: &SharedStatus) -> RouteResponse {
    match status.runs.observe(&percent_decode_str(encoded_job).decode_utf8_lossy()) {
        Ok(activity) => RouteResponse::json(&activity),
        Err(error) => RouteResponse::text(SERVICE_UNAVAILABLE, &format!("cannot read /proc: {error}")),
    }
}

/// Returns the file that dkron uses for a time zone.
fn get_zone(encoded_name: &str) -> RouteResponse {
    match time_zones::read(&percent_decode_str(encoded_name).decode_utf8_lossy()) {
        Ok(contents) => RouteResponse::json(&ZoneFile::new(contents)),
        Err(error) => RouteResponse::text(SERVICE_UNAVAILABLE, &format!("cannot read the time zone file: {error}")),
    }
}

/// Handles `/v1/trial-run`. Only the first request makes a run.
fn get_trial_run(status: &SharedStatus) -> RouteResponse {
    status.runs.trial.ensure_made();
    let recognized = status.output.runs.read(RunLogQuery { after: 0, max_age: 0 }).recognized;
    RouteResponse::json(&TrialRun {
        opens_run_sockets: status.runs.trial.has_shown_socket(),
        logs_received_runs: recognized.contains(&LineKind::Received),
    })
}

/// Handles `/v1/member/NAME`, with which an agent's wrapper checks whether this server sees the agent.
fn get_member(name: &str, state: Option<&WrapperState>, status: &SharedStatus) -> RouteResponse {
    let Some(state) = state else {
        return RouteResponse::text(NOT_FOUND, "members are only available on dkron servers");
    };
    let Some(member) = status.find_member(name) else {
        return RouteResponse::text(
            NOT_FOUND,
            "the wrapper has no complete member list; query dkron's /v1/members instead",
        );
    };
    let cluster = ClusterRef { namespace: state.namespace.clone(), cluster: state.cluster.clone() };
    let gossip = status.gossip_address();
    RouteResponse::json(&MemberReport { cluster: Some(cluster), has_leader: state.leader.is_some(), member, gossip })
}

/// Handles `/v1/announce`, with which the leader's sidecar tells an agent where the leader is.
fn post_announcement(query: &str, status: &SharedStatus) -> RouteResponse {
    match Announcement::from_query(query).map(|announcement| status.deliver(announcement)) {
        Ok(true) => RouteResponse::text(OK, "received"),
        Ok(false) => RouteResponse::text(NOT_FOUND, "announcements are only accepted by dkron agents"),
        Err(error) => RouteResponse::text(BAD_REQUEST, &format!("the parameter leader is not valid: {error}")),
    }
}

fn probe_response(result: &Result<String, String>) -> RouteResponse {
    match result {
        Ok(text) => RouteResponse::text(OK, text),
        Err(reason) => RouteResponse::text(SERVICE_UNAVAILABLE, reason),
    }
}

#[cfg(test)]
pub mod tests;
