//! Asks what `check` judges. All that creates is a dry run, or a review that nobody stores.

use futures_util::future::join_all;
use hyper::Method;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::api::ApiResource;
use serde_json::{Value, json};

use crate::cli::api_client::{Proxy, ask, get};
use crate::cli::check::namespace::{self, Namespace};
use crate::cli::check::{Answer, Line, Outcome, Refusal, installation, items, name, text};
use crate::cli::offline::pods_of;
use crate::cli::status::fetch::with_kind;
use crate::common::names::object::INSTALLATION;
use crate::common::names::{label, path};
use crate::controller::resource;
use crate::injection::uninject::is_injected;
use crate::install;

const REGISTRATIONS: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";

/// Every line, `before` an installation or after it; of the `named` namespace, or of all that are opted in.
///
/// # Errors
/// The API server does not even tell its version.
pub async fn all(client: &Client, before: bool, named: Option<&str>) -> Result<Vec<Line>, Refusal> {
    let mut lines = vec![installation::version(&get(client, "/version").await?)];
    if before {
        lines.extend(before_installing(client, named.unwrap_or(INSTALLATION)).await);
        return Ok(lines);
    }
    let registration = get(client, &format!("{REGISTRATIONS}/{INSTALLATION}")).await.unwrap_or_default();
    let home = registration["webhooks"][0]["clientConfig"]["service"]["namespace"].as_str().unwrap_or(INSTALLATION);
    lines.extend(installed(client, home, &registration).await);
    if let Some(named) = named {
        lines.extend(of_namespace(client, named, home).await);
        return Ok(lines);
    }
    let opted_in = format!("/api/v1/namespaces?labelSelector={}%3D{}", label::INJECTION, label::INJECTION_ENABLED);
    let opted_in = get(client, &opted_in).await;
    let names: Vec<_> = items(&opted_in).into_iter().flatten().filter(|one| stays(one)).map(name).collect();
    lines.push(Line::new(
        format!("namespaces that are opted in: {}", names.len()),
        items(&opted_in).map(|_| Vec::new()),
    ));
    if names.is_empty() {
        lines.push(Line::new(
            "the webhook answers",
            namespace::answered(dry_run(client, "default", &namespace::sample()).await),
        ));
    }
    for name in names {
        lines.extend(of_namespace(client, name, home).await);
    }
    Ok(lines)
}

fn stays(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_null()
}

fn objects(home: &str, deployment: &Value) -> Vec<Value> {
    install::installation(&installation::needed(home, deployment)).into_iter().map(|(_, object)| object).collect()
}

async fn before_installing(client: &Client, home: &str) -> Vec<Line> {
    let objects = objects(home, &Value::Null);
    let create = |resource: ApiResource| json!({"verb": "create", "group": resource.group, "resource": resource.plural, "namespace": home});
    let reviews = join_all(objects.iter().map(|object| may(client, None, create(resource(object))))).await;
    let mut lines = vec![Line::new("you may create all its objects", installation::rights(reviews, true))];
    if lines[0].outcome == Outcome::Ok {
        // Nothing can be tried in a namespace that is not there yet.
        let is_there = get(client, &format!("/api/v1/namespaces/{home}")).await.is_ok();
        let tried = objects.iter().filter(|object| is_there || place(object).is_empty());
        let answers = join_all(tried.map(|object| dry_run(client, place(object), object))).await;
        let faults: Result<Vec<_>, _> = answers.into_iter().map(namespace::admitted).collect();
        lines.push(Line::new("no policy refuses them", faults.map(|all| all.into_iter().flatten().collect())));
    }
    lines
}

