//! Decides the next step of `opt-in` or `opt-out`, from the pods and the saved jobs alone. Does no I/O.
//!
//! The command replaces one pod at a time. It saves the jobs in a Secret and removes the pod, waits until the pod's
//! successor has joined, and then compares the jobs with the saved ones. While that Secret exists, the replacement is
//! pending. [`Progress::next_step`] remembers nothing between calls, so a repeated command goes on where an interrupted
//! one has stopped.
//!
//! A plain pod runs dkron without injection. A member is a node in dkron's own list of members.

use std::collections::BTreeSet;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::owners::{Manner, Rollout};

/// Plain dkron gives up if Serf still has its name under an old address, which it has for up to a minute.
const NAME_TIMEOUT: SignedDuration = SignedDuration::from_secs(90);

/// A new pod that is no member after this time has a problem.
const JOIN_TIMEOUT: SignedDuration = SignedDuration::from_mins(3);

/// A new pod whose dkron leads is normally ready by this age.
const READY_TIME: SignedDuration = SignedDuration::from_secs(20);

/// A command removes its pod within this time of saving the jobs.
const REMOVAL_TIME: SignedDuration = SignedDuration::from_secs(15);

/// An agent that has no successor after this time will not get one.
const CREATION_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);

/// The command that is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    OptIn,
    OptOut,
    /// An opt-out that leaves the namespace, the agents and the job backup alone.
    Uninject,
}

impl Goal {
    pub fn direction(self) -> Direction {
        if self == Self::OptIn { Direction::In } else { Direction::Out }
    }
}

/// Whether the pods are to become injected (`In`) or plain (`Out`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    In,
    Out,
}

impl Direction {
    pub fn kind_of_pod(self) -> &'static str {
        if self == Self::In { "injected" } else { "plain dkron" }
    }
}

/// A server or an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "these are independent observations")]
pub struct Node {
    pub pod: String,
    pub uid: String,
    /// Its name in dkron, if it is a live member.
    pub member: Option<String>,
    pub created_at: Timestamp,
    pub manner: Manner,
    /// How long it must be ready in order to count as healthy.
    pub min_ready: SignedDuration,
    /// How long it took from its creation until it was ready.
    pub start_time: SignedDuration,
    /// Whether its owner is rolling out another template.
    pub is_owner_rolling: bool,
    pub is_server: bool,
    pub is_leader: bool,
    pub is_injected: bool,
    /// Whether Kubernetes would replace it as soon as the command lets the rollout go on.
    pub is_outdated: bool,
    pub is_terminating: bool,
    /// Whether it is a live member. A server must also follow the leader, and have its jobs.
    pub is_healthy: bool,
}

/// The replacement of a pod, from the save of the jobs to their comparison.
#[derive(Clone, Debug, Default)]
pub struct Replacement {
    /// The UID of the pod that is being replaced.
    pub uid: String,
    /// When the jobs were saved.
    pub since: Timestamp,
    /// The pods of the agents that were members then.
    pub agents: BTreeSet<String>,
}

impl Replacement {
    /// Whether an agent may still be on its way back. The successor of an only server knows no agent until that has
    /// joined again.
    pub fn awaits_agent(&self, pod: &str, replicas: usize, now: Timestamp) -> bool {
        replicas == 1 && self.agents.contains(pod) && now.duration_since(self.since) < NAME_TIMEOUT
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Do nothing yet, for this reason.
    Wait(String),
    /// Save the jobs, and remove the pod with this name.
    Replace(String),
    /// Finish the pending replacement, by comparing the jobs with the saved ones.
    Compare,
    Done,
}

/// How far the command has come.
pub struct Progress<'a> {
    pub direction: Direction,
    pub nodes: &'a [Node],
    pub replicas: usize,
    pub pending: Option<&'a Replacement>,
    pub now: Timestamp,
}

impl<'a> Progress<'a> {
    /// Whether the pod still has to be replaced.
    pub fn is_due(&self, node: &Node) -> bool {
        node.is_outdated || node.is_injected != (self.direction == Direction::In)
    }

