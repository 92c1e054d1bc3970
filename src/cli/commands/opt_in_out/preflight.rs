//! What `opt-in` and `opt-out` do before their first change. [`describe`] writes the plan for the user, and
//! [`find_objections`] finds the reasons not to begin, such as an unfinished rollout. An objection stops the command
//! unless it has `--force`.
//!
//! [`wait_for_admission`] comes later, before each pod is removed. Nothing here changes the cluster.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use futures_util::future::join_all;
use k8s_openapi::api::authorization::v1::ResourceAttributes;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::{Api, Client};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::observe::{Observed, starts_agent};
use super::owners::Manner;
use super::steps::{Direction, Node};
use super::{POLL_INTERVAL, quiet_moment, removal};
use crate::cli::cluster::api_client::{PodProxy, dry_run_create};
use crate::cli::commands::check::admission::{check_pod_dry_run, sample_pod};
use crate::cli::commands::check::fetch::review_access;
use crate::cli::commands::uninject::dependents::{check_live_agents, check_live_policies, find_dependent_jobs};
use crate::cli::commands::uninject::policies::INJECTED_LABELS;
use crate::cli::offline::pods_for_workload;
use crate::cli::terminal::text_wrap::printable;
use crate::common::k8s::metadata::{MetadataExt, find_by_name};
use crate::common::k8s::pod::{Obstacle, PodExt as _};
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::{label, object};
use crate::common::text::list_names;
use crate::dkron::Dkron;
use crate::injection::KnownCluster;
use crate::injection::uninject::uses_leader_last;
use crate::job_backup::store::{self, Version};
use crate::job_definitions::source::JobSource;

pub const UNFINISHED_ROLLOUT: &str = "a rollout is unfinished, so the new pods would also get another template";

const SOON: SignedDuration = SignedDuration::from_mins(10);

/// The API server and the webhook see a new label within this time.
const LABEL_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the lines of the plan that are about the pods and the jobs.
pub async fn describe(client: &Client, observed: &Observed) -> anyhow::Result<String> {
    let (name, direction) = (observed.name(), observed.direction());
    let mut plan = String::new();
    let queue: Vec<_> = observed.progress().queue().into_iter().map(describe_queued_pod).collect();
    if !queue.is_empty() {
        writeln!(plan, "Replace these pods, one at a time and each at a quiet moment: {}.", queue.join(", "))?;
    }
    if direction == Direction::Out {
        writeln!(plan, "Delete the job backup and the list of missed runs. The Service {name}-leader stops working.")?;
    }
    if observed.may_lose_jobs() && !queue.is_empty() {
        writeln!(
            plan,
            "The only server has no volume, so its jobs are saved and restored, and their history is lost."
        )?;
    }
    let is_affected = |pod: &&Pod| pod.metadata.is_injected() != (direction == Direction::In);
    let others = list_names(observed.bystanders.iter().filter(is_affected).map(|pod| pod.metadata.name()));
    let changes_namespace = direction == Direction::In || !observed.keeps_namespace_label;
    if changes_namespace && !others.is_empty() {
        writeln!(
            plan,
            "These pods are left running, but will be {} when they are next created: {others}.",
            direction.kind_of_pod()
        )?;
    }
    for reason in &observed.reasons_to_leave {
        writeln!(plan, "Replace the other agents yourself: {reason}.")?;
    }
    if let Some(leader) = observed.lasting_leader() {
        writeln!(plan, "{}", describe_jobs(client, leader).await?)?;
    }
    Ok(plan)
}

fn describe_queued_pod(node: &Node) -> String {
    match &node.manner {
        Manner::Restart(rollout) => format!("{} (in a rollout of {})", node.pod, rollout.name),
        _ if node.is_leader => format!("{} (the leader)", node.pod),
        _ => node.pod.clone(),
    }
}

/// Counts the jobs, and names those that are running or due soon.
async fn describe_jobs(client: &Client, leader: &Pod) -> anyhow::Result<String> {
    let (proxy, now) = (PodProxy::to_dkron(client, leader), Timestamp::now());
    let jobs = Dkron(&proxy).jobs().await?;
    let running = match Dkron(&proxy).dispatched_executions().await {
        Ok(runs) => list_names(runs.iter().map(|run| &*run.job_name)),
        Err(_) => "unknown".into(),
    };
    let due_soon = jobs.iter().filter(|job| !quiet_moment::due_times(job, now..now + SOON).is_empty());
    let due = list_names(due_soon.map(|job| &*job.name));
    let [running, due] = [running, due].map(|names| if names.is_empty() { "none".into() } else { names });
    Ok(format!("Jobs: {}. Running: {running}. Due within {SOON:#}: {due}.", jobs.len()))
}

