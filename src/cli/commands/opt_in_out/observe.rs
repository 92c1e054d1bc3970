//! Takes the snapshot from which `opt-in`, `opt-out` and `uninject` decide: reads the pods of a cluster, and asks dkron
//! which of them are its members.
//!
//! [`Observed::read`] describes each of the cluster's servers and agents as a [`Node`]. Any other dkron pod of the
//! namespace is left running, and counts as a bystander unless it has opted out. The command takes a new snapshot
//! before every step.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use futures_util::future::join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Container, Namespace, Pod};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::{Client, ResourceExt as _};
use serde::de::IgnoredAny;
use serde_json::Value;
use tokio::time::timeout;

use super::owners::{Manner, Owners};
use super::records::{self, Saved};
use super::steps::{Direction, Goal, Node, Progress, Step};
use crate::cli::cluster::api_client::{self, POD_TIMEOUT, PodProxy, list_in};
use crate::cli::cluster::select::{find_clusters, find_dkron_sets, select};
use crate::clusters::{DkronSet, NamespaceObjects, NextPods, objects};
use crate::common::config::options::{Role, Storage};
use crate::common::dkron_args::AGENT_SUBCOMMAND;
use crate::common::k8s::metadata::{MetadataExt as _, find_by_name};
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::label;
use crate::dkron::Dkron;
use crate::dkron::types::{Member, Tags};
use crate::injection::Profile;

/// The Serf tag that tells the members apart, whichever names and addresses they have.
const RPC_ADDRESS: &str = "rpc_addr";

/// One cluster and its namespace, at one moment.
#[expect(clippy::struct_excessive_bools, reason = "these are independent observations")]
pub struct Observed {
    pub goal: Goal,
    /// The StatefulSet of the servers.
    pub set: StatefulSet,
    /// The StatefulSets of those agents that the command replaces.
    agent_sets: Vec<StatefulSet>,
    /// The dkron settings in the servers' pod template.
    pub profile: Profile,
    /// Whether the namespace has the label that turns injection on.
    pub is_opted_in: bool,
    pub are_next_pods_injected: bool,
    /// Whether an opt-out has to leave the namespace opted in.
    pub keeps_namespace_label: bool,
    /// The servers and agents that the command replaces. `nodes` has the same order.
    pub pods: Vec<Pod>,
    pub nodes: Vec<Node>,
    /// Whether some of the cluster's agents stay injected, because the namespace stays opted in.
    pub has_remaining_agents: bool,
    /// Whether an interrupted `opt-out` has left a StatefulSet of agents with the strategy `OnDelete`.
    pub has_held_agents: bool,
    /// The namespace's other pods that run dkron.
    pub bystanders: Vec<Pod>,
    /// Why some agents are among the bystanders.
    pub reasons_to_leave: BTreeSet<String>,
    /// The Services and the budget that the cluster needs while it is injected.
    pub cluster_objects: Vec<Value>,
    cluster_names: Vec<String>,
    /// The jobs that were saved for a replacement which has not finished.
    pub saved: Option<Saved>,
}

impl Observed {
    /// Observes the cluster `set`, or the only one in the namespace.
    pub async fn read(client: &Client, set: Option<&str>, goal: Goal) -> anyhow::Result<Self> {
        let namespace = client.default_namespace();
        let path = format!("/api/v1/namespaces/{namespace}");
        let (object, sets, deployments, daemon_sets, mut pods) = tokio::try_join!(
            api_client::get::<Namespace>(client, &path),
            list_in::<StatefulSet>(client, namespace, ""),
            list_in(client, namespace, ""),
            list_in(client, namespace, ""),
            list_in::<Pod>(client, namespace, ""),
        )?;
        pods.retain(|pod| !pod.has_finished());
        let is_opted_in = object.metadata.is_opted_in();
        let namespace_objects = NamespaceObjects { is_opted_in, sets: &sets, pods: &pods };
        let clusters = find_clusters(namespace_objects);
        let cluster = select(set, clusters.clone(), &format!("dkron cluster in namespace {namespace}"))?;
        let name = cluster.name;
        let Some(set) = cluster.set() else {
            bail!(
                "the cluster {name} has no StatefulSet that would create its pods again; replace them yourself, and \
                 give them the label {}=false to opt out",
                label::INJECT
            );
        };

        let has_other_injected_cluster = clusters.iter().any(|other| other.name != name && other.is_injected());
        let mut observed = Self {
            goal,
            set: set.object.clone(),
            agent_sets: Vec::new(),
            profile: Profile::of_template(set.object).context("the pod template does not run dkron")?,
            is_opted_in,
            are_next_pods_injected: set.next_pods.are_injected(),
            keeps_namespace_label: goal == Goal::Uninject || (is_opted_in && has_other_injected_cluster),
            pods: cluster.servers.iter().copied().cloned().collect(),
            nodes: Vec::new(),
            has_remaining_agents: false,
            has_held_agents: false,
            bystanders: Vec::new(),
            reasons_to_leave: BTreeSet::new(),
            cluster_objects: objects::all(namespace, &cluster),
            cluster_names: clusters.iter().map(|cluster| cluster.name.to_owned()).collect(),
            saved: None,
        };

        observed.add_changed_agent_sets(&find_dkron_sets(namespace_objects));
        let (members, saved) = tokio::try_join!(observed.ask_servers(client), records::read(client, name))?;
        observed.saved = saved;
        let owners = Owners { sets: &sets, deployments: &deployments, daemon_sets: &daemon_sets };
        for pod in pods.iter().filter(|pod| !pod.metadata.has_opted_out() && pod.metadata.owning_set() != Some(name)) {
            observed.add_other_pod(pod, owners, &members);
        }
        Ok(observed)
    }

