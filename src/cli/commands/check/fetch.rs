//! Sends the API requests of `dkron-ha check`, and passes the responses to the checks.
//!
//! Nothing is changed in the cluster. Every POST is a dry run or an access review, and neither is stored.
//!
//! [`run_checks`] checks the installation, its monitoring and the namespaces at the same time. For each namespace,
//! [`check_namespace`] reads the objects, evaluates them, and then observes the dkron clusters and creates test pods.

use std::future::ready;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use hyper::Method;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReviewStatus};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::version::Info;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::join;

use crate::cli::cluster::api_client::collections::{Collection, Collections};
use crate::cli::cluster::api_client::{
    self, ApiError, ApiResult, DryRun, PodProxy, collection_path, dry_run_create, dry_run_with_warnings, get, list,
    list_in, parse_items, send,
};
use crate::cli::cluster::observe_health::{self, SETTLE_TIME};
use crate::cli::cluster::select::find_clusters;
use crate::cli::commands::check::installation::{
    AccessReview, FIX_INSTALL_AS_ADMIN, FIX_REINSTALL, InstalledObject, Lookup, Replica,
};
use crate::cli::commands::check::monitoring::{self, Monitors};
use crate::cli::commands::check::namespace::{NamespaceSnapshot, UnlistedKind};
use crate::cli::commands::check::{CheckResult, Grade, Topic, admission, cluster, installation, production};
use crate::clusters::NamespaceObjects;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::request::api_resource;
use crate::common::names::object::{INSTALLATION, JOB_BACKUP_SECRET};
use crate::common::names::{label, path};
use crate::health::{self, Cluster};
use crate::install;

/// The number of namespaces that are checked at once, and of test pods in each.
const MAX_CONCURRENT_NAMESPACES: usize = 16;
const MAX_CONCURRENT_PODS: usize = 64;

const ADMISSION_TOPIC: Topic = Topic { unit: "test pod", statement: "admitted by the webhook, quotas and policies" };

/// What applies to all checks of one command.
#[derive(Clone, Copy)]
struct Scope<'a> {
    install_namespace: &'a str,
    for_production: bool,
}

/// Runs all checks.
///
/// With `pre_install`, `namespace` is where dkron-ha would be installed. Otherwise it is the only dkron namespace to
/// check, and `None` checks all opted-in namespaces.
///
/// # Errors
/// Fails if even the API server's version cannot be read.
pub async fn run_checks(
    client: &Client,
    pre_install: bool,
    for_production: bool,
    namespace: Option<&str>,
) -> Result<Vec<CheckResult>, ApiError> {
    let mut results = vec![installation::check_version(&get::<Info>(client, "/version").await?.git_version)];
    if pre_install {
        results.extend(check_before_install(client, namespace.unwrap_or(INSTALLATION)).await);
        return Ok(results);
    }
    let configuration = api_client::installation::get_configuration(client).await.ok();
    let install_namespace = api_client::installation::namespace(configuration.as_ref());
    let scope = Scope { install_namespace, for_production };
    let namespaces = async {
        let Some(name) = namespace else { return check_opted_in_namespaces(client, scope).await };
        let path = format!("/api/v1/namespaces/{name}");
        Box::pin(check_namespace(client, &Collections::default(), name, get(client, &path), scope)).await
    };
    let (installation, monitoring, namespaces) = join!(
        Box::pin(check_installation(client, scope, configuration.as_ref())),
        check_monitoring(client, install_namespace),
        Box::pin(namespaces)
    );
    results.extend(installation.into_iter().chain(monitoring).chain(namespaces));
    Ok(results)
}

/// Returns `None` without the Prometheus Operator, or without the permission to read its objects.
async fn check_monitoring(client: &Client, namespace: &str) -> Option<CheckResult> {
    let list = async |path: String, selector| {
        list(client, &format!("/apis/monitoring.coreos.com/v1/{path}"), selector).await.ok()
    };
    let own = |plural| list(format!("namespaces/{namespace}/{plural}"), "app.kubernetes.io/part-of=dkron-ha");
    let (monitors, rules) = (own("podmonitors").await?, own("prometheusrules").await?);
    let kinds = [
        Monitors { kind: "PodMonitor", field: "podMonitor", objects: &monitors },
        Monitors { kind: "PrometheusRule", field: "rule", objects: &rules },
    ];
    let namespace: Namespace = get(client, &format!("/api/v1/namespaces/{namespace}")).await.ok()?;
    // Without any Prometheus, another program may read the objects.
    let prometheuses = list("prometheuses".into(), "").await.filter(|found| !found.is_empty())?;
    monitoring::check_selected(&kinds, &namespace.metadata, &prometheuses)
}

