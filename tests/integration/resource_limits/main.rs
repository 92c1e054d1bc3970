//! What a person's text may cost: steps and memory of whole reviews. They are counted and never timed, so a neighbour on the machine
//! changes nothing.

mod fills;

use allocation_counter::{AllocationInfo, measure};
use dkron_ha::common::config::settings::Settings;
use dkron_ha::injection::json::{MAX_ITEMS, steps};
use dkron_ha::injection::{Engine, MAX_CONTAINERS, NoClusters};
use dkron_ha::webhook::admission::{ReviewError, Reviewer as _};
use dkron_ha::webhook::server::Limits;
use fills::{FILLS, Fill, review};
use serde_json::{Value, json};

/// The installation allows 256 MiB; the program itself, threads and what an allocator keeps for itself need the rest.
const MEMORY: u64 = 200 << 20;

/// What one review took, and its answer.
#[derive(Debug)]
struct Review {
    steps: u64,
    memory: AllocationInfo,
    answer: String,
}

fn reviewed(body: &str) -> Review {
    let engine = Engine::new(Settings::default(), Box::new(NoClusters));
    let count = || steps().expect("a build with debug assertions");
    let before = count();
    let mut answer = Vec::new();
    let memory = measure(|| match engine.review(body.as_bytes()) {
        Ok(reviewed) => answer = reviewed.body,
        Err(ReviewError::Malformed(why)) => answer = why.into_bytes(),
        Err(ReviewError::Internal(fault)) => panic!("{fault}"),
    });
    Review { steps: count() - before, memory, answer: String::from_utf8(answer).expect("UTF-8") }
}

/// Eight times the text may take eight times as much, and twice that where a vector or a map has just grown.
#[test]
fn no_review_grows_faster_than_its_text() {
    const SMALL: usize = 16 * 1024;
    let count = std::env::var("DKRON_HA_OBJECTS").ok().and_then(|n| n.parse().ok()).unwrap_or(FILLS.len());
    for seed in 0..count {
        // Every filling once with each distance to another one, in places that may have to do with each other.
        let (first, distance) = (seed % FILLS.len(), 1 + seed * 7 % FILLS.len());
        let fills = [FILLS[first], FILLS[(first + distance) % FILLS.len()]];
        let of = |size: usize| reviewed(&review(&fills.map(|fill| (fill, size / fills.len()))));
        let (small, large) = (of(SMALL), of(8 * SMALL));
        let steps = (small.steps, large.steps);
        let bytes = (small.memory.bytes_total, large.memory.bytes_total);
        for (what, (small, large)) in [("steps", steps), ("bytes", bytes)] {
            assert!(large <= 16 * small, "seed {seed}: {small} {what} become {large} with {fills:?}");
        }
    }
}

#[test]
fn the_largest_reviews_that_may_run_at_once_fit_into_the_memory() {
    let limits = Limits::default();
    let small = usize::try_from(limits.large_review.min(limits.small_body)).expect("fits");
    let large = usize::try_from(limits.body).expect("fits") - 4096;
    let mut peaks: Vec<(u64, Fill)> =
        FILLS.iter().map(|fill| (reviewed(&review(&[(*fill, small)])).memory.bytes_max, *fill)).collect();
    peaks.sort_by_key(|(peak, _)| std::cmp::Reverse(*peak));
    let small_peak = peaks[0].0;
    // As long a list as is read at all, and beside it what is copied most.
    let bulk = Fill("container", "x");
    let largest = peaks.iter().take(4).map(|(_, fill)| {
        let most = if ["containers", "inits"].contains(&fill.0) { MAX_CONTAINERS } else { MAX_ITEMS };
        let dense = (most - most / 32) / fill.parts() * fill.1.len();
        let review = reviewed(&review(&[(*fill, dense.min(large)), (bulk, large.saturating_sub(dense))]));
        assert!(!review.answer.contains("more than"), "{fill:?} is not read");
        (review.memory.bytes_max, fill)
    });
    let (large_peak, worst) = largest.max_by_key(|(peak, _)| *peak).expect("fillings");
    let bodies = u64::from(limits.body_budget) + u64::from(limits.connections) * u64::from(limits.small_body);
    let all = bodies + u64::from(limits.reviews) * small_peak + u64::from(limits.large_reviews) * large_peak;
    println!(
        "bodies {} MiB, small {small_peak} bytes ({:?}), large {large_peak} bytes ({worst:?})",
        bodies >> 20,
        peaks[0].1
    );
    assert!(all < MEMORY, "{} MiB", all >> 20);
}

