//! The text of `dkron-ha status -A`: one row for each cluster, and then what is wrong. Does no I/O.

use super::{ClusterStatus, StatusReport, UNKNOWN, format_finding};
use crate::cli::terminal::table::format_table;
use crate::cli::terminal::text_wrap::{printable, wrap};
use crate::common::text::count_of;
use crate::job_runs::overview::response::SchedulerState;

pub fn format(report: &StatusReport) -> String {
    let header = ["NAMESPACE", "NAME", "LEADER", "SERVERS", "AGENTS", "JOBS", "STATE"].map(String::from).to_vec();
    let rows: Vec<_> = [header].into_iter().chain(report.clusters.iter().map(cells)).collect();
    let mut text = format_table(&rows);
    for cluster in report.clusters.iter().filter(|it| it.leader().is_none() || it.problems().next().is_some()) {
        text.push('\n');
        text += &wrap(&format!("{}/{}: {}", cluster.observed.namespace, cluster.observed.name, cluster.headline()), "");
        text.extend(cluster.problems().map(format_finding));
    }
    text.extend(report.restarts.iter().map(ToString::to_string));
    text
}

fn cells(cluster: &ClusterStatus) -> Vec<String> {
    let number = |count: Option<usize>| count.map_or(UNKNOWN.into(), |count| count.to_string());
    let serving = cluster.servers.iter().filter(|server| ["leader", "follower"].contains(&server.role())).count();
    vec![
        cluster.observed.namespace.clone(),
        cluster.observed.name.clone(),
        printable(cluster.leader().unwrap_or("-")),
        format!("{serving}/{}", cluster.servers.len()),
        number(cluster.agent_count()),
        number(cluster.jobs().ok().and_then(|jobs| jobs.count)),
        state(cluster),
    ]
}

fn state(cluster: &ClusterStatus) -> String {
    let jobs = cluster.jobs().ok();
    match cluster.problems().count() {
        count @ 1.. => count_of(count, "problem").to_uppercase(),
        0 if cluster.leader().is_none() => "NO LEADER".into(),
        0 if jobs.is_none() => UNKNOWN.into(),
        0 if jobs.is_some_and(|jobs| jobs.scheduler == SchedulerState::Stopped) => "NO SCHEDULER".into(),
        0 if jobs.and_then(|jobs| jobs.survey.as_ref()).is_some_and(|survey| !survey.pauses.is_empty()) => {
            "ok, with paused jobs".into()
        }
        0 if !cluster.findings.is_empty() => "ok, with advice".into(),
        0 => "ok".into(),
    }
}