/// Runs the checks of `--pre`: whether the user may create dkron-ha's objects, and whether policies would admit them.
async fn check_before_install(client: &Client, install_namespace: &str) -> Vec<CheckResult> {
    let objects = required_objects(install_namespace, None);
    let review_create = |object| {
        let kind = api_resource(object);
        let permission = ResourceAttributes {
            verb: Some("create".into()),
            group: Some(kind.group),
            resource: Some(kind.plural),
            namespace: Some(install_namespace.into()),
            ..ResourceAttributes::default()
        };
        review_access(client, None, permission)
    };
    let reviews = join_all(objects.iter().map(review_create)).await;
    let permissions = CheckResult::new(
        "you can create all dkron-ha objects",
        "you lack permissions to install dkron-ha",
        installation::check_permissions(reviews, FIX_INSTALL_AS_ADMIN),
    );
    if permissions.outcome != Grade::Ok {
        return vec![permissions];
    }
    // If the installation namespace does not exist yet, only dry-run the creation of dkron-ha's cluster-scoped objects,
    // because a dry run in a missing namespace always fails.
    let namespace_exists = get::<IgnoredAny>(client, &format!("/api/v1/namespaces/{install_namespace}")).await.is_ok();
    let testable = objects.iter().filter(|object| namespace_exists || namespace_of(object).is_empty());
    let responses =
        join_all(testable.map(|object| dry_run_create::<IgnoredAny>(client, namespace_of(object), object))).await;
    let faults: Result<Vec<_>, _> = responses.into_iter().map(admission::check_dry_run).collect();
    let admission = CheckResult::new(
        "admission policies accept the dkron-ha objects",
        "the API server would reject some dkron-ha objects",
        faults.map(|per_object| per_object.into_iter().flatten().collect()),
    );
    vec![permissions, admission]
}

/// Checks the dkron-ha installation in `namespace`: its objects, `caBundle`, RBAC permissions and webhook pods.
async fn check_installation(
    client: &Client,
    Scope { install_namespace: namespace, for_production }: Scope<'_>,
    configuration: Option<&MutatingWebhookConfiguration>,
) -> Vec<CheckResult> {
    let deployment = api_client::installation::get_deployment(client, namespace).await.ok();
    let manifests = required_objects(namespace, deployment.as_ref());
    let objects: Vec<InstalledObject> = parse_items(&manifests);
    let now = Timestamp::now().as_second();
    let look_up = |(manifest, expected)| look_up(client, manifest, expected);
    // Collect the permissions that the webhook needs from its Role and `ClusterRole`, which are both named `dkron-ha`.
    // Filtering by name alone is enough, because the other installation objects with that name have no `rules`.
    let roles = objects.iter().filter(|object| deployment.is_some() && object.metadata.name() == INSTALLATION);
    let user = format!("system:serviceaccount:{namespace}:{INSTALLATION}");
    let (stored, reviews, pods) = join!(
        join_all(manifests.iter().zip(&objects).map(look_up)),
        join_all(roles.flat_map(installation::role_permissions).map(|it| review_access(client, Some(&user), it))),
        join_all(deployment.iter().map(|deployment| check_webhook_pods(client, namespace, deployment, now))),
    );
    let mut results = vec![CheckResult::new(
        format!("dkron-ha is fully installed in namespace {namespace}"),
        format!("the installation in namespace {namespace} is missing or incomplete"),
        installation::check_objects_exist(&stored),
    )];
    results.extend(configuration.map(|configuration| installation::check_ca_bundle(configuration, now)));
    let Some(deployment) = deployment else { return results };
    results.push(CheckResult::new(
        "the webhook has the RBAC permissions that it needs",
        "the webhook lacks RBAC permissions",
        installation::check_permissions(reviews, FIX_REINSTALL),
    ));
    results.extend(pods.into_iter().flatten().chain(for_production.then(|| production::check_webhook(&deployment))));
    results
}

async fn look_up<'a>(client: &Client, manifest: &Value, expected: &'a InstalledObject) -> Lookup<'a> {
    let path = format!("{}/{}", collection_path(manifest, expected.metadata.namespace()), expected.metadata.name());
    Lookup { expected, stored: get(client, &path).await }
}

