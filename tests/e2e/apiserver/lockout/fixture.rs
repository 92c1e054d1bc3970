//! Creates the objects that the requests in `lockout` refer to: namespaces, StatefulSets, pods and custom resources.
//! Those requests are dry runs, but these objects are really stored.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use dkron_ha::common::names::EXCLUDED_NAMESPACES;
use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED};
use serde_json::{Value, json};
use test_support::earlier_injection::injected_by_0_8_0;
use test_support::wait::wait_until;

use super::requests::{container, pod, stateful_set};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::{is_injected_pod, is_untouched};
use crate::namespace::Namespace;

/// An opted-in namespace. It has two injected StatefulSets, an uninjected one, and one that does not run dkron.
pub const OPTED_IN: &str = "lockout-in";
/// A namespace that opted in and later opted out. It still has an injected StatefulSet.
pub const OPTED_OUT: &str = "lockout-left";
/// A namespace that never had the injection label. It has an uninjected dkron StatefulSet.
pub const UNLABELLED: &str = "lockout-plain";
/// A namespace whose injection label is `disabled`.
pub const INJECTION_DISABLED: &str = "lockout-never";

/// The name of an injected StatefulSet in [`OPTED_IN`] and in [`OPTED_OUT`].
pub const INJECTED_SET: &str = "dkron";
/// The name of a dkron StatefulSet in [`OPTED_IN`] that is not injected, because it was created before the opt-in.
pub const UNINJECTED_SET: &str = "old";

/// A custom API group version whose kinds have the same names as built-in kinds.
pub const LOOKALIKE_API: &str = "lookalike.example/v1";

/// The plural and the kind of each custom resource in [`LOOKALIKE_API`].
const LOOKALIKE_KINDS: [(&str, &str); 3] =
    [("pods", "Pod"), ("statefulsets", "StatefulSet"), ("dkronjobs", "DkronJob")];

/// The stored objects that the `lockout` tests refer to in their requests. Those tests check that dkron-ha cannot lock
/// users out of their cluster.
pub struct Fixture {
    /// Whether the webhook configuration exists while the test requests are sent.
    pub has_webhook_config: bool,
    objects: BTreeMap<ObjectKey, Value>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ObjectKey {
    namespace: String,
    plural: &'static str,
    name: String,
}

impl ObjectKey {
    fn for_object(namespace: &str, plural: &'static str, object: &Value) -> Self {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        Self { namespace: namespace.to_owned(), plural, name: name.to_owned() }
    }
}

impl Fixture {
    /// Creates the objects, and waits for the StatefulSets' pods. The webhook must be running.
    pub fn create(cluster: &Cluster) -> Result<Self> {
        let opted_in = cluster.ensure_namespace(OPTED_IN)?;
        let opted_out = cluster.ensure_namespace(OPTED_OUT)?;
        let unlabelled = cluster.ensure_namespace(UNLABELLED)?;
        cluster.create_namespace(INJECTION_DISABLED, &[(INJECTION, "disabled")])?;
        let server = super::dkron::server;
        opted_in.apply(&stateful_set(UNINJECTED_SET, &server()).to_string())?;
        // Expect only one pod. An uninjected StatefulSet creates each pod once the previous one is ready, and no pod
        // ever becomes ready in this test cluster.
        opted_in.wait_for_pods(UNINJECTED_SET, 1)?;
        unlabelled.apply(&stateful_set("dkron", &server()).to_string())?;
        for namespace in [&opted_in, &opted_out] {
            cluster.create_service_accounts(&namespace.name)?;
            namespace.opt_in()?;
        }
        opted_in.apply(&stateful_set(INJECTED_SET, &server()).to_string())?;
        opted_out.apply(&injected_by_0_8_0(&stateful_set(INJECTED_SET, &server())).to_string())?;
        opted_in.apply(&stateful_set("nightly", &server()).to_string())?;
        let web = container("registry.example/web:1", &[], &["serve"]);
        opted_in.apply(&stateful_set("web", &web).to_string())?;
        opted_in.apply(&pod("x-0", &server()).to_string())?;
        for name in EXCLUDED_NAMESPACES {
            set_injection_label(cluster, name, INJECTION_ENABLED)?;
        }
        create_custom_resources(cluster, &opted_in)?;

        let sets = [
            (&opted_in, INJECTED_SET),
            (&opted_in, "nightly"),
            (&opted_in, UNINJECTED_SET),
            (&opted_in, "web"),
            (&opted_out, INJECTED_SET),
            (&unlabelled, "dkron"),
        ];
        let mut objects = BTreeMap::new();
        for (namespace, name) in sets {
            let expect_injected = namespace.name != UNLABELLED && ![UNINJECTED_SET, "web"].contains(&name);
            for pod in namespace.wait_for_pods(name, if expect_injected { 3 } else { 1 })? {
                ensure!(
                    is_injected_pod(&pod) == expect_injected,
                    "expected injected={expect_injected} for this pod: {pod}"
                );
                objects.insert(ObjectKey::for_object(&namespace.name, "pods", &pod), pod);
            }
            let set = namespace.wait_for_observed_set(name)?;
            ensure!(is_untouched(&set) || namespace.name == OPTED_OUT, "the StatefulSet was modified: {set}");
            objects.insert(ObjectKey::for_object(&namespace.name, "statefulsets", &set), set);
        }
        opted_out.opt_out()?;
        Ok(Self { has_webhook_config: true, objects })
    }

