//! Tests of the changes that the controller plans for a namespace. Rollouts have their own tests.

mod at_rest;
mod plain_leader;
mod stopped_servers;

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::*;
use crate::controller::test_data::{from_json, server_spec};

fn empty_namespace(opted_in: bool) -> ObservedState {
    ObservedState { namespace: "billing".into(), opted_in, ..ObservedState::default() }
}

/// An opted-in namespace with an injected StatefulSet of servers, `dkron`, whose Service is called `peers`.
fn namespace_with_servers() -> ObservedState {
    let labels =
        json!({ "app": "x", (label::INJECTED): "true", (label::CLUSTER): "dkron", (label::SERVER_OF): "dkron" });
    let spec = json!({ "serviceAccountName": object::SERVER_ACCOUNT, "containers": server_spec()["containers"] });
    let set = json!({
        "metadata": { "name": "dkron", "namespace": "billing", "uid": "u-1" },
        "spec": {
            "serviceName": "peers", "selector": {}, "template": { "metadata": { "labels": labels }, "spec": spec },
        },
    });
    ObservedState { sets: vec![from_json(set)], ..empty_namespace(true) }
}

/// A server pod without an owner, in the cluster `solo`.
fn bare_server(account: &str) -> Value {
    json!({
        "metadata": { "name": "solo-0", "namespace": "billing", "labels": { (label::INJECTED): "true", (label::SERVER_OF): "solo" } },
        "spec": { "containers": [], "serviceAccountName": account },
    })
}

/// The plan for an opted-in namespace that has only these pods.
fn plan_for_pods(pods: &[Value]) -> Plan {
    plan(&ObservedState { pods: pods.iter().cloned().map(from_json).collect(), ..empty_namespace(true) })
}

/// An object that the controller has created.
fn managed_object<K: DeserializeOwned>(name: &str, spec: &Value) -> K {
    let labels = json!({ (label::MANAGED_BY): object::CONTROLLER });
    from_json(json!({ "metadata": { "name": name, "labels": labels }, "spec": spec }))
}

/// An object that a user has created.
fn user_object<K: DeserializeOwned>(name: &str, spec: &Value) -> K {
    from_json(json!({ "metadata": { "name": name }, "spec": spec }))
}

/// Adds objects to the observed state, as if the API server had stored them.
fn store(observed: &mut ObservedState, objects: Vec<Value>) {
    for object in objects {
        match object["kind"].as_str().unwrap() {
            "Service" => observed.services.push(from_json(object)),
            "PodDisruptionBudget" => observed.budgets.push(from_json(object)),
            "RoleBinding" => observed.role_bindings.push(from_json(object)),
            "ServiceAccount" => observed.service_accounts.push(from_json(object)),
            "Secret" => observed.secrets.push(from_json(object)),
            kind => panic!("unexpected kind {kind}"),
        }
    }
}

fn kind_and_name(object: &Value) -> String {
    format!("{}/{}", object["kind"].as_str().unwrap(), object["metadata"]["name"].as_str().unwrap())
}

fn applied(plan: &Plan) -> Vec<String> {
    plan.apply.iter().map(kind_and_name).collect()
}

fn deleted(plan: &Plan) -> Vec<String> {
    plan.delete.iter().map(kind_and_name).collect()
}

/// Returns an object that the plan applies, and panics if there is no such object.
fn expect_applied<'a>(plan: &'a Plan, kind: &str, name: &str) -> &'a Value {
    let matches = |object: &&Value| object["kind"] == kind && object["metadata"]["name"] == name;
    plan.apply.iter().find(matches).unwrap_or_else(|| panic!("{kind} {name} is not applied by {plan:?}"))
}

const ACCOUNT_OBJECTS: [&str; 5] = [
    "ServiceAccount/dkron-ha-server",
    "ServiceAccount/dkron-ha-agent",
    "RoleBinding/dkron-ha-server",
    "RoleBinding/dkron-ha-agent",
    "RoleBinding/dkron-ha-jobs",
];
const TOKEN: &str = "Secret/dkron-ha-token";