/// Asks each pod of the webhook whether it is ready, and when its certificate expires.
async fn check_webhook_pods(client: &Client, namespace: &str, deployment: &Deployment, now: i64) -> Vec<CheckResult> {
    let mut pods = api_client::installation::list_pods(client, namespace).await;
    pods.retain(|pod| !pod.metadata.is_terminating());
    // The admin port is the second port of the webhook's container.
    let admin_port = |pod: &Pod| {
        let port = pod.all_containers().next().and_then(|container| container.ports.as_ref()?.get(1));
        PodProxy::new(client, pod, port.and_then(|port| port.container_port.try_into().ok()).unwrap_or_default())
    };
    let ask = async |pod| Replica { readiness: admin_port(&pod).get(path::READYZ).await, pod };
    let running: Vec<_> = pods.iter().filter(|pod| pod.is_running()).cloned().collect();
    let check = async |pod| installation::check_serving_certificate(pod, admin_port(pod).get(path::METRICS).await, now);
    let (replicas, certificates) = join!(join_all(pods.into_iter().map(ask)), join_all(running.iter().map(check)));
    let mut results = vec![CheckResult::new(
        "all webhook replicas are ready",
        "the webhook Deployment is unhealthy",
        Ok(installation::replica_faults(deployment, &replicas)),
    )];
    results.extend(certificates);
    results
}

async fn check_opted_in_namespaces(client: &Client, scope: Scope<'_>) -> Vec<CheckResult> {
    let selector = format!("{}={}", label::INJECTION, label::INJECTION_ENABLED);
    let response = list::<Namespace>(client, "/api/v1/namespaces", &selector).await;
    let namespaces: Vec<_> =
        response.iter().flatten().filter(|namespace| !namespace.metadata.is_terminating()).collect();
    let mut results = vec![match &response {
        Ok(_) => CheckResult::passed(format!("opted-in namespaces: {}", namespaces.len())),
        Err(error) => CheckResult::unknown("opted-in namespaces; pass -n to check your own".into(), error.clone()),
    }];
    if namespaces.is_empty() {
        // No namespace is opted in, so no per-namespace check will exercise the webhook. Test it here instead, by
        // creating a sample pod in the namespace `default` as a dry run.
        let dry_run = dry_run_create(client, "default", &admission::sample_pod()).await;
        results.push(CheckResult::new(
            "the webhook responds to admission requests",
            "the webhook is not injecting pods",
            admission::check_webhook_responds(dry_run),
        ));
    }
    let collections = Collections::prefetch(client, &namespaces.iter().map(|it| it.metadata.name()).collect()).await;
    let check = async |object: &Namespace| {
        Box::pin(check_namespace(client, &collections, object.metadata.name(), ready(Ok(object.clone())), scope)).await
    };
    results.extend(stream::iter(namespaces).map(check).buffered(MAX_CONCURRENT_NAMESPACES).concat().await);
    results
}

/// Runs all checks of one namespace.
async fn check_namespace(
    client: &Client,
    collections: &Collections,
    name: &str,
    namespace_object: impl Future<Output = ApiResult<Namespace>>,
    Scope { install_namespace, for_production }: Scope<'_>,
) -> Vec<CheckResult> {
    let read_json = |collection| collections.read_manifests(client, collection, name);
    // A test pod must have every field of its template, including those of a newer Kubernetes.
    let (
        untyped_sets,
        workloads,
        injected_pods,
        service_accounts,
        role_bindings,
        services,
        network_policies,
        budgets,
        namespace_object,
    ) = join!(
        read_json(Collection::STATEFUL_SETS),
        join_all(Collection::OTHER_WORKLOADS.map(read_json)),
        collections.read(client, Collection::INJECTED_PODS, name),
        collections.read(client, Collection::SERVICE_ACCOUNTS, name),
        collections.read(client, Collection::ROLE_BINDINGS, name),
        collections.read(client, Collection::SERVICES, name),
        collections.read(client, Collection::NETWORK_POLICIES, name),
        collections.read(client, Collection::BUDGETS, name),
        namespace_object,
    );
    let (mut other_workloads, mut unlisted_kinds) = (Vec::new(), Vec::new());
    for (collection, listed) in Collection::OTHER_WORKLOADS.into_iter().zip(workloads) {
        match listed {
            Ok(workloads) => other_workloads.extend(workloads),
            Err(error) => unlisted_kinds.push(UnlistedKind { kind: collection.kind, error }),
        }
    }
    let snapshot = NamespaceSnapshot {
        name,
        install_namespace,
        stateful_sets: untyped_sets.as_deref().map(parse_items).map_err(ApiError::clone),
        other_workloads,
        unlisted_kinds,
        injected_pods,
        service_accounts,
        role_bindings,
        services,
        network_policies,
        namespace_object,
    };

    let mut results = snapshot.run_checks();
    let sets = untyped_sets.unwrap_or_default();
    let (clusters, pods, secret) = join!(
        Box::pin(check_clusters(client, &snapshot, budgets.as_deref().unwrap_or_default())),
        check_admission(client, &snapshot, &sets),
        join_all(snapshot.needs_backup_secret().then(|| explain_missing_secret(client, name))),
    );
    results.extend(clusters.into_iter().chain(pods).chain(secret.into_iter().flatten()));
    results.extend(for_production.then(|| production::check_namespace(&snapshot, &budgets)));
    results
}

