//! Compares what jobs may do with and without injection. Jobs run in dkron's container, as its user, so they can use any
//! token that a command in that container can read.

pub mod token;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::path::SERVICE_ACCOUNT_DIR;
use serde_json::Value;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::{Cluster, collapse_whitespace};
use crate::report::RowExt as _;
use crate::servers::{Server, Servers};

use super::{STARTUP_TIMEOUT, shapes};

const MANIFEST: &str = include_str!("../../manifests/rights.yaml");

#[derive(Debug, PartialEq, Eq)]
pub struct Rights {
    pub account: Value,
    pull_secrets: Value,
    /// What the readable tokens allow together, as `kubectl auth can-i --list` prints it. It is empty without a token.
    pub permissions: BTreeSet<String>,
}

/// A manifest, and what to expect of it without injection.
struct Case<'a> {
    name: &'a str,
    manifest: String,
    set_name: &'a str,
    servers: usize,
    pods: usize,
    /// The start of a permission that the jobs have, or `None` if they have no token.
    own_permission: Option<&'a str>,
}

impl<'a> Case<'a> {
    fn with_pod_fields(name: &'a str, fields: &[&str]) -> Self {
        let manifest = MANIFEST.replace("hostPID: false", &fields.join("\n      "));
        Self { name, manifest, set_name: "dkron", servers: 1, pods: 2, own_permission: Some("jobs.batch") }
    }
}

pub fn jobs_of_the_default_account(cluster: &Cluster) -> Result<()> {
    compare(cluster, &Case::with_pod_fields("the account `default`", &[]))
}

pub fn jobs_of_other_manifests(cluster: &Cluster) -> Result<()> {
    let shared_processes = ["shareProcessNamespace: true", "securityContext: {runAsUser: 1000}"];
    let cases = [
        Case::with_pod_fields("an own account", &["serviceAccountName: own"]),
        Case { own_permission: None, ..Case::with_pod_fields("no token", &["automountServiceAccountToken: false"]) },
        Case::with_pod_fields("jobs that see the sidecar's process, and have its user", &shared_processes),
        Case {
            name: "the official chart",
            manifest: shapes::official_chart_manifest(),
            set_name: "scheduler-dkron-server",
            servers: 3,
            pods: 5,
            own_permission: Some("pods"),
        },
    ];
    cases.iter().try_for_each(|case| compare(cluster, case))
}

fn compare(cluster: &Cluster, case: &Case<'_>) -> Result<()> {
    let plain = apply_and_read_rights(Servers::apply_uninjected(cluster, "rights-plain", "")?, case)?;
    let injected = apply_and_read_rights(Servers::apply(cluster, "rights", "")?, case)?;
    for rights in plain.values() {
        let has_own = |start| rights.permissions.iter().any(|permission| permission.starts_with(start));
        ensure!(case.own_permission.map_or(rights.permissions.is_empty(), has_own), "plain dkron has {rights:?}");
    }
    Row::new(cluster, &format!("the rights of jobs: {}", case.name), "those of plain dkron, on servers and agents")
        .check(plain == injected, &format!("without injection: {plain:#?}; with it: {injected:#?}"))
        .finish()
}

/// Applies the manifest, and returns the rights of each kind of pod once dkron-ha has granted all that it will.
fn apply_and_read_rights(empty: Servers<'_>, case: &Case<'_>) -> Result<BTreeMap<String, Rights>> {
    let servers = empty.with_set_name(case.set_name);
    // `kubectl apply` fails if Kubernetes creates this account at the same moment.
    wait_until("the account default", STARTUP_TIMEOUT, || {
        servers.kubectl.find("serviceaccount", &servers.namespace, "default")
    })?;
    servers.apply_more(&case.manifest)?;
    let pods = wait_until("all pods to run", STARTUP_TIMEOUT, || {
        let pods = servers.kubectl.list_json("pods", &servers.namespace)?;
        let is_running = |pod: &Value| pod["status"]["containerStatuses"][0]["state"]["running"].is_object();
        Ok((pods.len() == case.pods && pods.iter().all(is_running)).then_some(pods))
    })?;
    if servers.list()?.iter().any(Server::is_injected) {
        servers.wait_until_healthy(case.servers, STARTUP_TIMEOUT)?;
        servers.create_tick_job("tick")?;
        wait_until("a backup", STARTUP_TIMEOUT, || {
            let secret = servers.kubectl.find("secret", &servers.namespace, "dkron-ha-jobs")?;
            Ok(secret.filter(|secret| secret["data"].is_object()))
        })?;
    }
    let by_owner = |pod: &Value| {
        let owner = pod["metadata"]["ownerReferences"][0]["kind"].as_str().context("a pod without an owner")?;
        Ok((owner.to_owned(), read_rights(&servers, pod)?))
    };
    pods.iter().map(by_owner).collect()
}

/// Looks for tokens in dkron's container, and in the file system of every process that it can see.
pub fn read_rights(servers: &Servers<'_>, pod: &Value) -> Result<Rights> {
    let name = pod["metadata"]["name"].as_str().context("a pod without a name")?;
    let files = format!("{SERVICE_ACCOUNT_DIR}/token /proc/*/root{SERVICE_ACCOUNT_DIR}/token /dkron-ha*/token");
    let script = format!("for file in {files}; do cat $file 2>/dev/null; echo; done");
    let found = servers.run_kubectl(&["exec", name, "-c=dkron", "--", "sh", "-c", &script])?.stdout;
    let mut permissions = BTreeSet::new();
    for token in found.split_whitespace().collect::<BTreeSet<_>>() {
        let listing =
            servers.kubectl.with_token(token)?.run(&["auth", "can-i", "--list", "--no-headers"], None)?.ok()?;
        permissions.extend(listing.stdout.lines().map(collapse_whitespace));
    }
    let spec = &pod["spec"];
    Ok(Rights {
        account: spec["serviceAccountName"].clone(),
        pull_secrets: spec["imagePullSecrets"].clone(),
        permissions,
    })
}