#[test]
fn a_pod_that_is_restored_before_its_stateful_set_gets_no_service_or_budget() {
    let with_label = |name: &str| {
        let mut pod = bare_server(object::SERVER_ACCOUNT);
        pod["metadata"]["labels"][label::POD_NAME] = name.into();
        applied(&plan_for_pods(&[pod]))
    };
    assert_eq!(with_label("solo-0"), [&ACCOUNT_OBJECTS[..], &[TOKEN]].concat());
    assert!(with_label("copied-from-0").contains(&"Service/solo".into()));
}

#[test]
fn creates_service_accounts_before_the_first_pod() {
    let plan = plan(&empty_namespace(true));
    assert_eq!(applied(&plan), ACCOUNT_OBJECTS);
    assert!(plan.delete.is_empty() && plan.events.is_empty());
    for object in &plan.apply {
        assert_eq!(object["metadata"]["labels"][label::MANAGED_BY], object::CONTROLLER);
        assert_eq!(object["metadata"]["namespace"], "billing");
    }
}

#[test]
fn ignores_a_namespace_that_is_not_opted_in() {
    assert_eq!(plan(&empty_namespace(false)), Plan::default());
}

#[test]
fn creates_services_and_a_budget_owned_by_the_stateful_set() {
    let plan = plan(&namespace_with_servers());
    let cluster_objects =
        ["Service/peers", "Service/dkron-leader", "Service/dkron-join", "PodDisruptionBudget/dkron.dkron-ha"];
    assert_eq!(applied(&plan), [&ACCOUNT_OBJECTS[..], &[TOKEN], &cluster_objects].concat());
    for object in cluster_objects {
        let (kind, name) = object.split_once('/').unwrap();
        let owner = &expect_applied(&plan, kind, name)["metadata"]["ownerReferences"][0];
        assert_eq!(owner["kind"], "StatefulSet", "{name}");
        assert_eq!(owner["uid"], "u-1", "{name}");
    }
    let headless = &expect_applied(&plan, "Service", "peers")["spec"];
    assert_eq!(headless["clusterIP"], "None");
    assert_eq!(headless["publishNotReadyAddresses"], true);
    let leader = &expect_applied(&plan, "Service", "dkron-leader")["spec"];
    assert_eq!(leader["selector"], json!({ (label::CLUSTER): "dkron", (label::LEADER): "true" }));
    assert_eq!(leader["publishNotReadyAddresses"], true, "the leader Service must ignore readiness");
    assert_eq!(
        expect_applied(&plan, "Service", "dkron-join")["spec"]["selector"],
        json!({ (label::SERVER_OF): "dkron" })
    );
    let note = "created Service peers, Service dkron-leader, Service dkron-join, PodDisruptionBudget dkron.dkron-ha";
    let events: Vec<_> = plan.events.iter().map(|event| (event.reason, event.is_warning, &*event.note)).collect();
    assert_eq!(events, [("Created", false, note)]);
}

#[test]
fn updates_existing_objects_without_a_created_event() {
    let mut observed = namespace_with_servers();
    observed.services = ["peers", "dkron-leader", "dkron-join"].map(|name| managed_object(name, &json!({}))).into();
    observed.budgets = vec![managed_object("dkron.dkron-ha", &json!({}))];
    let plan = plan(&observed);
    assert_eq!(applied(&plan).len(), 10);
    assert!(plan.events.is_empty(), "{plan:?}");
}

#[test]
fn applies_only_objects_that_are_out_of_date() {
    let mut objects = plan(&namespace_with_servers()).apply;
    let mut up_to_date = namespace_with_servers();
    store(&mut up_to_date, objects.clone());
    assert_eq!(plan(&up_to_date), Plan::default());

    for object in &mut objects {
        match kind_and_name(object).as_str() {
            "Service/peers" => object["spec"]["publishNotReadyAddresses"] = Value::Null,
            "RoleBinding/dkron-ha-server" => object["subjects"] = Value::Null,
            _ => {}
        }
    }
    let mut drifted = namespace_with_servers();
    store(&mut drifted, objects);
    assert_eq!(applied(&plan(&drifted)), ["RoleBinding/dkron-ha-server", "Service/peers"]);
}