/// Checks the health of each injected cluster. If one seems to be changing, all are observed again after a moment.
async fn check_clusters(
    client: &Client,
    snapshot: &NamespaceSnapshot<'_>,
    budgets: &[PodDisruptionBudget],
) -> Vec<CheckResult> {
    let name = snapshot.name;
    // If the pods cannot be listed, other checks report that.
    let Ok(pods) = &snapshot.injected_pods else { return Vec::new() };
    let sets = snapshot.stateful_sets.as_deref().unwrap_or_default();
    let objects = NamespaceObjects { is_opted_in: snapshot.may_be_opted_in(), sets, pods };
    let mut clusters = observe_clusters(client, budgets, name, objects).await;
    if clusters.iter().any(Cluster::may_be_changing) {
        tokio::time::sleep(SETTLE_TIME).await;
        let sets = &list_in(client, name, "").await.unwrap_or_default();
        if let Ok(pods) = &list_in(client, name, label::INJECTED).await {
            clusters = observe_clusters(client, budgets, name, NamespaceObjects { sets, pods, ..objects }).await;
        }
    }
    clusters.iter().map(|observed| cluster::check_cluster(name, &observed.name, &health::findings(observed))).collect()
}

/// Creates the namespace's test pods as dry runs.
async fn check_admission(client: &Client, snapshot: &NamespaceSnapshot<'_>, sets: &[Value]) -> Vec<CheckResult> {
    let name = snapshot.name;
    let check = async |admission::TestPod { title, manifest, exists }| {
        let DryRun { result, warnings } = dry_run_with_warnings(client, name, &manifest).await;
        let result = CheckResult::new(
            format!("{name}: {title} passes the webhook, quotas and policies"),
            format!("{name}: {title} would be rejected or left uninjected"),
            admission::check_pod_dry_run(result, exists),
        );
        result.with_warnings(admission::find_skipped_entry_point(&title, &warnings)).in_namespace(name, ADMISSION_TOPIC)
    };
    stream::iter(admission::test_pods(snapshot, sets)).map(check).buffered(MAX_CONCURRENT_PODS).collect().await
}

/// Returns a result only if the job backup's Secret is missing, and the API server would refuse to create it.
async fn explain_missing_secret(client: &Client, namespace: &str) -> Option<CheckResult> {
    let secret = install::jobs_secret(namespace);
    let fault = admission::secret_fault(dry_run_create::<IgnoredAny>(client, namespace, &secret).await)?;
    // A full quota also refuses the dry run of a Secret that exists.
    let path = format!("{}/{JOB_BACKUP_SECRET}", collection_path(&secret, namespace));
    let is_missing = get::<IgnoredAny>(client, &path).await.is_err_and(|error| error.status == 404);
    if !is_missing {
        return None;
    }
    let failure = "the job backup's Secret would be rejected";
    Some(CheckResult::of_namespace(namespace, "the job backup's Secret can be created", failure, Ok(vec![fault])))
}

/// Observes the injected clusters of a namespace.
async fn observe_clusters(
    client: &Client,
    budgets: &[PodDisruptionBudget],
    namespace: &str,
    objects: NamespaceObjects<'_>,
) -> Vec<Cluster> {
    let clusters = find_clusters(objects);
    let observe = |cluster| observe_health::observe(client, namespace, cluster, &clusters, objects.pods, budgets);
    join_all(clusters.iter().filter(|cluster| cluster.is_injected()).map(observe)).await
}

/// Returns the objects that an installation with this webhook Deployment must have. Without a Deployment, the
/// webhook is assumed to run with its default flags.
fn required_objects(install_namespace: &str, deployment: Option<&Deployment>) -> Vec<Value> {
    let options = installation::minimal_options(install_namespace, deployment);
    install::installation_objects(&options).into_iter().map(|(_, object)| object).collect()
}

/// Asks the API server whether `user` has a permission. `None` stands for the user who runs this command.
///
/// # Errors
/// Fails if the API server does not answer.
pub async fn review_access(
    client: &Client,
    user: Option<&str>,
    permission: ResourceAttributes,
) -> ApiResult<AccessReview> {
    #[derive(Deserialize)]
    struct Response {
        status: SubjectAccessReviewStatus,
    }

    let collection = if user.is_none() { "selfsubjectaccessreviews" } else { "subjectaccessreviews" };
    let review = json!({"spec": {"user": user, "resourceAttributes": permission}});
    let response: Response =
        send(client, Method::POST, &format!("/apis/authorization.k8s.io/v1/{collection}"), &review).await?;
    Ok(AccessReview { permission, is_allowed: response.status.allowed })
}

/// Returns the object's `metadata.namespace`, or `""` for a cluster-scoped object.
fn namespace_of(object: &Value) -> &str {
    object["metadata"]["namespace"].as_str().unwrap_or_default()
}
