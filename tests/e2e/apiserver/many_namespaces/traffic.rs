//! Sends a steady stream of admission requests through the API server, and records those that fail.

use std::thread;
use std::time::{Duration, Instant};

use super::objects;
use super::populate::Population;
use crate::inspect::is_injected_pod;
use test_support::kubernetes::api::ApiClient;

/// The time between the starts of two requests, unless the first takes longer.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Traffic {
    pub sent: usize,
    /// The error of each request that failed. No request is retried.
    pub failures: Vec<String>,
    /// The longest response time, which includes the API server's own work.
    pub slowest: Duration,
}

/// Creates dkron pods as dry runs, in one existing namespace after another, for as long as `keep_going` returns true.
pub fn send(api: &ApiClient, population: Population, keep_going: impl Fn() -> bool) -> Traffic {
    let mut traffic = Traffic::default();
    while keep_going() {
        let request = objects::dry_run_pod(&objects::existing_namespace(traffic.sent % population.namespaces));
        let started = Instant::now();
        match api.call(&request) {
            Ok(response) if !response.is_success() => traffic.failures.push(response.message().to_owned()),
            Ok(response) if !is_injected_pod(&response.body) => traffic.failures.push("the pod is not injected".into()),
            Ok(_) => {}
            Err(error) => traffic.failures.push(format!("{error:#}")),
        }
        traffic.sent += 1;
        traffic.slowest = traffic.slowest.max(started.elapsed());
        thread::sleep(REQUEST_INTERVAL.saturating_sub(started.elapsed()));
    }
    traffic
}