#[test]
fn warns_about_an_uninjected_stateful_set() {
    let set = from_json(json!({ "metadata": { "name": "old", "uid": "u-2" } }));
    let uninjected_sets = vec![UninjectedSet { set, reason: "the reason".into() }];
    let plan = plan(&ObservedState { uninjected_sets, ..empty_namespace(true) });
    let [event] = &plan.events[..] else { panic!("expected one Event: {plan:?}") };
    assert_eq!(event.reason, "NotInjected");
    assert!(event.is_warning);
    assert_eq!(event.regarding.uid.as_deref(), Some("u-2"));
    assert_eq!(event.note, "the reason");
}

#[test]
fn names_the_headless_service_after_a_stateful_set_without_a_service_name() {
    let mut observed = namespace_with_servers();
    observed.sets[0].spec.as_mut().unwrap().service_name = Some(String::new());
    expect_applied(&plan(&observed), "Service", "dkron");
}

#[test]
fn leaves_user_objects_alone() {
    let mut observed = namespace_with_servers();
    let headless = json!({ "clusterIP": "None", "publishNotReadyAddresses": true, "selector": { "app": "x" } });
    observed.services = vec![user_object("peers", &headless), user_object("dkron-leader", &json!({}))];
    observed.service_accounts = vec![user_object(object::SERVER_ACCOUNT, &Value::Null)];
    let plan = plan(&observed);
    assert_eq!(
        applied(&plan),
        [&ACCOUNT_OBJECTS[1..], &[TOKEN, "Service/dkron-join", "PodDisruptionBudget/dkron.dkron-ha"]].concat()
    );
    assert!(plan.events.iter().all(|event| !event.is_warning), "{plan:?}");
}

#[test]
fn reports_every_problem_of_a_user_service() {
    let mut observed = namespace_with_servers();
    let spec = json!({ "clusterIP": "10.0.0.1", "selector": { "app": "y", (label::CLUSTER): "dkron" } });
    observed.services.push(user_object("peers", &spec));
    let plan = plan(&observed);
    let warnings: Vec<_> = plan.events.iter().filter(|event| event.is_warning).collect();
    let [warning] = &warnings[..] else { panic!("expected one warning: {warnings:?}") };
    assert_eq!(warning.reason, "ServiceCannotWork");
    assert_eq!(warning.regarding.uid.as_deref(), Some("u-1"));
    for problem in ["not headless", "publishNotReadyAddresses", "requires app=y, which"] {
        assert!(warning.note.contains(problem), "{problem}: {}", warning.note);
    }
}

/// Kubernetes refuses to evict a pod that two `PodDisruptionBudget`s select.
#[test]
fn deletes_the_managed_budget_when_a_user_budget_selects_the_servers() {
    let user_budget =
        |name: &str, selector: &Value| -> PodDisruptionBudget { user_object(name, &json!({ "selector": selector })) };
    let mut observed = namespace_with_servers();
    observed.budgets = vec![user_budget("unrelated", &json!({ "matchLabels": { "app": "other" } }))];
    expect_applied(&plan(&observed), "PodDisruptionBudget", "dkron.dkron-ha");

    let any_app = json!({ "matchExpressions": [{ "key": "app", "operator": "Exists" }] });
    observed.budgets.push(user_budget("overlapping", &any_app));
    let servers = json!({ "matchLabels": { (label::SERVER_OF): "dkron" } });
    observed.budgets.push(managed_object("dkron.dkron-ha", &json!({ "selector": servers })));
    let plan = plan(&observed);
    assert!(!applied(&plan).iter().any(|name| name.starts_with("PodDisruptionBudget")), "{plan:?}");
    assert_eq!(deleted(&plan), ["PodDisruptionBudget/dkron.dkron-ha"]);
}

#[test]
fn creates_objects_without_an_owner_for_bare_servers() {
    let plan = plan_for_pods(&[bare_server(object::SERVER_ACCOUNT)]);
    assert!(expect_applied(&plan, "Service", "solo")["metadata"].get("ownerReferences").is_none());
    expect_applied(&plan, "Service", "solo-leader");
    expect_applied(&plan, "PodDisruptionBudget", "solo.dkron-ha");
    assert_eq!(plan.events[0].regarding.kind.as_deref(), Some("Pod"));
}