    /// A pod or StatefulSet as it was when the fixture was created, or null if there is none.
    pub fn object(&self, namespace: &str, plural: &'static str, name: &str) -> Value {
        let key = ObjectKey { namespace: namespace.to_owned(), plural, name: name.to_owned() };
        self.objects.get(&key).cloned().unwrap_or_default()
    }

    /// Removes the parts of the fixture that could affect other scenarios. The objects in the fixture's own namespaces
    /// are left in place.
    pub fn clean_up(cluster: &Cluster) -> Result<()> {
        for name in EXCLUDED_NAMESPACES {
            set_injection_label(cluster, name, "")?;
        }
        let crds = LOOKALIKE_KINDS.map(|(plural, _)| format!("crd/{plural}.lookalike.example"));
        let crds: Vec<&str> = crds.iter().map(String::as_str).collect();
        cluster.kubectl().run(&[&["delete", "--ignore-not-found"], &crds[..]].concat(), None)?.ok()?;
        Ok(())
    }
}

/// Sets the namespace's injection label, or removes it if `value` is empty.
fn set_injection_label(cluster: &Cluster, namespace: &str, value: &str) -> Result<()> {
    let label = if value.is_empty() { format!("{INJECTION}-") } else { format!("{INJECTION}={value}") };
    cluster.kubectl().run(&["label", "--overwrite", "namespace", namespace, &label], None)?.ok()?;
    Ok(())
}

/// Defines the custom resources in [`LOOKALIKE_KINDS`], and creates an object named `dkron` of each kind.
fn create_custom_resources(cluster: &Cluster, namespace: &Namespace) -> Result<()> {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let version = json!({
        "name": "v1", "served": true, "storage": true, "schema": schema, "subresources": {"status": {}},
    });
    let items: Vec<Value> = LOOKALIKE_KINDS
        .iter()
        .map(|(plural, kind)| {
            json!({
                "apiVersion": "apiextensions.k8s.io/v1",
                "kind": "CustomResourceDefinition",
                "metadata": {"name": format!("{plural}.lookalike.example")},
                "spec": {
                    "group": "lookalike.example", "scope": "Namespaced", "versions": [version],
                    "names": {"plural": plural, "kind": kind, "singular": kind.to_lowercase()},
                },
            })
        })
        .collect();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    cluster.kubectl().apply(&list.to_string(), &[])?.ok()?;
    for (plural, kind) in LOOKALIKE_KINDS {
        let object =
            json!({"apiVersion": LOOKALIKE_API, "kind": kind, "metadata": {"name": "dkron"}, "spec": {"replicas": 3}});
        wait_until(&format!("the API server to serve {plural} in {LOOKALIKE_API}"), CONTROLLER_TIMEOUT, || {
            let applied = namespace.kubectl.apply(&object.to_string(), &["--validate=false"])?;
            Ok(applied.status.success().then_some(()))
        })?;
    }
    Ok(())
}
