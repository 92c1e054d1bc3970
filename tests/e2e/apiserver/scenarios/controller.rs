//! Checks that the controller creates, repairs and deletes the objects that dkron pods need, and that it does not touch
//! the user's own objects.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED, MANAGED_BY};
use dkron_ha::common::names::object::{
    AGENT_ACCOUNT, CONTROLLER, INSTALLATION, JOB_BACKUP_SECRET, SERVER_ACCOUNT, TOKEN_SECRET,
};
use serde_json::{Value, json};
use test_support::wait::wait_until;

use super::samples::{SERVERS, agent_deployment, servers_with_name};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::{ensure_json_eq, is_injected_pod};
use crate::namespace::Namespace;
use crate::webhook::Webhook;

/// The kind and name of each object that the controller manages in an opted-in namespace with servers.
const NAMESPACE_OBJECTS: [(&str, &str); 6] = [
    ("serviceaccount", SERVER_ACCOUNT),
    ("rolebinding", SERVER_ACCOUNT),
    ("serviceaccount", AGENT_ACCOUNT),
    ("rolebinding", AGENT_ACCOUNT),
    ("rolebinding", JOB_BACKUP_SECRET),
    ("secret", TOKEN_SECRET),
];

/// The kind and name of each object that the controller creates for the StatefulSet in [`SERVERS`].
const STATEFUL_SET_OBJECTS: [(&str, &str); 4] = [
    ("service", "dkron-peers"),
    ("service", "dkron-leader"),
    ("service", "dkron-join"),
    ("poddisruptionbudget", "dkron.dkron-ha"),
];

/// How long to wait before concluding that the controller will not act. It normally acts in less than a second.
pub const QUIET_PERIOD: Duration = Duration::from_secs(3);

/// A single `kubectl apply` of a labelled namespace and a plain StatefulSet results in injected pods, the sidecars'
/// account, three Services and a PodDisruptionBudget. An Event on the StatefulSet lists the Services and the
/// PodDisruptionBudget.
pub fn one_apply_creates_a_complete_cluster(cluster: &Cluster) -> Result<()> {
    let name = "controller-one-apply";
    let started = Instant::now();
    let servers = SERVERS.replace("  name: dkron\n", &format!("  name: dkron\n  namespace: {name}\n"));
    cluster.kubectl().apply(&format!("{}\n---{servers}", labelled_namespace_manifest(name)), &[])?.ok()?;
    let namespace = Namespace { kubectl: cluster.kubectl().in_namespace(name)?, name: name.to_owned() };
    let pods = namespace.wait_for_pods("dkron", 3)?;
    let elapsed = started.elapsed();
    ensure!(pods.iter().all(is_injected_pod), "not all pods are injected: {pods:?}");
    for pod in &pods {
        ensure!(pod["spec"]["serviceAccountName"] == "default", "the pod has the wrong ServiceAccount: {pod}");
    }
    wait_for_all_managed(&namespace)?;
    let set_uid = &namespace.get("statefulset", "dkron")?["metadata"]["uid"];
    for (kind, name) in STATEFUL_SET_OBJECTS {
        let object = namespace.get(kind, name)?;
        let owner_uid = &object["metadata"]["ownerReferences"][0]["uid"];
        ensure!(owner_uid == set_uid, "the StatefulSet does not own this object: {object}");
    }
    wait_until("an Event that lists the created objects", CONTROLLER_TIMEOUT, || {
        let description = namespace.run(&["describe", "statefulset", "dkron"])?.stdout;
        let note = "created Service dkron-peers, Service dkron-leader, Service dkron-join, PodDisruptionBudget";
        Ok(description.contains(note).then_some(()))
    })?;
    cluster.add_summary_note(format!(
        "one `kubectl apply` of a namespace and a plain StatefulSet created three injected pods in {:.2} s",
        elapsed.as_secs_f64()
    ));
    Ok(())
}

