//! Sends the API requests of `dkron-ha check`, and passes the responses to the checks.
//!
//! Nothing is changed in the cluster. Every POST is a dry run or an access review, and neither is stored.

mod collections;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use hyper::Method;
use k8s_openapi::jiff::Timestamp;
use kube::api::DynamicObject;
use kube::{Client, Resource as _};
use serde_json::{Value, json};

use crate::cli::api_client::{
    ApiError, ApiResult, PodProxy, get, list_items, object_name, send, str_or_empty, with_stateful_set_kind,
};
use crate::cli::check::installation::{FIX_INSTALL_AS_ADMIN, FIX_REINSTALL};
use crate::cli::check::monitoring::{self, Monitors};
use crate::cli::check::namespace::{self, NamespaceSnapshot};
use crate::cli::check::{CheckResult, Outcome, Topic, cluster, installation};
use crate::cli::cluster_health::{self, SETTLE_TIME};
use crate::cli::offline::pods_for_workload;
use crate::common::names::object::INSTALLATION;
use crate::common::names::{label, path};
use crate::controller::{api_resource, other_pods_of};
use crate::health::{self, Cluster};
use crate::injection::uninject::is_injected;
use crate::install;
use collections::{Collection, Collections};

const WEBHOOK_CONFIGURATIONS: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";

/// The number of namespaces that are checked at once. Each has at most one request in flight.
const MAX_CONCURRENT_NAMESPACES: usize = 8;

const CLUSTER_TOPIC: Topic = Topic { unit: "cluster", statement: "the servers, agents and jobs are healthy" };
const ADMISSION_TOPIC: Topic = Topic { unit: "test pod", statement: "admitted by the webhook, quotas and policies" };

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
    namespace: Option<&str>,
) -> Result<Vec<CheckResult>, ApiError> {
    let mut results = vec![installation::check_version(&get(client, "/version").await?)];
    if pre_install {
        results.extend(check_before_install(client, namespace.unwrap_or(INSTALLATION)).await);
        return Ok(results);
    }
    let configuration = get(client, &format!("{WEBHOOK_CONFIGURATIONS}/{INSTALLATION}")).await.unwrap_or_default();
    let service = &configuration["webhooks"][0]["clientConfig"]["service"];
    let install_namespace = service["namespace"].as_str().unwrap_or(INSTALLATION);
    results.extend(check_installation(client, install_namespace, &configuration).await);
    results.extend(check_monitoring(client, install_namespace).await);
    results.extend(match namespace {
        Some(name) => {
            let object = get(client, &format!("/api/v1/namespaces/{name}")).await;
            let snapshot = read_namespace(client, &Collections::default(), name, object, install_namespace).await;
            check_namespace(client, &snapshot).await
        }
        None => check_opted_in_namespaces(client, install_namespace).await,
    });
    Ok(results)
}

/// Returns `None` without the Prometheus Operator, or without the permission to read its objects.
async fn check_monitoring(client: &Client, namespace: &str) -> Option<CheckResult> {
    let list = async |path: String| -> Option<Vec<Value>> {
        let response = get(client, &format!("/apis/monitoring.coreos.com/v1/{path}")).await;
        Some(list_items(&response).ok()?.cloned().collect())
    };
    let own =
        |plural| list(format!("namespaces/{namespace}/{plural}?labelSelector=app.kubernetes.io/part-of%3Ddkron-ha"));
    let (monitors, rules) = (own("podmonitors").await?, own("prometheusrules").await?);
    let kinds = [
        Monitors { kind: "PodMonitor", field: "podMonitor", objects: &monitors },
        Monitors { kind: "PrometheusRule", field: "rule", objects: &rules },
    ];
    let namespace = get(client, &format!("/api/v1/namespaces/{namespace}")).await.ok()?;
    // Without any Prometheus, another program may read the objects.
    let prometheuses = list("prometheuses".into()).await.filter(|found| !found.is_empty())?;
    monitoring::check_selected(&kinds, &namespace, &prometheuses)
}

