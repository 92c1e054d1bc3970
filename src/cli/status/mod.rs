//! How a dkron cluster is, in one table: from what Kubernetes, the wrappers and dkron say. Pure.

pub mod command;
pub mod fetch;

use std::fmt;

use serde_json::Value;

use crate::cli::text_wrap::{COLUMNS, wrap};
use crate::common::names::{annotation, env};
use crate::common::protocol::state::{Phase, State};

/// serf's number for a member that is alive.
const ALIVE: u8 = 1;

/// All that was seen of one cluster.
#[derive(Debug, Default)]
pub struct Status {
    /// `namespace/name`.
    pub title: String,
    /// Its StatefulSet; null for bare pods.
    pub set: Value,
    /// Those that are there or are wanted.
    pub servers: Vec<Server>,
    /// dkron's `/v1/members`, if any server tells them.
    pub members: Option<Vec<Value>>,
}

/// One server.
#[derive(Debug)]
pub struct Server {
    /// Of its pod.
    pub name: String,
    /// Null where it is missing.
    pub pod: Value,
    /// What its wrapper says, or why that is not known.
    pub state: Result<State, String>,
}

impl Status {
    /// Those who say that they lead.
    pub fn leaders(&self) -> Vec<&State> {
        self.states().filter(|state| state.leads).collect()
    }

    /// Exactly one leads: by its own word, or by that of others where it cannot be asked.
    pub fn leader(&self) -> Option<&str> {
        let is_unasked = |name: &&str| {
            self.servers.iter().any(|server| server.name == *name && !server.pod.is_null() && server.state.is_err())
        };
        match self.leaders()[..] {
            [leader] => Some(&leader.pod),
            [] => self.states().filter_map(|state| Some(&*state.leader.as_ref()?.name)).find(is_unasked),
            _ => None,
        }
    }

    fn states(&self) -> impl Iterator<Item = &State> {
        self.servers.iter().flat_map(|server| &server.state)
    }

    /// raft's voters, by the leader's word if there is one.
    fn voters(&self) -> Vec<&str> {
        let raft = self.leaders().into_iter().chain(self.states()).find_map(State::configuration).unwrap_or_default();
        raft.iter().filter(|server| server.voter).map(|server| &*server.id).collect()
    }

    fn headline(&self) -> String {
        let (leaders, voters) = (self.leaders(), self.voters());
        let run = self.states().filter(|state| state.up && voters.contains(&&*state.node)).count();
        let quorum = format!("{run} of {} voters answer, a quorum is {}", voters.len(), voters.len() / 2 + 1);
        match self.leader() {
            Some(leader) if leaders.is_empty() => format!("{leader} leads, by the word of its followers"),
            Some(leader) if self.servers.iter().any(Server::is_plain) => {
                format!("{leader} leads, beside plain servers")
            }
            Some(leader) => format!("{leader} leads; {quorum}"),
            None if leaders.len() > 1 => {
                let names: Vec<_> = leaders.iter().map(|state| &*state.pod).collect();
                format!("MORE THAN ONE LEADER ({}): if that lasts, jobs run twice", names.join(", "))
            }
            None if self.servers.is_empty() => "scaled to 0, so no job runs".into(),
            None if self.states().next().is_none() => "no wrapper answers, so no leader is known".into(),
            None if voters.is_empty() => "NO LEADER, so no job runs: not bootstrapped yet".into(),
            None => format!("NO LEADER, so no job runs; {quorum}"),
        }
    }

    fn row(&self, server: &Server) -> [String; 7] {
        let state = server.state.as_ref().ok();
        let node = state.map_or(&*server.name, |state| &state.node);
        let member = self.members.iter().flatten().find(|member| member["Name"] == node);
        [
            Some(&*server.name),
            Some(server.role()),
            Some(if self.voters().contains(&node) { "yes" } else { "no" }),
            state.and_then(|state| state.voter_for).map(age).as_deref(),
            variable(&server.pod, env::STORAGE),
            member.and_then(|member| member["Tags"]["version"].as_str()),
            state.map(|state| &*state.version),
        ]
        .map(|cell| cell.unwrap_or("-").replace(char::is_control, ""))
    }

