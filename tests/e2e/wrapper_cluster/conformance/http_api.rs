//! Checks the status codes, headers and bodies of dkron's HTTP API, on a single server.

use libtest_mimic::Failed;
use serde_json::json;

use super::Check;
use super::node::{Node, TestEnv, poll, seconds};
use super::scheduling::start_leader;
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("reports its leader, members and health", 3..=4, reports_leader_and_members),
    Check::new("indents JSON on request", 3..=4, indents_json_on_request),
    Check::new("returns 404 for unknown routes", 3..=4, rejects_unknown_routes),
    Check::new("accepts valid jobs and rejects invalid ones", 3..=4, validates_jobs),
];

const JSON: &str = "application/json; charset=utf-8";

/// Starts a cluster of one server, and waits until it is the leader and its scheduler runs. dkron may never schedule a
/// job that is created between these two moments.
pub fn start_single_server(env: &TestEnv) -> Result<Node, Failed> {
    let node = start_leader(env, 1, &[])?;
    match poll(seconds(10), || (node.is_leader() && node.leader().is_some()).then_some(())) {
        Some(()) => Ok(node),
        None => Err(format!("the server did not become the leader:\n{}", node.log()).into()),
    }
}

fn reports_leader_and_members(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let version = subject.label.split(' ').nth(1).unwrap_or_default();
    let tags = json!({"dc": "dc1", "expect": "1", "port": "6868", "region": "global", "role": "dkron",
        "rpc_addr": node.rpc_address(), "server": "true", "version": version});
    let member = json!({"Name": "dkron-1", "Addr": node.address, "Port": 8946, "Tags": tags, "Status": 1,
        "ProtocolMin": 1, "ProtocolMax": 5, "ProtocolCur": 2, "DelegateMin": 2, "DelegateMax": 5, "DelegateCur": 4});
    let leader = node.get("/v1/leader").ok_or("no response")?;
    assert_eq!((leader.status, leader.body.as_str()), (200, member.to_string().as_str()));
    let headers: Vec<_> =
        leader.headers().filter(|line| !line.starts_with("Date") && !line.starts_with("Connection")).collect();
    let length = leader.body.len();
    assert_eq!(headers.join("; "), format!("Content-Type: {JSON}; X-Whom: dkron-1; Content-Length: {length}"));

    let response = node.get("/v1/isleader").ok_or("no response")?;
    assert_eq!((response.status, response.body.as_str()), (200, "\"I am a leader\""));
    assert_eq!(response.header("X-Whom"), "dkron-1");

    let members = node.get("/v1/members").ok_or("no response")?;
    let mut listed = members.json_or_null()[0].clone();
    let id = listed.as_object_mut().and_then(|listed| listed.remove("id")).unwrap_or_default();
    assert_eq!(id.as_str().map(str::len), Some(36));
    assert_eq!(listed.as_object_mut().and_then(|listed| listed.remove("statusText")), Some(json!("alive")));
    assert_eq!(listed, member);
    assert_eq!((members.status, members.header("X-Total-Count")), (200, "1"));

    for path in ["/v1", "/v1/"] {
        let info = node.get(path).ok_or("no response")?.json_or_null();
        assert_eq!(info["agent"], json!({"name": "dkron-1", "version": version}));
        assert_eq!(info["tags"], tags);
        assert_eq!(info["serf"]["members"], "1");
    }
    let busy = node.get("/v1/busy").ok_or("no response")?;
    assert_eq!((busy.status, busy.body.as_str(), busy.header("X-Total-Count")), (200, "[]", "0"));
    let health = node.get("/health").ok_or("no response")?;
    assert_eq!(health.status, 200);
    assert_eq!(health.json_or_null()["status"], "healthy");
    assert_eq!(health.header("X-Whom"), "", "/health is not in the route group that sets X-Whom");
    Ok(())
}

fn indents_json_on_request(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    for query in ["pretty", "pretty=true", "a=b&pretty=1"] {
        let response = node.get(&format!("/v1/leader?{query}")).ok_or("no response")?;
        assert!(response.body.starts_with("{\n    \"Name\": \"dkron-1\",\n    \"Addr\": "), "{}", response.body);
    }
    Ok(())
}

fn rejects_unknown_routes(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    for path in ["/nope", "/v1/nope", "/v1/leave"] {
        let response = node.get(path).ok_or("no response")?;
        assert_eq!((response.status, response.body.as_str()), (404, "404 page not found"), "{path}");
        assert_eq!((response.header("Content-Type"), response.header("X-Whom")), ("text/plain", ""), "{path}");
    }
    assert_eq!(node.post("/v1/leader", "").map(|response| response.status), Some(404));
    Ok(())
}

fn validates_jobs(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    assert_eq!(node.get("/v1/jobs").ok_or("no response")?.body, "[]");
    let job = r#"{"name":"one","schedule":"@manually","executor":"shell","executor_config":{"command":"true"}}"#;
    let created = node.post("/v1/jobs", job).ok_or("no response")?;
    assert_eq!(
        (created.status, created.header("Location"), created.header("Content-Type")),
        (201, "/v1/jobs/one", JSON)
    );
    let created = created.json_or_null();
    let stored = node.get("/v1/jobs/one").ok_or("no response")?.json_or_null();
    assert_eq!((&created["concurrency"], &created["next"]), (&json!("allow"), &json!("0001-01-01T00:00:00Z")));
    assert_eq!((&stored["id"], &stored["status"], &stored["success_count"]), (&json!("one"), &json!(""), &json!(0)));
    let keys = |job: &serde_json::Value| job.as_object().map(|job| job.keys().cloned().collect::<Vec<_>>());
    assert_eq!(keys(&created), keys(&stored));
    let prefix = if subject.major_version == 3 { "Job contains invalid value" } else { "Job validation failed" };
    for (body, expected) in [
        (r#"{"name":"#, "Unable to parse payload: unexpected EOF.".to_owned()),
        (r#"{"name":"A"}"#, format!("{prefix}: name contains illegal character 'A'.")),
        (
            r#"{"name":"a","schedule":"soon"}"#,
            format!("{prefix}: can't parse job schedule: expected exactly 6 fields, found 1: [soon]."),
        ),
    ] {
        let response = node.post("/v1/jobs", body).ok_or("no response")?;
        assert_eq!((response.status, response.body), (400, expected));
    }
    for path in ["/v1/jobs/none", "/v1/jobs/none/executions"] {
        let response = node.get(path).ok_or("no response")?;
        assert_eq!(
            (response.status, response.body.as_str(), response.header("X-Whom")),
            (404, "", "dkron-1"),
            "{path}"
        );
    }
    assert_eq!(node.post("/v1/jobs/none/run", "").map(|response| response.status), Some(404));
    Ok(())
}
