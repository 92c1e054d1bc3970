//! `dkron-ha status`: shows whether a dkron cluster's jobs are running, and its leader, quorum and servers.
//!
//! `fetch` collects the data from Kubernetes, the wrappers and dkron. This file formats it together with the cluster's
//! [findings](crate::health), and does no I/O.

pub mod command;
pub mod fetch;
mod jobs;
mod json;
mod overview;
mod restarts;
pub(super) mod webhook;

use std::fmt;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;

use crate::cli::terminal::text_wrap::{COLUMNS, printable, wrap};
use crate::clusters::rollout::ReportedStatus;
use crate::common::dkron_release::Release;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::{Obstacle, PodExt as _};
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::{annotation, env};
use crate::common::protocol::runs::TrialRun;
use crate::common::protocol::state::{Phase, WrapperState};
use crate::common::text::Names;
use crate::common::text::count_of;
use crate::dkron::types::{Execution, Member};
use crate::health::{Cluster, Finding, JobsReport, Severity};
use crate::job_runs::overview::response::JobsStatus;
use jobs::{format_age, format_jobs};
use restarts::NamespaceRestarts;

/// The width of the status table without the columns `SERVER`, `VOTER` and `SINCE`, whose widths vary.
const FIXED_WIDTH: usize = 46;

/// What the table shows for a value that could not be read. A value that does not exist is shown as `-`.
const UNKNOWN: &str = "unknown";

/// Everything that `dkron-ha status` shows.
#[derive(Debug, Default)]
pub struct StatusReport {
    clusters: Vec<ClusterStatus>,
    /// One entry for each namespace. An agent does not always show which cluster it belongs to.
    restarts: Vec<NamespaceRestarts>,
}

impl fmt::Display for StatusReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.clusters.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))?;
        self.restarts.iter().try_for_each(|restarts| restarts.fmt(f))
    }
}

/// Everything that was observed about one dkron cluster.
#[derive(Debug, Default)]
pub struct ClusterStatus {
    pub observed: Cluster,
    pub findings: Vec<Finding>,
    /// `None` for a cluster of bare pods.
    pub set: Option<StatefulSet>,
    /// The server pods that exist or should exist.
    pub servers: Vec<ServerStatus>,
    /// The response of dkron's `/v1/members`, or `None` if it could not be fetched.
    pub members: Option<Vec<Member>>,
    /// The same for `/v1/busy`.
    pub dispatched: Option<Vec<Execution>>,
}

#[derive(Debug)]
pub struct ServerStatus {
    /// The name of the pod.
    pub name: String,
    /// `None` if the pod does not exist.
    pub pod: Option<Pod>,
    /// The state that the pod's wrapper reports, or why it could not be fetched.
    pub state: Result<WrapperState, String>,
}

impl ClusterStatus {
    /// Returns the leader's name if there is exactly one leader.
    ///
    /// Normally this is the server whose wrapper reports that it leads. If no wrapper does, it is the server that a
    /// follower names as its leader, but only if that server's pod exists and its wrapper could not be queried. This
    /// fallback finds a leader whose pod is not injected yet, and so has no wrapper. If no wrapper knows a leader,
    /// it is the uninjected server whose dkron says that it leads.
    pub fn leader(&self) -> Option<&str> {
        let exists_without_state = |name: &&str| {
            self.servers.iter().any(|server| server.name == *name && server.pod.is_some() && server.state.is_err())
        };
        match self.claimed_leaders()[..] {
            [leader] => Some(&leader.pod),
            [] if self.observed.plain_leaders().count() == 1 => self.observed.plain_leaders().next(),
            [] => self.states().filter_map(|state| Some(&*state.leader.as_ref()?.name)).find(exists_without_state),
            _ => None,
        }
    }

    /// Returns the states of the servers that report themselves as the leader.
    fn claimed_leaders(&self) -> Vec<&WrapperState> {
        self.states().filter(|state| state.leads).collect()
    }

    fn states(&self) -> impl Iterator<Item = &WrapperState> {
        self.servers.iter().flat_map(|server| &server.state)
    }

    /// Returns the IDs of the Raft voters, preferring the leader's view of the configuration.
    fn voters(&self) -> Vec<&str> {
        let mut leaders_first = self.claimed_leaders().into_iter().chain(self.states());
        let configuration = leaders_first.find_map(WrapperState::raft_configuration).unwrap_or_default();
        configuration.iter().filter(|server| server.voter).map(|server| &*server.id).collect()
    }

