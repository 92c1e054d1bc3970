//! Reads the pods of a cluster, and asks dkron which of them are its members.

use anyhow::Context as _;
use futures_util::future::join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::{Client, ResourceExt as _};
use serde::de::IgnoredAny;
use tokio::time::timeout;

use super::records::{self, Saved};
use super::steps::{Direction, Node, Progress, Step};
use crate::cli::cluster::api_client::{self, POD_TIMEOUT, PodProxy, list_in};
use crate::common::config::options::{Role, Storage};
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::dkron::Dkron;
use crate::dkron::types::Member;
use crate::injection::Profile;

pub struct Observed {
    pub direction: Direction,
    pub set: StatefulSet,
    pub profile: Profile,
    pub is_opted_in: bool,
    pub has_other_injected_servers: bool,
    /// The servers and agents of the cluster. `nodes` has the same order.
    pub pods: Vec<Pod>,
    pub nodes: Vec<Node>,
    /// The namespace's other pods that run dkron. The command does not replace them.
    pub bystanders: Vec<Pod>,
    pub saved: Option<Saved>,
}

impl Observed {
    pub async fn read(client: &Client, set: Option<&str>, direction: Direction) -> anyhow::Result<Self> {
        let namespace = client.default_namespace();
        let path = format!("/api/v1/namespaces/{namespace}");
        let (object, mut sets, pods) = tokio::try_join!(
            api_client::get::<Namespace>(client, &path),
            list_in::<StatefulSet>(client, namespace, ""),
            list_in::<Pod>(client, namespace, ""),
        )?;
        sets.retain(|set| Profile::of_servers(set).is_some());
        let names = sets.iter().map(|set| set.metadata.name()).collect();
        let name =
            api_client::select_cluster(set, &names, &format!("StatefulSet of dkron servers in namespace {namespace}"))?;
        let is_only_cluster = sets.len() == 1;
        let set = sets.into_iter().find(|set| set.metadata.name() == name).context("the StatefulSet is gone")?;

        let is_server = |pod: &Pod| pod.metadata.owning_set() == Some(&name);
        let has_other_injected_servers =
            pods.iter().any(|pod| pod.metadata.is_injected() && pod.metadata.server_of().is_some_and(|it| it != name));
        let (mut pods, others): (Vec<_>, Vec<_>) =
            pods.into_iter().filter(|pod| !pod.has_finished()).partition(is_server);
        let answers = join_all(pods.iter().map(|pod| Answer::read(client, pod))).await;
        let leader = pods.iter().zip(&answers).find(|(_, answer)| answer.leads);
        let members = match leader {
            Some((pod, _)) => Dkron(&PodProxy::to_dkron(client, pod)).members().await?,
            None => Vec::new(),
        };
        let leaders_jobs = leader.and_then(|(_, answer)| answer.jobs);
        let describe = |(pod, answer): (&Pod, &Answer)| {
            let node = describe(pod, &members);
            let is_new = node.is_injected == (direction == Direction::In);
            let follows = answer.jobs.is_some() && (!is_new || answer.jobs == leaders_jobs);
            Node { is_server: true, is_leader: answer.leads, is_healthy: node.is_healthy && follows, ..node }
        };
        let mut nodes: Vec<_> = pods.iter().zip(&answers).map(describe).collect();

        let mut bystanders = Vec::new();
        for pod in others.into_iter().filter(|pod| !pod.metadata.has_opted_out()) {
            let Some(profile) = Profile::of(&pod) else { continue };
            let node = self::describe(&pod, &members);
            let is_recreated = pod.metadata.controller().is_some_and(|owner| owner.kind != "Job");
            let is_agent =
                profile.role == Some(Role::Agent) || (profile.role.is_none() && pod.metadata.owning_set().is_none());
            // A plain agent that is no member before the opt-in belongs elsewhere, or cannot join.
            let may_be_joining = is_only_cluster && (node.is_injected || direction == Direction::Out);
            if is_agent && is_recreated && (node.member.is_some() || may_be_joining) {
                nodes.push(node);
                pods.push(pod);
            } else {
                bystanders.push(pod);
            }
        }
        let (profile, saved) =
            (Profile::of_servers(&set).context("the StatefulSet is gone")?, records::read(client, &name).await?);
        let is_opted_in = object.metadata.is_opted_in();
        Ok(Self { direction, set, profile, is_opted_in, has_other_injected_servers, pods, nodes, bystanders, saved })
    }

    pub fn name(&self) -> &str {
        self.set.metadata.name()
    }

    pub fn is_set_opted_out(&self) -> bool {
        self.set.metadata.has_opted_out()
    }

    /// Whether the labels give new pods the wanted kind.
    pub fn has_labels(&self) -> bool {
        (self.is_opted_in && !self.is_set_opted_out()) == (self.direction == Direction::In)
    }

    /// Whether the server's successor may start without the jobs.
    pub fn may_lose_jobs(&self) -> bool {
        self.set.ordinals().len() == 1 && self.profile.storage != Some(Storage::Persistent)
    }

    pub fn has_only_plain_servers(&self) -> bool {
        self.leader().is_some() && !self.nodes.iter().any(|node| node.is_server && node.is_injected)
    }

    pub fn leader(&self) -> Option<&Pod> {
        self.pods.iter().zip(&self.nodes).find_map(|(pod, node)| node.is_leader.then_some(pod))
    }

    pub fn progress(&self) -> Progress<'_> {
        let (replicas, pending) = (self.set.ordinals().len(), self.saved.as_ref().map(|saved| &saved.replacement));
        Progress { direction: self.direction, nodes: &self.nodes, replicas, pending, now: Timestamp::now() }
    }

    pub fn next_step(&self) -> Step {
        self.progress().next_step()
    }
}

fn describe(pod: &Pod, members: &[Member]) -> Node {
    // A member whose pod was replaced stays alive for some seconds under the same name.
    let advertises_a_service = |member: &Member| pod.metadata.is_injected() && member.name == pod.metadata.name();
    let member =
        members.iter().find(|member| member.is_alive() && (member.addr == pod.ip() || advertises_a_service(member)));
    let is_ready = !pod.metadata.is_injected() || pod.is_ready() || pod.is_ready_only_as_leader();
    Node {
        pod: pod.name_any(),
        uid: pod.uid().unwrap_or_default(),
        member: member.map(|member| member.name.clone()),
        created_at: pod.creation_timestamp().map(|time| time.0).unwrap_or_default(),
        is_injected: pod.metadata.is_injected(),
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
}

impl Answer {
    async fn read(client: &Client, pod: &Pod) -> Self {
        let proxy = PodProxy::to_dkron(client, pod);
        let read = async {
            proxy.get::<IgnoredAny>("/v1/leader").await.ok()?;
            let leads = proxy.is_leader().await && Dkron(&proxy).is_scheduler_running().await.ok()? != Some(false);
            Some(Self { leads, jobs: Dkron(&proxy).count_jobs().await.ok() })
        };
        timeout(2 * POD_TIMEOUT, read).await.ok().flatten().unwrap_or_default()
    }
}
