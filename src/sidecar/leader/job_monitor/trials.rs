//! Asks the wrappers of the nodes with an untested release of dkron for a [trial run](TrialRun).
//!
//! The proofs that a run has ended, or has never started, rely on the socket that dkron opens for a run and on the line
//! that it logs. A new release might change either. In a *trial run*, a wrapper sends its own dkron a job, and watches
//! for both signs.
//!
//! A wrapper keeps the result, and the proofs read it from there. This loop only has the trials made before a proof
//! needs them, and publishes the nodes on which they have failed.

use futures_util::{StreamExt as _, stream};
use hyper::Method;
use k8s_openapi::jiff::Timestamp;

use crate::common::names::path;
use crate::common::protocol::runs::TrialRun;
use crate::dkron::types::Member;
use crate::job_runs::overview::response::UnprovenNode;
use crate::sidecar::leader::context::Context;
use crate::sidecar::leader::job_list::LatestJobs;
use crate::sidecar::wrapper_client;

const CONCURRENT_NODES: usize = 16;

/// Runs forever, and takes the nodes from each new job list.
pub async fn run(context: &Context, latest_jobs: &LatestJobs) {
    let mut read_at = Timestamp::MIN;
    loop {
        latest_jobs.wait_for_newer(read_at).await;
        let Some(jobs) = latest_jobs.newer_than(read_at) else { continue };
        read_at = jobs.read_at;
        let Some(nodes) = &jobs.nodes else { continue };
        let is_untested = |member: &&Member| member.is_alive() && !member.tags.release().is_tested();
        let untested: Vec<_> = nodes.local.iter().filter(is_untested).cloned().collect();
        // The next list must not be read while this one is still in memory.
        drop(jobs);
        let answers = stream::iter(untested).map(|member| ask(context, member)).buffer_unordered(CONCURRENT_NODES);
        let mut unproven: Vec<_> = answers.collect().await;
        unproven.retain(|node| !node.trial.opens_run_sockets || !node.trial.logs_received_runs);
        unproven.sort_by(|a, b| a.node.cmp(&b.node));
        context.show(|status| status.unproven_nodes = unproven);
    }
}

/// A wrapper that does not answer has shown nothing.
async fn ask(context: &Context, member: Member) -> UnprovenNode {
    let mut trial = TrialRun::default();
    if let Some(ip) = member.addr {
        let ip = context.wrapper_ip(ip).await;
        let response = wrapper_client::request(&context.config, ip, Method::GET, path::TRIAL_RUN).await;
        trial = response.ok().and_then(|response| response.json()).unwrap_or_default();
    }
    UnprovenNode { node: member.name, trial }
}
