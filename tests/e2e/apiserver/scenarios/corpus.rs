//! Checks that the webhook, behind a real API server, gives the same results as the offline `dkron-ha inject` command.
//!
//! The input is the corpus: the manifests of the golden tests in `tests/fixtures/manifests`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use dkron_ha::cli::offline::pods_for_workload;
use dkron_ha::common::names::annotation;
use dkron_ha::common::names::object::{AGENT_ACCOUNT, SERVER_ACCOUNT};
use serde_json::{Value, json};
use test_support::kubernetes::command::Output;
use test_support::kubernetes::kubectl::Kubectl;

use super::normalize::normalize_injected;
use crate::cluster::Cluster;
use crate::corpus::{self, command_for};
use crate::json_diff::differences;
use crate::namespace::Namespace;
use crate::program::dkron_ha;

/// A namespace that is always excluded from injection, whatever an object's labels are. An object that is sent there
/// gets the API server's defaults, and no changes from the webhook.
const EXCLUDED_NAMESPACE: &str = "kube-public";

/// The results of the webhook and of `dkron-ha inject` for one manifest file, or for the pods of one workload.
/// `from_api_server` and `from_inject` each have the Pods and StatefulSets that were not rejected, in input order.
struct Case {
    title: String,
    /// The objects that the API server would have stored.
    from_api_server: Vec<Value>,
    /// The objects that `dkron-ha inject` printed.
    from_inject: Vec<Value>,
}

/// The pods that a controller would create for a StatefulSet, a Deployment or a similar object.
struct Workload {
    title: String,
    pods: Vec<Value>,
}

/// Sends every manifest in `tests/fixtures/manifests`, and the pods of every workload in those manifests, to the API
/// server and to `dkron-ha inject`.
///
/// The resulting objects must be equal once the API server's defaults are applied, and rejections and warnings must
/// have the same `DKHA-nnn` codes. The webhook must also patch as many objects as `inject` changes, which shows that
/// the webhook configuration's match conditions filter out nothing that needs injection.
pub fn webhook_and_inject_command_agree(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("corpus")?;
    let files = corpus::valid_files()?;
    for name in corpus::namespaces(&files)? {
        prepare_namespace(cluster, &name)?;
    }
    let excluded_namespace = cluster.ensure_namespace(EXCLUDED_NAMESPACE)?;
    cluster.create_service_accounts(EXCLUDED_NAMESPACE)?;

    let mut cases = Vec::new();
    let mut failures = Vec::new();
    for file in &files {
        match run_file(cluster, &namespace, file) {
            Ok(case) => cases.push(case),
            Err(error) => failures.push(format!("{}: {error:#}", file_name(file))),
        }
    }
    let workloads = collect_workloads(&files, &cases)?;
    create_referenced_service_accounts(cluster, &namespace.name, &workloads)?;
    for Workload { title, pods } in workloads {
        match run_pods(cluster, &namespace, &pods, &title) {
            Ok(case) => cases.push(case),
            Err(error) => failures.push(format!("{title}: {error:#}")),
        }
    }
    let object_count: usize = cases.iter().map(|case| case.from_api_server.len()).sum();
    let case_count = cases.len();
    cluster.add_summary_note(format!(
        "corpus: compared {object_count} StatefulSets and pods of {case_count} files and workloads"
    ));
    failures.extend(compare_objects(&excluded_namespace.kubectl, cases)?);
    ensure!(failures.is_empty(), "{} mismatches:\n{}", failures.len(), failures.join("\n"));
    Ok(())
}

