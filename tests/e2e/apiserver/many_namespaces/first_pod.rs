//! Measures the time from the creation of an opted-in namespace until its first dkron pod is admitted, and its
//! sidecar has a token.

use std::time::{Duration, Instant};
use std::{fmt, thread};

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::{TOKEN_KEY, TOKEN_SECRET};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use test_support::interrupt;
use test_support::kubernetes::api::{ApiClient, ApiRequest};
use test_support::wait::wait_until;

use super::objects;
use crate::inspect::is_injected_pod;

/// The StatefulSet controller retries after this delay, and doubles it after each further failure.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(5);

/// With doubling delays, this many attempts take almost three minutes.
const MAX_ATTEMPTS: usize = 16;

const TOKEN_TIMEOUT: Duration = Duration::from_secs(180);

pub struct FirstPod {
    namespace: String,
    /// When the namespace was created, in words.
    occasion: &'static str,
    pub delay: Duration,
    pub admitted_at: Timestamp,
    /// The API server's message for each attempt that it rejected.
    pub rejections: Vec<String>,
}

/// Creates a namespace, a StatefulSet in it, and the set's first pod. Admission does not depend on the controller, so
/// the delay also covers the sidecar's token, which does.
pub fn measure(api: &ApiClient, index: usize, occasion: &'static str) -> Result<FirstPod> {
    let namespace = objects::new_namespace(index);
    let mut rejections = Vec::new();
    let started = Instant::now();
    create_with_retries(api, &objects::create_namespace(&namespace), &mut rejections)?;
    let set = create_with_retries(api, &objects::create_stateful_set(&namespace), &mut rejections)?;
    let pod = create_with_retries(api, &objects::create_pod(&set, 0), &mut rejections)?;
    ensure!(is_injected_pod(&pod), "the first pod of {namespace} is not injected: {pod}");
    let get_secret = ApiRequest::get(format!("/api/v1/namespaces/{namespace}/secrets/{TOKEN_SECRET}"));
    wait_until(&format!("the token in {namespace}"), TOKEN_TIMEOUT, || {
        Ok(api.call(&get_secret)?.body["data"][TOKEN_KEY].is_string().then_some(()))
    })?;
    Ok(FirstPod { namespace, occasion, delay: started.elapsed(), admitted_at: Timestamp::now(), rejections })
}

fn create_with_retries(api: &ApiClient, request: &ApiRequest, rejections: &mut Vec<String>) -> Result<Value> {
    let mut delay = FIRST_RETRY_DELAY;
    loop {
        let response = api.call(request)?;
        if response.is_success() {
            return Ok(response.body);
        }
        rejections.push(response.message().to_owned());
        ensure!(rejections.len() < MAX_ATTEMPTS, "POST {} keeps failing: {}", request.path, response.message());
        interrupt::check()?;
        thread::sleep(delay);
        delay *= 2;
    }
}

impl fmt::Display for FirstPod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { namespace, occasion, delay, rejections, .. } = self;
        write!(f, "{namespace}, created {occasion}: first pod after {:.2} s", delay.as_secs_f64())?;
        match rejections.last() {
            Some(last) => write!(f, " and {} rejections (the last: {last})", rejections.len()),
            None => Ok(()),
        }
    }
}
