//! A benchmark: the CPU time of the commands must grow linearly with the number of jobs.
//!
//! Run it alone, with `cargo test --test jobs_cli -- --ignored --nocapture benchmark`.

use serde_json::{Value, json};

use crate::cluster::{Cluster, DIFF, PRUNE, job};

const COUNTS: [usize; 2] = [4000, 40_000];
const CASES: [&str; 7] = ["mistakes", "create", "diff", "prune", "pause a chain", "resume a chain", "list"];

/// The CPU time of the commands that have ended, in ticks of 10 ms.
fn children_ticks() -> u32 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("the statistics");
    let fields = stat.rsplit_once(')').expect("a name").1.split_whitespace();
    fields.skip(13).take(2).map(|ticks| ticks.parse::<u32>().expect("a number")).sum()
}

async fn measure(count: usize) -> Vec<u32> {
    let list = |fields: &dyn Fn(usize) -> Value| -> Value {
        (0..count).map(|number| job(&format!("job-{number:05}"), &fields(number))).collect()
    };
    let (invalid, valid) = (list(&|_| json!({"retries": "1"})), list(&|_| json!({})));
    let chain = list(&|number| json!({"parent_job": number.checked_sub(1).map(|it| format!("job-{it:05}"))}));
    let (flat, chain) = (Cluster::with_jobs(&json!([])).await, Cluster::with_jobs(&chain).await);
    let mut ticks = Vec::new();
    for (cluster, command, input, code) in [
        (&flat, &DIFF[..], &invalid, 2),
        (&flat, &PRUNE, &valid, 0),
        (&flat, &DIFF, &valid, 0),
        (&flat, &PRUNE, &valid[0], 0),
        (&chain, &["pause", "job-00000", "--wait"], &Value::Null, 0),
        (&chain, &["resume", "--all"], &Value::Null, 0),
        (&chain, &["list"], &Value::Null, 0),
    ] {
        let before = children_ticks();
        let output = cluster.run(command, input.to_string()).await;
        assert_eq!(output.code, code, "{command:?}: {}", output.stderr);
        ticks.push(children_ticks() - before);
    }
    ticks
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark, which needs an idle machine"]
async fn benchmark_of_ten_times_the_jobs() {
    let (few, many) = (measure(COUNTS[0]).await, measure(COUNTS[1]).await);
    let rows = || CASES.into_iter().zip(few.iter().zip(&many));
    for (case, (few, many)) in rows() {
        println!("{case}: {few}0 ms and {many}0 ms");
    }
    assert!(rows().all(|(_, (few, many))| *many <= 15 * few));
}