fn file_name(file: &Path) -> String {
    file.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Creates a namespace with its service accounts, and opts it in unless it is a system namespace.
fn prepare_namespace(cluster: &Cluster, name: &str) -> Result<()> {
    let namespace = cluster.ensure_namespace(name)?;
    cluster.create_service_accounts(name)?;
    if name.starts_with("kube-") {
        return Ok(());
    }
    namespace.opt_in()
}

/// Passes the unmodified file to both kubectl and `dkron-ha inject`.
fn run_file(cluster: &Cluster, namespace: &Namespace, file: &Path) -> Result<Case> {
    let custom_validate_flag = command_for(file).iter().find(|argument| argument.starts_with("--validate"));
    let validate_flag = custom_validate_flag.unwrap_or(&"--validate=strict");
    let file_flag = format!("--filename={}", file.display());
    let objects = corpus::parse_objects(&fs::read(file)?)?;
    // `inject` imitates an apply. After `kubectl create`, the webhook cannot tell this value from the default.
    let names_policy = objects.iter().any(|object| object["spec"]["podManagementPolicy"] == "OrderedReady");
    let verb: &[&str] = if names_policy { &["apply", "--server-side"] } else { &["create"] };
    let command = [verb, &["--dry-run=server", "-o=json", validate_flag, &file_flag]].concat();
    let dry_run = || namespace.kubectl.run(&command, None);
    let inject_output = dkron_ha(&["inject", "-n", &namespace.name, &file_flag], "")?;
    compare_outcomes(cluster, &objects, dry_run, &inject_output, file_name(file))
}

/// Passes the pods, as one List, to both kubectl and `dkron-ha inject`.
fn run_pods(cluster: &Cluster, namespace: &Namespace, pods: &[Value], title: &str) -> Result<Case> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": pods}).to_string();
    let dry_run = || namespace.kubectl.run(&["create", "--dry-run=server", "-o=json", "-f=-"], Some(&list));
    let inject_output = dkron_ha(&["inject", "-n", &namespace.name, "-f", "-"], &list)?;
    compare_outcomes(cluster, pods, dry_run, &inject_output, title.to_owned())
}

/// Calls `dry_run`, which sends `inputs` to the API server, and fails unless the API server and `dkron-ha inject` agree
/// on the `DKHA-nnn` codes, on success or failure, and on how many of `inputs` are changed and rejected.
/// [`compare_objects`] compares the objects themselves later.
fn compare_outcomes(
    cluster: &Cluster,
    inputs: &[Value],
    dry_run: impl FnOnce() -> Result<Output>,
    inject_output: &Output,
    title: String,
) -> Result<Case> {
    let (kubectl_output, counts) = cluster.webhook().count_during(dry_run)?;
    let inject_codes = find_codes(&inject_output.stderr);
    let webhook_codes = find_codes(&kubectl_output.stderr);
    ensure!(
        inject_codes == webhook_codes,
        "inject reports {inject_codes:?}, but the webhook reports {webhook_codes:?}:\n{inject_output}\n{kubectl_output}"
    );
    ensure!(
        inject_output.status.success() == kubectl_output.status.success(),
        "only one of these commands succeeded:\n{inject_output}\n{kubectl_output}"
    );

    let inputs: Vec<_> = inputs.iter().filter(|object| is_pod_or_stateful_set(object)).collect();
    let mut from_inject = corpus::parse_objects(inject_output.stdout.as_bytes())?;
    from_inject.retain(is_pod_or_stateful_set);
    let rejected = inputs.len() - from_inject.len();
    let changed = from_inject.iter().filter(|object| !inputs.contains(object)).count();
    // The webhook counts a pod as skipped if it only adds the annotation that exempts it from the guard.
    let is_exempted = |object: &&Value| object["metadata"]["annotations"][annotation::SKIPPED].is_string();
    let exempted = from_inject.iter().filter(is_exempted).count() as u64;
    let patched_by_webhook =
        counts.matching(&[("outcome", "patched")]) + exempted.min(counts.matching(&[("outcome", "skipped")]));
    let rejected_by_webhook: u64 =
        ["Pod", "StatefulSet"].iter().map(|kind| counts.matching(&[("kind", kind), ("outcome", "rejected")])).sum();
    ensure!(
        patched_by_webhook == changed as u64 && rejected_by_webhook == rejected as u64,
        "inject changed {changed} objects and rejected {rejected}, but the webhook counted: {counts}"
    );

    let mut from_api_server = kubectl_output.json_stream()?;
    from_api_server.retain(is_pod_or_stateful_set);
    ensure!(
        from_api_server.len() == from_inject.len(),
        "the API server returned {} objects, but inject printed {}",
        from_api_server.len(),
        from_inject.len()
    );
    Ok(Case { title, from_api_server, from_inject })
}