async fn check_before_install(client: &Client, install_namespace: &str) -> Vec<CheckResult> {
    let objects = required_objects(install_namespace, &Value::Null);
    let review_create = |object| {
        let kind = api_resource(object);
        let permission =
            json!({"verb": "create", "group": kind.group, "resource": kind.plural, "namespace": install_namespace});
        review_access(client, None, permission)
    };
    let reviews = join_all(objects.iter().map(review_create)).await;
    let permissions = CheckResult::new(
        "you can create all dkron-ha objects",
        "you lack permissions to install dkron-ha",
        installation::check_permissions(reviews, FIX_INSTALL_AS_ADMIN),
    );
    if permissions.outcome != Outcome::Ok {
        return vec![permissions];
    }
    // If the installation namespace does not exist yet, only dry-run the creation of dkron-ha's cluster-scoped objects,
    // because a dry run in a missing namespace always fails.
    let namespace_exists = get(client, &format!("/api/v1/namespaces/{install_namespace}")).await.is_ok();
    let testable = objects.iter().filter(|object| namespace_exists || namespace_of(object).is_empty());
    let responses = join_all(testable.map(|object| dry_run_create(client, namespace_of(object), object))).await;
    let faults: Result<Vec<_>, _> = responses.into_iter().map(namespace::check_dry_run).collect();
    let admission = CheckResult::new(
        "admission policies accept the dkron-ha objects",
        "the API server would reject some dkron-ha objects",
        faults.map(|per_object| per_object.into_iter().flatten().collect()),
    );
    vec![permissions, admission]
}

/// Checks the dkron-ha installation in `namespace`: its objects, `caBundle`, RBAC permissions and webhook pods.
/// `webhook_configuration` is the `MutatingWebhookConfiguration`, or null if that could not be read.
async fn check_installation(client: &Client, namespace: &str, webhook_configuration: &Value) -> Vec<CheckResult> {
    let deployment_path = format!("/apis/apps/v1/namespaces/{namespace}/deployments/{INSTALLATION}");
    let deployment = get(client, &deployment_path).await.unwrap_or_default();
    let objects = required_objects(namespace, &deployment);
    let now = Timestamp::now().as_second();
    let get_stored = async |object| {
        let object_path = format!("{}/{}", collection_path(object, namespace_of(object)), object_name(object));
        (object, get(client, &object_path).await)
    };
    let stored = join_all(objects.iter().map(get_stored)).await;
    let mut results = vec![CheckResult::new(
        format!("dkron-ha is fully installed in namespace {namespace}"),
        format!("the installation in namespace {namespace} is missing or incomplete"),
        installation::check_objects_exist(&stored),
    )];
    if !webhook_configuration.is_null() {
        results.push(installation::check_ca_bundle(webhook_configuration, now));
    }
    if deployment.is_null() {
        return results;
    }

    // Collect the permissions that the webhook needs from its Role and `ClusterRole`, which are both named `dkron-ha`.
    // Filtering by name alone is enough, because the other installation objects with that name have no `rules`.
    let roles = objects.iter().filter(|object| object_name(object) == INSTALLATION);
    let permissions = roles.flat_map(installation::role_permissions);
    let user = format!("system:serviceaccount:{namespace}:{INSTALLATION}");
    let reviews = join_all(permissions.map(|permission| review_access(client, Some(&user), permission))).await;
    results.push(CheckResult::new(
        "the webhook has the RBAC permissions that it needs",
        "the webhook lacks RBAC permissions",
        installation::check_permissions(reviews, FIX_REINSTALL),
    ));
    results.extend(check_webhook_pods(client, namespace, &deployment, now).await);
    results
}