#[test]
fn a_long_variable_that_is_referred_to_often_is_not_put_in() {
    let body = review(&[(Fill("value", "x"), 30_000), (Fill("setting", "$(LONG)"), 32_000)]);
    let review = reviewed(&body);
    println!("{} bytes, {} at most at one time", body.len(), review.memory.bytes_max);
    assert!(review.memory.bytes_max < 2 << 20, "{:?}", review.memory);
    assert!(review.answer.contains("DKHA-118"), "{}", review.answer);
}

#[test]
fn short_references_are_looked_up_and_not_searched_for() {
    let env = Fill("env", r#",{"name":"N%","value":""}"#);
    let body = review(&[(env, 100_000), (Fill("setting", "$(N1)"), 100_000)]);
    let review = reviewed(&body);
    println!("{} bytes, {} steps", body.len(), review.steps);
    assert!(review.steps < 20 * body.len() as u64, "{}", review.steps);
}

/// The label updater gets dkron Pro's password, and all that it refers to.
#[test]
fn a_chain_of_variables_takes_no_stack() {
    let link = |number: u32| format!(r#"{{"name":"V{}","value":"$(V{number})"}},"#, number + 1);
    let chain: String = (0..50_000).map(link).collect();
    let body = review(&[(Fill("args", r#","--username=a","--password=$(V50000)""#), 1)]);
    let review = reviewed(&body.replace(r#""env":["#, &format!(r#""env":[{chain}"#)));
    assert!(review.answer.len() > chain.len(), "{}", review.answer);
}

#[test]
fn templates_within_templates_are_refused() {
    let nested = [r#""template":{"spec":{"#.repeat(20_000), "}}".repeat(20_000)].concat();
    let review = reviewed(&review(&[]).replace(r#""subdomain":"dkron""#, &nested));
    assert!(review.answer.contains("recursion limit"), "{}", review.answer);
}

/// What is read of sets alone, and of dkron Pro.
#[test]
fn joining_templates_and_passwords_take_little_memory() {
    let pod = |args: Vec<String>, env: Value| {
        let command = ["dkron", "agent", "--server"];
        let container = json!({"name": "d", "image": "dkron", "command": command, "args": args, "env": env});
        json!({"metadata": {"name": "d-0"}, "spec": {"containers": [container]}})
    };
    let set = |args, env| json!({"metadata": {"name": "d"}, "spec": {"template": pod(args, env)}});
    let many = json!(vec![json!({"name": "a"}); 30_000]);
    let list = json!([{"name": "A", "value": "a,".repeat(7_500)}]);
    let password = json!([{"name": "DKRON_PASSWORD", "valueFrom": many}]);
    for (what, object, old) in [
        ("references", set(vec!["--join=$(A)".into(); 500], list), None),
        ("commas", set(vec![format!("--join={}", "a,".repeat(50_000)); 4], Value::Null), None),
        ("templates", set(vec!["--a".into()], many.clone()), Some(set(Vec::new(), many))),
        ("password", pod(vec!["--username=a".into()], password), None),
    ] {
        let (group, kind) = if what == "password" { ("", "Pod") } else { ("apps", "StatefulSet") };
        let request = json!({"uid": "1", "operation": if old.is_some() { "UPDATE" } else { "CREATE" },
            "kind": {"group": group, "version": "v1", "kind": kind}, "object": object, "oldObject": old});
        let body = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request});
        let review = reviewed(&body.to_string());
        assert!(review.answer.contains("JSONPatch"), "{what}: {}", review.answer);
        assert!(review.memory.bytes_max < 6 << 20, "{what}: {:?}", review.memory);
    }
}
