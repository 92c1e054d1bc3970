//! Checks the error that kubectl shows when the webhook rejects an object because of an invalid annotation.

use anyhow::{Result, ensure};
use dkron_ha::common::diagnostics::{self, Code};

use super::samples::{SERVERS, server_pod};
use crate::cluster::Cluster;
use crate::namespace::Namespace;

/// A misspelled annotation is rejected with an error that names it and suggests the correct name. This applies to a new
/// StatefulSet, a bare pod and a StatefulSet update, and nothing is stored.
pub fn unknown_annotation_suggests_the_closest_name(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("rejections")?;
    let key = "dkron-ha.io/initial-cluster-siz";
    let invalid_set = set_with_annotation(key, "3");
    let expected_parts = ["did you mean dkron-ha.io/initial-cluster-size?", key];
    ensure_rejected(&namespace, &invalid_set, diagnostics::UNKNOWN_ANNOTATION, &expected_parts)?;
    ensure_rejected(&namespace, &pod_with_annotation(key, "3"), diagnostics::UNKNOWN_ANNOTATION, &expected_parts)?;
    ensure_nothing_is_stored(&namespace)?;

    namespace.apply(SERVERS)?;
    namespace.wait_for_pods("dkron", 3)?;
    let spec_before = namespace.get("statefulset", "dkron")?["spec"].clone();
    ensure_rejected(&namespace, &invalid_set, diagnostics::UNKNOWN_ANNOTATION, &expected_parts)?;
    ensure!(namespace.get("statefulset", "dkron")?["spec"] == spec_before, "the rejected update changed the spec");
    Ok(())
}

/// An annotation with an invalid value is rejected with an error that names the annotation, the value and the allowed
/// values. This applies to a StatefulSet and a bare pod, and nothing is stored.
pub fn invalid_annotation_lists_the_allowed_values(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("rejections")?;
    let key = "dkron-ha.io/role";
    let expected_parts = ["invalid value \"leader\"", "allowed: server | agent", key];
    for manifest in [set_with_annotation(key, "leader"), pod_with_annotation(key, "leader")] {
        ensure_rejected(&namespace, &manifest, diagnostics::MALFORMED_ANNOTATION, &expected_parts)?;
    }
    ensure_nothing_is_stored(&namespace)
}

/// [`SERVERS`] with an annotation on its pod template.
fn set_with_annotation(key: &str, value: &str) -> String {
    SERVERS.replace("    metadata:\n", &format!("    metadata:\n      annotations: {{{key}: '{value}'}}\n"))
}

fn pod_with_annotation(key: &str, value: &str) -> String {
    server_pod("x-0").replace("metadata:\n", &format!("metadata:\n  annotations: {{{key}: '{value}'}}\n"))
}

/// Fails unless both a real apply and a dry run are rejected with an error that contains the code, the code's
/// documentation link, and all of `expected_parts`.
fn ensure_rejected(namespace: &Namespace, manifest: &str, code: Code, expected_parts: &[&str]) -> Result<()> {
    for flags in [&[][..], &["--dry-run=server"]] {
        let error = namespace.kubectl.apply(manifest, flags)?.expect_failure()?;
        for part in [&[code.to_string().as_str(), code.docs_link().as_str()], expected_parts].concat() {
            ensure!(error.contains(part), "the rejection lacks {part:?}: {error}");
        }
    }
    Ok(())
}

fn ensure_nothing_is_stored(namespace: &Namespace) -> Result<()> {
    for kind in ["statefulsets", "pods"] {
        ensure!(namespace.kubectl.list_json(kind, &namespace.name)?.is_empty(), "rejected {kind} were stored");
    }
    Ok(())
}
