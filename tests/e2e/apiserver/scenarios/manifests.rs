//! The corpus is made of manifests that a real API server takes, and that dkron-ha reads as kubectl does.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::plain::SERVERS;
use crate::cluster::Cluster;
use crate::corpus::{self, command_for, files, send};
use crate::difference::differences;
use crate::program::dkron_ha;

/// Each file passes a server-side dry run in a fresh namespace, or in the namespaces that it names, where no webhook is
/// asked.
pub fn manifests_are_valid_kubernetes(cluster: &Cluster) -> Result<()> {
    let files = files()?;
    let kubectl = cluster.namespace("manifests", &[])?.kubectl;
    for name in corpus::namespaces(&files)? {
        cluster.ensure_namespace(&name)?;
        // Pods that name these accounts are in the corpus.
        cluster.create_accounts(&name)?;
    }
    let dry = |files: &[PathBuf]| send(&kubectl, &[command_for(&files[0]), &["--dry-run=server"]].concat(), files);
    let (plain, mut doubtful): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| command_for(file) == ["apply"]);
    // All at once is quicker by far; one by one tells which were refused, whatever kubectl says.
    if !dry(&plain)?.status.success() {
        doubtful.extend(plain);
    }
    let mut refused = Vec::new();
    for file in doubtful {
        let sent = dry(std::slice::from_ref(&file))?;
        if !sent.status.success() {
            refused.push(format!("{}: {}", file.display(), sent.stderr.trim()));
        }
    }
    ensure!(refused.is_empty(), "{} refused:\n{}", refused.len(), refused.join("\n"));
    Ok(())
}

/// Each object of each file is to dkron-ha what it is to kubectl.
pub fn manifests_are_read_as_kubectl_reads_them(cluster: &Cluster) -> Result<()> {
    let files = files()?;
    let as_kubectl =
        send(cluster.kubectl(), &["create", "--dry-run=client", "-o=json"], &files)?.ok()?.json_stream()?;
    let mut as_kubectl = as_kubectl.into_iter();
    let mut differing = Vec::new();
    for file in &files {
        let ours = corpus::objects(&fs::read(file)?).with_context(|| file.display().to_string())?;
        for object in ours {
            let mut theirs = as_kubectl.next().with_context(|| format!("kubectl sees less in {}", file.display()))?;
            // kubectl fills in the namespace that it would send the object to.
            if let (Some(metadata), None) = (theirs["metadata"].as_object_mut(), object["metadata"].get("namespace")) {
                metadata.shift_remove("namespace");
            }
            let found = differences(&theirs, &object);
            if !found.is_empty() {
                differing.push(format!("{}:\n  {}", file.display(), found.join("\n  ")));
            }
        }
    }
    ensure!(as_kubectl.next().is_none(), "kubectl sees more");
    ensure!(differing.is_empty(), "kubectl against dkron-ha:\n{}", differing.join("\n"));
    Ok(())
}

/// Values of another kind than their field, and some that only look so: what stands in the plain set, and what instead.
const WRITTEN_OTHERWISE: [(&str, &str); 9] = [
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

/// What kubectl refuses, `inject` refuses, and the reverse.
pub fn the_same_values_are_refused(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.namespace("values", &[])?;
    let written = WRITTEN_OTHERWISE.iter().map(|(from, to)| SERVERS.replace(from, to));
    let stored = fs::read_to_string(Path::new(corpus::FOLDER).join(corpus::REFUSED))?;
    let (mut taken, mut refused) = (0, 0);
    for manifest in written.chain([stored]) {
        ensure!(manifest != SERVERS, "nothing was written otherwise");
        let theirs = namespace.kubectl.run(&["create", "--dry-run=server", "-f=-"], Some(&manifest))?;
        let ours = dkron_ha(&["inject", "-f", "-"], &manifest)?;
        ensure!(theirs.status.success() == ours.status.success(), "{manifest}\n{theirs}\n{ours}");
        *(if ours.status.success() { &mut taken } else { &mut refused }) += 1;
    }
    ensure!((taken, refused) == (2, 8), "{taken} taken, {refused} refused");
    Ok(())
}