async fn check_webhook_pods(client: &Client, namespace: &str, deployment: &Value, now: i64) -> Vec<CheckResult> {
    let selector = format!("app.kubernetes.io/name%3D{INSTALLATION}");
    let response = get(client, &format!("/api/v1/namespaces/{namespace}/pods?labelSelector={selector}")).await;
    let pods = list_items(&response).into_iter().flatten().filter(|pod| !is_terminating(pod));
    let admin_port = |pod: &Value| {
        let port = pod["spec"]["containers"][0]["ports"][1]["containerPort"].as_u64();
        PodProxy::new(client, pod, port.and_then(|port| port.try_into().ok()).unwrap_or_default())
    };
    let readiness = join_all(pods.map(async |pod| (pod, admin_port(pod).get(path::READYZ).await))).await;
    let mut results = vec![CheckResult::new(
        "all webhook replicas are ready",
        "the webhook Deployment is unhealthy",
        Ok(installation::replica_faults(deployment, &readiness)),
    )];
    for (pod, _) in readiness.iter().filter(|(pod, _)| pod["status"]["phase"] == "Running") {
        results.push(installation::check_serving_certificate(pod, admin_port(pod).get(path::METRICS).await, now));
    }
    results
}

async fn check_opted_in_namespaces(client: &Client, install_namespace: &str) -> Vec<CheckResult> {
    let selector = format!("{}%3D{}", label::INJECTION, label::INJECTION_ENABLED);
    let response = get(client, &format!("/api/v1/namespaces?labelSelector={selector}")).await;
    let namespaces = list_items(&response).into_iter().flatten();
    let namespaces: Vec<_> = namespaces.filter(|namespace| !is_terminating(namespace)).collect();
    let description = format!("opted-in namespaces: {}", namespaces.len());
    let mut results = vec![match &response {
        Ok(_) => CheckResult::passed(description),
        Err(error) => CheckResult::unknown(description, error.clone()),
    }];
    if namespaces.is_empty() {
        // No namespace is opted in, so no per-namespace check will exercise the webhook. Test it here instead, by
        // creating a sample pod in the namespace `default` as a dry run.
        let dry_run = dry_run_create(client, "default", &namespace::sample_pod()).await;
        results.push(CheckResult::new(
            "the webhook responds to admission requests",
            "the webhook is not injecting pods",
            namespace::check_webhook_responds(dry_run),
        ));
    }
    let collections = Collections::prefetch(client, &namespaces.iter().copied().map(object_name).collect()).await;
    let check = async |object: &Value| {
        let name = object_name(object);
        let snapshot = read_namespace(client, &collections, name, Ok(object.clone()), install_namespace).await;
        check_namespace(client, &snapshot).await
    };
    results.extend(stream::iter(namespaces).map(check).buffered(MAX_CONCURRENT_NAMESPACES).concat().await);
    results
}

async fn read_namespace<'a>(
    client: &Client,
    collections: &Collections,
    name: &'a str,
    namespace_object: ApiResult,
    install_namespace: &'a str,
) -> NamespaceSnapshot<'a> {
    let read = |collection| collections.read(client, collection, name);
    let mut snapshot = NamespaceSnapshot {
        name,
        install_namespace,
        stateful_sets: read(Collection::STATEFUL_SETS).await,
        injected_pods: read(Collection::INJECTED_PODS).await,
        other_workloads: [read(Collection::DEPLOYMENTS).await, read(Collection::DAEMON_SETS).await],
        other_pods: Vec::new(),
        service_accounts: read(Collection::SERVICE_ACCOUNTS).await,
        role_bindings: read(Collection::ROLE_BINDINGS).await,
        services: read(Collection::SERVICES).await,
        network_policies: read(Collection::NETWORK_POLICIES).await,
        namespace_object,
    };
    for account in snapshot.exposed_accounts() {
        let pods = kube::core::Request::new(format!("/api/v1/namespaces/{name}/pods"));
        let path = pods.list(&other_pods_of(&account)).map(|request| request.uri().to_string()).unwrap_or_default();
        snapshot.other_pods.push(get(client, &path).await);
    }
    snapshot
}