/// The controller recreates its objects if they are deleted, and reverts changes to them.
pub fn restores_deleted_and_modified_objects(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "controller-restore")?;
    namespace.apply(SERVERS)?;
    wait_for_all_managed(&namespace)?;
    for (kind, name) in managed_objects() {
        namespace.run(&["delete", kind, name, "--wait=false"])?;
    }
    wait_for_all_managed(&namespace)?;
    let patch = json!({"spec": {"publishNotReadyAddresses": false}}).to_string();
    namespace.run(&["patch", "service", "dkron-peers", "--type=merge", "-p", &patch])?;
    wait_until("the change to the Service to be reverted", CONTROLLER_TIMEOUT, || {
        let service = namespace.get("service", "dkron-peers")?;
        Ok((service["spec"]["publishNotReadyAddresses"] == true).then_some(()))
    })
}

/// Servers and agents get the pull secrets of `default`, as they would without injection. A pull secret on a managed
/// account survives the controller's next apply, because a template that an earlier release injected still names it.
pub fn pods_get_the_pull_secrets_of_their_own_account(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "controller-pull")?;
    namespace.apply(SERVERS)?;
    wait_for_all_managed(&namespace)?;
    namespace.wait_for_pods("dkron", 3)?;
    let (secrets, own_secrets) = (json!([{"name": "registry"}]), json!([{"name": "own-registry"}]));
    namespace.run(&[
        "patch",
        "serviceaccount",
        "default",
        "-p",
        &json!({"imagePullSecrets": own_secrets}).to_string(),
    ])?;
    // Changing one of the controller's own fields makes it apply the server's account again.
    let server_patch = json!({"imagePullSecrets": secrets, "automountServiceAccountToken": true});
    for (account, patch) in [(AGENT_ACCOUNT, json!({"imagePullSecrets": secrets})), (SERVER_ACCOUNT, server_patch)] {
        namespace.run(&["patch", "serviceaccount", account, "-p", &patch.to_string()])?;
    }
    wait_until("the controller to repair the ServiceAccount", CONTROLLER_TIMEOUT, || {
        Ok((namespace.get("serviceaccount", SERVER_ACCOUNT)?["automountServiceAccountToken"] == false).then_some(()))
    })?;
    for account in [AGENT_ACCOUNT, SERVER_ACCOUNT] {
        let stored = namespace.get("serviceaccount", account)?;
        ensure_json_eq(
            &format!("the list of pull secrets of {account}"),
            &stored["imagePullSecrets"],
            secrets.clone(),
        )?;
    }

    namespace.apply(&servers_with_name("nightly"))?;
    namespace.apply(&agent_deployment("{dkron-ha.io/cluster: nightly}"))?;
    for pod in [namespace.wait_for_pods("nightly", 3)?, namespace.wait_for_pods("agents", 2)?].concat() {
        let what = format!("the list of pull secrets of {}", pod["metadata"]["name"]);
        ensure_json_eq(&what, &pod["spec"]["imagePullSecrets"], own_secrets.clone())?;
    }
    Ok(())
}

/// The controller does not change a user's Service that has the name of the servers' headless Service, and creates no
/// PodDisruptionBudget if the user already has one for the pods. If the user's Service cannot give the servers their
/// DNS names, an Event on the StatefulSet lists the reasons.
pub fn does_not_modify_user_objects(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "controller-user")?;
    namespace.apply(
        "apiVersion: v1\n\
         kind: Service\n\
         metadata: {name: dkron-peers}\n\
         spec: {selector: {app: other}, ports: [{port: 80}]}\n\
         ---\n\
         apiVersion: policy/v1\n\
         kind: PodDisruptionBudget\n\
         metadata: {name: user-owned}\n\
         spec: {minAvailable: 2, selector: {matchLabels: {app: dkron}}}\n",
    )?;
    let service_before = namespace.get("service", "dkron-peers")?;
    namespace.apply(SERVERS)?;
    namespace.wait_for_pods("dkron", 3)?;
    wait_for_managed(&namespace, "service", "dkron-leader")?;
    let description = wait_until("a ServiceCannotWork Event", CONTROLLER_TIMEOUT, || {
        let description = namespace.run(&["describe", "statefulset", "dkron"])?.stdout;
        Ok(description.contains("ServiceCannotWork").then_some(description))
    })?;
    for problem in ["not headless", "publishNotReadyAddresses: true", "selector requires app=other"] {
        ensure!(description.contains(problem), "the Event does not mention {problem:?}: {description}");
    }
    ensure!(namespace.get("service", "dkron-peers")? == service_before, "the user's Service was changed");
    ensure!(
        namespace.kubectl.find("poddisruptionbudget", &namespace.name, "dkron.dkron-ha")?.is_none(),
        "the controller created a second PodDisruptionBudget for the same pods"
    );
    Ok(())
}

