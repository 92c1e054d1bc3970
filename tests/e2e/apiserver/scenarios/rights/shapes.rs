//! Tries writes that carry the controller's label, and differ from the controller's own in one field.

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::{CONTROLLER, INSTALLATION, SERVER_ACCOUNT};
use dkron_ha::common::names::{annotation, label};
use serde_json::{Value, json};
use test_support::kubernetes::api::{ApiClient, ApiRequest};
use test_support::wait::wait_until;

use super::foreign_objects::ForeignObject;
use super::{SHOP, Verdict, controller_client, dry_run, start_default_installation, wait_until_refused};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};

const RBAC: &str = "rbac.authorization.k8s.io";
const WEBHOOKS: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/dkron-ha";

pub(super) struct Fixture<'a> {
    pub admin: &'a ApiClient,
    pub controller: ApiClient,
}

/// Each rule of the policies `dkron-ha-controller`, `dkron-ha-deletions` and `dkron-ha-jobs` allows the controller's own
/// write, and refuses its variations.
pub fn controller_writes_only_the_shapes_that_it_creates(shared: &Cluster) -> Result<()> {
    let cluster = start_default_installation(shared, "shapes")?;
    let kubectl = cluster.control_plane.kubectl();
    let fixture = Fixture { admin: &cluster.api, controller: controller_client(kubectl)? };
    for resource in ["services", "secrets"] {
        wait_until_refused(&fixture.controller, &create(&ForeignObject::new("", resource, SHOP, "foreign")?))?;
    }
    let foreign = ForeignObject::new("", "services", SHOP, "foreign")?;
    fixture.store(&foreign)?;
    wait_until_refused(&fixture.controller, &ApiRequest::delete(foreign.path()))?;
    fixture.try_role_bindings()?;
    fixture.try_releases()?;
    fixture.try_scheduler_lease()?;
    fixture.try_services()?;
    fixture.try_other_created_objects()?;
    fixture.try_webhook_configuration()?;
    // Without the webhook, the pods below can be created as they are.
    kubectl.run(&["delete", "mutatingwebhookconfiguration", INSTALLATION], None)?.ok()?;
    fixture.try_stateful_set_status()?;
    fixture.try_pod_deletions()
}

/// A check that RBAC denies goes on to a platform's authorization webhook, so each write would wait for that.
pub fn allowed_writes_cause_no_further_authorization(shared: &Cluster) -> Result<()> {
    const WRITES: u32 = 100;
    let cluster = start_default_installation(shared, "authorization")?;
    let kubectl = cluster.control_plane.kubectl();
    let fixture = Fixture { admin: &cluster.api, controller: controller_client(kubectl)? };
    wait_until_refused(&fixture.controller, &create(&ForeignObject::new("", "services", SHOP, "foreign")?))?;
    let count_decisions = || {
        let metrics = kubectl.run(&["get", "--raw", "/metrics"], None)?.ok()?.stdout;
        let of_rbac =
            |line: &&str| line.starts_with("apiserver_authorization_decisions_total") && line.contains("RBAC");
        anyhow::Ok(
            metrics
                .lines()
                .filter(of_rbac)
                .filter_map(|line| line.rsplit(' ').next()?.parse::<u32>().ok())
                .sum::<u32>(),
        )
    };
    let before = count_decisions()?;
    let write = create(&managed("", "serviceaccounts", SHOP, SERVER_ACCOUNT)?);
    (0..WRITES).try_for_each(|_| fixture.allows(&write))?;
    let decisions = count_decisions()? - before;
    ensure!((WRITES..2 * WRITES).contains(&decisions), "{WRITES} writes caused {decisions} decisions of RBAC");
    Ok(())
}

pub(super) fn managed(group: &str, resource: &str, namespace: &str, name: &str) -> Result<ForeignObject> {
    let labels = json!({(label::MANAGED_BY): CONTROLLER});
    Ok(ForeignObject::new(group, resource, namespace, name)?.with(&json!({"metadata": {"labels": labels}})))
}

fn create(object: &ForeignObject) -> ApiRequest {
    ApiRequest::post(object.collection.clone(), object.body.clone())
}