async fn check_namespace(client: &Client, snapshot: &NamespaceSnapshot<'_>) -> Vec<CheckResult> {
    let name = snapshot.name;
    let mut results = snapshot.run_checks();
    let mut clusters = observe_clusters(client, name, &snapshot.stateful_sets, &snapshot.injected_pods).await;
    if clusters.iter().any(Cluster::may_be_changing) {
        tokio::time::sleep(SETTLE_TIME).await;
        let read = async |collection| Collections::default().read(client, collection, name).await;
        let (sets, pods) = (read(Collection::STATEFUL_SETS).await, read(Collection::INJECTED_PODS).await);
        clusters = observe_clusters(client, name, &sets, &pods).await;
    }
    for observed in clusters {
        let result = cluster::check_cluster(name, &observed.name, &health::findings(&observed));
        results.push(result.in_namespace(name, CLUSTER_TOPIC));
    }

    let pod_exists = |pod: &Value| {
        let mut existing_pods = list_items(&snapshot.injected_pods).into_iter().flatten();
        existing_pods.any(|existing| object_name(existing) == object_name(pod))
    };
    // For each StatefulSet, test admission by creating one of its pods as a dry run. Prefer a pod that does not exist
    // yet, because Kubernetes will create that one next.
    let pod_to_test = |set: &Value| {
        let mut pod = pods_for_workload(&with_stateful_set_kind(set)).into_iter().min_by_key(pod_exists)?;
        pod["metadata"]["ownerReferences"][0]["uid"] = set["metadata"]["uid"].clone();
        Some(pod).filter(|pod| pod["metadata"]["labels"][label::INJECT] != "false")
    };
    let injected_sets = list_items(&snapshot.stateful_sets).into_iter().flatten().filter(|set| is_injected(set));
    let mut test_pods: Vec<_> = injected_sets.filter_map(pod_to_test).collect();
    if test_pods.is_empty() && snapshot.may_run_dkron() {
        test_pods.push(namespace::sample_pod());
    }
    for pod in test_pods {
        let pod_name = pod["metadata"]["name"].as_str().unwrap_or("a sample pod");
        let result = CheckResult::new(
            format!("{name}: {pod_name} passes the webhook, quotas and policies"),
            format!("{name}: {pod_name} would be rejected or left uninjected"),
            namespace::check_pod_dry_run(dry_run_create(client, name, &pod).await, pod_exists(&pod)),
        );
        results.push(result.in_namespace(name, ADMISSION_TOPIC));
    }
    results
}

/// Observes the dkron clusters of a namespace. If its pods cannot be listed, other checks report that.
async fn observe_clusters(client: &Client, namespace: &str, sets: &ApiResult, pods: &ApiResult) -> Vec<Cluster> {
    let Some(pods) = pods.as_ref().ok().and_then(|list| list["items"].as_array()) else { return Vec::new() };
    let sets = sets.as_ref().ok().and_then(|list| list["items"].as_array()).map_or(&[][..], Vec::as_slice);
    let mut clusters = Vec::new();
    for name in cluster_health::find_clusters(sets, pods) {
        clusters.push(cluster_health::observe(client, namespace, name, sets, pods).await);
    }
    clusters
}

/// Returns the objects that an installation with this webhook Deployment must have. If `deployment` is null, the
/// webhook is assumed to run with its default flags.
fn required_objects(install_namespace: &str, deployment: &Value) -> Vec<Value> {
    let options = installation::minimal_options(install_namespace, deployment);
    install::installation_objects(&options).into_iter().map(|(_, object)| object).collect()
}

/// Asks the API server whether `user` has a permission. `None` stands for the user who runs this command.
async fn review_access(client: &Client, user: Option<&str>, permission: Value) -> ApiResult {
    let collection = if user.is_none() { "selfsubjectaccessreviews" } else { "subjectaccessreviews" };
    let review = json!({"spec": {"user": user, "resourceAttributes": permission}});
    send(client, Method::POST, &format!("/apis/authorization.k8s.io/v1/{collection}"), &review).await
}

async fn dry_run_create(client: &Client, namespace: &str, object: &Value) -> ApiResult {
    send(client, Method::POST, &format!("{}?dryRun=All", collection_path(object, namespace)), object).await
}

fn is_terminating(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Returns the object's `metadata.namespace`, or `""` for a cluster-scoped object.
fn namespace_of(object: &Value) -> &str {
    str_or_empty(&object["metadata"]["namespace"])
}

/// Returns the API path for objects of the same kind as `object`. An empty `namespace` means cluster scope.
fn collection_path(object: &Value, namespace: &str) -> String {
    DynamicObject::url_path(&api_resource(object), Some(namespace).filter(|name| !name.is_empty()))
}