    fn rollout(&self) -> Option<String> {
        let revision = self.set["status"]["updateRevision"].as_str()?;
        let pods = self.servers.iter().map(|server| &server.pod["metadata"]);
        let new: Vec<_> = pods.filter(|pod| pod["labels"]["controller-revision-hash"] == revision).collect();
        // A pod that is missing has no revision, and is no sign of a rollout.
        if new.len() == self.servers.iter().filter(|server| !server.pod.is_null()).count() {
            let since = new.iter().filter_map(|pod| pod["creationTimestamp"].as_str()).min()?;
            return Some(format!("Rollout: all have {revision}, the oldest pod since {since}"));
        }
        let told = self.set["metadata"]["annotations"][annotation::ROLLOUT_STATUS].as_str();
        let told: Value = told.and_then(|told| serde_json::from_str(told).ok()).unwrap_or_default();
        let note = told["note"].as_str().filter(|_| told["step"] != "done").map(|note| format!("; {note}"));
        Some(format!("Rollout: {} of {} have {revision}{}", new.len(), self.servers.len(), note.unwrap_or_default()))
    }
}

impl Server {
    fn is_plain(&self) -> bool {
        !self.pod.is_null() && variable(&self.pod, env::ROLE).is_none()
    }

    fn role(&self) -> &'static str {
        match &self.state {
            Ok(state) if state.leads => "leader",
            Ok(state) if state.phase.stops() => "stopping",
            Ok(state) if state.phase == Phase::Waiting => "waiting",
            Ok(state) if state.leader.is_some() => "follower",
            Ok(state) if state.up => "electing",
            Ok(_) => "starting",
            Err(_) if self.pod.is_null() => "missing",
            Err(_) if self.is_plain() => "plain",
            Err(_) if self.pod["status"]["phase"] == "Pending" => "pending",
            Err(_) => "silent",
        }
    }

    /// What it waits for, and for whom.
    fn note(&self) -> Option<String> {
        let status = &self.pod["status"];
        let list = |name: &str| status[name].as_array().into_iter().flatten();
        let unscheduled =
            list("conditions").find(|one| one["type"] == "PodScheduled").and_then(|one| one["message"].as_str());
        let mut containers = list("initContainerStatuses").chain(list("containerStatuses"));
        let held = unscheduled.or_else(|| containers.find_map(|one| one["state"]["waiting"]["reason"].as_str()));
        match &self.state {
            Ok(state) if state.voter_for.is_some() && state.phase == Phase::Serving => None,
            Ok(state) => state.reason.as_deref().map(str::to_owned),
            Err(_) if self.pod.is_null() => {
                Some("no pod; if that lasts, `dkron-ha check -n` with this namespace says why".into())
            }
            Err(_) if self.is_plain() => Some("not injected, so it cannot be asked".into()),
            Err(why) => Some(held.map_or_else(|| format!("its wrapper cannot be asked: {why}"), str::to_owned)),
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", wrap(&format!("{}: {}", self.title, self.headline()), ""))?;
        // What the other columns leave. Of a longer name the end is shown, which has the ordinal.
        let width = self.servers.iter().map(|server| server.name.len()).max().unwrap_or(0).clamp(6, COLUMNS - 56);
        let head = ["SERVER", "ROLE", "VOTER", "SINCE", "STORAGE", "DKRON", "WRAPPER"].map(String::from);
        let rows = self.servers.iter().map(|server| (self.row(server), server.note()));
        for ([name, role, voter, since, storage, dkron, wrapper], note) in [(head, None)].into_iter().chain(rows) {
            let name = name.get(name.len().saturating_sub(width)..).unwrap_or(&name);
            writeln!(f, "{name:width$}  {role:8}  {voter:5}  {since:5}  {storage:10.10}  {dkron:8.8}  {wrapper:.8}")?;
            f.write_str(&wrap(&note.unwrap_or_default(), "  "))?;
        }
        let is_agent = |member: &&Value| member["Status"] == ALIVE && member["Tags"]["server"] != "true";
        match &self.members {
            Some(members) => writeln!(f, "\nAgents: {} joined", members.iter().filter(is_agent).count())?,
            None => writeln!(f, "\nAgents: not known, since no dkron tells its members")?,
        }
        f.write_str(&wrap(&self.rollout().unwrap_or_default(), ""))
    }
}

/// The value of a variable in any container of a pod.
pub fn variable<'a>(pod: &'a Value, name: &str) -> Option<&'a str> {
    let lists = pod["spec"]["containers"].as_array()?.iter().filter_map(|container| container["env"].as_array());
    lists.flatten().find(|variable| variable["name"] == name)?["value"].as_str()
}

fn age(milliseconds: u64) -> String {
    match milliseconds / 1000 {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ 120..7_200 => format!("{}m", seconds / 60),
        seconds @ 7_200..172_800 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests;
