//! Checks that the Helm chart renders and installs the same objects as `dkron-ha manifests`.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::deployment::{disable_admission, stored_installation, uninstall};
use super::rendered::{manifests_objects, manifests_yaml};
use crate::cluster::Cluster;
use crate::corpus;
use crate::helm::{CHART, Helm};
use crate::installed_objects::{ObjectsByName, compare, fetch_live, index_by_name, normalize};

/// The name of the chart, the release and the default namespace.
const DKRON_HA: &str = "dkron-ha";

/// Settings with which the chart and `dkron-ha manifests` must render the same objects. Each entry has the namespace of
/// the Helm release, Helm's flags, and the equivalent flags of `dkron-ha manifests`.
const EQUIVALENT_SETTINGS: &[(&str, &[&str], &[&str])] = &[
    (DKRON_HA, &[], &[]),
    ("platform", &[], &["--namespace=platform"]),
    (DKRON_HA, &["--set=certificates=files"], &["--certificates=files"]),
    (DKRON_HA, &["--set=certificates=cert-manager"], &["--certificates=cert-manager"]),
    (
        "platform",
        &["--set=certificates=cert-manager,guard=warn"],
        &["--namespace=platform", "--certificates=cert-manager", "--guard=warn"],
    ),
    ("kube-public", &[], &["--namespace=kube-public"]),
    (DKRON_HA, &["--set=guard=warn"], &["--guard=warn"]),
    (DKRON_HA, &["--set=guard=off"], &["--guard=off"]),
    (DKRON_HA, &["--set=controller=never"], &["--controller=never"]),
    (
        "jobs",
        &["--set=controller=never,certificates=files"],
        &["--controller=never", "--certificates=files", "--namespace=jobs"],
    ),
    (DKRON_HA, &["--set=replicas=1"], &["--replicas=1"]),
    (
        DKRON_HA,
        &["--set=replicas=3,priorityClassName=system-cluster-critical"],
        &["--replicas=3", "--priority-class=system-cluster-critical"],
    ),
    (DKRON_HA, &["--set=networkPolicy.enabled=false"], &["--no-network-policy"]),
    (
        DKRON_HA,
        &["--set=networkPolicy.apiServerPorts={7443,443}"],
        &["--api-server-port=7443", "--api-server-port=443"],
    ),
    (
        DKRON_HA,
        &["--set=image.repository=registry.example:5000/dkron-ha,image.tag=1.2.3,image.pullPolicy=Always"],
        &["--image=registry.example:5000/dkron-ha:1.2.3", "--image-pull-policy=Always"],
    ),
    (
        DKRON_HA,
        &["--set=imagePullSecrets[0].name=first,imagePullSecrets[1].name=second"],
        &["--image-pull-secret=first", "--image-pull-secret=second"],
    ),
    (
        DKRON_HA,
        &["--set=settings.webhook-port=10443,settings.admin-port=10090,\
             settings.grace=86400,settings.rollout=leader-last"],
        &["--webhook-port=10443", "--admin-port=10090", "--grace=86400", "--rollout=leader-last"],
    ),
];

/// For each of [`EQUIVALENT_SETTINGS`], the chart and `dkron-ha manifests` render the same objects. The one exception
/// is the Namespace, which the chart omits because a release's namespace must exist before the release.
pub fn output_matches_the_manifests_command(cluster: &Cluster) -> Result<()> {
    let helm = cluster.helm()?;
    for (namespace, values, flags) in EQUIVALENT_SETTINGS {
        let differences = compare(&render_chart(&helm, namespace, values)?, &render_manifests(flags)?);
        ensure!(
            differences.is_empty(),
            "the chart in namespace {namespace} with {values:?} differs from dkron-ha manifests {flags:?}:\n{}",
            differences.join("\n")
        );
    }
    Ok(())
}

/// The chart renders every object of `deploy/monitoring`, but with the ports that are set in its values.
pub fn monitoring_objects_match_kustomize(cluster: &Cluster) -> Result<()> {
    let values =
        "--set=monitoring.podMonitors=true,monitoring.rules=true,monitoring.dashboard=true,settings.wrapper-port=7000";
    let rendered = cluster.helm()?.template(DKRON_HA, &[values])?;
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/monitoring");
    let kustomized = cluster.kubectl().run(&["kustomize", directory], None)?.ok()?.stdout;
    let expected = corpus::parse_objects(kustomized.replace(":8947", ":7000").as_bytes())?;
    ensure!(expected.len() == 4, "deploy/monitoring has {} objects, expected 4", expected.len());
    let missing: Vec<_> = expected.iter().filter(|object| !rendered.contains(object)).collect();
    ensure!(missing.is_empty(), "the chart lacks these objects: {missing:?}");
    Ok(())
}