/// Returns the objections. It fails instead if not even `--force` could help.
pub async fn find_objections(client: &Client, observed: &Observed) -> anyhow::Result<Vec<String>> {
    let (set, direction) = (&observed.set, observed.direction());
    let namespace = client.default_namespace();
    let template = set.template_metadata();
    // Changing the template would start a rollout, so even --force cannot help with this.
    if direction == Direction::In && template.is_some_and(MetadataExt::has_opted_out) {
        ensure!(!set.metadata.is_rollout_held(), "`dkron-ha uninject` was interrupted; repeat that command first");
        bail!(
            "the pod template has the label {}=false; opt the namespace in and remove it, which starts an ordinary \
             rollout",
            label::INJECT
        );
    }

    let mut objections = Vec::new();
    if observed.saved.is_none() && observed.leader().is_none() {
        objections.push("the cluster has no leader that answers, so its jobs cannot be saved".into());
    }
    let (only_in_backup, protections) =
        tokio::join!(find_jobs_only_in_backup(client, observed), find_protections(client, observed));
    objections.extend(only_in_backup?.into_iter().chain(protections));
    if observed.has_unfinished_rollout() {
        objections.push(UNFINISHED_ROLLOUT.into());
    }

    // After an opt-out, the cluster must work without dkron-ha.
    if direction == Direction::Out {
        if let Some(leader) = observed.lasting_leader() {
            objections.extend(find_dependent_jobs(client, leader, true).await?);
        }
        objections.extend(find_missing_settings(client, observed).await?);
        objections.extend(check_live_policies(client, INJECTED_LABELS).await);
        objections.extend(check_live_agents(client, &json!(set), Some(KnownCluster::of(set)), INJECTED_LABELS).await);
        return Ok(objections);
    }

    // In an opt-in, the injected pods must be able to start and to join.
    let members = observed.progress().queue().into_iter().filter(|node| node.member.is_some());
    objections.extend(members.filter_map(|node| describe_broken_container(find_by_name(&observed.pods, &node.pod)?)));
    if observed.progress().replicas == 1 && !observed.has_injected_server() {
        let stranded = |reason| format!("a plain agent would not find the only server's successor, but {reason}");
        objections.extend(observed.reasons_to_leave.iter().map(stranded));
    }
    let faults = check_pod_dry_run(dry_run_create(client, namespace, &sidecars_pod(observed)).await, false)?;
    objections.extend(faults.iter().map(|fault| format!("{}; see `dkron-ha check -n {namespace}`", fault.problem)));
    Ok(objections)
}

/// Names a container of the pod that is not ready. dkron's own is left out, because its probe may only pass on the
/// leader.
fn describe_broken_container(pod: &Pod) -> Option<String> {
    let dkron = pod.spec.as_ref()?.containers.iter().find(|container| starts_agent(container))?;
    let broken =
        pod.status.as_ref()?.container_statuses.iter().flatten().find(|it| !it.ready && it.name != dkron.name)?;
    let cause = pod.obstacles().find_map(Obstacle::describe_if_unusual).map(|cause| format!(" ({cause})"));
    let (container, pod, cause) = (&broken.name, pod.metadata.name(), cause.unwrap_or_default());
    Some(printable(&format!(
        "the container {container} of {pod} is not ready{cause}, so its successor would not be either"
    )))
}

/// A pod that is about as large as the missing sidecars together. It shows whether a quota has room for those.
fn sidecars_pod(observed: &Observed) -> Value {
    let count = observed.nodes.iter().filter(|node| node.is_server && !node.is_injected).count();
    let mut pod = sample_pod();
    let first = pod["spec"]["containers"][0].clone();
    let further = (1..count).map(|index| {
        let mut container = first.clone();
        json_patch::merge(&mut container, &json!({"name": format!("sidecar-{index}"), "args": ["version"]}));
        container
    });
    pod["spec"]["containers"] = [first.clone()].into_iter().chain(further).collect();
    pod
}

/// Finds the budgets and the strategies that do not let the pods be replaced now.
pub async fn find_protections(client: &Client, observed: &Observed) -> Vec<String> {
    // The pod that an interrupted command has replaced may still count against a budget.
    if observed.saved.is_some() {
        return Vec::new();
    }
    let (set, queue) = (&observed.set, observed.progress().queue());
    let refusals =
        join_all(queue.iter().filter(|node| node.is_healthy).map(|node| removal::find_refusal(client, node))).await;
    let mut found: BTreeSet<_> = refusals.into_iter().flatten().collect();
    let rolling = list_names(queue.iter().filter(|node| node.is_owner_rolling).map(|node| &*node.pod));
    if !rolling.is_empty() {
        found.insert(format!("a rollout has not reached {rolling}, so the successors would also get another template"));
    }
    let failing = queue.iter().filter_map(|node| node.manner.rollout());
    found.extend(
        failing.filter_map(|it| Some(format!("{} cannot create a pod: {}", it.name, printable(it.failure.as_ref()?)))),
    );
    let is_own_choice = set.is_on_delete() && !set.metadata.is_rollout_held() && !uses_leader_last(&json!(set));
    if is_own_choice && queue.iter().any(|node| node.is_server) {
        found.insert("the servers have the update strategy OnDelete, so only their owner should delete them".into());
    }
    found.into_iter().collect()
}

