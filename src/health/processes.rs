//! The findings about single servers and agents: those that crash, need a restart, do not become ready, or do not join.
//!
//! Each check describes every pod's [`Problem`], and then [groups](group) the pods, so that ten agents with the same
//! problem give one finding.

use std::collections::BTreeMap;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::cluster::{Agent, Cluster, Server};
use super::finding::Severity::{Error, Warning};
use super::finding::{Finding, Severity, explain};
use super::pod::PodSummary;
use crate::common::diagnostics::{
    AGENT_DISCONNECTED, ALL_CUT_OFF, DKRON_CRASHED, NODE_NAME_SHARED, PLUGIN_EXITED, PROXY_IN_THE_WAY, RESTART_NEEDED,
    SERVER_DOWN,
};
use crate::common::protocol::diagnosis::Crash;
use crate::common::text::{Names, count_of, excerpt};

/// How long a crash is reported after dkron has recovered from it.
const CRASH_RETENTION: SignedDuration = SignedDuration::from_mins(15);

/// A dkron that has not crashed for this long has recovered.
const RECOVERY_TIME: SignedDuration = SignedDuration::from_secs(30);

/// How long a pod may be stuck for a reason that Kubernetes or its wrapper names. A node autoscaler may still fix that.
const OBSTACLE_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);

/// How long a pod may otherwise take to become ready. Applying the Raft log takes a server up to three minutes.
const READY_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);

/// Pods with the same problem share a finding. The last one takes the pods of all further problems.
const MAX_GROUPS: usize = 5;

const MAX_REASON_BYTES: usize = 600;

/// What is wrong with one pod.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Problem {
    severity: Severity,
    /// The text that follows the names of the pods.
    text: String,
}

/// Reports the pods whose dkron keeps exiting, or has crashed recently.
pub(super) fn check_crashes(cluster: &Cluster) -> Vec<Finding> {
    let servers =
        cluster.servers.iter().map(|server| (&server.pod, describe_crash(cluster, &server.pod, Some(server))));
    let agents = cluster.agents.iter().map(|agent| (&agent.pod, describe_crash(cluster, &agent.pod, None)));
    let to_finding = |(Problem { severity, text }, pods): (Problem, Names)| {
        let fix = if text.contains("ran out of memory") {
            "raise the container's memory limit, or run the jobs that need much memory on agents that have it".into()
        } else {
            format!("correct the cause; for the log: kubectl -n {} logs {}", cluster.namespace, pods.first[0])
        };
        Finding::new(severity, DKRON_CRASHED, format!("dkron on {pods} {text}"), fix).about(pods)
    };
    group(servers.chain(agents)).into_iter().map(to_finding).collect()
}

/// Passes on the faults that the wrappers cannot fix, or not yet.
pub(super) fn check_faults(cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::new();
    for code in [PLUGIN_EXITED, RESTART_NEEDED, ALL_CUT_OFF, NODE_NAME_SHARED, PROXY_IN_THE_WAY] {
        let faults = cluster.faults().filter(|(_, fault)| fault.code == code);
        let problems = faults.map(|(pod, fault)| {
            (pod, Some(Problem { severity: Error, text: excerpt(&fault.detail, MAX_REASON_BYTES) }))
        });
        findings.extend(group(problems).into_iter().map(|(Problem { severity, text }, pods)| {
            let fix = match code {
                ALL_CUT_OFF | NODE_NAME_SHARED | PROXY_IN_THE_WAY => explain(code),
                _ => format!(
                    "to replace the pod, which gives its jobs one grace period: kubectl -n {} delete pod {}",
                    cluster.namespace, pods.first[0]
                ),
            };
            Finding::new(severity, code, format!("{pods}: {}: {text}", code.title()), fix).about(pods)
        }));
    }
    findings
}

/// Describes the latest crash that Kubernetes, or the wrapper of a `server`, has recorded. It is an error while dkron
/// keeps failing to start, and otherwise a warning for some time.
fn describe_crash(cluster: &Cluster, pod: &PodSummary, server: Option<&Server>) -> Option<Problem> {
    let crashes = || server.iter().flat_map(|server| &server.diagnosis.last_crash).chain(&pod.last_crash);
    let Crash { at, exit_code, cause } = crashes().max_by_key(|crash| crash.at).filter(|_| !pod.is_terminating)?;
    // The wrapper reads dkron's output only after a first crash, so an earlier crash may have the cause.
    let cause = cause.as_ref().or_else(|| crashes().find(|crash| crash.exit_code == *exit_code)?.cause.as_ref());
    let cause = cause.map(|cause| format!(": {}", excerpt(cause, MAX_REASON_BYTES))).unwrap_or_default();
    let crashed_at = Timestamp::from_second(*at).ok()?;
    let is_up = server.is_some_and(|server| server.state.as_ref().is_ok_and(|state| state.up));
    let has_recovered =
        is_up || pod.running_since.is_some_and(|since| cluster.has_lasted(since.max(crashed_at), RECOVERY_TIME));
    if pod.has_crashed_early && !has_recovered {
        Some(Problem { severity: Error, text: format!("keeps exiting with code {exit_code}{cause}") })
    } else {
        let text = format!("has exited unexpectedly with code {exit_code}{cause}");
        (!cluster.has_lasted(crashed_at, CRASH_RETENTION)).then_some(Problem { severity: Warning, text })
    }
}

