//! `dkron-ha uninject`: undoes the injection in manifest files or in a live StatefulSet.

mod agents;
pub(super) mod policies;
mod rollback;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::{ArgGroup, Args};
use hyper::Method;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::cli::cluster::api_client::collections::{Collection, Collections};
use crate::cli::cluster::api_client::{self, PodProxy, list_in};
use crate::cli::cluster::kubeconfig::ClusterFlags;
use crate::cli::cluster::observe_health;
use crate::cli::exit::Exit;
use crate::cli::input::read_documents;
use crate::common::k8s::manifest;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::{annotation, label};
use crate::common::text::list_names;
use crate::controller::injected_sets::awaits_restart;
use crate::controller::observed::servers_of;
use crate::dkron::Dkron;
use crate::injection::KnownCluster;
use crate::injection::uninject::{has_join_configuration, uninject, uninject_live};
use crate::job_backup::pause::Mark;

const JOB_LIST_TIMEOUT: Duration = Duration::from_secs(30);

const UNCHECKED_WAITS: &str = "no leader has listed the jobs; after the rollout, run `dkron-ha jobs list`, and \
    `dkron-ha jobs unblock` for each job that is waiting, because plain dkron leaves those disabled";

/// Remove dkron-ha from manifest files or from a live StatefulSet
///
/// Removes what was injected and restores what was replaced. Prints a warning to stderr for each original value that is
/// no longer known, for each network policy that selects a label of injected pods, and for agents that could no longer
/// join their cluster.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("input").required(true))]
#[command(after_long_help = include_str!("../../../../docs/help/uninject.txt"))]
pub struct Uninject {
    /// Name of a live StatefulSet to opt out of injection; Kubernetes then replaces its pods with uninjected ones
    #[arg(group = "input")]
    set: Option<String>,
    /// Manifest file to uninject and print, or - for stdin; can be repeated
    #[arg(short, long = "filename", value_name = "FILE", group = "input")]
    filename: Vec<PathBuf>,
    /// Print the StatefulSet as the API server would store it, without changing it
    #[arg(long, conflicts_with = "filename")]
    dry_run: bool,
    /// Proceed even if a job is waiting, or the StatefulSet has no join setting, for example because that is in a file
    #[arg(long, conflicts_with = "filename")]
    force: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

struct UninjectOutput {
    stdout: String,
    warnings: Vec<String>,
}

impl Uninject {
    pub fn run(self) -> anyhow::Result<Exit> {
        let output = match &self.set {
            Some(set) => {
                let name = api_client::strip_kind_prefix(set);
                self.cluster.with_client(async |client| self.uninject_stateful_set(&client, name).await)?
            }
            None => self.uninject_files()?,
        };
        for warning in &output.warnings {
            writeln!(io::stderr(), "Warning: {warning}")?;
        }
        io::stdout().write_all(output.stdout.as_bytes())?;
        Ok(Exit::Success)
    }

    fn uninject_files(&self) -> anyhow::Result<UninjectOutput> {
        let mut documents = read_documents(&self.filename)?;
        let mut warnings = Vec::new();
        for document in &mut documents {
            let mut object: Value = serde_json::from_str(&document.json)?;
            warnings.extend(uninject(&mut object));
            let items = object["items"].as_array().map_or(std::slice::from_ref(&object), Vec::as_slice);
            warnings.extend(agents::warnings(items, None, policies::INJECTED_LABELS));
            let found = policies::find_in_document(&object);
            warnings.extend(found.iter().filter_map(|policy| policies::warning(policy, policies::INJECTED_LABELS)));
            document.json = object.to_string();
        }
        Ok(UninjectOutput { stdout: manifest::write(&documents)?, warnings })
    }