    /// Returns `None` if neither this server nor any other has shown whether it is a voter.
    fn is_voter(&self, server: &ServerStatus) -> Option<bool> {
        let voters = self.voters();
        // Of several pods with one node name, only one is that voter.
        let is_down = server.state.as_ref().is_ok_and(|state| !state.up);
        let is_displaced = is_down && self.states().any(|other| other.up && *other.node == *server.node());
        (server.state.is_ok() || !voters.is_empty()).then(|| voters.contains(&server.node()) && !is_displaced)
    }

    /// Returns a text such as `2 of 3 voters are up (quorum is 2)`.
    fn describe_quorum(&self) -> String {
        let has_no_leader = self.claimed_leaders().is_empty();
        let voters = self.voters();
        // While there is a leader, a server that does not follow it adds nothing to the quorum.
        let is_up = |state: &&WrapperState| state.up && (state.leads || state.leader.is_some() || has_no_leader);
        let can_write = |state: &&WrapperState| {
            let mut servers = self.observed.servers.iter();
            !servers.any(|server| *server.pod.name == *state.pod && server.volume_fault().is_some())
        };
        let voters_up =
            self.states().filter(is_up).filter(can_write).filter(|state| voters.contains(&&*state.node)).count();
        // A server that has left Raft, or has never joined it, is no voter, but is missing all the same.
        let total = if self.servers.len() > voters.len() {
            format!("{} servers are voting", self.servers.len())
        } else {
            format!("{} voters are up", voters.len())
        };
        format!("{voters_up} of {total} (quorum is {})", voters.len() / 2 + 1)
    }

    /// The first line about the cluster, which says who leads it.
    fn headline(&self) -> String {
        let claimed_leaders = self.claimed_leaders();
        let quorum = self.describe_quorum();
        match self.leader() {
            Some(leader) if self.observed.plain_leaders().count() == 1 => {
                format!("{leader} is the leader, and is not injected")
            }
            Some(leader) if claimed_leaders.is_empty() => format!("{leader} is the leader, according to its followers"),
            Some(leader) if self.servers.iter().any(ServerStatus::is_uninjected) => {
                format!("{leader} is the leader; some servers are not injected")
            }
            Some(leader) => format!("{leader} is the leader; {quorum}"),
            None if claimed_leaders.len() > 1 => {
                let names: Vec<_> = claimed_leaders.iter().map(|state| &*state.pod).collect();
                format!("MORE THAN ONE LEADER ({}); if this persists, jobs will run twice", names.join(", "))
            }
            None if self.servers.is_empty() => "scaled to 0, so no jobs are scheduled".into(),
            None if self.states().next().is_none() => {
                "the leader is unknown because no wrapper could be queried".into()
            }
            None if self.voters().is_empty() => "NO LEADER, so no jobs are scheduled; not bootstrapped yet".into(),
            None => format!("NO LEADER, so no jobs are scheduled; {quorum}"),
        }
    }

    /// What the leader's sidecar says about the jobs, or why that is unknown.
    fn jobs(&self) -> Result<&JobsStatus, &str> {
        match &self.observed.jobs {
            JobsReport::Received(status) => Ok(status),
            JobsReport::NoLeader if self.leader().is_some() => Err("the leader has no wrapper that answers"),
            JobsReport::NoLeader if self.servers.iter().any(|server| server.role() == UNKNOWN) => {
                Err("no leader is known")
            }
            JobsReport::NoLeader => Err("there is no single leader to ask"),
            JobsReport::Failed(error) => Err(error),
        }
    }

    fn dkron_version(&self, server: &ServerStatus) -> Option<&str> {
        self.members.iter().flatten().find(|member| member.name == server.node())?.tags.get("version")
    }

    fn agent_count(&self) -> Option<usize> {
        // The sidecar's list is older, but is also known if the API server cannot reach dkron.
        let surveyed = || Some(self.jobs().ok()?.survey.as_ref()?.members.iter().filter(|it| !it.is_server).count());
        let is_live_agent = |member: &&Member| member.is_alive() && !member.is_server();
        self.members.as_ref().map(|members| members.iter().filter(is_live_agent).count()).or_else(surveyed)
    }

