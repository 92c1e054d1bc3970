//! Tests that no manifest can make an admission request use excessive CPU time or memory.
//!
//! The tests count processing steps and allocated bytes instead of measuring time, so the machine's load cannot affect
//! the results.

mod padding;

use std::cmp::Reverse;

use allocation_counter::{AllocationInfo, measure};
use dkron_ha::common::config::settings::Settings;
use dkron_ha::injection::json::{MAX_ITEMS, step_count};
use dkron_ha::injection::{Engine, MAX_CONTAINERS, NoClusters};
use dkron_ha::webhook::admission::{ReviewError, Reviewer as _};
use dkron_ha::webhook::server::Limits;
use padding::{PADDINGS, Padding, padded_request};
use serde_json::{Value, json};
use test_support::cases;

/// The memory that all concurrent requests may use together. The webhook's container is limited to 256 MiB, and the
/// program, its threads and the allocator need the rest.
const REQUEST_MEMORY_LIMIT: u64 = 200 << 20;

/// The cost and the result of one admission request.
#[derive(Debug)]
struct Measurement {
    steps: u64,
    memory: AllocationInfo,
    /// The response body, or the error message for a malformed request.
    response: String,
}

fn measure_request(body: &str) -> Measurement {
    let engine = Engine::new(Settings::default(), Box::new(NoClusters));
    let read_step_counter = || step_count().expect("steps are only counted in a build with debug assertions");
    let steps_before = read_step_counter();
    let mut response = Vec::new();
    let memory = measure(|| match engine.review(body.as_bytes()) {
        Ok(result) => response = result.body,
        Err(ReviewError::Malformed(message)) => response = message.into_bytes(),
        Err(ReviewError::Internal(message)) => panic!("{message}"),
    });
    Measurement {
        steps: read_step_counter() - steps_before,
        memory,
        response: String::from_utf8(response).expect("the response is not UTF-8"),
    }
}

/// A request of eight times the size may take up to sixteen times the processing steps and memory. The extra factor of
/// two allows for a vector or a map that has just doubled its capacity.
#[test]
#[ignore = "slow"]
fn slow_cost_grows_linearly_with_the_request_size() {
    const SMALL_BYTES: usize = 16 * 1024;
    let seeds = PADDINGS.len() * usize::try_from(cases::multiplier()).expect("a small number");
    for seed in 0..seeds {
        // Enlarge two fields of the request at a time, because some fields may be expensive to process only in
        // combination.
        let first = seed % PADDINGS.len();
        let distance = 1 + seed * 7 % PADDINGS.len();
        let pair = [PADDINGS[first], PADDINGS[(first + distance) % PADDINGS.len()]];
        let measure_size =
            |bytes: usize| measure_request(&padded_request(&pair.map(|padding| (padding, bytes / pair.len()))));
        let small = measure_size(SMALL_BYTES);
        let large = measure_size(8 * SMALL_BYTES);
        for (unit, small_cost, large_cost) in
            [("steps", small.steps, large.steps), ("bytes", small.memory.bytes_total, large.memory.bytes_total)]
        {
            assert!(
                large_cost <= 16 * small_cost,
                "seed {seed}: the cost grew from {small_cost} to {large_cost} {unit} with {pair:?}"
            );
        }
    }
}

/// A padding, which is one way to make a request large, and the peak memory use of a request that contains it.
#[derive(Clone, Copy)]
struct Peak {
    bytes: u64,
    padding: Padding,
}

#[test]
#[ignore = "slow"]
fn slow_the_worst_case_of_concurrent_requests_fits_into_the_memory_limit() {
    let limits = Limits::default();
    let small_bytes =
        usize::try_from(limits.large_review_bytes.min(limits.small_body_bytes)).expect("the limit fits into a usize");
    let large_bytes = usize::try_from(limits.max_body_bytes).expect("the limit fits into a usize") - 4096;
    let measure_small = |&padding: &Padding| {
        let measurement = measure_request(&padded_request(&[(padding, small_bytes)]));
        Peak { bytes: measurement.memory.bytes_max, padding }
    };
    let mut small_peaks: Vec<Peak> = PADDINGS.iter().map(measure_small).collect();
    small_peaks.sort_by_key(|peak| Reverse(peak.bytes));
    let small_peak = small_peaks[0];

    // Build the most expensive large requests. Take the four paddings (pieces of JSON that are repeated to enlarge a
    // request) that used the most memory in a small request, and repeat each until its list has nearly as many items as
    // the parser accepts. Fill the rest of the body by lengthening the container's name, which is the text that the
    // webhook copies most often.
    let filler = Padding::new("container", "x");
    let large_peaks = small_peaks.iter().take(4).map(|&Peak { padding, .. }| {
        let max_items = if ["containers", "inits"].contains(&padding.slot) { MAX_CONTAINERS } else { MAX_ITEMS };
        let list_bytes = (max_items - max_items / 32) / padding.items_per_unit() * padding.unit.len();
        let paddings = [(padding, list_bytes.min(large_bytes)), (filler, large_bytes.saturating_sub(list_bytes))];
        let measurement = measure_request(&padded_request(&paddings));
        assert!(!measurement.response.contains("more than"), "the parser rejected {padding:?} as too many items");
        Peak { bytes: measurement.memory.bytes_max, padding }
    });
    let large_peak = large_peaks.max_by_key(|peak| peak.bytes).expect("there are no paddings");

    let body_bytes =
        u64::from(limits.body_budget_bytes) + u64::from(limits.max_connections) * u64::from(limits.small_body_bytes);
    let total_bytes = body_bytes
        + u64::from(limits.max_small_reviews) * small_peak.bytes
        + u64::from(limits.max_large_reviews) * large_peak.bytes;
    println!("request bodies: {} MiB", body_bytes >> 20);
    println!("worst small request: {} bytes ({:?})", small_peak.bytes, small_peak.padding);
    println!("worst large request: {} bytes ({:?})", large_peak.bytes, large_peak.padding);
    assert!(total_bytes < REQUEST_MEMORY_LIMIT, "concurrent requests can use {} MiB", total_bytes >> 20);
}

