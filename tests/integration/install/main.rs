//! Checks the Kubernetes objects that install dkron-ha: their permissions, security settings and mutual consistency.

mod deployment;
mod guard;
mod network_policies;
mod rbac;
mod webhook_configuration;

use dkron_ha::common::config::settings::{Ports, Settings};
use dkron_ha::common::names::object;
use dkron_ha::install::{Certificates, InstallOptions, installation_objects, namespace_objects};
use serde_json::Value;

use webhook_configuration::{excluded_namespaces, webhooks};

fn default_options() -> InstallOptions {
    InstallOptions::default()
}

/// Options for an installation whose TLS Secret the user provides.
fn options_with_cert_files() -> InstallOptions {
    InstallOptions { certificates: Certificates::Files(None), ..InstallOptions::default() }
}

fn options_without_controller() -> InstallOptions {
    InstallOptions { controller: false, ..InstallOptions::default() }
}

fn only_object_of_kind(options: &InstallOptions, kind: &str) -> Value {
    let mut found =
        installation_objects(options).into_iter().map(|(_, object)| object).filter(|object| object["kind"] == kind);
    let object = found.next().unwrap_or_else(|| panic!("the installation has no {kind}"));
    assert!(found.next().is_none(), "the installation has more than one {kind}");
    object
}

/// Returns the installation's objects whose name starts with `prefix`, in the order in which they are applied.
fn objects_with_name_prefix(options: &InstallOptions, prefix: &str) -> Vec<Value> {
    let has_prefix = |object: &Value| object["metadata"]["name"].as_str().is_some_and(|name| name.starts_with(prefix));
    installation_objects(options).into_iter().map(|(_, object)| object).filter(has_prefix).collect()
}

fn find_object(options: &InstallOptions, kind: &str, name: &str) -> Value {
    let is_match = |object: &Value| object["kind"] == kind && object["metadata"]["name"] == name;
    installation_objects(options)
        .into_iter()
        .map(|(_, object)| object)
        .find(is_match)
        .unwrap_or_else(|| panic!("the installation has no {kind} named {name}"))
}

fn list_at<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).unwrap_or_else(|| panic!("no list at {pointer}"))
}

#[test]
fn objects_are_listed_in_apply_order() {
    let file_stems: Vec<_> =
        installation_objects(&default_options()).into_iter().map(|(file_stem, _)| file_stem).collect();
    assert_eq!(
        file_stems,
        [
            "namespace",
            "serviceaccount",
            "clusterrole",
            "clusterrolebinding",
            "server-clusterrole",
            "agent-clusterrole",
            "jobs-clusterrole",
            "role",
            "rolebinding",
            "networkpolicy",
            "service",
            "deployment",
            "poddisruptionbudget",
            "validatingadmissionpolicy",
            "validatingadmissionpolicybinding",
            "deletions-policy",
            "deletions-policybinding",
            "controller-policy",
            "controller-policybinding",
            "jobs-policy",
            "jobs-policybinding",
            "guard",
            "guard-injection",
            "guard-injected",
            "mutatingwebhookconfiguration",
        ]
    );
}

#[test]
fn rendering_is_deterministic() {
    let render = || {
        serde_json::to_string(&(installation_objects(&default_options()), namespace_objects("jobs")))
            .expect("valid JSON")
    };
    assert_eq!(render(), render());
}

#[test]
fn objects_have_the_recommended_labels() {
    for (file_stem, object) in installation_objects(&default_options()).into_iter().chain(namespace_objects("jobs")) {
        let labels = &object["metadata"]["labels"];
        assert_eq!(labels["app.kubernetes.io/name"], object::INSTALLATION, "{file_stem}");
        assert_eq!(labels["app.kubernetes.io/part-of"], object::INSTALLATION, "{file_stem}");
    }
    let versioned =
        ["Deployment", "MutatingWebhookConfiguration"].map(|kind| only_object_of_kind(&default_options(), kind));
    for object in versioned {
        assert_eq!(object["metadata"]["labels"]["app.kubernetes.io/version"], env!("CARGO_PKG_VERSION"));
    }
}

#[test]
fn custom_namespace_and_ports_reach_every_object_that_uses_them() {
    let settings = Settings {
        namespace: "platform".into(),
        ports: Ports { webhook: 10_443, admin: 10_090, ..Ports::default() },
        ..Settings::default()
    };
    let options = InstallOptions { settings, ..default_options() };
    for (file_stem, object) in installation_objects(&options) {
        let metadata = &object["metadata"];
        assert!(metadata.get("namespace").is_none_or(|namespace| namespace == "platform"), "{file_stem}");
    }
    assert_eq!(only_object_of_kind(&options, "Namespace")["metadata"]["name"], "platform");
    assert_eq!(only_object_of_kind(&options, "ClusterRoleBinding")["subjects"][0]["namespace"], "platform");
    let deployment = only_object_of_kind(&options, "Deployment");
    let container = &list_at(&deployment, "/spec/template/spec/containers")[0];
    assert_eq!(container["ports"][0]["containerPort"], 10_443);
    assert_eq!(container["ports"][1]["containerPort"], 10_090);
    for argument in ["--namespace=platform", "--webhook-port=10443", "--admin-port=10090"] {
        assert!(list_at(container, "/args").contains(&argument.into()), "the Deployment lacks the argument {argument}");
    }
    for webhook in webhooks(&options) {
        assert_eq!(webhook["clientConfig"]["service"]["namespace"], "platform");
        assert!(excluded_namespaces(&webhook).contains(&"platform".to_owned()));
        assert!(!excluded_namespaces(&webhook).contains(&object::INSTALLATION.to_owned()));
    }
}