    /// The pods that are still to be replaced: the followers, the leader, and then the agents. A plain agent never
    /// finds the successor of an only server, so there the agents are injected first.
    pub fn queue(&self) -> Vec<&'a Node> {
        let agents_come_first = self.replicas == 1 && self.direction == Direction::In;
        let mut queue: Vec<_> = self.nodes.iter().rev().filter(|node| self.is_due(node)).collect();
        // `false` sorts first. So among the servers, and among the agents, an unhealthy pod goes before the healthy
        // ones.
        queue.sort_by_key(|node| (node.is_server == agents_come_first, node.is_healthy, node.is_leader));
        queue
    }

    /// The pods that have been created since the pending replacement began.
    fn new_nodes(&self) -> impl Iterator<Item = &'a Node> {
        self.nodes
            .iter()
            .filter(|node| self.pending.is_some_and(|it| it.since <= node.created_at && it.uid != node.uid))
    }

    /// Why the next pod would fare no better than the one that has just been replaced.
    pub fn find_setback(&self) -> Option<String> {
        let wrong = self.new_nodes().find(|node| self.is_due(node));
        let wrong = wrong.map(|node| format!("the new pod {} is not {}", node.pod, self.direction.kind_of_pod()));
        wrong.or_else(|| self.new_nodes().next().is_none().then(|| "the pod has no successor; see the Events".into()))
    }

    /// A new pod that has had its time, and is still no healthy member.
    pub fn find_straggler(&self) -> Option<&'a Node> {
        let is_late = |node: &Node| self.now.duration_since(node.created_at) > JOIN_TIMEOUT + node.min_ready;
        self.new_nodes().find(|node| !node.is_healthy && is_late(node))
    }

    /// The agents that a step may wait for: all while an agent is being replaced, and otherwise none. No agent may keep
    /// the jobs of a replaced server from being restored.
    fn awaited_agents(&self) -> impl Iterator<Item = &'a Node> {
        let is_replaced = |node: &Node| self.pending.is_none_or(|it| it.uid == node.uid || it.since <= node.created_at);
        let is_for_agent = self.pending.is_some() && !self.nodes.iter().any(|node| node.is_server && is_replaced(node));
        self.nodes.iter().filter(move |node| is_for_agent && !node.is_server)
    }

    /// A server that a command has replaced, and that has had its time to become healthy.
    pub fn find_late_server(&self, replaced: &BTreeSet<String>) -> Option<&'a Node> {
        let is_late = |node: &Node| !node.is_healthy && self.now.duration_since(node.created_at) > JOIN_TIMEOUT;
        self.nodes
            .iter()
            .find(|node| node.is_server && !self.is_due(node) && replaced.contains(&node.pod) && is_late(node))
    }

    /// Why the rollout that the command has started cannot go on.
    pub fn find_failed_rollout(&self) -> Option<String> {
        self.awaited_agents().find_map(|node| match &node.manner {
            Manner::Restart(Rollout { name, is_in_progress: true, failure: Some(cause), .. }) => {
                Some(format!("the rollout of {name} cannot create its pod: {cause}"))
            }
            _ => None,
        })
    }

    /// Whether the pending replacement is that of `node`, whose old pod therefore still exists.
    fn is_pending(&self, node: &Node) -> bool {
        self.pending.is_some_and(|pending| pending.uid == node.uid)
    }

    /// Attends to the servers first, then to a rollout of agents, and then to the pending replacement. Only if none of
    /// them needs anything does it take the next pod of the queue.
    pub fn next_step(&self) -> Step {
        if let Some(node) =
            self.nodes.iter().find(|node| node.is_terminating && (node.is_server || self.pending.is_some()))
        {
            return Step::Wait(format!("{} is stopping", node.pod));
        }
        if let Some(step) = self.step_for_servers() {
            return step;
        }
        for node in self.awaited_agents() {
            if let Manner::Restart(rollout) = &node.manner
                && rollout.is_in_progress
            {
                return Step::Wait(format!("the rollout of {} is in progress", rollout.name));
            }
        }
        let Some(pending) = self.pending else {
            let next = self.queue().into_iter().find(|node| !node.is_terminating);
            return next.map_or(Step::Done, |node| Step::Replace(node.pod.clone()));
        };
        self.step_for_pending(pending)
    }

    /// Returns `None` if all servers exist and are healthy.
    fn step_for_servers(&self) -> Option<Step> {
        let servers = || self.nodes.iter().filter(|node| node.is_server);
        if servers().count() < self.replicas {
            return Some(Step::Wait(
                "Kubernetes is creating a server's pod; if this lasts, see the StatefulSet's Events".into(),
            ));
        }
        let has_leader = servers().any(|node| node.is_leader);
        let age = |node: &Node| self.now.duration_since(node.created_at);
        // Only a new pod of the wanted kind is worth waiting for, unless it is plain dkron that has given up.
        let is_stuck = |node: &Node| (self.is_due(node) || !node.is_injected) && has_leader && age(node) > NAME_TIMEOUT;
        let unhealthy: Vec<_> = servers().filter(|node| !node.is_healthy).collect();
        match unhealthy[..] {
            [] => None,
            // An interrupted command may have made this server leave.
            [node] if self.is_pending(node) || is_stuck(node) => Some(Step::Replace(node.pod.clone())),
            // The jobs of an only server must come back, even if another container keeps its pod from being ready.
            [node] if self.replicas == 1 && node.is_leader && self.pending.is_some() && age(node) > READY_TIME => {
                Some(Step::Compare)
            }
            _ if !has_leader => Some(Step::Wait("the cluster has no leader with a scheduler".into())),
            [node, ..] => Some(Step::Wait(format!("{} has not joined, or has not caught up", node.pod))),
        }
    }

    /// Waits until the replaced pod's successor has joined, and then compares the jobs.
    fn step_for_pending(&self, pending: &Replacement) -> Step {
        let has_old_pod = self.nodes.iter().any(|node| self.is_pending(node));
        if has_old_pod && self.now.duration_since(pending.since) < REMOVAL_TIME {
            return Step::Wait("another command may be about to replace a pod".into());
        }
        let is_away = |node: &&Node| {
            node.is_injected && node.member.is_none() && pending.awaits_agent(&node.pod, self.replicas, self.now)
        };
        if let Some(agent) = self.nodes.iter().find(is_away) {
            return Step::Wait(format!("{} has not joined", agent.pod));
        }
        let expects_pod = !has_old_pod && self.now.duration_since(pending.since) < CREATION_TIMEOUT;
        match self.new_nodes().min_by_key(|node| node.is_healthy) {
            Some(node) if !node.is_healthy => Step::Wait(format!("{} has not joined", node.pod)),
            None if expects_pod => Step::Wait("the new agent has not been created".into()),
            _ => Step::Compare,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a pod: `s` for a server or `a` for an agent, and then `L` for the leader, `+` for an injected pod, `n` for
    /// a new one, `o` for an outdated one, `r` for one in a rollout, `?` for an unhealthy one and `x` for a terminating one. `pending` is the position of the replaced pod.
    fn next(direction: Direction, pods: &str, pending: Option<usize>) -> Step {
        let at = |second| Timestamp::from_second(second).unwrap();
        let rollout =
            Rollout { resource: "deployments", name: "a".into(), is_in_progress: true, surges: true, failure: None };
        let node = |(index, word): (usize, &str)| Node {
            pod: index.to_string(),
            uid: if word.contains('n') { "new".into() } else { index.to_string() },
            member: (!word.contains('?')).then(|| index.to_string()),
            manner: if word.contains('r') { Manner::Restart(rollout.clone()) } else { Manner::Evict },
            created_at: at(if word.contains('n') { 990 } else { 0 }),
            is_server: word.contains('s'),
            is_leader: word.contains('L'),
            is_injected: word.contains('+'),
            is_outdated: word.contains('o'),
            is_terminating: word.contains('x'),
            is_healthy: !word.contains('?'),
            ..Node::default()
        };
        let nodes: Vec<_> = pods.split(' ').enumerate().map(node).collect();
        let pending = pending.map(|index| Replacement {
            uid: index.to_string(),
            since: at(980),
            agents: nodes.iter().map(|node| node.pod.clone()).collect(),
        });
        let replicas = if pods.matches('s').count() > 1 { 3 } else { 1 };
        Progress { direction, nodes: &nodes, replicas, pending: pending.as_ref(), now: at(1000) }.next_step()
    }

    fn replace(index: usize) -> Step {
        Step::Replace(index.to_string())
    }

    #[test]
    fn replaces_the_followers_the_leader_and_then_the_agents() {
        let steps = ["s s sL a", "s s+ sL a", "s+ s+ sL a", "s+L s+ s+ a", "s+L s+ s+ a+"]
            .map(|pods| next(Direction::In, pods, None));
        assert_eq!(steps, [replace(1), replace(0), replace(2), replace(3), Step::Done]);
        assert_eq!([next(Direction::In, "sL a", None), next(Direction::Out, "s+L a+", None)], [replace(1), replace(0)]);
    }

    #[test]
    fn replaces_an_outdated_pod_although_it_is_of_the_wanted_kind() {
        assert_eq!(["sL so s", "sLo s s"].map(|pods| next(Direction::Out, pods, None)), [replace(1), replace(0)]);
    }

    #[test]
    fn waits_for_the_whole_rollout_of_an_owner() {
        assert!(matches!(next(Direction::In, "s+L ar a+nr", Some(1)), Step::Wait(_)));
        assert!(matches!(next(Direction::In, "s+nL a+?", Some(9)), Step::Wait(_)), "the agent has yet to join again");
        assert!(matches!(next(Direction::In, "s+L ax a+n a+n", Some(9)), Step::Wait(_)));
        assert_eq!(next(Direction::Out, "snL a+r", Some(9)), Step::Compare, "the server's jobs come first");
    }

    #[test]
    fn leaves_the_saved_jobs_to_a_command_that_has_just_saved_them() {
        let nodes = [Node { is_server: true, is_leader: true, is_healthy: true, ..Node::default() }];
        let (pending, now) = (Replacement::default(), Timestamp::UNIX_EPOCH);
        let progress = Progress { direction: Direction::In, nodes: &nodes, replicas: 1, pending: Some(&pending), now };
        assert!(matches!(progress.next_step(), Step::Wait(_)));
    }

    #[test]
    fn takes_no_healthy_server_while_another_is_missing() {
        for (pods, pending) in [
            ("s sL", None),
            ("s sL sx", Some(2)),
            ("s sL s+n?", Some(2)),
            ("s? sL s?", None),
            ("s? s? s?", None),
            ("s sL s+?", None),
        ] {
            assert!(matches!(next(Direction::In, pods, pending), Step::Wait(_)), "{pods}");
        }
        assert_eq!(next(Direction::In, "s? sL s", None), replace(0), "the broken one goes first");
        assert_eq!(next(Direction::Out, "s sL s+?", None), replace(2), "it has stalled the opt-in");
        assert!(matches!(next(Direction::In, "s?", None), Step::Wait(_)), "its jobs have not been saved");
    }

    #[test]
    fn continues_after_an_interruption_at_each_point() {
        assert_eq!(next(Direction::In, "s sL s", Some(2)), Step::Compare, "the jobs were only saved");
        assert_eq!(next(Direction::In, "s?", Some(0)), replace(0), "the server has left");
        assert_eq!(next(Direction::In, "s sL s+n", Some(2)), Step::Compare);
        assert_eq!(next(Direction::In, "s+L?", Some(9)), Step::Compare, "the only server does not get ready");
        assert!(matches!(next(Direction::In, "s+nL?", Some(9)), Step::Wait(_)));
        assert!(matches!(next(Direction::In, "s+L s+ s+ a+n?", Some(3)), Step::Wait(_)));
        assert_eq!(next(Direction::Out, "s sL s+n", Some(2)), Step::Compare, "an opt-in is being undone");
    }
}