    /// Returns a note if a member runs a dkron release that this dkron-ha has not been tested with. The note names the
    /// nodes on which a [`TrialRun`] has not shown the signs by which dkron-ha recognises a run.
    fn version_note(&self) -> Option<String> {
        let live = self.members.iter().flatten().filter(|member| member.is_alive());
        let newest = live.map(|member| member.tags.release()).max().filter(|release| !release.is_tested())?;
        let unproven = self.jobs().map_or(&[][..], |jobs| &jobs.unproven_nodes);
        let nodes_without = |is_shown: fn(&TrialRun) -> bool| -> Names {
            unproven.iter().filter(|node| !is_shown(&node.trial)).map(|node| &*node.node).collect()
        };
        let (without_sockets, without_log) =
            (nodes_without(|trial| trial.opens_run_sockets), nodes_without(|trial| trial.logs_received_runs));
        if newest == Release::Unnumbered && unproven.is_empty() {
            return None;
        }
        let tested = Release::NEWEST_TESTED;
        let mut sentences = vec![format!("Note: dkron {newest} has not been tested with this dkron-ha; {tested} has")];
        if without_sockets.count > 0 {
            sentences.push(format!(
                "A trial run has shown no socket on {without_sockets}, so a forbid job that loses a result there needs \
                 `dkron-ha jobs unblock`, unless it is a shell job"
            ));
        }
        if without_log.count > 0 {
            sentences.push(format!(
                "A trial run has left no known log line on {without_log}, so a run that was due there when the leader \
                 was lost can be unknown, and is then not caught up"
            ));
        }
        Some(sentences.join(". "))
    }

    fn problems(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| !finding.is_advice())
    }

    fn row(&self, server: &ServerStatus) -> TableRow {
        let state = server.state.as_ref().ok();
        let cell = |value: Option<&str>| printable(value.unwrap_or("-"));
        let unread_state = (server.role() == UNKNOWN).then_some(UNKNOWN);
        let is_running = server.pod.as_ref().is_some_and(Pod::is_running);
        let unread_version = (is_running && self.members.is_none()).then_some(UNKNOWN);
        TableRow {
            name: cell(Some(&server.name)),
            role: server.role(),
            voter: self.is_voter(server).map_or(UNKNOWN, |is_voter| if is_voter { "yes" } else { "no" }),
            since: cell(state.and_then(|state| state.voter_for).map(format_age).as_deref().or(unread_state)),
            storage: cell(server.pod.as_ref().and_then(|pod| pod.variable(env::STORAGE))),
            dkron: cell(self.dkron_version(server).or(unread_version)),
            wrapper: cell(state.map(|state| &*state.version).or(unread_state)),
        }
    }

    fn rollout_summary(&self) -> Option<String> {
        let set = self.set.as_ref()?;
        let revision = set.update_revision()?;
        let existing = self.servers.iter().flat_map(|server| &server.pod).map(|pod| &pod.metadata);
        let updated: Vec<_> = existing.clone().filter(|pod| pod.revision() == Some(revision)).collect();
        // The rollout is complete if every existing pod has the new revision. Missing pods are not counted, because a
        // missing pod does not mean that a rollout is in progress.
        if updated.len() == existing.count() {
            return None;
        }
        let status = set.metadata.annotation(annotation::ROLLOUT_STATUS).map(ReportedStatus::parse);
        let status = status.filter(|status| !status.is_done() && !status.note.is_empty());
        let note = status.map(|status| format!("; {}", status.note)).unwrap_or_default();
        Some(format!("Rollout: {} of {} pods are at revision {revision}{note}", updated.len(), self.servers.len()))
    }
}

fn format_finding(finding: &Finding) -> String {
    let Finding { code, severity, problem, fix, .. } = finding;
    let label = match severity {
        Severity::Error => "ERROR",
        _ if finding.is_advice() => "advice",
        _ => severity.text(),
    };
    let first_line = wrap(&format!("{label} {code}: {problem}"), "  ");
    // The fix is not word-wrapped, because it is often a command to copy.
    format!("\n{}  fix: {}\n", first_line.trim_start(), printable(fix))
}

impl ServerStatus {
    /// dkron's node name, which is the pod's name unless the wrapper reports another.
    fn node(&self) -> &str {
        self.state.as_ref().map_or(&self.name, |state| &state.node)
    }