    /// Adds the StatefulSets of agents whose spec the webhook or an interrupted command has changed. It has to be
    /// changed back, even if they have no pod just now.
    fn add_changed_agent_sets(&mut self, sets: &[DkronSet<'_>]) {
        let removes_label = self.goal == Goal::OptOut && !self.keeps_namespace_label;
        for set in sets.iter().filter(|set| set.role == Role::Agent) {
            let is_held = set.object.metadata.is_rollout_held();
            self.has_held_agents |= is_held;
            let has_old_template = set.next_pods == NextPods::InjectedByOldTemplate;
            if (is_held && (removes_label || self.goal == Goal::OptIn)) || (has_old_template && removes_label) {
                self.agent_sets.push(set.object.clone());
            }
        }
    }

    /// Describes the servers, and returns the members that the leader knows.
    async fn ask_servers(&mut self, client: &Client) -> anyhow::Result<Vec<Member>> {
        let answers = join_all(self.pods.iter().map(|pod| Answer::read(client, pod))).await;
        let leader = self.pods.iter().zip(&answers).find(|(_, answer)| answer.leads);
        let members = match leader {
            Some((pod, _)) => Dkron(&PodProxy::to_dkron(client, pod)).members().await?,
            None => Vec::new(),
        };
        let leaders_jobs = leader.and_then(|(_, answer)| answer.jobs);
        let describe = |(pod, answer): (&Pod, &Answer)| {
            // A server may advertise the address of a Service, so it is asked who it is.
            let is_member = |member: &&Member| {
                answer.address.is_some() && member.tags.get(RPC_ADDRESS) == answer.address.as_deref()
            };
            let node = describe(pod, Some(&self.set), members.iter().filter(|it| it.is_alive()).find(is_member));
            // A server that has been replaced must have caught up, so it needs as many jobs as the leader.
            let is_new = node.is_injected == (self.direction() == Direction::In);
            let follows = answer.jobs.is_some() && (!is_new || answer.jobs == leaders_jobs);
            Node { is_server: true, is_leader: answer.leads, is_healthy: node.is_healthy && follows, ..node }
        };
        self.nodes = self.pods.iter().zip(&answers).map(describe).collect();
        Ok(members)
    }

    /// Adds a pod that is not from the servers' StatefulSet, either as an agent to replace or as a bystander.
    fn add_other_pod(&mut self, pod: &Pod, owners: Owners<'_>, members: &[Member]) {
        let Some(profile) = Profile::of(pod) else { return };
        let owner = pod.metadata.owning_set().and_then(|name| find_by_name(owners.sets, name));
        let node = describe_agent(pod, owner, owners, members);
        let is_in = self.direction() == Direction::In;
        let is_recreated = pod.metadata.controller().is_some_and(|owner| owner.kind != "Job");
        let is_agent = profile.role == Some(Role::Agent) || (profile.role.is_none() && owner.is_none());
        let may_be_joining = self.may_be_joining(pod, &node);
        // An agent leaves the cluster before its runs have ended.
        let is_leaving =
            node.is_terminating && self.saved.as_ref().is_some_and(|it| it.replacement.agents.contains(&node.pod));
        let is_own_agent = is_agent && is_recreated && (node.member.is_some() || may_be_joining || is_leaving);

        // An interrupted opt-out has only labelled the StatefulSet that it still holds, so the opt-in undoes that.
        if is_in && owner.is_some_and(|set| set.metadata.has_opted_out() && !set.metadata.is_rollout_held()) {
            return;
        }
        let is_replaced = is_own_agent && (is_in || !self.keeps_namespace_label);
        if is_replaced && let Manner::Leave(reason) = node.manner {
            self.reasons_to_leave.extend((node.is_injected != is_in).then_some(reason));
            self.bystanders.push(pod.clone());
        } else if is_replaced {
            let is_listed = |set: &&StatefulSet| find_by_name(&self.agent_sets, set.metadata.name()).is_some();
            let new_set = owner.filter(|set| !is_listed(set)).cloned();
            self.agent_sets.extend(new_set);
            self.nodes.push(node);
            self.pods.push(pod.clone());
        } else {
            self.has_remaining_agents |= is_own_agent && node.is_injected;
            self.bystanders.push(pod.clone());
        }
    }

    /// Whether a pod that is no member may be an agent on its way into this cluster.
    fn may_be_joining(&self, pod: &Pod, node: &Node) -> bool {
        let (is_in, is_only_cluster) = (self.direction() == Direction::In, self.cluster_names.len() == 1);
        // A plain agent that is no member before the opt-in belongs elsewhere, or cannot join.
        let could_join = is_only_cluster && !self.set.ordinals().is_empty() && (node.is_injected || !is_in);
        let is_expected = self.saved.as_ref().map(|saved| &saved.replacement).is_some_and(|replacement| {
            replacement.since <= node.created_at
                || replacement.awaits_agent(&node.pod, self.set.ordinals().len(), Timestamp::now())
        });
        // A pod that only has dkron's image, such as a toolbox, never joins.
        could_join && (is_expected || starts_dkron(pod))
    }

    pub fn name(&self) -> &str {
        self.set.metadata.name()
    }

    pub fn direction(&self) -> Direction {
        self.goal.direction()
    }

    /// The StatefulSets of the servers and of the agents.
    pub fn sets(&self) -> impl Iterator<Item = &StatefulSet> {
        [&self.set].into_iter().chain(&self.agent_sets)
    }

    pub fn is_cluster(&self, name: &str) -> bool {
        self.cluster_names.iter().any(|cluster| cluster == name)
    }

    pub fn relabels_namespace(&self) -> bool {
        match self.direction() {
            Direction::In => !self.is_opted_in,
            Direction::Out => self.is_opted_in && !self.keeps_namespace_label,
        }
    }

    /// Whether the labels give new pods the wanted kind.
    pub fn has_labels(&self) -> bool {
        match self.direction() {
            Direction::In => self.is_opted_in && !self.set.metadata.has_opted_out(),
            Direction::Out => !self.are_next_pods_injected && (self.keeps_namespace_label || !self.is_opted_in),
        }
    }

    /// Whether the user's own rollout has not reached every server.
    pub fn has_unfinished_rollout(&self) -> bool {
        let mut servers = self.pods.iter().filter(|pod| pod.metadata.owning_set() == Some(self.name()));
        !self.set.metadata.is_rollout_held() && servers.any(|pod| pod.metadata.revision() != self.set.update_revision())
    }

    /// Whether a `partition` keeps some servers on an older template.
    pub fn has_canary(&self) -> bool {
        let rolling_update =
            self.set.spec.as_ref().and_then(|spec| spec.update_strategy.as_ref()?.rolling_update.as_ref());
        rolling_update.is_some_and(|update| update.partition > Some(0)) && self.has_unfinished_rollout()
    }

    /// Whether the server's successor may start without the jobs.
    pub fn may_lose_jobs(&self) -> bool {
        self.set.ordinals().len() == 1 && self.profile.storage != Some(Storage::Persistent)
    }

    pub fn has_only_plain_servers(&self) -> bool {
        self.leader().is_some() && !self.has_injected_server()
    }

    pub fn has_injected_server(&self) -> bool {
        self.nodes.iter().any(|node| node.is_server && node.is_injected)
    }

    pub fn leader(&self) -> Option<&Pod> {
        self.pods.iter().zip(&self.nodes).find_map(|(pod, node)| node.is_leader.then_some(pod))
    }

    /// The leader, unless an interrupted command has deleted its pod. That one can stop answering at any moment.
    pub fn lasting_leader(&self) -> Option<&Pod> {
        self.leader().filter(|pod| self.saved.is_none() || !pod.metadata.is_terminating())
    }

    pub fn progress(&self) -> Progress<'_> {
        let (replicas, pending) = (self.set.ordinals().len(), self.saved.as_ref().map(|saved| &saved.replacement));
        Progress { direction: self.direction(), nodes: &self.nodes, replicas, pending, now: Timestamp::now() }
    }

