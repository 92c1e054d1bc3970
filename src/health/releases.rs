//! The finding about a mix of dkron releases that repeats runs.
//!
//! If the server that dispatched a run is gone, the run's node sends the result to any other. Before 4.2, a follower
//! forwards it and answers "not leader". A newer node takes that for a failure and sends the result three more times, and
//! an older leader starts the children or the retry for each copy. So it takes a newer node and two older servers.

use k8s_openapi::jiff::SignedDuration;

use super::cluster::Cluster;
use super::finding::Finding;
use super::finding::Severity::Error;
use crate::common::diagnostics::RELEASES_MIXED;
use crate::common::dkron_release::Release;
use crate::common::text::Names;
use crate::job_runs::overview::summary::LiveMember;

/// A rollout of the servers has to pass through a mix. It counts as going on for this long after a server has started.
const ROLLOUT_PAUSE: SignedDuration = SignedDuration::from_mins(2);

pub(super) fn check(cluster: &Cluster) -> Option<Finding> {
    let members = &cluster.jobs_status()?.survey.as_ref()?.members;
    let is_new = |member: &LiveMember| Release::of(member.version.as_deref()).confirms_forwarded_results();
    let old_servers: Names = members.iter().filter(|it| it.is_server && !is_new(it)).map(|it| &*it.name).collect();
    let counts = |member: &&LiveMember| is_new(member) && !(member.is_server && is_rolling(cluster));
    let newer: Names = members.iter().filter(counts).map(|member| &*member.name).collect();
    if old_servers.count < 2 || newer.count == 0 {
        return None;
    }
    let problem = format!(
        "dkron is 4.2 or newer on {newer}, but older on the servers {old_servers}; if a server is lost during a run, \
         that run's children or retry can start four times"
    );
    let fix = "give all servers the newer image, or give the other nodes the servers' image again";
    Some(Finding::new(Error, RELEASES_MIXED, problem, fix).about(newer))
}

fn is_rolling(cluster: &Cluster) -> bool {
    cluster.servers.iter().any(|server| {
        let is_settled = server.pod.running_since.is_some_and(|since| cluster.has_lasted(since, ROLLOUT_PAUSE));
        server.pod.is_terminating || !is_settled
    })
}
