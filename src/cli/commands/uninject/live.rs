//! `dkron-ha uninject SET`: an [opt-out](super::super::opt_in_out) of one StatefulSet, which puts the label on its pod
//! template. The namespace, the agents and the job backup stay as they are.
//!
//! If the cluster works, the command replaces the pods itself, as `opt-out` does. If it cannot, for example because no
//! leader answers, it only changes the StatefulSet, and leaves the pods to Kubernetes.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{bail, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::dependents::{check_live_agents, check_live_policies, find_dependent_jobs};
use super::{Uninject, policies, print_warnings, rollback};
use crate::cli::cluster::api_client::{self, list_in};
use crate::cli::cluster::observe_health::may_be_opted_in;
use crate::cli::cluster::select::find_dkron_sets;
use crate::cli::commands::opt_in_out::changes::Changes;
use crate::cli::commands::opt_in_out::observe::Observed;
use crate::cli::commands::opt_in_out::preflight::{UNFINISHED_ROLLOUT, find_protections, may_replace_pods};
use crate::cli::commands::opt_in_out::set_change::SetChange;
use crate::cli::commands::opt_in_out::steps::{Direction, Goal};
use crate::cli::terminal::output::stdout;
use crate::clusters::{DkronSet, NamespaceObjects};
use crate::common::config::options::Role;
use crate::common::k8s::manifest;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::{annotation, label};
use crate::injection::KnownCluster;
use crate::injection::uninject::{has_join_configuration, uninject_live};

const JOB_LIST_TIMEOUT: Duration = Duration::from_secs(30);

const UNCHECKED_WAITS: &str = "no leader has listed the jobs; after the rollout, check in `dkron-ha jobs list` that \
    none is missing, and run `dkron-ha jobs unblock` for each that is waiting, because plain dkron leaves those disabled";

/// The warning if the command does not replace the servers itself.
const ORDINARY_ROLLOUT: &str = "no leader answers, or the pods may not be evicted, so replacing them is left to their \
    StatefulSet; see `dkron-ha uninject --help`";

/// How much of the opt-in there is to undo.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// Only the namespace was labelled, so the template stays as it is.
    Label,
    /// The rollout of the opt-in has not finished, so the template returns to that of the plain pods.
    Rollout,
    Everything,
}

impl Uninject {
    /// Checks the StatefulSet `name`, works out its plain spec, prints the warnings, and makes the change.
    pub(super) async fn uninject_stateful_set(&self, client: &Client, name: &str) -> anyhow::Result<()> {
        let namespace = client.default_namespace();
        let (change, pods, is_opted_in, observed) = tokio::join!(
            SetChange::read(client, name),
            list_in::<Pod>(client, namespace, label::INJECTED),
            may_be_opted_in(client, namespace),
            Box::pin(observe_if_replaceable(client, name)),
        );
        let (mut change, pods) = (change?, pods.ok());
        // A user who may not list the pods can still opt out. The template then decides whether it is injected.
        let mut sets = [StatefulSet::deserialize(&change.original)?];
        if pods.is_none() {
            sets[0].status = None;
        }
        let objects = NamespaceObjects { is_opted_in, sets: &sets, pods: pods.as_deref().unwrap_or_default() };
        // After an opt-out by label, a leader-last StatefulSet still has the update strategy `OnDelete`.
        let has_remains = change.is_held() || sets[0].metadata.is_injected() || was_rolled(&sets[0]);
        let is_injected = |set: &DkronSet<'_>| set.is_injected() && !set.has_opted_out();
        let Some(set) = find_dkron_sets(objects).pop().filter(|set| has_remains || is_injected(set)) else {
            bail!("statefulset.apps/{name} is not injected");
        };

        let mut warnings = self.check(client, set, objects.pods, observed.as_ref()).await?;
        // `kubectl rollout undo` removes the label of an interrupted command, but not its annotation.
        let extent = if change.is_held() && set.has_opted_out() {
            Extent::Everything
        } else {
            change.release_rollout()?;
            undo_injection(client, &mut change, set, pods.as_deref(), &mut warnings).await
        };
        warnings.extend(check_dependents(client, &change.original, set, extent).await);
        if observed.is_none() {
            change.release_rollout()?;
            warnings.extend(ordinary_rollout_warnings(&change.original, set, extent));
        }
        print_warnings(&warnings)?;

        if self.dry_run {
            let mut stored = change.apply(client, true).await?;
            json_patch::merge(&mut stored, &json!({"metadata": {"managedFields": null}, "status": null}));
            return Ok(stdout().write_all(manifest::to_yaml(&stored.to_string())?.as_bytes())?);
        }
        if let Some(observed) = &observed {
            change.hold_rollout();
            self.procedure.carry_out(client, observed, &Changes::of_sets(client, Direction::Out, vec![change])).await?;
        } else {
            change.apply(client, false).await?;
        }
        Ok(writeln!(stdout(), "statefulset.apps/{name} uninjected")?)
    }