/// The command deletes the backup of plain servers. If those have lost their data, it is the only copy of the jobs.
async fn find_jobs_only_in_backup(client: &Client, observed: &Observed) -> anyhow::Result<Option<String>> {
    let (name, namespace) = (observed.name(), client.default_namespace());
    let leader = observed.leader().filter(|_| observed.has_only_plain_servers() && observed.saved.is_none());
    let secret = Api::<Secret>::default_namespaced(client.clone()).get_opt(object::JOB_BACKUP_SECRET).await?;
    let backup = secret.and_then(|secret| secret.data?.remove(&store::list_key(name, Version::Latest)));
    let (Some(leader), Some(backup)) = (leader, backup) else { return Ok(None) };
    let live: BTreeSet<_> =
        Dkron(&PodProxy::to_dkron(client, leader)).jobs().await?.into_iter().map(|job| job.name).collect();
    let saved = JobSource::from_gzip(backup.0, usize::MAX)?.jobs;
    let missing =
        list_names(saved.iter().filter(|job| !job.ephemeral).map(|job| &*job.name).filter(|job| !live.contains(*job)));
    let fix = format!("`dkron-ha jobs export -n {namespace} {name} --copy=latest` prints them");
    Ok((!missing.is_empty()).then(|| format!("the backup would be deleted, but only it has the jobs {missing}; {fix}")))
}

/// Finds what the plain servers would lack in order to form a cluster, now and after their next restart.
async fn find_missing_settings(client: &Client, observed: &Observed) -> anyhow::Result<Vec<String>> {
    let (profile, replicas, service) =
        (&observed.profile, observed.progress().replicas, observed.set.headless_service());
    let stored = Api::<Service>::default_namespaced(client.clone()).get_opt(service).await?;
    let is_ours = stored.is_some_and(|it| it.metadata.label(label::MANAGED_BY) == Some(object::CONTROLLER));
    let needs_injection = |target: &String| {
        let names_service = target.split(['.', ':']).any(|part| part == service);
        (is_ours && names_service) || INJECTED_LABELS.iter().any(|label| target.contains(label))
    };
    let rules = [
        (
            replicas > 1 && profile.join_targets.is_empty(),
            "the servers have no --retry-join, so they would not find each other".into(),
        ),
        (
            replicas > 1 && profile.join_targets.iter().flatten().any(needs_injection),
            format!(
                "the servers join through labels or a Service of dkron-ha's; apply a headless Service {service} that \
                 selects your own labels"
            ),
        ),
        (
            replicas > 0 && !profile.bootstrap_expect.is_some_and(|expect| replicas / 2 < expect && expect <= replicas),
            format!("the servers need --bootstrap-expect={replicas} to form a cluster again"),
        ),
        (
            observed.has_remaining_agents,
            format!(
                "the namespace stays opted in for another cluster, so label the agents' pod template {}=false first",
                label::INJECT
            ),
        ),
    ];
    Ok(rules.into_iter().filter_map(|(is_broken, text)| is_broken.then_some(text)).collect())
}

/// Whether the user has the rights that replacing a pod takes.
pub async fn may_replace_pods(client: &Client) -> bool {
    let may = async |verb: &str, resource: &str| {
        let permission = ResourceAttributes {
            verb: Some(verb.into()),
            resource: Some(resource.into()),
            namespace: Some(client.default_namespace().into()),
            ..ResourceAttributes::default()
        };
        review_access(client, None, permission).await.is_ok_and(|review| review.is_allowed)
    };
    let reviews = ["create", "delete"].into_iter().flat_map(|verb| [may(verb, "pods"), may(verb, "secrets")]);
    !join_all(reviews).await.contains(&false)
}

/// Waits until a new server would be admitted, and be of the wanted kind.
pub async fn wait_for_admission(client: &Client, observed: &Observed) -> anyhow::Result<()> {
    let (began, wants_injection) = (Instant::now(), observed.direction() == Direction::In);
    let mut server = pods_for_workload(&json!(observed.set)).pop().context("the StatefulSet has no replica")?;
    server["metadata"]["ownerReferences"][0]["uid"] = json!(observed.set.metadata.uid);
    // Without its label, the sample pod only reaches the webhook through that of the namespace.
    let mut sample = sample_pod();
    sample["metadata"]["labels"] = json!({});
    let dry_run = |pod| dry_run_create::<Pod>(client, client.default_namespace(), pod);
    loop {
        let (server, sample) = tokio::join!(dry_run(&server), dry_run(&sample));
        // The server's name is taken, so its dry run can only show a refusal.
        let refusal = server.err().filter(|error| error.status != 409 && !error.message.contains("exceeded quota"));
        let follows_namespace = wants_injection || !observed.keeps_namespace_label;
        let is_wrong_kind = follows_namespace && sample.is_ok_and(|pod| pod.metadata.is_injected() != wants_injection);
        let problem = match refusal {
            Some(error) => format!("a new server would be refused: {error}"),
            None if is_wrong_kind => format!("a new pod would not be {}", observed.direction().kind_of_pod()),
            None => return Ok(()),
        };
        ensure!(began.elapsed() < LABEL_TIMEOUT, problem);
        sleep(POLL_INTERVAL).await;
    }
}