    pub fn next_step(&self) -> Step {
        // Until Kubernetes has seen a change, a deleted pod could come back from the previous template.
        let is_unseen =
            |set: &&StatefulSet| set.status.as_ref().and_then(|it| it.observed_generation) < set.metadata.generation;
        match self.sets().find(is_unseen) {
            Some(set) => Step::Wait(format!("Kubernetes has not seen the change to {} yet", set.metadata.name())),
            None => self.progress().next_step(),
        }
    }
}

/// Whether its manifest shows that the pod runs an agent.
fn starts_dkron(pod: &Pod) -> bool {
    pod.spec.iter().flat_map(|spec| &spec.containers).any(starts_agent)
}

pub fn starts_agent(container: &Container) -> bool {
    container.command.iter().chain(&container.args).flatten().any(|word| word.contains(AGENT_SUBCOMMAND))
}

/// Describes a pod that is no server of this cluster. `owner` is its StatefulSet, if it has one.
fn describe_agent(pod: &Pod, owner: Option<&StatefulSet>, owners: Owners<'_>, members: &[Member]) -> Node {
    // A member whose pod was replaced stays alive for some seconds, and a StatefulSet gives the new pod the same name.
    let is_named =
        |member: &Member| member.name == pod.metadata.name() && (owner.is_none() || pod.metadata.is_injected());
    let member = members.iter().find(|member| member.is_alive() && (member.addr == pod.ip() || is_named(member)));
    let is_settled = |since| Timestamp::now().duration_since(since) >= owners.min_ready(pod);
    let is_available = pod.is_ready() && pod.readiness_changed_at().is_none_or(is_settled);
    let node = describe(pod, owner, member);
    Node {
        manner: owners.manner(pod),
        min_ready: owners.min_ready(pod),
        start_time: pod
            .readiness_changed_at()
            .map_or(SignedDuration::ZERO, |time| time.duration_since(node.created_at)),
        is_owner_rolling: owners.is_rolling(pod),
        is_healthy: node.is_healthy && is_available,
        ..node
    }
}