impl Fixture<'_> {
    pub fn allows(&self, request: &ApiRequest) -> Result<()> {
        let verdict = dry_run(&self.controller, request)?;
        ensure!(verdict == Verdict::Allowed, "{request:?}: {verdict:?}");
        Ok(())
    }

    /// `rule` is a part of the message of the rule that must refuse the request.
    pub fn refuses(&self, request: &ApiRequest, rule: &str) -> Result<()> {
        let verdict = dry_run(&self.controller, request)?;
        ensure!(matches!(&verdict, Verdict::Refused(message) if message.contains(rule)), "{request:?}: {verdict:?}");
        Ok(())
    }

    /// The controller may create `object`, but not after any of these merge patches.
    pub fn creates_only(&self, object: &ForeignObject, rule: &str, variations: &[Value]) -> Result<()> {
        self.allows(&create(object))?;
        variations.iter().try_for_each(|patch| self.refuses(&create(&object.clone().with(patch)), rule))
    }

    pub fn store(&self, object: &ForeignObject) -> Result<()> {
        // The API server may still call the webhook for a moment after its configuration was deleted.
        wait_until("the object to be stored", CONTROLLER_TIMEOUT, || {
            let response = self.admin.call(&create(object))?;
            ensure!(response.is_success() || response.status == 500, "{}: {}", object.path(), response.message());
            Ok(response.is_success().then_some(()))
        })
    }

    fn try_scheduler_lease(&self) -> Result<()> {
        let annotations = |annotations| json!({"metadata": {"annotations": annotations}});
        let [heartbeat, mark] = ["scheduler.dkron-ha.io/cron", "outdated-backup.dkron-ha.io/cron"];
        let lease = ForeignObject::new("coordination.k8s.io", "leases", SHOP, "dkron-ha-scheduler")?;
        self.store(&lease.clone().with(&annotations(json!({heartbeat: "{}", mark: "an-id"}))))?;
        let patch = |patch| ApiRequest::merge_patch(lease.path(), patch);
        self.allows(&patch(annotations(json!({heartbeat: null, mark: "plain-dkron"}))))?;
        self.allows(&patch(annotations(json!({"stopped.dkron-ha.io/cron": "{}"}))))?;
        self.refuses(&patch(annotations(json!({"backup.dkron-ha.io/cron": "{}"}))), "may only mark a backup")?;
        let others = [json!({heartbeat: "forged"}), json!({mark: ""}), json!({mark: null})].map(annotations);
        let mut others = others.into_iter().chain([json!({"spec": {"holderIdentity": "x"}})]);
        others.try_for_each(|other| self.refuses(&patch(other), "may only mark a backup"))
    }

    fn try_role_bindings(&self) -> Result<()> {
        let account = |namespace, name| json!({"kind": "ServiceAccount", "namespace": namespace, "name": name});
        let binding = |namespace, name| {
            let fields = json!({"roleRef": {"name": SERVER_ACCOUNT}, "subjects": [account(namespace, name)]});
            anyhow::Ok(managed(RBAC, "rolebindings", namespace, SERVER_ACCOUNT)?.with(&fields))
        };
        let variations = [
            json!({"subjects": [account(SHOP, "own"), account(INSTALLATION, INSTALLATION)]}),
            json!({"subjects": [{"kind": "User", "name": "system:serviceaccount:dkron-ha:dkron-ha"}]}),
            json!({"subjects": [{"kind": "Group", "name": "system:serviceaccounts"}]}),
            json!({"metadata": {"name": "another-name"}}),
        ];
        self.creates_only(&binding(SHOP, "own")?, "only bind its own roles", &variations)?;
        self.refuses(&create(&binding(INSTALLATION, INSTALLATION)?), "its own namespace")?;
        self.refuses(&create(&binding("kube-system", "default")?), "those of Kubernetes")
    }

    fn try_services(&self) -> Result<()> {
        let of_servers = json!({"spec": {"selector": {"app": null, (label::SERVER_OF): "cron"}}});
        let service = managed("", "services", SHOP, "cron")?.with(&of_servers);
        let address = |ip| json!({"spec": {"externalIPs": [ip]}});
        let variations = [
            json!({"spec": {"selector": {"app": "shop", (label::SERVER_OF): null}}}),
            json!({"spec": {"selector": null}}),
            json!({"spec": {"type": "NodePort"}}),
            json!({"spec": {"type": "LoadBalancer"}}),
            json!({"spec": {"type": "ExternalName", "externalName": "shop.example"}}),
            address("192.0.2.1"),
        ];
        let rule = "must select dkron servers";
        self.creates_only(&service, rule, &variations)?;

        self.store(&service.clone().with(&address("192.0.2.1")))?;
        self.allows(&ApiRequest::merge_patch(service.path(), json!({"spec": {"ports": [{"port": 81}]}})))?;
        self.refuses(&ApiRequest::merge_patch(service.path(), address("192.0.2.2")), rule)?;
        self.allows(&ApiRequest::delete(service.path()))?;

        // Adding the label does not make a user's Service ours.
        let users = ForeignObject::new("", "services", SHOP, "shop")?;
        self.store(&users)?;
        let take_over = managed("", "services", SHOP, "shop")?.with(&json!({"spec": service.body["spec"]}));
        self.refuses(&ApiRequest::merge_patch(users.path(), take_over.body), "with the label")
    }

    /// Giving a Service up must not be a way to point it at another application.
    fn try_releases(&self) -> Result<()> {
        let selector = json!({"spec": {"selector": {"app": "shop", (label::SERVER_OF): "cron"}}});
        let last_applied = json!({"metadata": {"annotations": {(annotation::LAST_APPLIED): selector.to_string()}}});
        let own = managed("", "services", SHOP, "not-applied")?.with(&selector);
        let applied = managed("", "services", SHOP, "applied")?.with(&selector).with(&last_applied);
        self.refuses(&create(&applied), "may only release")?;
        [&own, &applied].into_iter().try_for_each(|service| self.store(service))?;
        let release = |service: &ForeignObject, spec: Value| {
            ApiRequest::merge_patch(
                service.path(),
                json!({"metadata": {"labels": {(label::MANAGED_BY): null}}, "spec": spec}),
            )
        };
        let without_our_label = json!({"selector": {(label::SERVER_OF): null}});
        self.allows(&release(&own, json!({})))?;
        self.allows(&release(&applied, without_our_label.clone()))?;
        self.refuses(
            &ApiRequest::merge_patch(applied.path(), json!({"spec": {"selector": {"app": "x"}}})),
            "may only release",
        )?;
        let only_metadata = json!({"metadata": {"annotations": {(annotation::LAST_APPLIED): r#"{"spec":{}}"#}}});
        let annotated = managed("", "services", SHOP, "annotated")?.with(&selector).with(&only_metadata);
        self.store(&annotated)?;
        self.allows(&ApiRequest::merge_patch(annotated.path(), json!({"spec": {"ports": [{"port": 81}]}})))?;
        self.refuses(&ApiRequest::merge_patch(annotated.path(), last_applied), "may only release")?;
        self.refuses(&ApiRequest::merge_patch(applied.path(), only_metadata), "may only release")?;
        let others = [
            release(&annotated, without_our_label.clone()),
            release(&own, without_our_label),
            release(&applied, json!({"selector": {"app": "x"}})),
            release(&applied, json!({"selector": {"app": null}})),
            release(&applied, json!({"selector": null})),
            release(&applied, json!({"type": "NodePort"})),
            release(&applied, json!({"ports": [{"port": 81}]})),
        ];
        others.iter().try_for_each(|request| self.refuses(request, "with the label"))
    }

    fn try_other_created_objects(&self) -> Result<()> {
        let renamed = json!({"metadata": {"name": "builder"}});
        let only_renamed = std::slice::from_ref(&renamed);
        let account = managed("", "serviceaccounts", SHOP, SERVER_ACCOUNT)?;
        self.creates_only(&account, "only write the ServiceAccounts", only_renamed)?;

        let selector = |labels| json!({"spec": {"selector": {"matchLabels": labels}}});
        let budget = managed("policy", "poddisruptionbudgets", SHOP, "cron")?
            .with(&selector(json!({(label::SERVER_OF): "cron"})));
        let variations = [selector(json!({(label::SERVER_OF): null})), selector(Value::Null)];
        self.creates_only(&budget, "must select dkron servers", &variations)?;

        let lease = ForeignObject::new("coordination.k8s.io", "leases", INSTALLATION, INSTALLATION)?;
        self.creates_only(&lease, "only create the Lease", only_renamed)?;

        let ca = ForeignObject::new("", "secrets", INSTALLATION, "dkron-ha-ca")?.with(&json!({"type": "Opaque"}));
        let token = json!({
            "type": "kubernetes.io/service-account-token",
            "metadata": {"annotations": {"kubernetes.io/service-account.name": "default"}},
        });
        self.creates_only(&ca, "only create the Secret dkron-ha-ca", &[renamed, token])
    }

    fn try_webhook_configuration(&self) -> Result<()> {
        let patch = |operation: Value| ApiRequest {
            content_type: "application/json-patch+json",
            ..ApiRequest::merge_patch(WEBHOOKS.into(), json!([operation]))
        };
        let set = |path: &str, value: Value| patch(json!({"op": "add", "path": path, "value": value}));
        self.allows(&set("/webhooks/1/clientConfig/caBundle", json!("eA==")))?;
        let owner = json!({"apiVersion": "v1", "kind": "Namespace", "name": SHOP, "uid": "gone"});
        let changes = [
            set("/webhooks/1/rules/0/resources/-", json!("secrets")),
            set("/webhooks/1/clientConfig/service/namespace", json!(SHOP)),
            set("/webhooks/1/clientConfig", json!({"url": "https://shop.example/"})),
            set("/webhooks/1/namespaceSelector", json!({})),
            set("/webhooks/1/failurePolicy", json!("Ignore")),
            set("/webhooks/1/name", json!("other.dkron-ha.io")),
            set("/metadata/annotations/note", json!("x")),
            set("/metadata/ownerReferences", json!([owner])),
            patch(json!({"op": "remove", "path": "/webhooks/1/matchConditions"})),
            patch(json!({"op": "remove", "path": "/webhooks/1"})),
            patch(json!({"op": "remove", "path": "/webhooks"})),
        ];
        changes.iter().try_for_each(|change| self.refuses(change, "only change the caBundle"))
    }

    fn try_stateful_set_status(&self) -> Result<()> {
        let rule = "only change the annotation";
        let injected = ForeignObject::new("apps", "statefulsets", SHOP, "cron")?.with(
            &json!({"metadata": {"annotations": {"note": "x"}}, "spec": {"updateStrategy": {"type": "OnDelete"}}}),
        );
        let foreign = ForeignObject::new("apps", "statefulsets", SHOP, "shop")?;
        [&injected, &foreign].into_iter().try_for_each(|set| self.store(set))?;
        let patch = |set: &ForeignObject, change| ApiRequest::merge_patch(format!("{}/status", set.path()), change);
        let progress = json!({"metadata": {"annotations": {(annotation::ROLLOUT_STATUS): "{}"}}});
        self.allows(&patch(&injected, progress.clone()))?;
        self.refuses(&patch(&foreign, progress), rule)?;
        let changes = [
            json!({"status": {"replicas": 9}}),
            json!({"metadata": {"annotations": {"note": null}}}),
            json!({"metadata": {"annotations": {"other": "x"}}}),
            json!({"metadata": {"labels": {(label::INJECT): "false"}}}),
        ];
        changes.into_iter().try_for_each(|change| self.refuses(&patch(&injected, change), rule))
    }

    fn try_pod_deletions(&self) -> Result<()> {
        let rule = "only delete the dkron servers";
        let deletion = |name: &str, owner_kind: &str, labels: Value, image: &str| {
            let owner =
                json!({"apiVersion": "apps/v1", "kind": owner_kind, "name": "x", "uid": "1", "controller": true});
            let pod = ForeignObject::new("", "pods", SHOP, name)?.with(&json!({
                "metadata": {"labels": labels, "ownerReferences": [owner]},
                "spec": {"containers": [{"name": "main", "image": image}]},
            }));
            self.store(&pod).map(|()| ApiRequest::delete(pod.path()))
        };
        let (dkron, shop) = ("dkron/dkron:4.1.2", "registry.example/shop:1");
        let server = json!({(label::INJECTED): "true", (label::SERVER_OF): "cron"});
        self.allows(&deletion("server", "StatefulSet", server.clone(), shop)?)?;
        self.refuses(&deletion("not-in-a-set", "ReplicaSet", server, shop)?, rule)?;
        let plain = deletion("plain", "StatefulSet", json!({}), dkron)?;
        self.refuses(&plain, rule)?;
        let others = [
            deletion("agent", "StatefulSet", json!({(label::INJECTED): "true"}), dkron)?,
            deletion("opted-out", "StatefulSet", json!({(label::INJECT): "false"}), dkron)?,
            deletion("database", "StatefulSet", json!({}), shop)?,
            // An expression that cost too much would fail, and the policy would then allow the deletion.
            deletion("long-image", "StatefulSet", json!({}), &"x".repeat(1_000_000))?,
        ];

        let opt_in = json!({"metadata": {"labels": {(label::INJECTION): label::INJECTION_ENABLED}}});
        let response = self.admin.call(&ApiRequest::merge_patch(format!("/api/v1/namespaces/{SHOP}"), opt_in))?;
        ensure!(response.is_success(), "opting in: {}", response.message());
        wait_until("the opt-in to apply", CONTROLLER_TIMEOUT, || {
            Ok((dry_run(&self.controller, &plain)? == Verdict::Allowed).then_some(()))
        })?;
        others.iter().try_for_each(|request| self.refuses(request, rule))
    }
}