    /// Removes the injection from the live StatefulSet `name` with a JSON Patch. Works on untyped JSON, so that fields
    /// from a newer Kubernetes version are preserved.
    async fn uninject_stateful_set(&self, client: &Client, name: &str) -> anyhow::Result<UninjectOutput> {
        let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{name}", client.default_namespace());
        let mut set: Value = api_client::get(client, &path).await?;
        let namespace = client.default_namespace();
        let pods = list_in::<Pod>(client, namespace, label::INJECTED).await.ok();
        // A user who may not list the pods can still opt out. The template then decides whether it is injected.
        let mut marked = [StatefulSet::deserialize(&set)?];
        marked[0].status.take_if(|_| pods.is_none());
        let is_opted_in = observe_health::may_be_opted_in(client, namespace).await;
        observe_health::mark_injected(&mut marked, pods.as_deref().unwrap_or_default(), is_opted_in);
        let [marked] = marked;
        // After an opt-out by label, a leader-last StatefulSet still has the update strategy `OnDelete`.
        let was_rolled = marked.metadata.annotation(annotation::ROLLOUT_STATUS).is_some();
        ensure!(marked.metadata.is_injected() || was_rolled, "statefulset.apps/{name} is not injected");
        let cluster = servers_of(&marked).map(|_| KnownCluster::of(&marked));
        ensure!(
            self.force || self.dry_run || has_join_configuration(&set),
            "statefulset.apps/{name} has no --retry-join, so its uninjected pods would not find each other; \
             add one, or use --force"
        );
        let original = set.clone();
        let mut warnings = uninject_live(&mut set, servers_of(&marked));
        warnings.extend(self.check_waiting_jobs(client, name, pods.as_deref().unwrap_or_default()).await?);
        let is_template_plain =
            !was_rolled && original["spec"]["template"]["metadata"]["labels"][label::INJECTED].is_null();
        let has_only_label = is_template_plain && pods.as_ref().is_some_and(|pods| awaits_restart(&marked, pods));
        let earlier_template = if has_only_label {
            warnings.push("delete its injected pods, one at a time, to replace them with plain ones".into());
            Some(original["spec"]["template"].clone())
        } else {
            read_template_before_opt_in(client, &path, &original, &set, pods.as_deref()).await
        };
        let is_rollback = earlier_template.is_some();
        let lost_labels = if is_rollback { policies::INJECTED_LABELS } else { policies::LABELS_LOST_BY_LIVE_SET };
        warnings.extend(check_live_policies(client, lost_labels).await);
        warnings.extend(check_live_agents(client, &original, cluster, lost_labels).await);
        warnings.extend(rollback::restart_warning(&original, is_rollback));

        if let Some(template) = earlier_template {
            set["spec"]["template"] = template;
            set["metadata"]["labels"][label::INJECT] = "false".into();
            warnings.push(format!(
                "the opt-in had not finished, so the previous pod template is restored and its pods keep running; the label \
                 {}=false is on the StatefulSet instead",
                label::INJECT
            ));
        }

        let mut stored = patch(client, &path, &original, &set, self.dry_run).await?;
        if !self.dry_run {
            return Ok(UninjectOutput { stdout: format!("statefulset.apps/{name} uninjected\n"), warnings });
        }
        json_patch::merge(&mut stored, &json!({"metadata": {"managedFields": null}, "status": null}));
        Ok(UninjectOutput { stdout: manifest::to_yaml(&stored.to_string())?, warnings })
    }

