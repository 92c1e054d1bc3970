//! Derives the cluster's [findings](crate::health) while this server is the leader, and publishes them as metrics and
//! Events.
//!
//! A *finding* is a problem that `dkron-ha status` would show, such as a job that no node can run.

use k8s_openapi::jiff::Timestamp;
use tokio::time::sleep;

use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::k8s::leader_service;
use crate::health::{self, Cluster, Finding, JobsReport};
use crate::sidecar::events;
use crate::sidecar::leader::context::{Context, MONITORING};

/// Runs forever.
pub async fn run(context: &Context) {
    loop {
        sleep(context.config.timing.findings_interval).await;
        let Some(cluster) = observe(context).await else { continue };
        let knows_pods = !cluster.servers.is_empty();
        let findings = if knows_pods { health::findings(&cluster) } else { health::check_sidecar_status(&cluster) };
        context.metrics.set_findings(&findings);
        for finding in &findings {
            let Some(reason) = event_reason(finding, &cluster) else { continue };
            let note = JobError::new(finding.code, format!("{}; {}", finding.problem, finding.fix)).to_string();
            let key = repetition_key(context, finding, reason);
            context.warn_once(&[key], MONITORING, reason, &note).await;
        }
    }
}

/// Returns the text by which a repeated finding is recognized, so that it gets no further Event for a while.
fn repetition_key(context: &Context, finding: &Finding, reason: &str) -> String {
    if finding.code != diagnostics::RUN_TOO_LONG {
        return finding.problem.clone();
    }
    // The text about a long run has its age, which is different each time.
    let runs = context.shown().long_runs;
    let run = runs.iter().find(|run| finding.subjects.first.contains(&run.job));
    format!("{reason} {} {:?}", finding.subjects, run.map(|run| run.started_at))
}

/// Returns `None` for a finding that has an Event from elsewhere, or needs none.
fn event_reason(finding: &Finding, cluster: &Cluster) -> Option<&'static str> {
    let is_server = |name: &String| cluster.servers.iter().any(|server| server.pod.name == *name);
    let is_about_agent = !finding.subjects.first.iter().all(is_server);
    match finding.code {
        diagnostics::DKRON_CRASHED if is_about_agent => Some("AgentCrashed"),
        diagnostics::PLUGIN_EXITED | diagnostics::RESTART_NEEDED if is_about_agent => Some("RestartNeeded"),
        diagnostics::NODE_NAME_SHARED if is_about_agent => Some("NodeNameShared"),
        diagnostics::AGENT_DISCONNECTED => Some("AgentNotJoined"),
        diagnostics::SETTINGS_DIFFER => Some("SettingsDiffer"),
        diagnostics::JOBS_WITHOUT_NODE => Some("JobsWithoutNode"),
        diagnostics::LEADER_SERVICE_WRONG => Some("LeaderServiceWrong"),
        diagnostics::RUN_TOO_LONG => Some("RunTooLong"),
        diagnostics::RELEASES_MIXED => Some("ReleasesMixed"),
        diagnostics::RUNS_OVERLAPPED => Some("RunsOverlapped"),
        diagnostics::EXPECTED_DURATION_INVALID => Some("ExpectedDurationInvalid"),
        _ => None,
    }
}

/// Gathers the state of the cluster. Returns `None` while its name is unknown.
async fn observe(context: &Context) -> Option<Cluster> {
    let pods = context.pods.list(&context.config.namespace).unwrap_or_default();
    let name = match pods.iter().find(|pod| pod.name == context.config.pod) {
        Some(pod) => pod.cluster.clone()?,
        None => events::fetch_wrapper_state(&context.config).await?.cluster,
    };
    let replicas = context.snapshots.borrow().as_ref().and_then(|snapshot| snapshot.replicas);
    let leader_endpoints = leader_service::read_endpoints(&context.client, &context.config.namespace, &name).await;
    let status = context.shown().without_recent_failure();
    Some(Cluster {
        namespace: context.config.namespace.clone(),
        replicas,
        leader_endpoints,
        servers: health::observe_servers(context, &name, &pods).await,
        agents: health::observe_agents(context, &name, &pods, status.survey.as_ref()).await,
        jobs: JobsReport::Received(Box::new(status)),
        now: Timestamp::now(),
        name,
        ..Cluster::default()
    })
}
