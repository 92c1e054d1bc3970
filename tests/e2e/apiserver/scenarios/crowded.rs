//! Checks that the size of one namespace affects neither the memory of dkron-ha nor other namespaces.

use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::label;
use dkron_ha::common::names::object::SERVER_ACCOUNT;
use serde_json::{Value, json};
use test_support::kubernetes::api::{ApiClient, ApiRequest};
use test_support::memory::peak_resident_kib;
use test_support::report::Row;
use test_support::time_limits::allow;
use test_support::wait::wait_until;

use super::controller::new_controller_managed_namespace;
use super::rights::ForeignObject;
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::namespace::Namespace;
use crate::program;
use crate::replica::{Replica, ReplicaConfig};
use crate::report::RowExt as _;
use crate::server_set::ServerSet;
use crate::sidecar::desired_file;
use crate::suite::log_dir;

/// The total size of the foreign objects.
const MEGABYTES: usize = 150;
const OBJECT_BYTES: usize = 200_000;

/// Every kind that the controller or the sidecar lists in a namespace, as its API group and resource.
const KINDS: [[&str; 2]; 6] = [
    ["", "serviceaccounts"],
    ["", "services"],
    ["", "pods"],
    ["apps", "statefulsets"],
    ["policy", "poddisruptionbudgets"],
    ["rbac.authorization.k8s.io", "rolebindings"],
];

/// Covers the buffers of the connections, which grow to hold a large response.
const MAX_GROWTH_KIB: u32 = 20 * 1024;
const _: () = assert!(
    MEGABYTES * 1_000_000 / KINDS.len() > MAX_GROWTH_KIB as usize * 1024,
    "holding the list of one kind must exceed the allowance"
);

const MAX_WEBHOOK_KIB: u32 = 64 * 1024;
const MAX_SIDECAR_KIB: u32 = 32 * 1024;

/// Covers reading the foreign objects on a busy machine.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

struct Peaks {
    webhook_kib: u32,
    sidecar_kib: u32,
}

/// A webhook and a sidecar that start beside many large objects need as much memory as without them, and do their work.
/// The foreign pods match the selector of dkron's StatefulSet.
pub fn memory_does_not_depend_on_foreign_objects(cluster: &Cluster) -> Result<()> {
    let mut servers = ServerSet::start(cluster, "crowded")?;
    servers.members.iter_mut().for_each(|server| server.sidecar = None);
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let program = program::unpack(&program::sidecar_path(), directory.path())?;
    let peaks = cluster.webhook().while_down(|| {
        let alone = measure(cluster, &mut servers, &program)?;
        fill(&servers.namespace, (MEGABYTES * 1_000_000).div_ceil(OBJECT_BYTES))?;
        Ok([alone, measure(cluster, &mut servers, &program)?])
    });
    servers.namespace.delete()?;
    let [alone, crowded] = peaks?;

    let mib =
        |before: u32, after: u32| format!("{:.1} and {:.1} MiB", f64::from(before) / 1024.0, f64::from(after) / 1024.0);
    Row::new("crowded namespace", "webhook below 64 MiB and sidecar below 32 MiB, whatever the foreign objects")
        .measure("foreign objects", format!("{MEGABYTES} MB"))
        .measure("webhook's peak without and with them", mib(alone.webhook_kib, crowded.webhook_kib))
        .measure("sidecar's peak without and with them", mib(alone.sidecar_kib, crowded.sidecar_kib))
        .check(allow(crowded.webhook_kib <= alone.webhook_kib + MAX_GROWTH_KIB), "the webhook's memory grew")
        .check(allow(crowded.sidecar_kib <= alone.sidecar_kib + MAX_GROWTH_KIB), "the sidecar's memory grew")
        .check_if_release_binary(crowded.webhook_kib < MAX_WEBHOOK_KIB, "the webhook used 64 MiB or more")
        .check_if_release_binary(crowded.sidecar_kib < MAX_SIDECAR_KIB, "the sidecar used 32 MiB or more")
        .finish()
}