/// Fills in the fields that servers and agents share.
fn describe(pod: &Pod, owner: Option<&StatefulSet>, member: Option<&Member>) -> Node {
    let is_ready = !pod.metadata.is_injected() || pod.is_ready() || pod.is_ready_only_as_leader();
    Node {
        pod: pod.name_any(),
        uid: pod.uid().unwrap_or_default(),
        member: member.map(|member| member.name.clone()),
        created_at: pod.creation_timestamp().map(|time| time.0).unwrap_or_default(),
        is_injected: pod.metadata.is_injected(),
        is_outdated: owner
            .is_some_and(|set| set.metadata.is_rollout_held() && pod.metadata.revision() != set.update_revision()),
        is_terminating: pod.metadata.is_terminating(),
        is_healthy: member.is_some() && is_ready,
        ..Node::default()
    }
}

/// What a server's own dkron says.
#[derive(Default)]
struct Answer {
    /// Whether it is the leader, and has started its scheduler.
    leads: bool,
    /// The number of its jobs, if it knows a leader.
    jobs: Option<usize>,
    /// The address at which the other members call it.
    address: Option<String>,
}

impl Answer {
    async fn read(client: &Client, pod: &Pod) -> Self {
        let proxy = PodProxy::to_dkron(client, pod);
        let read = async {
            let dkron = Dkron(&proxy);
            let (has_leader, is_leader) = tokio::join!(proxy.get::<IgnoredAny>("/v1/leader"), proxy.is_leader());
            has_leader.ok()?;
            let leads = is_leader.unwrap_or(false) && dkron.is_scheduler_running().await.ok()? != Some(false);
            let (jobs, tags) = tokio::join!(dkron.count_jobs(), dkron.own_tags());
            let address = tags.ok().and_then(|tags: Tags| tags.get(RPC_ADDRESS).map(str::to_owned));
            Some(Self { leads, jobs: jobs.ok(), address })
        };
        timeout(2 * POD_TIMEOUT, read).await.ok().flatten().unwrap_or_default()
    }
}
