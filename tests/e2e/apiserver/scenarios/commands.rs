//! A person's commands that need an API server, and no running pod.

use anyhow::{Result, ensure};
use serde_json::json;

use super::plain::SERVERS;
use crate::cluster::Cluster;
use crate::command::Output;
use crate::kubectl::Kubectl;
use crate::look::is_injected;
use crate::program::dkron_ha;

fn run(kubectl: &Kubectl, arguments: &[&str]) -> Result<Output> {
    dkron_ha(&[arguments, &["--kubeconfig", &kubectl.kubeconfig.to_string_lossy()]].concat(), "")
}

/// By its record, also after `kubectl replace`; and without one by kubectl's note.
pub fn uninjected_set_is_one_that_never_was_injected(cluster: &Cluster) -> Result<()> {
    let plain = cluster.namespace("uninject", &[])?;
    plain.apply(SERVERS)?;
    let mut expected = plain.get("statefulset", "dkron")?["spec"].take();
    let stays = json!({"podManagementPolicy": "Parallel", "template": {"metadata": {"labels": {"dkron-ha.io/inject": "false", "dkron-ha.io/server-of": "dkron"}}}});
    json_patch::merge(&mut expected, &stays);
    for (then, has_record) in
        [(["replace", "-f", "-"], true), (["annotate", "statefulset/dkron", "dkron-ha.io/status-"], false)]
    {
        let namespace = cluster.opted_in("uninject")?;
        namespace.apply(SERVERS)?;
        namespace.kubectl.run(&then, has_record.then_some(SERVERS))?.ok()?;
        namespace.pods("dkron", 3)?;
        run(&namespace.kubectl, &["uninject", "dkron", "--dry-run"])?.ok()?;
        ensure!(run(&namespace.kubectl, &["uninject", "dkron"])?.refused()?.contains("--force"));
        let before = namespace.observed_set("dkron")?;
        ensure!(before["metadata"]["generation"] == 1, "a dry run has changed it");
        ensure!(before["metadata"]["annotations"]["dkron-ha.io/status"].is_string() == has_record, "{before}");
        let done = run(&namespace.kubectl, &["uninject", "statefulset/dkron", "--force"])?.ok()?;
        ensure!(done.stderr.contains("podManagementPolicy stays"), "{done}");
        namespace.apply(SERVERS)?;
        let difference = json_patch::diff(&namespace.get("statefulset", "dkron")?["spec"], &expected);
        ensure!(difference.is_empty(), "{difference}");
        namespace.run(&["scale", "statefulset/dkron", "--replicas=4"])?;
        ensure!(!namespace.pods("dkron", 4)?.iter().all(is_injected), "a new pod is injected");
        ensure!(run(&namespace.kubectl, &["uninject", "dkron"])?.refused()?.contains("is not injected"));
    }
    Ok(())
}

/// What somebody may not ask is neither well nor broken.
pub fn check_tells_what_is_broken_from_what_is_unknown(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.opted_in("check")?;
    let nobody = namespace.kubectl.with_token(namespace.run(&["create", "token", "default"])?.stdout.trim())?;
    for (who, flag, exit, says) in [
        (cluster.kubectl(), "--pre", 0, "ok       no policy refuses them"),
        (&nobody, "--pre", 1, "DKHA-503: denied: create namespaces"),
        (&nobody, "-otext", 3, "unknown  all objects are installed"),
        (cluster.kubectl(), "-nkube-system", 1, "DKHA-506: nothing is ever injected here"),
        (cluster.kubectl(), "-nnowhere", 1, "DKHA-506: there is no such namespace"),
    ] {
        let done = run(who, &["check", flag])?;
        ensure!(done.status.code() == Some(exit) && done.stdout.contains(says), "{done}");
    }
    Ok(())
}