/// Reports the pods that are missing, not ready or not members. Leaves out those that an error in `known` names.
pub(super) fn check_pods(cluster: &Cluster, known: &[Finding]) -> Vec<Finding> {
    let namespace = &cluster.namespace;
    let is_unexplained = |pod: &PodSummary| {
        let is_crashing = describe_crash(cluster, pod, None).is_some_and(|crash| crash.severity == Error);
        !pod.is_terminating && !is_crashing && !known.iter().any(|finding| finding.is_error_about(&pod.name))
    };
    let mut findings = Vec::new();
    findings.extend(check_missing_pods(cluster));

    let servers = cluster.servers.iter().filter(|server| is_unexplained(&server.pod));
    let agents = cluster.agents.iter().filter(|agent| is_unexplained(&agent.pod));
    for (code, groups) in [
        (SERVER_DOWN, group(servers.map(|server| (&server.pod, describe_server(cluster, server))))),
        (AGENT_DISCONNECTED, group(agents.map(|agent| (&agent.pod, describe_agent(cluster, agent))))),
    ] {
        findings.extend(groups.into_iter().map(|(Problem { severity, text }, pods)| {
            let fix = format!("correct the cause; for details: kubectl -n {namespace} describe pod {}", pods.first[0]);
            Finding::new(severity, code, format!("{pods}: {text}"), fix).about(pods)
        }));
    }
    findings
}

/// Reports that Kubernetes does not create all of the StatefulSet's pods.
fn check_missing_pods(cluster: &Cluster) -> Option<Finding> {
    let Cluster { namespace, name, .. } = cluster;
    // With `OrderedReady`, a StatefulSet creates no pod while another one is starting or stopping.
    let is_waiting_for_pod = cluster.servers.iter().any(|Server { pod, .. }| {
        let is_starting = pod.not_ready_since.is_some() && !cluster.has_lasted(pod.created_at, OBSTACLE_TIMEOUT);
        pod.is_terminating || is_starting
    });
    let replicas = cluster.replicas.filter(|replicas| cluster.has_lasted(replicas.created_at, OBSTACLE_TIMEOUT))?;
    let missing = usize::try_from(replicas.desired - replicas.existing).ok()?;
    if missing == 0 || is_waiting_for_pod {
        return None;
    }
    let problem = format!("the StatefulSet lacks {}, which Kubernetes has not created", count_of(missing, "pod"));
    let fix = format!("look for a quota or a policy in: kubectl -n {namespace} describe statefulset {name}");
    Some(Finding::new(Error, SERVER_DOWN, problem, fix))
}

/// Describes a server that has not been ready for too long.
fn describe_server(cluster: &Cluster, server: &Server) -> Option<Problem> {
    let reason = server.state.as_ref().ok().and_then(|state| state.reason.as_deref());
    // A reason with a code is a fault that the wrapper has found. Any other only says how far the start has come.
    let obstacle = server.pod.obstacle.as_deref().or(reason.filter(|reason| reason.starts_with("DKHA-")));
    let timeout = if obstacle.is_some() { OBSTACLE_TIMEOUT } else { READY_TIMEOUT };
    let cause = obstacle.or(reason).or(server.state.as_ref().err().map(String::as_str)).unwrap_or("a probe fails");
    let text = format!("the server is not ready: {}", excerpt(cause, MAX_REASON_BYTES));
    cluster.has_lasted(server.pod.not_ready_since?, timeout).then_some(Problem { severity: Error, text })
}

/// Describes an agent that runs without being a member, or whose container has not started in time.
fn describe_agent(cluster: &Cluster, agent: &Agent) -> Option<Problem> {
    let text = if agent.is_outside {
        let leader_key = cluster.leaders().next().and_then(|leader| leader.diagnosis.settings.key_check.as_ref());
        let has_other_key =
            agent.diagnosis.settings.key_check.as_ref().zip(leader_key).is_some_and(|(own, key)| own != key);
        let cause = if has_other_key {
            "its --encrypt differs from the servers'"
        } else {
            "check its --retry-join, and that no NetworkPolicy blocks port 8946 (TCP and UDP) between it and the servers"
        };
        format!("the agent is not a member, and receives no runs; {cause}")
    } else {
        let timeout = if agent.pod.obstacle.is_some() { OBSTACLE_TIMEOUT } else { READY_TIMEOUT };
        let not_ready_since = agent.pod.not_ready_since?;
        if agent.pod.running_since.is_some() || !cluster.has_lasted(not_ready_since, timeout) {
            return None;
        }
        format!("the agent does not start: {}", agent.pod.obstacle.as_deref().unwrap_or("its pod is still pending"))
    };
    Some(Problem { severity: Warning, text })
}

/// Groups pods by their problem. Every group has at least one pod.
fn group<'a>(pods: impl Iterator<Item = (&'a PodSummary, Option<Problem>)>) -> BTreeMap<Problem, Names> {
    let mut groups = BTreeMap::<Problem, Names>::new();
    for (pod, problem) in pods {
        let Some(mut problem) = problem else { continue };
        if groups.len() >= MAX_GROUPS && !groups.contains_key(&problem) {
            problem.text = "has a similar problem".into();
        }
        groups.entry(problem).or_default().add(&pod.name);
    }
    groups
}