    /// Returns warnings, and fails at an objection, unless `--force` or `--dry-run` turns that into a warning.
    async fn check(
        &self,
        client: &Client,
        set: DkronSet<'_>,
        pods: &[Pod],
        observed: Option<&Observed>,
    ) -> anyhow::Result<Vec<String>> {
        let (name, goes_on) = (set.object.metadata.name(), self.force || self.dry_run);
        ensure!(
            goes_on || set.object.metadata.is_rollout_held() || has_join_configuration(&json!(set.object)),
            "statefulset.apps/{name} has no --retry-join, so its uninjected pods would not find each other; \
             add one, or use --force"
        );
        let (mut objections, mut warnings) = (Vec::new(), Vec::new());
        if observed.is_some_and(Observed::has_canary) {
            objections.push(UNFINISHED_ROLLOUT.to_owned());
        }
        if observed.is_some_and(|it| it.has_held_agents) {
            objections.push("an interrupted `dkron-ha opt-out` has changed the agents too; repeat that command".into());
        }
        // Without a leader, a follower's copy of the jobs has to do. A cluster that does not answer can still opt out.
        let servers = pods.iter().filter(|pod| pod.metadata.server_of() == Some(name));
        let leader = observed.and_then(Observed::leader);
        if let Some(server) = leader.or(servers.max_by_key(|pod| pod.metadata.is_leader())) {
            let is_leader = leader.is_some() || server.metadata.is_leader();
            match timeout(JOB_LIST_TIMEOUT, find_dependent_jobs(client, server, is_leader)).await {
                Ok(Ok(Some(objection))) => objections.push(objection),
                Ok(Ok(None)) if is_leader => {}
                _ => warnings.push(UNCHECKED_WAITS.into()),
            }
        }
        ensure!(goes_on || objections.is_empty(), "{}, or use --force", objections.join("; "));
        Ok([objections, warnings].concat())
    }
}

/// Returns `None` for agents, and if the command cannot replace the servers itself. `uninject` is also the way out of a
/// broken cluster, and needs no more than the right to change the StatefulSet.
async fn observe_if_replaceable(client: &Client, name: &str) -> Option<Observed> {
    let (observed, is_allowed) =
        tokio::join!(Observed::read(client, Some(name), Goal::Uninject), may_replace_pods(client));
    let observed = observed.ok().filter(|it| is_allowed && (it.leader().is_some() || it.saved.is_some()))?;
    find_protections(client, &observed).await.is_empty().then_some(observed)
}

/// What the user needs to know if the command does not replace the pods itself.
fn ordinary_rollout_warnings(original: &Value, set: DkronSet<'_>, extent: Extent) -> Vec<String> {
    let mut warnings = Vec::new();
    if set.role == Role::Server {
        warnings.push(ORDINARY_ROLLOUT.into());
    }
    warnings.extend(rollback::restart_warning(original, extent != Extent::Everything));
    if extent == Extent::Label {
        warnings.push("delete its injected pods, one at a time, to replace them with plain ones".into());
    }
    warnings
}

/// Whether dkron-ha's controller has reported a rollout of the StatefulSet.
fn was_rolled(set: &StatefulSet) -> bool {
    set.metadata.annotation(annotation::ROLLOUT_STATUS).is_some()
}

/// Makes `change` remove the injection. After an unfinished opt-in, it keeps the template of the plain pods, so that
/// those do not restart.
async fn undo_injection(
    client: &Client,
    change: &mut SetChange,
    set: DkronSet<'_>,
    injected_pods: Option<&[Pod]>,
    warnings: &mut Vec<String>,
) -> Extent {
    let cluster = (set.role == Role::Server).then(|| set.object.metadata.name());
    warnings.extend(uninject_live(&mut change.changed, cluster));
    let template = &change.original["spec"]["template"];
    let is_template_plain = !was_rolled(set.object) && template["metadata"]["labels"][label::INJECTED].is_null();
    let (extent, template) = if is_template_plain && set.awaits_restart() {
        (Extent::Label, template.clone())
    } else if let Some(template) = read_template_before_opt_in(client, change, injected_pods).await {
        (Extent::Rollout, template)
    } else {
        return Extent::Everything;
    };
    change.changed["spec"]["template"] = template;
    change.changed["metadata"]["labels"][label::INJECT] = "false".into();
    warnings.push(format!(
        "the opt-in had not finished, so the previous pod template is restored and its pods keep running; the label \
         {}=false is on the StatefulSet instead",
        label::INJECT
    ));
    extent
}

async fn check_dependents(client: &Client, original: &Value, set: DkronSet<'_>, extent: Extent) -> Vec<String> {
    let lost = if extent == Extent::Everything { policies::LABELS_LOST_BY_LIVE_SET } else { policies::INJECTED_LABELS };
    let cluster = (set.role == Role::Server).then(|| KnownCluster::of(set.object));
    [check_live_policies(client, lost).await, check_live_agents(client, original, cluster, lost).await].concat()
}

/// The template of the pods that an opt-in has not replaced yet, if the uninjected StatefulSet can return to it. A user
/// who may not read `ControllerRevisions` can still opt out.
async fn read_template_before_opt_in(
    client: &Client,
    change: &SetChange,
    injected_pods: Option<&[Pod]>,
) -> Option<Value> {
    let status = &change.original["status"];
    let name = status["currentRevision"].as_str()?;
    // With `OnDelete`, the old revision stays the current one even after its last pod is gone.
    let has_old_pods = status["updateRevision"] != *name && rollback::count_outdated_pods(&change.original) > 0;
    if !has_old_pods {
        return None;
    }
    let is_revision_injected = injected_pods?.iter().any(|pod| pod.metadata.revision() == Some(name));
    if is_revision_injected {
        return None;
    }
    let revision_path = format!("/apis/apps/v1/namespaces/{}/controllerrevisions/{name}", client.default_namespace());
    let revision = api_client::get(client, &revision_path).await.ok()?;
    // A dry run fills in the defaults that the revision has.
    rollback::equivalent_template(&change.apply(client, true).await.ok()?, &revision)
}