/// With the user's own certificates, the chart's `caBundle` value sets the CA that the API server trusts. The chart
/// then renders the same objects as `dkron-ha manifests --cert-dir`, except for the TLS Secret, which the chart leaves
/// to the user.
pub fn ca_bundle_value_matches_the_cert_dir_flag(cluster: &Cluster) -> Result<()> {
    let cert_dir = &cluster.installation().cert_dir;
    let ca_file = cert_dir.join("ca.crt");
    let ca_bundle_flag = format!("--set-file=caBundle={}", ca_file.display());
    let from_chart = render_chart(&cluster.helm()?, DKRON_HA, &["--set=certificates=files", &ca_bundle_flag])?;
    let mut from_manifests = render_manifests(&["--cert-dir", &cert_dir.to_string_lossy()])?;
    from_manifests.remove("Secret dkron-ha-tls");
    let differences = compare(&from_chart, &from_manifests);
    ensure!(differences.is_empty(), "the chart differs from dkron-ha manifests:\n{}", differences.join("\n"));
    ensure!(fs::read_to_string(&ca_file)?.starts_with("-----BEGIN"), "{} is not a PEM file", ca_file.display());
    Ok(())
}

/// A chart packaged with `helm package` renders the same objects as the chart's directory.
pub fn packaged_chart_renders_the_same_output(cluster: &Cluster) -> Result<()> {
    let helm = cluster.helm()?;
    let temp_dir = tempfile::tempdir()?;
    let destination = temp_dir.path().to_string_lossy();
    helm.run(&["package", CHART, "--destination", &destination])?.ok()?;
    let package = format!("{destination}/{DKRON_HA}-{}.tgz", env!("CARGO_PKG_VERSION"));
    for values in ["certificates=self", "certificates=cert-manager"] {
        let render = |chart: &str| helm.run(&["template", DKRON_HA, chart, "-n", DKRON_HA, "--set", values])?.ok();
        ensure!(
            render(&package)?.stdout == render(CHART)?.stdout,
            "with {values}, the package and the chart directory render different output"
        );
    }
    Ok(())
}

/// `helm lint --strict` passes, and the chart's schema rejects unknown keys and invalid values.
pub fn passes_lint_and_rejects_invalid_values(cluster: &Cluster) -> Result<()> {
    let helm = cluster.helm()?;
    let lint = helm.run(&["lint", "--strict", CHART])?.ok()?;
    ensure!(lint.stdout.contains("1 chart(s) linted, 0 chart(s) failed"), "unexpected output: {lint}");
    for invalid_value in [
        "guard=perhaps",
        "controller=perhaps",
        "certificates=helm",
        "replicas=0",
        "replica=2",
        "settings.graze=600",
        "settings.webhook-port=0",
        "networkPolicy.apiServerPorts=443",
        "image.digest=sha256:12",
        "caBundle=LS0tLS1",
    ] {
        let error = helm.run(&["template", DKRON_HA, CHART, "--set", invalid_value])?.expect_failure()?;
        ensure!(
            error.contains("values don't meet the specifications of the schema"),
            "{invalid_value} was rejected, but not by the schema: {error}"
        );
    }
    Ok(())
}