/// Returns a message for each object on which the webhook and `dkron-ha inject` disagree.
///
/// The output of `inject` lacks the API server's defaults. To add those defaults without calling the webhook, that
/// output is first sent to [`EXCLUDED_NAMESPACE`] in one dry run.
fn compare_objects(kubectl: &Kubectl, cases: Vec<Case>) -> Result<Vec<String>> {
    let items = cases.iter().flat_map(|case| &case.from_inject).map(|object| {
        let mut object = object.clone();
        object["metadata"]["namespace"] = EXCLUDED_NAMESPACE.into();
        object
    });
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items.collect::<Vec<_>>()}).to_string();
    let command = ["create", "--dry-run=server", "-o=json", "--validate=ignore", "-f=-"];
    let output = kubectl.run(&command, Some(&list))?.ok().context("the API server rejected the output of inject")?;
    let mut with_defaults = output.json_stream()?.into_iter();
    let mut failures = Vec::new();
    for case in cases {
        for from_api_server in case.from_api_server {
            let from_inject = with_defaults.next().context("the dry run returned too few objects")?;
            let lines = differences(&normalize_injected(from_api_server), &normalize_injected(from_inject));
            if !lines.is_empty() {
                failures.push(format!("{}: the webhook differs from inject:\n  {}", case.title, lines.join("\n  ")));
            }
        }
    }
    Ok(failures)
}

/// Whether the object has one of the two kinds that the API server sends to the webhook.
fn is_pod_or_stateful_set(object: &Value) -> bool {
    matches!(
        (object["apiVersion"].as_str(), object["kind"].as_str()),
        (Some("v1"), Some("Pod")) | (Some("apps/v1"), Some("StatefulSet"))
    )
}

/// Collects the workloads of the test manifests. StatefulSets are taken from the API server's responses, so that their
/// pods are built from the injected template. Other kinds are taken from the files.
fn collect_workloads(files: &[PathBuf], cases: &[Case]) -> Result<Vec<Workload>> {
    let mut workloads = Vec::new();
    let mut add = |source: &str, object: &Value| {
        let pods = first_and_last_pod(object);
        if !pods.is_empty() {
            let kind = &object["kind"];
            let name = &object["metadata"]["name"];
            workloads.push(Workload { title: format!("pods of {kind} {name} in {source}"), pods });
        }
    };
    for case in cases {
        for object in &case.from_api_server {
            add(&case.title, object);
        }
    }
    for file in files {
        for object in corpus::parse_objects(&fs::read(file)?)?.iter().filter(|object| !is_pod_or_stateful_set(object)) {
            add(&file_name(file), object);
        }
    }
    Ok(workloads)
}

/// Builds the first and the last pod of a workload. The pods between them differ only in their ordinal.
fn first_and_last_pod(workload: &Value) -> Vec<Value> {
    let mut pods = pods_for_workload(workload);
    if pods.len() > 2 {
        pods.drain(1..pods.len() - 1);
    }
    // The API server requires a UID in every owner reference.
    for pod in &mut pods {
        pod["metadata"]["ownerReferences"][0]["uid"] = "00000000-0000-4000-8000-000000000000".into();
    }
    pods
}

/// Creates the custom service accounts that the pods refer to, in every namespace to which those pods are sent.
fn create_referenced_service_accounts(
    cluster: &Cluster,
    default_namespace: &str,
    workloads: &[Workload],
) -> Result<()> {
    let mut accounts = BTreeSet::new();
    for pod in workloads.iter().flat_map(|workload| &workload.pods) {
        let Some(account) = pod["spec"]["serviceAccountName"].as_str() else { continue };
        if ![SERVER_ACCOUNT, AGENT_ACCOUNT, "default"].contains(&account) {
            accounts.insert((pod["metadata"]["namespace"].as_str().unwrap_or(default_namespace), account));
            accounts.insert((EXCLUDED_NAMESPACE, account));
        }
    }
    let items = accounts.iter().map(|(namespace, name)| {
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name, "namespace": namespace}})
    });
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items.collect::<Vec<_>>()});
    cluster.kubectl().apply(&list.to_string(), &[])?.ok()?;
    Ok(())
}

/// Finds every `DKHA-nnn` code in a text.
fn find_codes(text: &str) -> BTreeSet<&str> {
    text.match_indices("DKHA-").filter_map(|(start, _)| text.get(start..start + "DKHA-nnn".len())).collect()
}
