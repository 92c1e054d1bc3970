//! Sends malformed and extreme request bodies to the real HTTPS server. Each must get a clear response, and the server
//! must go on serving normal requests.

use crate::server::TestServer;
use dkron_ha::cli::offline::SharedClusters;
use hyper::StatusCode;
use hyper::body::Bytes;
use serde_json::{Value, json};
use test_support::{memory, time_limits};
use tokio::runtime::Runtime;

/// A valid admission request of about `size` bytes, for a pod that the webhook patches.
fn valid_request(size: usize) -> Value {
    let env: Vec<Value> = (0..size / 120)
        .map(|index| json!({"name": format!("SETTING_{index:05}"), "value": "x".repeat(60), "future": null}))
        .collect();
    json!({
        "kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1",
        "request": {
            "uid": "0", "operation": "CREATE", "namespace": "billing",
            "kind": {"group": "", "version": "v1", "kind": "Pod"},
            "object": {
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "dkron-0"},
                "spec": {"containers": [
                    {"name": "d", "image": "dkron/dkron:4.0.9", "args": ["agent", "--server"], "env": env}
                ]}
            }
        }
    })
}

struct Case {
    name: &'static str,
    body: Vec<u8>,
    expected_status: u16,
    /// Text that the response body must contain.
    expected_text: &'static str,
}

fn case(name: &'static str, body: impl Into<Vec<u8>>, expected_status: u16, expected_text: &'static str) -> Case {
    Case { name, body: body.into(), expected_status, expected_text }
}

/// A valid request body, after `edit` has changed the `request` field of its `AdmissionReview`.
fn edited(edit: impl Fn(&mut Value)) -> String {
    let mut review = valid_request(1_000);
    edit(&mut review["request"]);
    review.to_string()
}

fn cases() -> Vec<Case> {
    const ALLOWED: &str = "\"allowed\":true";
    let valid = valid_request(1_000).to_string();
    let nested = |depth: usize| {
        valid.replace("\"future\":null", &format!("\"future\":{}{}", "[".repeat(depth), "]".repeat(depth)))
    };
    let mut invalid_utf8 = valid.clone().into_bytes();
    invalid_utf8[40] = 0xff;
    vec![
        case("20 KB", valid_request(20_000).to_string(), 200, "JSONPatch"),
        case("1 MB", valid_request(1_000_000).to_string(), 200, "JSONPatch"),
        case("7 MiB", vec![b' '; 7 << 20], 413, ""),
        case("nesting depth 10,000", nested(10_000), 200, "JSONPatch"),
        case("invalid UTF-8", invalid_utf8, 400, "not UTF-8"),
        case("truncated", valid.as_bytes()[..valid.len() / 2].to_vec(), 400, "not JSON"),
        case("empty", "", 400, "not JSON"),
        case("two JSON values", format!("{valid}{valid}"), 400, "not JSON"),
        case("wrong kind", valid.replace("AdmissionReview", "TokenReview"), 400, "not an AdmissionReview"),
        case("wrong version", valid.replace("k8s.io/v1", "k8s.io/v1beta1"), 400, "not an AdmissionReview"),
        case("no uid", edited(|request| request["uid"] = json!(null)), 400, "uid"),
        case("uid is a number", edited(|request| request["uid"] = json!(7)), 400, "uid"),
        case("uid is too long", edited(|request| request["uid"] = json!("u".repeat(1000))), 400, "uid"),
        case("no object", edited(|request| request["object"] = json!(null)), 400, "object"),
        case("object is a Secret", edited(|request| request["kind"]["kind"] = json!("Secret")), 200, ALLOWED),
        case("status subresource", edited(|request| request["subResource"] = json!("status")), 200, ALLOWED),
        case("DELETE", edited(|request| request["operation"] = json!("DELETE")), 200, ALLOWED),
        case("spec is a list", edited(|request| request["object"]["spec"] = json!([])), 200, "DKHA-012"),
        case(
            "invalid container name",
            edited(|request| request["object"]["spec"]["containers"][0]["name"] = json!("a\"b")),
            200,
            "spec.containers[0].name",
        ),
        case(
            "container is a number",
            edited(|request| request["object"]["spec"]["containers"] = json!([1])),
            200,
            "DKHA-012",
        ),
        // If a key appears twice, the last value wins, as it does in the API server.
        case(
            "duplicate keys",
            valid.replace("\"operation\":", "\"uid\":\"last\",\"operation\":"),
            200,
            "\"uid\":\"last\"",
        ),
        case(
            "duplicate metadata",
            valid.replace("\"spec\":{", "\"metadata\":{\"name\":\"dkron-1\"},\"spec\":{"),
            200,
            "JSONPatch",
        ),
        case("10^5 labels", edited(set_many_labels), 200, "JSONPatch"),
        case("numbers beyond 2^53", valid.replace("null", "123456789012345678901234567890.5e400"), 200, "JSONPatch"),
        case("NUL in a string", valid.replace("xxxx", "\\u0000"), 200, "JSONPatch"),
        // It is safe to refuse a lone UTF-16 surrogate. An API server never sends one, because Go's JSON encoder cannot
        // produce it.
        case("lone surrogate", valid.replace("SETTING", "\\ud800"), 400, "hex escape"),
    ]
}

fn set_many_labels(request: &mut Value) {
    let labels: serde_json::Map<_, _> = (0..100_000).map(|index| (format!("l{index}"), json!("v"))).collect();
    request["object"]["metadata"]["labels"] = Value::Object(labels);
}

#[test]
fn every_body_gets_a_clear_response_and_the_server_keeps_working() {
    let runtime = Runtime::new().expect("a Tokio runtime");
    let server = runtime.block_on(TestServer::start(SharedClusters::default()));
    // `healthy_client` only sends valid requests. Each malformed body is sent on a connection of its own, because the
    // server closes a connection after refusing a body.
    let mut healthy_client = runtime.block_on(server.connect());
    for case in cases() {
        let memory_before = resident_kib();
        let mut client = runtime.block_on(server.connect());
        let (status, body) = runtime.block_on(client.post(Bytes::from(case.body))).expect("a response");
        let body = String::from_utf8(body.to_vec()).expect("valid UTF-8");
        assert_eq!(status.as_u16(), case.expected_status, "{}: {body}", case.name);
        assert!(body.contains(case.expected_text), "{}: {body}", case.name);

        let valid = Bytes::from(valid_request(2_000).to_string());
        let (status, _) = runtime.block_on(healthy_client.post(valid)).expect("a response");
        assert_eq!(status, StatusCode::OK, "a valid request failed after the case {:?}", case.name);
        println!("{:28} {} {:+} KiB", case.name, case.expected_status, resident_kib() - memory_before);
    }
    drop(healthy_client);
    runtime.block_on(server.stop());
    println!("resident memory at the end: {} KiB", resident_kib());
    assert!(time_limits::allow(resident_kib() < 128 * 1024), "resident memory grew to {} KiB", resident_kib());
}

/// The resident memory of this process, which includes the client, the server and any test that runs in parallel.
fn resident_kib() -> i64 {
    memory::resident_kib("self").expect("a mounted procfs").into()
}
