//! What a person reads whose manifest works, but not as it stands.

use anyhow::{Result, ensure};
use dkron_ha::common::diagnostics::{self, Code};
use dkron_ha::injection::WARNING_LENGTH;

use super::plain::{SERVERS, server_pod};
use crate::cluster::Cluster;
use crate::command::Output;
use crate::look::is_stamped;

/// The shapes in which dkron is deployed most.
const ORDINARY: [(&str, &str); 6] = [
    ("a set of servers", include_str!("../../../../deploy/example/dkron.yaml")),
    ("the official chart", include_str!("../../../fixtures/manifests/server-official-chart.yaml")),
    ("agents of a Deployment", include_str!("../../../fixtures/manifests/agent-deployment-config-map.yaml")),
    ("agents of a DaemonSet", include_str!("../../../fixtures/manifests/agent-daemonset-config-file.yaml")),
    ("bare pods", include_str!("../../../fixtures/manifests/server-bare-pods.yaml")),
    ("dkron Pro", include_str!("../../../fixtures/manifests/server-pro-image.yaml")),
];

/// Who has nothing to do is told nothing.
pub fn ordinary_manifests_print_none(cluster: &Cluster) -> Result<()> {
    for (what, manifest) in ORDINARY {
        let namespace = cluster.opted_in("ordinary")?;
        let is_placed = |line: &&str| line.trim_start().starts_with("namespace: ");
        let moved: Vec<&str> = manifest.lines().filter(|line| !is_placed(line)).collect();
        // Subjects of a binding have to say where they are.
        let moved = moved.join("\n").replace(
            "  - kind: ServiceAccount\n",
            &format!("  - kind: ServiceAccount\n    namespace: {}\n", namespace.name),
        );
        let applied = namespace.apply(&moved)?;
        ensure!(applied.stderr.is_empty(), "{what}: {applied}");
    }
    Ok(())
}

/// What a person may want to mend is said once.
pub fn an_even_number_of_servers(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.opted_in("warnings")?;
    let manifest = SERVERS.replace("replicas: 3", "replicas: 4");
    let tried = namespace.kubectl.apply(&manifest, &["--dry-run=server"])?.ok()?;
    warned(&tried, diagnostics::EVEN_SIZE)?;
    warned(&namespace.apply(&manifest)?, diagnostics::EVEN_SIZE)?;
    namespace.pods("dkron", 4)?;
    ensure!(is_stamped(&namespace.get("statefulset", "dkron")?), "not stamped");
    let again = namespace.apply(&manifest)?;
    ensure!(again.stderr.is_empty(), "said twice: {again}");
    Ok(())
}

/// An image that only has dkron in its name reaches the webhook for a word, and is left as it is.
pub fn how_to_opt_a_derived_image_in(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.opted_in("warnings")?;
    let manifest = SERVERS.replace("dkron/dkron:4.0.9", "registry.example/etl/dkron-python:3");
    warned(&namespace.apply(&manifest)?, diagnostics::NO_AGENT_COMMAND)?;
    ensure!(!is_stamped(&namespace.get("statefulset", "dkron")?), "stamped");
    Ok(())
}

/// A hook that would leave before leadership is handed over goes in silence.
pub fn leaving_hook_of_a_bare_pod(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.opted_in("warnings")?;
    let hook = "    lifecycle: {preStop: {exec: {command: [dkron, leave]}}}\n    args:";
    let applied = namespace.apply(&server_pod("x-0").replace("    args:", hook))?;
    ensure!(applied.stderr.is_empty(), "{applied}");
    let pod = namespace.get("pod", "x-0")?;
    ensure!(pod["spec"]["containers"][0]["lifecycle"].is_null(), "the hook is still there: {pod}");
    Ok(())
}

/// Kubernetes advises a length; what is longer may be cut.
fn warned(output: &Output, code: Code) -> Result<()> {
    let start = format!("Warning: {code}: ");
    let warning = output.stderr.lines().find(|line| line.starts_with(&start));
    ensure!(warning.is_some(), "no {start:?} in {output}");
    let longest = output.stderr.lines().map(|line| line.trim_start_matches("Warning: ").chars().count()).max();
    ensure!(longest <= Some(WARNING_LENGTH), "{output}");
    Ok(())
}