#[test]
fn does_not_expand_many_references_to_a_long_variable() {
    let body = padded_request(&[(Padding::new("value", "x"), 30_000), (Padding::new("setting", "$(LONG)"), 32_000)]);
    let measurement = measure_request(&body);
    println!("a request of {} bytes used at most {} bytes of memory", body.len(), measurement.memory.bytes_max);
    assert!(measurement.memory.bytes_max < 2 << 20, "{:?}", measurement.memory);
    assert!(measurement.response.contains("DKHA-118"), "{}", measurement.response);
}

#[test]
fn resolves_variable_references_without_a_linear_search() {
    let variables = Padding::new("env", r#",{"name":"N%","value":""}"#);
    let body = padded_request(&[(variables, 100_000), (Padding::new("setting", "$(N1)"), 100_000)]);
    let measurement = measure_request(&body);
    println!("a request of {} bytes took {} steps", body.len(), measurement.steps);
    assert!(measurement.steps < 20 * body.len() as u64, "{} steps", measurement.steps);
}

/// Injection gives the sidecar the Dkron Pro password, and every environment variable that the password refers to with
/// `$(NAME)`, directly or not. It therefore has to follow the whole chain of references.
#[test]
fn a_long_chain_of_variables_does_not_overflow_the_stack() {
    let link = |index: u32| format!(r#"{{"name":"V{}","value":"$(V{index})"}},"#, index + 1);
    let chain: String = (0..50_000).map(link).collect();
    let body = padded_request(&[(Padding::new("args", r#","--username=a","--password=$(V50000)""#), 1)]);
    let measurement = measure_request(&body.replace(r#""env":["#, &format!(r#""env":[{chain}"#)));
    assert!(measurement.response.len() > chain.len(), "{}", measurement.response);
}

#[test]
fn rejects_deeply_nested_templates() {
    let nested = [r#""template":{"spec":{"#.repeat(20_000), "}}".repeat(20_000)].concat();
    let measurement = measure_request(&padded_request(&[]).replace(r#""subdomain":"dkron""#, &nested));
    assert!(measurement.response.contains("recursion limit"), "{}", measurement.response);
}

/// Checks the memory use for oversized values in the fields that the webhook reads only for StatefulSets or for Dkron
/// Pro. The other tests enlarge an ordinary dkron pod, and so do not exercise these fields.
#[test]
fn join_addresses_template_updates_and_passwords_use_little_memory() {
    let pod = |args: Vec<String>, env: Value| {
        let command = ["dkron", "agent", "--server"];
        let container = json!({"name": "d", "image": "dkron", "command": command, "args": args, "env": env});
        json!({"metadata": {"name": "d-0"}, "spec": {"containers": [container]}})
    };
    let set = |args, env| json!({"metadata": {"name": "d"}, "spec": {"template": pod(args, env)}});
    let many_items = json!(vec![json!({"name": "a"}); 30_000]);
    let address_list_env = json!([{"name": "A", "value": "a,".repeat(7_500)}]);
    let password_env = json!([{"name": "DKRON_PASSWORD", "valueFrom": many_items}]);
    for (case, object, old_object) in [
        ("references", set(vec!["--join=$(A)".into(); 500], address_list_env), None),
        ("commas", set(vec![format!("--join={}", "a,".repeat(50_000)); 4], Value::Null), None),
        ("templates", set(vec!["--a".into()], many_items.clone()), Some(set(Vec::new(), many_items))),
        ("password", pod(vec!["--username=a".into()], password_env), None),
    ] {
        let (group, kind) = if case == "password" { ("", "Pod") } else { ("apps", "StatefulSet") };
        let request = json!({
            "uid": "1",
            "operation": if old_object.is_some() { "UPDATE" } else { "CREATE" },
            "kind": {"group": group, "version": "v1", "kind": kind},
            "object": object,
            "oldObject": old_object,
        });
        let body = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request});
        let measurement = measure_request(&body.to_string());
        assert!(
            measurement.response.contains(if case == "templates" { "DKHA-107" } else { "JSONPatch" }),
            "{case}: {}",
            measurement.response
        );
        assert!(measurement.memory.bytes_max < 6 << 20, "{case}: {:?}", measurement.memory);
    }
}