/// A namespace that opts out of injection keeps the objects that the controller created, for as long as it has injected
/// servers. Once those servers are gone, the controller deletes its own objects, but not the user's. It keeps its
/// `ServiceAccount`s while they are new.
pub fn cleans_up_after_opt_out(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "controller-cleanup")?;
    namespace.apply(SERVERS)?;
    namespace.run(&["create", "rolebinding", "user-owned", "--clusterrole=view", "--user=team"])?;
    namespace.wait_for_pods("dkron", 3)?;
    wait_for_all_managed(&namespace)?;
    namespace.opt_out()?;
    thread::sleep(QUIET_PERIOD);
    for (kind, name) in managed_objects() {
        namespace.get(kind, name).context("a managed object is missing although the servers still exist")?;
    }
    namespace.run(&["delete", "statefulset", "dkron"])?;
    let selector = format!("{MANAGED_BY}={CONTROLLER}");
    wait_until("the managed objects to be deleted", CONTROLLER_TIMEOUT, || {
        let kinds = "rolebindings,secrets,services,poddisruptionbudgets";
        let remaining = namespace.run(&["get", kinds, "-l", &selector, "-o", "name"])?.stdout;
        Ok(remaining.trim().is_empty().then_some(()))
    })?;
    thread::sleep(QUIET_PERIOD);
    namespace.get("rolebinding", "user-owned")?;
    namespace.get("serviceaccount", "dkron-ha-server")?;
    Ok(())
}

/// A StatefulSet that is older than its namespace's opt-in gets one Event, which explains how to inject it. Another
/// reconcile does not repeat the Event, and a StatefulSet that is opted out gets none.
pub fn warns_once_about_a_set_created_before_opt_in(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_namespace("controller-before", &[])?;
    namespace.apply(&SERVERS.replace("replicas: 3", "replicas: 1"))?;
    namespace.wait_for_pods("dkron", 1)?;
    namespace.mark_ready("dkron-0")?;
    let opted_out =
        servers_with_name("opted-out").replace("      labels: {app", "      labels: {dkron-ha.io/inject: 'false', app");
    namespace.apply(&opted_out)?;
    namespace.opt_in()?;
    let list_events = || namespace.run(&["get", "events", "--field-selector=reason=NotInjected", "-o", "json"])?.json();
    let events = wait_until("a NotInjected Event", CONTROLLER_TIMEOUT, || {
        Ok(list_events()?["items"].as_array().filter(|events| !events.is_empty()).cloned())
    })?;
    // Changing the namespace triggers another reconcile.
    namespace.run(&["annotate", "namespace", &namespace.name, "example.com/reconcile=again"])?;
    thread::sleep(QUIET_PERIOD);
    let later = list_events()?;
    ensure!(
        later["items"] == Value::Array(events.clone()) && events.len() == 1,
        "expected exactly one Event, without repetitions: {later}"
    );
    ensure!(
        events[0]["message"].as_str().is_some_and(|message| message.contains("run dkron-ha opt-in")),
        "the Event does not explain how to inject the StatefulSet: {events:?}"
    );
    Ok(())
}