/// Starts a webhook replica and a sidecar, waits until each has read the namespace twice, and stops them.
fn measure(cluster: &Cluster, servers: &mut ServerSet<'_>, program: &Path) -> Result<Peaks> {
    let installation = cluster.installation();
    let flags = &[&format!("--cert-dir={}", installation.cert_dir.display()), "--drain=0"];
    let kubeconfig = &installation.kubeconfig;
    let replica = Replica::start(&ReplicaConfig { name: "crowded", program, kubeconfig, flags, logs: &log_dir() })?;
    servers.start_sidecar(0)?;
    let Namespace { name, kubectl } = &servers.namespace;
    let desired = desired_file(servers.members[0].directory.path());
    for round in 0..2 {
        wait_until("the leader Service", READ_TIMEOUT, || kubectl.find("service", name, "dkron-leader"))?;
        wait_until("desired.json", READ_TIMEOUT, || Ok(fs::remove_file(&desired).ok()))?;
        servers.namespace.run(&["delete", "service", "dkron-leader"])?;
        servers.namespace.run(&["annotate", "--overwrite", "pod", "dkron-1", &format!("example.com/round={round}")])?;
    }
    wait_until("the leader Service", READ_TIMEOUT, || kubectl.find("service", name, "dkron-leader"))?;
    wait_until("desired.json", READ_TIMEOUT, || Ok(fs::remove_file(&desired).ok()))?;
    let sidecar = servers.members[0].sidecar.take().context("the sidecar is not running")?;
    let peaks =
        Peaks { webhook_kib: peak_resident_kib(replica.process.id())?, sidecar_kib: peak_resident_kib(sidecar.pid())? };
    // After SIGTERM the replica releases its Lease.
    replica.process.terminate(CONTROLLER_TIMEOUT)?;
    Ok(peaks)
}

fn fill(namespace: &Namespace, count: usize) -> Result<()> {
    let metadata = json!({"labels": {"app": "dkron"}, "annotations": {"note": "x".repeat(OBJECT_BYTES)}});
    let mut requests = Vec::new();
    for (index, [group, resource]) in KINDS.iter().cycle().take(count).enumerate() {
        let object = ForeignObject::new(group, resource, &namespace.name, &format!("foreign-{index}"))?;
        let mut object = object.with(&json!({"metadata": metadata}));
        if *resource == "services" {
            // This needs no address, and no Endpoints that would repeat its labels.
            object = object.with(&json!({"spec": {"clusterIP": "None", "selector": null}}));
        }
        requests.push(ApiRequest::post(object.collection, object.body));
    }
    let api = ApiClient::for_user_of(&namespace.kubectl)?;
    let failure = api.send(&requests)?.into_iter().find(|response| !response.is_success());
    ensure!(failure.is_none(), "creating a foreign object: {failure:?}");
    Ok(())
}

/// A namespace whose injected objects exceed the controller's limit gets an Event. Other namespaces are reconciled
/// meanwhile, and so is this one again when the objects are gone. An equally large foreign object does no harm.
pub fn namespace_over_the_limit_fails_alone_with_an_event(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "too-large")?;
    let Namespace { name, kubectl } = &namespace;
    let tolerations = vec![json!({"operator": "Exists"}); 20_000];
    let set = ForeignObject::new("apps", "statefulsets", name, "large")?
        .with(&json!({"spec": {"template": {"spec": {"tolerations": tolerations}}}}));
    kubectl.run(&["create", "-f=-"], Some(&set.body.to_string()))?.ok()?;
    let find_binding = || kubectl.find("rolebinding", name, SERVER_ACCOUNT);
    namespace.run(&["delete", "rolebinding", SERVER_ACCOUNT])?;
    wait_until("a reconcile beside the large foreign set", CONTROLLER_TIMEOUT, find_binding)?;

    namespace.run(&["label", "statefulset", "large", &format!("{}=true", label::INJECTED)])?;
    let event = wait_until("the Event", CONTROLLER_TIMEOUT, || {
        Ok(kubectl.list_json("events", name)?.into_iter().find(|event: &Value| event["reason"] == "NamespaceTooLarge"))
    })?;
    let message = event["message"].as_str().unwrap_or_default();
    ensure!(["DKHA-514", "16 MiB", "statefulsets"].iter().all(|text| message.contains(text)), "{message}");
    new_controller_managed_namespace(cluster, "beside-too-large")?;

    namespace.run(&["delete", "rolebinding", SERVER_ACCOUNT])?;
    namespace.run(&["delete", "statefulset", "large"])?;
    wait_until("a reconcile after the set is gone", CONTROLLER_TIMEOUT, find_binding).map(drop)
}