    /// Returns a warning, unless it fails. A cluster whose leader does not answer can still opt out.
    async fn check_waiting_jobs(&self, client: &Client, set: &str, pods: &[Pod]) -> anyhow::Result<Option<String>> {
        let servers = pods.iter().filter(|pod| pod.metadata.server_of() == Some(set));
        // Without a leader, a follower's copy of the jobs has to do.
        let Some(server) = servers.max_by_key(|pod| pod.metadata.is_leader()) else { return Ok(None) };
        match timeout(JOB_LIST_TIMEOUT, find_waiting_jobs(client, server)).await {
            Ok(Ok(Some(objection))) if !self.force && !self.dry_run => bail!("{objection}, or use --force"),
            Ok(Ok(objection)) if objection.is_some() || server.metadata.is_leader() => Ok(objection),
            _ => Ok(Some(UNCHECKED_WAITS.into())),
        }
    }
}

/// Changes the StatefulSet at `path` from `original` to `set`, and returns it as the API server stores it.
async fn patch(client: &Client, path: &str, original: &Value, set: &Value, dry_run: bool) -> anyhow::Result<Value> {
    // Make the patch fail if the spec has changed since it was read, by testing `metadata.generation`. Testing
    // `resourceVersion` would be too strict, because that also changes with every status update.
    let generation = &original["metadata"]["generation"];
    let mut patch = vec![json!({"op": "test", "path": "/metadata/generation", "value": generation})];
    patch.extend(json_patch::diff(original, set).iter().map(|operation| json!(operation)));
    let path = format!("{path}?fieldManager=dkron-ha{}", if dry_run { "&dryRun=All" } else { "" });
    Ok(api_client::send(client, Method::PATCH, &path, &Value::Array(patch)).await?)
}

/// The template of the pods that an opt-in has not replaced yet, if the uninjected `set` can return to it. A user who may
/// not read `ControllerRevisions` can still opt out.
async fn read_template_before_opt_in(
    client: &Client,
    path: &str,
    original: &Value,
    set: &Value,
    injected_pods: Option<&[Pod]>,
) -> Option<Value> {
    let status = &original["status"];
    let name = status["currentRevision"].as_str().filter(|name| status["updateRevision"] != *name);
    // With `OnDelete`, the old revision stays the current one even after its last pod is gone.
    let name = name.filter(|_| rollback::count_outdated_pods(original) > 0)?;
    injected_pods?.iter().all(|pod| pod.metadata.revision() != Some(name)).then_some(())?;
    let revision_path = format!("/apis/apps/v1/namespaces/{}/controllerrevisions/{name}", client.default_namespace());
    let revision = api_client::get(client, &revision_path).await.ok()?;
    // A dry run fills in the defaults that the revision has.
    rollback::equivalent_template(&patch(client, path, original, set, true).await.ok()?, &revision)
}

/// Returns an objection if jobs are disabled until an earlier run has ended, because only the sidecar enables them again.
pub(super) async fn find_waiting_jobs(client: &Client, server: &Pod) -> anyhow::Result<Option<String>> {
    let jobs = Dkron(&PodProxy::to_dkron(client, server)).jobs().await?;
    let waiting =
        list_names(jobs.iter().filter(|job| Mark::of(job).is_some_and(Mark::is_waiting)).map(|job| &*job.name));
    let fix = "wait, or end the wait with `dkron-ha jobs unblock`";
    Ok((!waiting.is_empty())
        .then(|| format!("these jobs wait for an earlier run, and would stay disabled: {waiting}; {fix}")))
}

/// Returns warnings about the network policies of the namespace. A user who may not list them can still opt out.
pub(super) async fn check_live_policies(client: &Client, lost_labels: &[&str]) -> Vec<String> {
    match list_in(client, client.default_namespace(), "").await {
        Ok(found) => found.iter().filter_map(|policy| policies::warning(policy, lost_labels)).collect(),
        Err(error) => vec![policies::unchecked_warning(&error)],
    }
}

/// Returns warnings about the agents of the `cluster` that `set` runs, or about `set` itself if it runs agents.
pub(super) async fn check_live_agents(
    client: &Client,
    set: &Value,
    cluster: Option<KnownCluster>,
    lost_labels: &[&str],
) -> Vec<String> {
    let Some(cluster) = cluster else {
        return agents::warnings(std::slice::from_ref(set), None, &[]);
    };
    let (mut warnings, mut first_error) = (Vec::new(), None);
    for collection in
        Collection::OTHER_WORKLOADS.into_iter().chain([Collection::STATEFUL_SETS, Collection::INJECTED_PODS])
    {
        match Collections::default().read_manifests(client, collection, client.default_namespace()).await {
            Ok(found) => warnings.extend(agents::warnings(&found, Some(&cluster), lost_labels)),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    warnings.extend(first_error.as_ref().map(agents::unchecked_warning));
    warnings
}
