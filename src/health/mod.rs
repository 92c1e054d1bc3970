//! Derives one list of findings from the observed state of a dkron cluster.
//!
//! `dkron-ha status` and `dkron-ha check` print that list. The leader's sidecar derives it in the same way, and turns it
//! into metrics for the alerts, and into Events. A healthy cluster has no findings, even during a rollout.
//!
//! Does no I/O. The column below marks the modules that send requests through a client that the caller passes in.
//!
//! | module | contents | I/O |
//! | --- | --- | --- |
//! | `pod` | what a pod's spec and status say | no |
//! | `cluster` | everything that was observed | no |
//! | `observe` | asks the wrappers | yes |
//! | `earlier_runs` | asks them for the runs of jobs that are being restored | yes |
//! | `finding` | one problem, and its fix | no |
//! | `servers`, `volumes`, `processes`, `jobs`, `releases`, `sidecar` | the rules | no |

mod cluster;
mod earlier_runs;
mod finding;
mod jobs;
mod observe;
mod pod;
mod processes;
mod releases;
mod servers;
mod sidecar;
#[cfg(test)]
mod tests;
mod volumes;

pub use cluster::{Agent, Cluster, JobsReport, PlainServer, Replicas, Server, SharedService};
pub use earlier_runs::RunSearch;
pub use finding::{Finding, Severity};
pub use observe::{Wrappers, observe_agents, observe_servers};
pub use pod::PodSummary;

/// Returns what is wrong with a cluster, the most severe first.
pub fn findings(cluster: &Cluster) -> Vec<Finding> {
    let mut findings = servers::check_leader(cluster);
    findings.extend(servers::check_settings(cluster));
    findings.extend(volumes::check(cluster));
    findings.extend(processes::check_crashes(cluster));
    findings.extend(processes::check_faults(cluster));
    // A pod that is not ready, or not a member, is only reported if no finding has the cause already.
    let unexplained = processes::check_pods(cluster, &findings);
    findings.extend(unexplained);
    findings.extend(check_sidecar_status(cluster));
    findings.sort_by_key(|finding| finding.severity);
    findings
}

/// Returns the findings that need only the status of the leader's sidecar. It has those even if it may not list pods.
pub fn check_sidecar_status(cluster: &Cluster) -> Vec<Finding> {
    [jobs::check(cluster), releases::check(cluster).into_iter().collect(), sidecar::check(cluster)].concat()
}