/// A second `dkron-ha serve` replica does not take the controller's Lease from the first. When the first replica shuts
/// down, it releases the Lease, and the second takes over.
pub fn only_one_replica_holds_the_lease(cluster: &Cluster) -> Result<()> {
    let first_holder = lease_holder(cluster)?;
    let installation = cluster.installation();
    let second_replica = Webhook::start(&installation.cert_dir, &installation.kubeconfig)?;
    thread::sleep(QUIET_PERIOD);
    ensure!(lease_holder(cluster)? == first_holder, "the second replica took the Lease from a running replica");
    let takeover_time = cluster.webhook().while_down(|| {
        let stopped_at = Instant::now();
        wait_until("the second replica to acquire the Lease", CONTROLLER_TIMEOUT, || {
            Ok((lease_holder(cluster)? != first_holder).then_some(()))
        })?;
        let namespace = cluster.new_namespace("controller-second", &[(INJECTION, INJECTION_ENABLED)])?;
        wait_for_managed(&namespace, "serviceaccount", SERVER_ACCOUNT)?;
        Ok(stopped_at.elapsed())
    })?;
    drop(second_replica);
    cluster.add_summary_note(format!(
        "a second replica took over as the controller {:.2} s after the first one exited",
        takeover_time.as_secs_f64()
    ));
    Ok(())
}

/// Creates a namespace that is labelled for injection, and leaves it to the controller to create its service accounts.
pub fn new_controller_managed_namespace(cluster: &Cluster, prefix: &str) -> Result<Namespace> {
    let namespace = cluster.new_namespace(prefix, &[(INJECTION, INJECTION_ENABLED)])?;
    wait_for_managed(&namespace, "serviceaccount", SERVER_ACCOUNT)?;
    namespace.wait_until_opted_in()?;
    Ok(namespace)
}

fn labelled_namespace_manifest(name: &str) -> Value {
    let labels = json!({ (INJECTION): INJECTION_ENABLED });
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
}

fn managed_objects() -> impl Iterator<Item = (&'static str, &'static str)> {
    NAMESPACE_OBJECTS.into_iter().chain(STATEFUL_SET_OBJECTS)
}

pub fn wait_for_all_managed(namespace: &Namespace) -> Result<()> {
    managed_objects().try_for_each(|(kind, name)| wait_for_managed(namespace, kind, name))
}

/// Waits until the object exists, is labelled as managed by the controller, and is not being deleted.
pub fn wait_for_managed(namespace: &Namespace, kind: &str, name: &str) -> Result<()> {
    let is_live_and_managed = |object: &Value| {
        let metadata = &object["metadata"];
        metadata["deletionTimestamp"].is_null() && metadata["labels"][MANAGED_BY] == CONTROLLER
    };
    wait_until(&format!("the controller to create {kind} {name}"), CONTROLLER_TIMEOUT, || {
        Ok(namespace.kubectl.find(kind, &namespace.name, name)?.filter(is_live_and_managed).map(drop))
    })
}

fn lease_holder(cluster: &Cluster) -> Result<Value> {
    Ok(cluster.kubectl().get_json("lease", INSTALLATION, INSTALLATION)?["spec"]["holderIdentity"].clone())
}

/// No kubelet runs here, so a cluster has no running server unless it is scaled to 0 or gone.
pub fn exports_a_series_while_a_cluster_has_no_server(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("outage")?;
    let labels = format!("{{namespace=\"{}\",dkron_cluster=\"dkron\"}} 1", namespace.name);
    let wait_for_series = |expected: &[&str]| {
        wait_until(&format!("the series {expected:?}"), 10 * CONTROLLER_TIMEOUT, || {
            let metrics = cluster.webhook().metrics()?;
            Ok(metrics.lines().filter_map(|line| line.strip_suffix(&labels)).eq(expected.iter().copied()).then_some(()))
        })
    };
    namespace.apply(SERVERS)?;
    wait_for_series(&["dkron_ha_cluster_without_servers"])?;
    namespace.run(&["scale", "statefulset/dkron", "--replicas=0"])?;
    wait_for_series(&["dkron_ha_cluster_scaled_to_zero"])?;
    namespace.run(&["scale", "statefulset/dkron", "--replicas=1"])?;
    wait_for_series(&["dkron_ha_cluster_without_servers"])?;
    namespace.run(&["delete", "namespace", &namespace.name, "--wait=false"])?;
    wait_for_series(&[])
}
