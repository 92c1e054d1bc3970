//! Checks the corpus (`tests/fixtures/manifests`) and dkron-ha's manifest parser against a real API server and kubectl.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::samples::SERVERS;
use crate::cluster::Cluster;
use crate::corpus::{self, command_for, send};
use crate::json_diff::differences;
use crate::program::dkron_ha;

/// Text replacements to make in the manifest [`SERVERS`], as pairs of the old and the new text. The first seven put a
/// value of the wrong type into a field. The last two look like type errors but are valid, because quantities and probe
/// ports may be numbers as well as strings.
const TYPE_EDITS: [(&str, &str); 9] = [
    ("replicas: 3", "replicas: '3'"),
    ("replicas: 3", "replicas: 3.5"),
    ("name: dkron\n  labels", "name: dkron\n  namespace: no\n  labels"),
    ("{app: dkron}", "{app: yes}"),
    ("image: dkron/dkron:4.0.9", "image: 4"),
    ("args: [agent", "env: [{name: SIZE, value: 3}]\n        args: [agent"),
    ("containerPort: 8080", "containerPort: '8080'"),
    ("args: [agent", "resources: {limits: {cpu: 1, memory: 100000000}}\n        args: [agent"),
    ("port: http", "port: 8080"),
];

/// Every file in `tests/fixtures/manifests` that is meant to be valid passes a server-side dry run, in a new namespace
/// or in the namespaces that it specifies. None of those namespaces is opted in to injection yet, so this tests only
/// Kubernetes' own validation.
pub fn api_server_accepts_the_corpus(cluster: &Cluster) -> Result<()> {
    let files = corpus::valid_files()?;
    let kubectl = cluster.new_namespace("manifests", &[])?.kubectl;
    for name in corpus::namespaces(&files)? {
        cluster.ensure_namespace(&name)?;
        // Create dkron-ha's ServiceAccounts, because some pods in the test manifests refer to them.
        cluster.create_service_accounts(&name)?;
    }
    let dry_run = |files: &[PathBuf]| send(&kubectl, &[command_for(&files[0]), &["--dry-run=server"]].concat(), files);
    let (batch, mut individual): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| command_for(file) == ["apply"]);
    // Send all files in one kubectl call, which is much faster than one call each. If that call fails, send them one by
    // one to find the invalid ones.
    if !dry_run(&batch)?.status.success() {
        individual.extend(batch);
    }
    let mut rejections = Vec::new();
    for file in individual {
        let output = dry_run(std::slice::from_ref(&file))?;
        if !output.status.success() {
            rejections.push(format!("{}: {}", file.display(), output.stderr.trim()));
        }
    }
    ensure!(rejections.is_empty(), "the API server rejected {} files:\n{}", rejections.len(), rejections.join("\n"));
    Ok(())
}

/// dkron-ha and kubectl parse every file in `tests/fixtures/manifests` into the same objects.
pub fn corpus_is_parsed_like_kubectl_parses_it(cluster: &Cluster) -> Result<()> {
    let files = corpus::valid_files()?;
    let output = send(cluster.kubectl(), &["create", "--dry-run=client", "-o=json"], &files)?.ok()?;
    let mut kubectl_objects = output.json_stream()?.into_iter();
    let mut mismatches = Vec::new();
    for file in &files {
        for parsed in corpus::parse_objects(&fs::read(file)?).with_context(|| file.display().to_string())? {
            let mut expected = kubectl_objects
                .next()
                .with_context(|| format!("kubectl found fewer objects than dkron-ha, up to {}", file.display()))?;
            // kubectl adds its default namespace to an object that has none.
            if let Some(metadata) = expected["metadata"].as_object_mut()
                && parsed["metadata"].get("namespace").is_none()
            {
                metadata.shift_remove("namespace");
            }
            let lines = differences(&expected, &parsed);
            if !lines.is_empty() {
                mismatches.push(format!("{}:\n  {}", file.display(), lines.join("\n  ")));
            }
        }
    }
    ensure!(kubectl_objects.next().is_none(), "kubectl found more objects than dkron-ha");
    ensure!(mismatches.is_empty(), "kubectl's objects differ from those of dkron-ha:\n{}", mismatches.join("\n"));
    Ok(())
}

/// `dkron-ha inject` and a server-side dry run with kubectl agree on which values they reject for having the wrong
/// type.
pub fn inject_rejects_the_same_values_as_the_api_server(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_namespace("values", &[])?;
    let edited_manifests = TYPE_EDITS.iter().map(|(from, to)| SERVERS.replace(from, to));
    let invalid_corpus_file = fs::read_to_string(Path::new(corpus::CORPUS_DIR).join(corpus::INVALID_FILE))?;
    let mut accepted = 0;
    let mut rejected = 0;
    for manifest in edited_manifests.chain([invalid_corpus_file]) {
        ensure!(manifest != SERVERS, "an entry of TYPE_EDITS does not match the sample manifest");
        let kubectl_output = namespace.kubectl.run(&["create", "--dry-run=server", "-f=-"], Some(&manifest))?;
        let inject_output = dkron_ha(&["inject", "-f", "-"], &manifest)?;
        ensure!(
            kubectl_output.status.success() == inject_output.status.success(),
            "kubectl and inject disagree on this manifest:\n{manifest}\n{kubectl_output}\n{inject_output}"
        );
        if inject_output.status.success() {
            accepted += 1;
        } else {
            rejected += 1;
        }
    }
    ensure!(accepted == 2 && rejected == 8, "{accepted} were accepted and {rejected} rejected, expected 2 and 8");
    Ok(())
}
