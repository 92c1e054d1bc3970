//! Reads from the wrapper of every node what its dkron has logged about runs, and leaves those lines for the next
//! leader.

use std::net::{IpAddr, Ipv4Addr};

use futures_util::{StreamExt as _, stream};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::{AuditError, Auditor, Environment, LogAnswer, Versioned};
use crate::common::protocol::run_log::{PAGE_SIZE, RunLog, RunLogQuery};
use crate::common::protocol::runs::Signature;
use crate::job_runs::logs::Line;
use crate::job_runs::report::Report;

const CONCURRENT_NODES: usize = 16;

/// The most pages that are read from one node in one step.
const MAX_PAGES: usize = 50;

/// How long a line is kept after the runs of its time have been decided, and dkron must have given up on them.
const RETENTION: SignedDuration = SignedDuration::from_secs(30);

/// Whose logs to read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Leader,
    AllNodes,
}

/// A wrapper that has a further page.
struct Source {
    /// `None` for this pod, until its wrapper has answered.
    node: Option<String>,
    ip: IpAddr,
    is_server: bool,
}

impl Auditor {
    /// Adds the latest lines to the stored report after the scheduler has stopped. A node takes its log with it, and
    /// may be gone before the next leader can ask. This server is no longer the leader, so it changes nothing else.
    ///
    /// # Errors
    /// Fails if a request fails.
    pub async fn hand_over(mut self, env: &impl Environment, dispatch_limit: SignedDuration) -> Result<(), AuditError> {
        self.read_logs(env, dispatch_limit, Scope::AllNodes).await;
        let lines = std::mem::take(&mut self.logs).into_latest();
        if lines.is_empty() {
            return Ok(());
        }
        // The write can conflict with that of the cancelled step, or with another cluster's.
        match self.add_to_stored_report(env, lines.clone()).await {
            Err(AuditError::Unavailable(_)) => self.add_to_stored_report(env, lines).await,
            result => result,
        }
    }

    async fn add_to_stored_report(&self, env: &impl Environment, lines: Vec<Line>) -> Result<(), AuditError> {
        let Versioned { version, data } = self.read_own_report(env).await?;
        if data.report.is_none() {
            return Err(AuditError::Outdated);
        }
        let data = data.decode().and_then(|report| Report { lines, ..report }.encode(env.now()));
        env.write_report(Versioned { version, data: data.map_err(|error| AuditError::Refused(error.to_string()))? })
            .await
    }

    /// Reads the new lines of this pod, whose answer tells the leader's node name, and then those of the other nodes in
    /// `scope`. A node that has left the member list is asked too, because a leader that has just started may not know
    /// it yet.
    pub(super) async fn read_logs(&mut self, env: &impl Environment, dispatch_limit: SignedDuration, scope: Scope) {
        let horizon = self.report.decided_until() - dispatch_limit - RETENTION;
        let own = Source { node: None, ip: Ipv4Addr::LOCALHOST.into(), is_server: true };
        self.read_pages(env, vec![own], horizon).await;
        let stays = self.report.nodes.latest_since(horizon).into_values();
        let others =
            stays.filter(|stay| scope == Scope::AllNodes && stay.node != self.logs.leader).filter_map(|stay| {
                let (node, is_server) = (Some(stay.node.clone()), stay.tags.is_server());
                Some(Source { node, ip: stay.tags.rpc_address()?.ip(), is_server })
            });
        self.read_pages(env, others.collect(), horizon).await;
        let known = self.report.nodes.latest_since(horizon);
        self.logs.finish(horizon, |node| known.get(node).map(|stay| &stay.tags));

        // The sidecar's polls often miss the short time between an election and the start of the scheduler.
        let started_at = self.logs.node(&self.logs.leader).and_then(|log| log.scheduler_started_at);
        if let Some(gap) = self.report.gaps.last_mut().filter(|gap| gap.idle_at.is_none()) {
            gap.idle_at = started_at.filter(|time| gap.contains(*time));
            self.is_changed |= gap.idle_at.is_some();
        }
    }

    /// Asks all `sources` for their next page, and repeats that with those whose page was full.
    async fn read_pages(&mut self, env: &impl Environment, mut sources: Vec<Source>, horizon: Timestamp) {
        for _page in 0..MAX_PAGES {
            let max_age = env.now().duration_since(horizon).as_secs();
            let query = |source: Source| {
                let log = self.logs.node(source.node.as_deref().unwrap_or(&self.logs.leader));
                (RunLogQuery { after: log.map_or(0, |log| log.position), max_age }, source)
            };
            let queries: Vec<_> = sources.drain(..).map(query).collect();
            let ask =
                async |(query, source): (_, Source)| (env.read_run_log(source.ip, query).await, env.now(), source);
            let mut answers = stream::iter(queries).map(ask).buffer_unordered(CONCURRENT_NODES);
            while let Some((answer, now, source)) = answers.next().await {
                if let (LogAnswer::Page(page), None) = (&answer, &source.node) {
                    self.logs.leader = page.node.as_deref().unwrap_or_default().into();
                }
                let node = source.node.clone().unwrap_or_else(|| self.logs.leader.clone());
                match answer {
                    LogAnswer::Page(page) if source.is_author_of(&page, env.namespace()) => {
                        self.logs.add(&node, &page, now);
                        if page.lines.len() == PAGE_SIZE {
                            sources.push(source);
                        }
                    }
                    LogAnswer::Page(_) | LogAnswer::Absent => self.logs.add_absent(&node),
                    LogAnswer::Silent => self.logs.add_silent(&node, now),
                }
            }
        }
    }
}

impl Source {
    /// Whether the page is from the node that was asked. The address of a node that is gone may belong to another pod
    /// by now.
    fn is_author_of(&self, page: &RunLog, namespace: &str) -> bool {
        let signature = Signature { namespace: &page.namespace, node: page.node.as_deref() };
        self.node.as_ref().is_none_or(|node| signature.is_of(node, self.is_server, namespace))
    }
}
