//! Checks what happens to a StatefulSet that already exists when its namespace opts in.

use anyhow::{Result, ensure};
use dkron_ha::common::names::label::INJECT;
use dkron_ha::common::names::{annotation, env};

use super::samples::{SERVERS, servers_with_name};
use crate::cluster::Cluster;
use crate::inspect::{ensure_json_eq, env_value, find_named, is_injected_pod, is_untouched};

/// Opting in changes neither a StatefulSet nor its pods. Its next pod is injected, unless the StatefulSet has opted out.
pub fn existing_set_is_injected_with_its_next_pod(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_namespace("opt-in", &[])?;
    namespace.apply(&format!("{SERVERS}---{}", servers_with_name("out")))?;
    namespace.run(&["label", "statefulset/out", &format!("{INJECT}=false")])?;
    // With `OrderedReady`, only the first pod is created, because the second waits for it to be ready, and no pod
    // becomes ready in this test cluster.
    let original = namespace.wait_for_pods("dkron", 1)?;
    namespace.wait_for_pods("out", 1)?;
    cluster.create_service_accounts(&namespace.name)?;
    namespace.opt_in()?;

    namespace.apply(&SERVERS.replace("replicas: 3", "replicas: 5"))?;
    let set = namespace.wait_for_observed_set("dkron")?;
    ensure!(is_untouched(&set) && namespace.count_revisions(&set)? == 1, "scaling modified the StatefulSet: {set}");
    ensure!(namespace.wait_for_pods("dkron", 1)? == original, "the pod has changed");

    namespace.run(&["delete", "pod/dkron-0", "pod/out-0"])?;
    let pod = &namespace.wait_for_pods("dkron", 1)?[0];
    ensure!(is_injected_pod(pod), "the pod is not injected: {pod}");
    let container = find_named(&pod["spec"]["containers"], "dkron");
    ensure_json_eq("the pod's initial cluster size", env_value(container, env::INITIAL_CLUSTER_SIZE), "5")?;
    let skipped = &namespace.wait_for_pods("out", 1)?[0];
    ensure!(is_untouched(&skipped["spec"]), "the pod of an opted-out StatefulSet was modified: {skipped}");
    ensure_json_eq("the reason", &skipped["metadata"]["annotations"][annotation::SKIPPED], "DKHA-108")
}
