//! Tests that the server's memory use stays bounded while many clients send large bodies slowly. The bound comes from
//! the body budget, which limits the total size of the bodies that are being read or reviewed.

use std::sync::Arc;
use std::time::Duration;

use test_support::memory;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::support::child::ChildTest;
use crate::support::server::TestServer;
use crate::support::{raw, wait_for};

const CLIENTS: usize = 48;
const BODY_BYTES: usize = 3 * 1024 * 1024;
const LAST_BYTE_DELAY: Duration = Duration::from_secs(3);
const BUDGET_VARIABLE: &str = "DKRON_HA_TEST_BUDGET";
const BUDGET_BYTES: usize = 8 * 1024 * 1024;

/// Sends large bodies from many clients at once, and prints how much the memory of this process grew. Each client holds
/// back the last byte of its body until all clients have got that far, or until [`LAST_BYTE_DELAY`] has passed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "runs as a child process of the other test in this module"]
async fn send_large_bodies_concurrently() {
    let budget: u32 = std::env::var(BUDGET_VARIABLE).unwrap().parse().unwrap();
    let server = TestServer::start_with(|config| {
        config.limits.body_budget_bytes = budget;
        config.limits.request_timeout = Duration::from_secs(10);
        config.limits.body_read_timeout = Duration::from_secs(10);
    })
    .await;
    // Warm up, so that threads, buffers and the allocator's arenas do not count as growth.
    server.connect().await.mutate("a").await;
    let body: Arc<[u8]> = vec![b'x'; BODY_BYTES].into();
    let initial_kib = memory::resident_kib("self").unwrap();

    let almost_done = Arc::new(Semaphore::new(0));
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        let stream = server.connect_raw().await;
        let body = Arc::clone(&body);
        let almost_done = Arc::clone(&almost_done);
        clients.spawn(async move {
            let (mut reader, mut writer) = tokio::io::split(stream);
            let write_task = tokio::spawn(async move {
                writer.write_all(raw::head_with_length(BODY_BYTES).as_bytes()).await?;
                writer.write_all(&body[..BODY_BYTES - 1]).await?;
                almost_done.add_permits(1);
                drop(timeout(LAST_BYTE_DELAY, almost_done.acquire_many(u32::try_from(CLIENTS).unwrap())).await);
                writer.write_all(&body[BODY_BYTES - 1..]).await
            });
            let response = raw::read_response(&mut reader).await;
            write_task.abort();
            response.expect("the connection was closed or reset without a response").status
        });
    }
    let statuses = wait_for("all clients to finish", clients.join_all()).await;
    let count = |expected| statuses.iter().filter(|status| **status == expected).count();
    let reviewed = count(200);
    let rejected = count(503);
    assert!(reviewed > 0 && reviewed + rejected == CLIENTS, "{statuses:?}");
    assert_eq!(server.connect().await.mutate("a").await.status, 200);
    let growth_kib = memory::peak_resident_kib("self").unwrap().saturating_sub(initial_kib);
    println!("\ngrowth_kib={growth_kib} reviewed={reviewed} rejected={rejected}");
}

/// Runs the clients and a server in a child process, and returns how much the memory of that process grew. The server
/// holds at most `budget_bytes` of request bodies at once.
fn measure_growth_kib(budget_bytes: usize) -> usize {
    let budget = budget_bytes.to_string();
    let mut child = ChildTest::start("memory::send_large_bodies_concurrently", &[(BUDGET_VARIABLE, &budget)]);
    let measurements = child.read_line_after("growth_kib=").expect("the child process printed no measurements");
    assert!(child.wait().success());
    println!("budget {} KiB: growth_kib={measurements}", budget_bytes / 1024);
    measurements.split(' ').next().unwrap().parse().unwrap()
}

#[test]
#[ignore = "measures memory; see .ci/run --nightly"]
fn large_bodies_use_no_more_memory_than_the_body_budget() {
    let bounded = measure_growth_kib(BUDGET_BYTES);
    // Control run: if the server's limit on the total size of request bodies is high enough for all bodies at once, the
    // same clients must cause much higher memory use.
    let unbounded = measure_growth_kib(2 * CLIENTS * BODY_BYTES);
    // Memory may grow by the server's limit on the total size of request bodies, plus 512 KiB for the buffers of each
    // connection. That allowance covers both ends of a connection, because both are in the measured process.
    let limit = BUDGET_BYTES / 1024 + CLIENTS * 512;
    assert!(bounded < limit, "memory grew by {bounded} KiB; the limit is {limit} KiB");
    assert!(
        unbounded > 2 * bounded,
        "the budget made too little difference: memory grew by {bounded} KiB with it, and by {unbounded} KiB without"
    );
}