/// `helm install` stores the same objects as `kubectl apply` of the output of `dkron-ha manifests`. An upgrade changes
/// only the fields that its values affect, and keeps the `caBundle` and what the platform has added. A rollback reverts the upgrade, and an uninstall
/// leaves no objects.
pub fn release_installs_upgrades_rolls_back_and_uninstalls(cluster: &Cluster) -> Result<()> {
    let helm = cluster.helm()?;
    let kubectl = cluster.bare_control_plane()?.kubectl();
    kubectl.apply(&manifests_yaml(&[])?, &[])?.ok()?;
    let mut from_kubectl = stored_installation(kubectl)?;
    from_kubectl.remove("Namespace dkron-ha");
    uninstall(kubectl)?;

    let run_helm =
        |command: &[&str], values: &[&str]| helm.run(&[command, &["--namespace", DKRON_HA], values].concat())?.ok();
    let stored_release = |values: &[&str]| {
        let stored = fetch_live(kubectl, &helm.template(DKRON_HA, values)?)?;
        anyhow::Ok(index_by_name(&stored.into_iter().map(normalize).collect::<Vec<_>>()))
    };
    run_helm(&["install", DKRON_HA, CHART, "--create-namespace"], &[])?;
    let differences = compare(&stored_release(&[])?, &from_kubectl);
    ensure!(differences.is_empty(), "helm install differs from kubectl apply:\n{}", differences.join("\n"));

    // No webhook runs on this control plane, so set a `caBundle` as the built-in CA would.
    let patch = r#"[{"op": "add", "path": "/webhooks/0/clientConfig/caBundle", "value": "eA=="}]"#;
    kubectl.run(&["patch", "mutatingwebhookconfiguration", DKRON_HA, "--type=json", "-p", patch], None)?.ok()?;
    // AKS adds an expression to the namespace selector of every webhook.
    let exclusion = json!({"key": "kubernetes.azure.com/managedby", "operator": "NotIn", "values": ["aks"]});
    let patch = json!([{"op": "add", "path": "/webhooks/1/namespaceSelector/matchExpressions/-", "value": exclusion}]);
    let as_aks =
        ["patch", "mutatingwebhookconfiguration", DKRON_HA, "--field-manager=admissionsenforcer", "--type=json"];
    kubectl.run(&[&as_aks[..], &["-p", &patch.to_string()]].concat(), None)?.ok()?;
    let before_upgrade = stored_release(&[])?;
    run_helm(&["upgrade", DKRON_HA, CHART], &[])?;
    let differences = compare(&stored_release(&[])?, &before_upgrade);
    ensure!(differences.is_empty(), "an upgrade with the same values made changes:\n{}", differences.join("\n"));

    let values = ["--set=guard=warn,replicas=3"];
    run_helm(&["upgrade", DKRON_HA, CHART], &values)?;
    let changes: BTreeSet<String> = compare(&stored_release(&values)?, &before_upgrade).into_iter().collect();
    let new_actions = r#".spec.validationActions: ["Warn","Audit"] against ["Deny"]"#;
    let expected_changes = [
        "Deployment dkron-ha .spec.replicas: 3 against 2".to_owned(),
        format!("ValidatingAdmissionPolicyBinding dkron-ha-guard-injected {new_actions}"),
        format!("ValidatingAdmissionPolicyBinding dkron-ha-guard-injection {new_actions}"),
    ];
    let compact_changes = changes.iter().map(|change| change.replace("\", \"", "\",\""));
    ensure!(compact_changes.eq(expected_changes), "the upgrade made unexpected changes: {changes:#?}");

    run_helm(&["rollback", DKRON_HA, "2"], &[])?;
    let differences = compare(&stored_release(&[])?, &before_upgrade);
    ensure!(differences.is_empty(), "the rollback did not revert everything:\n{}", differences.join("\n"));

    disable_admission(kubectl)?;
    run_helm(&["uninstall", DKRON_HA, "--wait"], &[])?;
    let remaining = fetch_live(kubectl, &helm.template(DKRON_HA, &[])?)?;
    ensure!(remaining.is_empty(), "helm uninstall left these objects: {remaining:?}");
    // Helm does not delete the namespace.
    uninstall(kubectl)
}

fn render_chart(helm: &Helm, namespace: &str, values: &[&str]) -> Result<ObjectsByName> {
    Ok(index_by_name(&sort_container_args(helm.template(namespace, values)?)))
}

/// The objects that `dkron-ha manifests` prints, without the Namespace.
fn render_manifests(flags: &[&str]) -> Result<ObjectsByName> {
    let mut objects = index_by_name(&sort_container_args(manifests_objects(flags)?));
    objects.retain(|name, _| !name.starts_with("Namespace "));
    Ok(objects)
}

/// Sorts the arguments of the Deployment's container, because their order does not matter.
fn sort_container_args(mut objects: Vec<Value>) -> Vec<Value> {
    for object in objects.iter_mut().filter(|object| object["kind"] == "Deployment") {
        if let Some(args) = object["spec"]["template"]["spec"]["containers"][0]["args"].as_array_mut() {
            args.sort_by_key(Value::to_string);
        }
    }
    objects
}
