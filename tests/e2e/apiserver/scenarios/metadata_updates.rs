//! Checks that the frequent updates of a StatefulSet's annotations, labels and status bypass the webhook.

use anyhow::{Result, ensure};

use super::samples::SERVERS;
use crate::cluster::Cluster;

/// Changes to a StatefulSet's metadata or status, or to a pod's labels, never reach the webhook. A change to the
/// StatefulSet's spec does.
pub fn are_not_sent_to_the_webhook(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("metadata-updates")?;
    namespace.apply(SERVERS)?;
    namespace.wait_for_pods("dkron", 3)?;
    let generation = namespace.wait_for_observed_set("dkron")?["metadata"]["generation"].clone();
    let with_team_label =
        SERVERS.replace("name: dkron\n  labels: {app: dkron}", "name: dkron\n  labels: {app: dkron, team: b}");
    let (_, counts) = cluster.webhook().count_during(|| {
        namespace.run(&["annotate", "statefulset/dkron", "example.com/note=first"])?;
        namespace.run(&["annotate", "--overwrite", "statefulset/dkron", "example.com/note=second"])?;
        namespace.run(&["annotate", "statefulset/dkron", "example.com/note-"])?;
        namespace.run(&["label", "statefulset/dkron", "example.com/team=a"])?;
        namespace.apply(&with_team_label)?;
        let status = r#"{"status":{"collisionCount":1}}"#;
        namespace.run(&["patch", "statefulset/dkron", "--subresource=status", "--type=merge", "-p", status])?;
        namespace.run(&["label", "pod/dkron-0", "example.com/team=a"])
    })?;
    ensure!(counts.total() == 0, "expected no admission requests: {counts}");
    let set = namespace.get("statefulset", "dkron")?;
    ensure!(set["metadata"]["labels"]["team"] == "b", "the new label was not stored: {set}");
    ensure!(set["metadata"]["generation"] == generation, "the generation has changed: {set}");

    let set_image = ["set", "image", "statefulset/dkron", "dkron=dkron/dkron:4.0.8", "--dry-run=server"];
    let (_, counts) = cluster.webhook().count_during(|| namespace.run(&set_image))?;
    let set_updates = counts.matching(&[("kind", "StatefulSet"), ("operation", "UPDATE")]);
    ensure!(set_updates > 0, "the spec change did not reach the webhook: {counts}");
    Ok(())
}