/// With `maxUnavailable`, Kubernetes asks the pods' owner for the replica count, and refuses every eviction if there is
/// no owner.
#[test]
fn uses_min_available_in_the_budget_of_bare_servers() {
    let budget_spec =
        |pods: &[Value]| expect_applied(&plan_for_pods(pods), "PodDisruptionBudget", "solo.dkron-ha")["spec"].clone();
    let server = |ordinal: u32| {
        let mut pod = bare_server(object::SERVER_ACCOUNT);
        pod["metadata"]["name"] = json!(format!("solo-{ordinal}"));
        pod
    };
    let spec = budget_spec(&[server(0), server(1), server(2)]);
    assert_eq!(spec["minAvailable"], 2);
    assert_eq!(spec["maxUnavailable"], Value::Null);
    assert_eq!(budget_spec(&[server(0)])["minAvailable"], 0, "a single server must not block a drain");
    let mut survivor = server(0);
    survivor["spec"]["containers"] =
        json!([{ "name": "dkron", "env": [{ "name": "INITIAL_CLUSTER_SIZE", "value": "3" }] }]);
    assert_eq!(budget_spec(&[survivor])["minAvailable"], 2, "the two missing servers still count");
}

#[test]
fn deletes_the_token_when_the_last_server_is_gone() {
    let secrets = vec![managed_object(object::TOKEN_SECRET, &Value::Null)];
    for opted_in in [true, false] {
        assert_eq!(deleted(&plan(&ObservedState { secrets: secrets.clone(), ..empty_namespace(opted_in) })), [TOKEN]);
    }
}

/// Three ready servers of an unchanged template, of which one is injected.
fn namespace_with_mixed_servers(opted_in: bool) -> ObservedState {
    let template = json!({ "metadata": { "labels": { "app": "x" } }, "spec": server_spec() });
    let set = json!({
        "metadata": { "name": "dkron", "namespace": "billing", "uid": "u-1" },
        "spec": { "selector": { "matchLabels": { "app": "x" } }, "template": template },
        "status": { "replicas": 3, "readyReplicas": 3, "updatedReplicas": 3 },
    });
    let owner =
        json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "dkron", "uid": "u-1", "controller": true });
    let pod = json!({ "metadata": { "labels": { (label::INJECTED): "true", (label::SERVER_OF): "dkron" }, "ownerReferences": [owner] } });
    ObservedState { sets: vec![from_json(set)], pods: vec![from_json(pod)], ..empty_namespace(opted_in) }
}

#[test]
fn creates_no_budget_while_servers_from_before_the_opt_in_run() {
    let has_budget = |observed| applied(&plan(observed)).contains(&"PodDisruptionBudget/dkron.dkron-ha".into());
    let mixed = namespace_with_mixed_servers(true);
    assert!(!has_budget(&mixed));
    let injected = ObservedState { pods: vec![mixed.pods[0].clone(); 3], ..namespace_with_mixed_servers(true) };
    assert!(has_budget(&injected));
}

#[test]
fn warns_and_removes_the_budget_once_the_namespace_has_lost_its_label() {
    let mut observed = namespace_with_mixed_servers(false);
    observed.budgets.push(managed_object("dkron.dkron-ha", &json!({})));
    let plan = plan(&observed);
    assert!(deleted(&plan).contains(&"PodDisruptionBudget/dkron.dkron-ha".into()));
    assert!(plan.events.iter().any(|event| event.is_warning && event.note.contains("dkron-ha opt-out dkron")));
}