    fn is_uninjected(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.dkron_container().is_none())
    }

    /// Returns the value of the `ROLE` column, which is 8 characters wide.
    fn role(&self) -> &'static str {
        match &self.state {
            Ok(state) if state.leads => "leader",
            Ok(state) if state.phase.is_stopping() => "stopping",
            Ok(state) if state.phase == Phase::Waiting => "waiting",
            Ok(state) if state.leader.is_some() => "follower",
            Ok(state) if state.up => "electing",
            Ok(_) => "starting",
            Err(_) if self.pod.is_none() => "missing",
            Err(_) if self.is_uninjected() => "plain",
            Err(_) if self.pod.as_ref().and_then(Pod::phase) == Some("Pending") => "pending",
            Err(_) => UNKNOWN,
        }
    }

    /// Explains what the server is waiting for, or why its state is unknown. `None` for a healthy voter.
    fn note(&self, namespace: &str) -> Option<String> {
        match &self.state {
            Ok(state)
                if state.voter_for.is_some() && state.phase == Phase::Serving && state.log_applied != Some(false) =>
            {
                None
            }
            Ok(state) => state.reason.as_deref().map(str::to_owned),
            Err(_) if self.pod.is_none() => {
                Some(format!("the pod does not exist; if this persists, run `dkron-ha check -n {namespace}`"))
            }
            Err(_) if self.is_uninjected() => Some("not injected, so it has no wrapper to query".into()),
            Err(error) => Some(match self.pod.as_ref()?.obstacles().next() {
                Some(Obstacle::Unscheduled { message: text } | Obstacle::Waiting { reason: text, .. }) => text.into(),
                None => format!("cannot query the wrapper: {error}"),
            }),
        }
    }
}

/// One line of the server table.
struct TableRow {
    name: String,
    role: &'static str,
    voter: &'static str,
    /// The time for which the server has been a Raft voter and has known which server is the leader.
    since: String,
    storage: String,
    /// dkron's version.
    dkron: String,
    /// The wrapper's version.
    wrapper: String,
}

/// The widths of the columns that depend on their contents.
#[derive(Clone, Copy)]
struct Widths {
    name: usize,
    voter: usize,
    since: usize,
}

impl Widths {
    fn of(header: &TableRow, rows: &[TableRow]) -> Self {
        let widest = |length: fn(&TableRow) -> usize| rows.iter().map(length).fold(length(header), usize::max);
        let (voter, since) = (widest(|row| row.voter.len()), widest(|row| row.since.len()));
        Self {
            name: widest(|row| row.name.len()).min(COLUMNS.saturating_sub(FIXED_WIDTH + voter + since)),
            voter,
            since,
        }
    }
}

impl TableRow {
    fn header() -> Self {
        Self {
            name: "SERVER".into(),
            role: "ROLE",
            voter: "VOTER",
            since: "SINCE".into(),
            storage: "STORAGE".into(),
            dkron: "DKRON".into(),
            wrapper: "WRAPPER".into(),
        }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, widths: Widths) -> fmt::Result {
        let Widths { name: name_width, voter: voter_width, since: since_width } = widths;
        let Self { name, role, voter, since, storage, dkron, wrapper } = self;
        // If the name is too long, keep its end, which has the ordinal.
        let name = name.get(name.len().saturating_sub(name_width)..).unwrap_or(name);
        writeln!(
            f,
            "{name:name_width$}  {role:8}  {voter:voter_width$}  {since:since_width$}  {storage:10.10}  {dkron:8.8}  {wrapper:.8}"
        )
    }
}

impl fmt::Display for ClusterStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cluster { namespace, name, now, .. } = &self.observed;
        let problems = match self.problems().count() {
            0 => String::new(),
            count => format!("; see {} below", count_of(count, "problem").to_uppercase()),
        };
        writeln!(f, "{}", wrap(&format!("{namespace}/{name}: {}{problems}", self.headline()), ""))?;

        let header = TableRow::header();
        let rows: Vec<_> = self.servers.iter().map(|server| self.row(server)).collect();
        let widths = Widths::of(&header, &rows);
        header.write(f, widths)?;
        for (server, row) in self.servers.iter().zip(&rows) {
            row.write(f, widths)?;
            // A finding knows more than the wrapper, which may blame the network for another cause.
            let note = server
                .note(namespace)
                .filter(|_| !self.findings.iter().any(|finding| finding.is_error_about(&server.name)));
            f.write_str(&wrap(&note.unwrap_or_default(), "  "))?;
        }

        match self.agent_count() {
            Some(0) => writeln!(f)?,
            Some(count) => writeln!(f, "\nAgents: {count} joined")?,
            None => writeln!(f, "\nAgents: unknown (could not get the member list from dkron)")?,
        }
        let arguments = format!("-n {namespace} {name}");
        f.write_str(&format_jobs(self.jobs(), self.dispatched.as_deref().unwrap_or_default(), &arguments, *now))?;
        f.write_str(&wrap(&self.rollout_summary().unwrap_or_default(), ""))?;
        f.write_str(&wrap(&self.version_note().unwrap_or_default(), ""))?;
        self.findings.iter().try_for_each(|finding| f.write_str(&format_finding(finding)))
    }
}

#[cfg(test)]
mod tests;