async fn installed(client: &Client, home: &str, registration: &Value) -> Vec<Line> {
    let deployment =
        get(client, &format!("/apis/apps/v1/namespaces/{home}/deployments/{INSTALLATION}")).await.unwrap_or_default();
    let (objects, now) = (objects(home, &deployment), Timestamp::now().as_second());
    let stored =
        async |object| (object, get(client, &format!("{}/{}", collection(object, place(object)), name(object))).await);
    let stored = join_all(objects.iter().map(stored)).await;
    let mut lines = vec![Line::new(format!("all objects are installed, in {home}"), installation::objects(&stored))];
    lines.extend((!registration.is_null()).then(|| installation::bundle(registration, now)));
    if deployment.is_null() {
        return lines;
    }
    let account = format!("system:serviceaccount:{home}:{INSTALLATION}");
    let rights = objects.iter().filter(|role| name(role) == INSTALLATION).flat_map(installation::rights_of);
    let reviews = join_all(rights.map(|right| may(client, Some(&account), right))).await;
    lines.push(Line::new("the webhook has its rights", installation::rights(reviews, false)));

    let pods =
        get(client, &format!("/api/v1/namespaces/{home}/pods?labelSelector=app.kubernetes.io/name%3D{INSTALLATION}"))
            .await;
    let admin =
        |pod: &Value| Proxy::at(client, pod, &pod["spec"]["containers"][0]["ports"][1]["containerPort"].to_string());
    let pods = items(&pods).into_iter().flatten().filter(|one| stays(one));
    let pods = join_all(pods.map(async |pod| (pod, admin(pod).get(path::READYZ).await))).await;
    lines.push(Line::new("its replicas are ready", Ok(installation::replicas(&deployment, &pods))));
    for (pod, _) in pods.iter().filter(|(pod, _)| pod["status"]["phase"] == "Running") {
        lines.push(installation::served(pod, admin(pod).get(path::METRICS).await, now));
    }
    lines
}

async fn of_namespace(client: &Client, called: &str, home: &str) -> Vec<Line> {
    let list = async |api: &str, kind: &str| get(client, &format!("{api}/namespaces/{called}{kind}")).await;
    let lists = [
        list("/apis/apps/v1", "/statefulsets").await,
        list("/api/v1", &format!("/pods?labelSelector={}", label::INJECTED)).await,
        list("/api/v1", "/serviceaccounts").await,
        list("/apis/rbac.authorization.k8s.io/v1", "/rolebindings").await,
        list("/api/v1", "/services").await,
    ];
    let seen = Namespace { name: called, home, itself: list("/api/v1", "").await, lists };
    let (mut lines, [sets, pods, ..]) = (seen.lines(), &seen.lists);
    let exists = |pod: &Value| items(pods).into_iter().flatten().any(|there| name(there) == name(pod));
    // Of each set a pod that is missing, if there is one.
    let next_pod = |set: &Value| {
        let mut pod = pods_of(&with_kind(set)).into_iter().min_by_key(exists)?;
        pod["metadata"]["ownerReferences"][0]["uid"] = set["metadata"]["uid"].clone();
        Some(pod).filter(|pod| pod["metadata"]["labels"][label::INJECT] != "false")
    };
    let mut tried: Vec<_> =
        items(sets).into_iter().flatten().filter(|set| is_injected(set)).filter_map(next_pod).collect();
    if tried.is_empty() && seen.is_in_use() {
        tried.push(namespace::sample());
    }
    for pod in tried {
        let asked = format!(
            "{called}: {} passes the webhook, quotas and policies",
            pod["metadata"]["name"].as_str().unwrap_or("a pod")
        );
        lines.push(Line::new(asked, namespace::injected(dry_run(client, called, &pod).await, exists(&pod))));
    }
    lines
}

/// Whether this user may, or whoever asks.
async fn may(client: &Client, user: Option<&str>, right: Value) -> Answer {
    let path =
        format!("/apis/authorization.k8s.io/v1/{}subjectaccessreviews", if user.is_none() { "self" } else { "" });
    ask(client, Method::POST, &path, &json!({"spec": {"user": user, "resourceAttributes": right}})).await
}

async fn dry_run(client: &Client, namespace: &str, object: &Value) -> Answer {
    ask(client, Method::POST, &format!("{}?dryRun=All", collection(object, namespace)), object).await
}

fn place(object: &Value) -> &str {
    text(&object["metadata"]["namespace"])
}

/// Where objects of this kind are.
fn collection(object: &Value, namespace: &str) -> String {
    <kube::api::DynamicObject as kube::Resource>::url_path(
        &resource(object),
        Some(namespace).filter(|name| !name.is_empty()),
    )
}