#[test]
fn cleans_up_an_opted_out_namespace_only_after_its_servers_are_gone() {
    fn managed_and_user<K: DeserializeOwned>() -> Vec<K> {
        vec![managed_object("a", &Value::Null), user_object("b", &Value::Null)]
    }

    let with_servers = ObservedState { opted_in: false, ..namespace_with_servers() };
    assert_eq!(plan(&with_servers), plan(&namespace_with_servers()));

    let without_servers = ObservedState {
        services: managed_and_user(),
        budgets: managed_and_user(),
        role_bindings: managed_and_user(),
        service_accounts: managed_and_user(),
        ..empty_namespace(false)
    };
    let plan = plan(&without_servers);
    assert!(plan.apply.is_empty());
    assert_eq!(deleted(&plan), ["Service/a", "PodDisruptionBudget/a", "RoleBinding/a", "ServiceAccount/a"]);
}

#[test]
fn keeps_an_account_and_a_service_that_were_restored_before_their_users() {
    let labels = json!({ (label::MANAGED_BY): object::CONTROLLER });
    let restored = json!({"metadata": {"name": "a", "labels": labels, "creationTimestamp": "2026-06-01T09:00:00Z"}});
    let mut owned = restored.clone();
    owned["metadata"]["name"] = json!("b");
    owned["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "b", "uid": "1"}]);
    let deleted_at = |now: &str| {
        deleted(&plan(&ObservedState {
            service_accounts: vec![from_json(restored.clone())],
            services: vec![from_json(restored.clone()), from_json(owned.clone())],
            now: now.parse().unwrap(),
            ..empty_namespace(false)
        }))
    };
    assert_eq!(deleted_at("2026-06-01T09:09:59Z"), ["Service/b"]);
    assert_eq!(deleted_at("2026-06-01T09:10:00Z"), ["Service/a", "Service/b", "ServiceAccount/a"]);
}

#[test]
fn keeps_what_an_uninjected_stateful_set_still_uses() {
    fn managed<K: DeserializeOwned>(names: &[&str]) -> Vec<K> {
        names.iter().map(|name| managed_object(name, &Value::Null)).collect()
    }

    let template = json!({
        "metadata": { "labels": { (label::SERVER_OF): "dkron" } },
        "spec": { "containers": [], "serviceAccountName": object::AGENT_ACCOUNT },
    });
    let spec = json!({ "serviceName": "peers", "selector": {}, "template": template });
    let accounts = [object::AGENT_ACCOUNT, object::SERVER_ACCOUNT];
    let observed = ObservedState {
        sets: vec![user_object("dkron", &spec)],
        services: managed(&["peers", "dkron-leader", "dkron-join"]),
        role_bindings: managed(&accounts),
        service_accounts: managed(&accounts),
        ..empty_namespace(false)
    };
    let expected = ["Service/dkron-leader", "RoleBinding/dkron-ha-server", "ServiceAccount/dkron-ha-server"];
    assert_eq!(deleted(&plan(&observed)), expected);
}

#[test]
fn the_services_target_the_ports_that_the_servers_use() {
    let mut pod = bare_server(object::SERVER_ACCOUNT);
    let env = json!([{"name": "DKRON_HA_DKRON_PORT", "value": "9080"}, {"name": "DKRON_HA_RPC_PORT", "value": "6969"}]);
    pod["spec"]["containers"] = json!([{"name": "dkron", "env": env}]);
    pod["metadata"]["annotations"] = json!({"consul.hashicorp.com/auto-join-port": "7946"});
    let plan = plan_for_pods(&[pod]);
    let ports = |service| -> Vec<String> {
        let ports = expect_applied(&plan, "Service", service)["spec"]["ports"].as_array().unwrap().iter();
        ports.map(|port| format!("{}:{}", port["port"], port["targetPort"])).collect()
    };
    assert_eq!(ports("solo-leader"), ["8080:9080", "6868:6969"]);
    assert_eq!(ports("solo-join"), ["8946:7946"]);
    assert_eq!(ports("solo"), ["9080:9080", "6969:6969", "7946:7946", "7946:7946", "8947:8947"]);
}

#[test]
fn the_leader_service_follows_the_leaders_ports_and_the_headless_one_lists_all() {
    let ports = |leader: usize, service| -> Vec<String> {
        let mut pods = [bare_server(object::SERVER_ACCOUNT), bare_server(object::SERVER_ACCOUNT)];
        pods[1]["spec"]["containers"] =
            json!([{"name": "dkron", "env": [{"name": "DKRON_HA_DKRON_PORT", "value": "8090"}]}]);
        pods[leader]["metadata"]["labels"][label::LEADER] = json!("true");
        let plan = plan_for_pods(&pods);
        let ports = expect_applied(&plan, "Service", service)["spec"]["ports"].as_array().unwrap().iter();
        ports.map(|port| format!("{}:{}", port["name"].as_str().unwrap(), port["targetPort"])).collect()
    };
    assert_eq!(ports(0, "solo-leader"), ["http:8080", "rpc:6868"]);
    assert_eq!(ports(1, "solo-leader"), ["http:8090", "rpc:6868"]);
    assert_eq!(
        ports(1, "solo"),
        ["http:8080", "rpc:6868", "tcp-serf:8946", "udp-serf:8946", "tcp-wrapper:8947", "http-8090:8090"]
    );
}

#[test]
fn the_budget_of_an_earlier_release_is_only_deleted_once_its_successor_exists() {
    let servers = json!({ "selector": { "matchLabels": { (label::SERVER_OF): "dkron" } } });
    let mut observed = ObservedState { budgets: vec![managed_object("dkron", &servers)], ..namespace_with_servers() };
    let first = plan(&observed);
    assert!(first.delete.is_empty() && kind_and_name(&first.superseded[0]) == "PodDisruptionBudget/dkron", "{first:?}");
    store(&mut observed, first.apply);
    assert_eq!(deleted(&plan(&observed)), ["PodDisruptionBudget/dkron"]);
}

#[test]
fn a_shared_service_stays_with_its_cluster_and_the_other_gets_a_warning() {
    let mut observed = namespace_with_servers();
    let objects = plan(&observed).apply;
    store(&mut observed, objects);
    let copy =
        to_json(&observed.sets[0]).to_string().replace(r#""name":"dkron","namespace""#, r#""name":"blue","namespace""#);
    observed.sets.push(serde_json::from_str(&copy).unwrap());
    let plan = plan(&observed);
    assert_eq!(applied(&plan), ["Service/blue-leader", "Service/blue-join", "PodDisruptionBudget/blue.dkron-ha"]);
    let warnings = plan.events.iter().filter(|event| event.is_warning);
    let warnings: Vec<_> = warnings.map(|event| (event.reason, event.regarding.name.as_deref())).collect();
    assert_eq!(warnings, [("ServiceShared", Some("blue"))]);
}

#[test]
fn releases_a_service_that_a_user_has_applied_without_breaking_it() {
    let spec_after_release = |manifest: Value, merged: Value| {
        let mut service = expect_applied(&plan(&namespace_with_servers()), "Service", "peers").clone();
        let annotations = json!({ "kubectl.kubernetes.io/last-applied-configuration": manifest.to_string() });
        json_patch::merge(&mut service, &json!({ "metadata": { "annotations": annotations }, "spec": merged }));
        let plan = plan(&ObservedState { services: vec![from_json(service.clone())], ..namespace_with_servers() });
        assert!(!applied(&plan).contains(&"Service/peers".into()));
        json_patch::merge(&mut service, plan.release.first()?);
        assert_eq!([&service["metadata"]["labels"], &service["metadata"]["ownerReferences"]], [&json!({}), &json!([])]);
        Some((service["spec"]["selector"].clone(), service["spec"]["ports"].as_array()?.len()))
    };
    let spec = json!({ "selector": { "app": "x" }, "ports": [{ "port": 8080 }] });
    let manifest = || json!({ "metadata": { "labels": null }, "spec": spec });
    assert_eq!(spec_after_release(manifest(), json!({ "selector": { "app": "x" } })), Some((json!({ "app": "x" }), 1)));
    let reverted = spec_after_release(manifest(), json!({}));
    assert_eq!(reverted, Some((json!({ (label::SERVER_OF): "dkron" }), 1)), "it must still select the servers");
    let with_our_label = json!({ "metadata": { "labels": { (label::MANAGED_BY): object::CONTROLLER } } });
    assert_eq!(spec_after_release(with_our_label, json!({})), None);
}
