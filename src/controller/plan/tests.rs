//! Namespaces, and what they need.

use serde::de::DeserializeOwned;
use serde_json::json;

use super::*;

fn object<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("a Kubernetes object")
}

/// Namespace `billing` with nothing in it.
fn empty(opted_in: bool) -> World {
    World { namespace: "billing".into(), opted_in, ..World::default() }
}

/// The same with a set of servers, as it is stamped.
fn with_servers() -> World {
    let labels =
        json!({ "app": "x", (label::INJECTED): "true", (label::CLUSTER): "dkron", (label::SERVER_OF): "dkron" });
    let spec = json!({ "serviceAccountName": object::SERVER_ACCOUNT, "containers": [] });
    let set = json!({
        "metadata": { "name": "dkron", "namespace": "billing", "uid": "u-1" },
        "spec": {
            "serviceName": "peers", "selector": {}, "template": { "metadata": { "labels": labels }, "spec": spec },
        },
    });
    World { sets: vec![object(set)], ..empty(true) }
}

/// A bare server of cluster `solo`.
fn bare(account: &str) -> Value {
    json!({
        "metadata": { "name": "solo-0", "namespace": "billing", "labels": { (label::SERVER_OF): "solo" } },
        "spec": { "containers": [], "serviceAccountName": account },
    })
}

fn ours() -> Value {
    json!({ (label::MANAGED_BY): object::CONTROLLER })
}

/// An object that is there.
fn there(kind: &str, name: &str, labels: &Value, spec: &Value) -> Value {
    json!({ "kind": kind, "metadata": { "name": name, "labels": labels }, "spec": spec })
}

/// Kinds and names.
fn names(objects: &[Value]) -> Vec<String> {
    let name = |object: &Value| {
        format!("{}/{}", object["kind"].as_str().unwrap(), object["metadata"]["name"].as_str().unwrap())
    };
    objects.iter().map(name).collect()
}

fn applied(plan: &Plan) -> Vec<String> {
    names(&plan.apply)
}

fn deleted(plan: &Plan) -> Vec<String> {
    names(&plan.delete)
}

fn find<'a>(plan: &'a Plan, kind: &str, name: &str) -> &'a Value {
    let is_it = |object: &&Value| object["kind"] == kind && object["metadata"]["name"] == name;
    plan.apply.iter().find(is_it).unwrap_or_else(|| panic!("{kind} {name} in {plan:?}"))
}

const ACCOUNTS: [&str; 4] = [
    "ServiceAccount/dkron-ha-server",
    "RoleBinding/dkron-ha-server",
    "ServiceAccount/dkron-ha-agent",
    "RoleBinding/dkron-ha-agent",
];

#[test]
fn an_opted_in_namespace_gets_accounts_before_its_first_pod() {
    let plan = plan(&empty(true));
    assert_eq!(applied(&plan), ACCOUNTS);
    assert!(plan.delete.is_empty() && plan.say.is_empty());
    for object in &plan.apply {
        assert_eq!(object["metadata"]["labels"][label::MANAGED_BY], object::CONTROLLER);
        assert_eq!(object["metadata"]["namespace"], "billing");
    }
}

#[test]
fn a_namespace_that_is_nothing_to_us_is_left_alone() {
    assert_eq!(plan(&empty(false)), Plan::default());
}

#[test]
fn a_set_of_servers_gets_its_services_and_a_budget_which_go_with_it() {
    let plan = plan(&with_servers());
    let of_the_set = ["Service/peers", "Service/dkron-leader", "PodDisruptionBudget/dkron"];
    assert_eq!(applied(&plan), [&ACCOUNTS[..], &of_the_set].concat());
    for name in of_the_set {
        let (kind, name) = name.split_once('/').unwrap();
        let owner = &find(&plan, kind, name)["metadata"]["ownerReferences"][0];
        assert_eq!((&owner["kind"], &owner["uid"]), (&json!("StatefulSet"), &json!("u-1")), "{name}");
    }
    let peers = &find(&plan, "Service", "peers")["spec"];
    assert_eq!((&peers["clusterIP"], &peers["publishNotReadyAddresses"]), (&json!("None"), &json!(true)));
    let leader = &find(&plan, "Service", "dkron-leader")["spec"];
    assert_eq!(leader["selector"], json!({ (label::CLUSTER): "dkron", (label::LEADER): "true" }));
    assert_eq!(leader["publishNotReadyAddresses"], true, "the label alone says who leads");
    let note = "made what was missing: Service peers, Service dkron-leader, PodDisruptionBudget dkron";
    let said: Vec<_> = plan.say.iter().map(|remark| (remark.reason, remark.warning, &*remark.note)).collect();
    assert_eq!(said, [("Created", false, note)]);
}

#[test]
fn what_is_there_already_is_kept_and_not_told_again() {
    let mut world = with_servers();
    for (kind, name) in [("Service", "peers"), ("Service", "dkron-leader"), ("PodDisruptionBudget", "dkron")] {
        world.there.push(there(kind, name, &ours(), &json!({})));
    }
    let plan = plan(&world);
    assert_eq!(applied(&plan).len(), 7);
    assert!(plan.say.is_empty(), "{plan:?}");
}

#[test]
fn what_is_as_it_is_to_be_is_not_applied_again() {
    let mut world = with_servers();
    world.there = plan(&world).apply;
    assert_eq!(plan(&world), Plan::default());
    for object in &mut world.there {
        match names(std::slice::from_ref(object))[0].as_str() {
            "Service/peers" => object["spec"]["publishNotReadyAddresses"] = Value::Null,
            "RoleBinding/dkron-ha-server" => object["subjects"] = Value::Null,
            _ => {}
        }
    }
    assert_eq!(applied(&plan(&world)), ["RoleBinding/dkron-ha-server", "Service/peers"]);
}

#[test]
fn a_set_that_is_not_injected_is_told_why() {
    let unstamped = object(json!({ "metadata": { "name": "old", "uid": "u-2" } }));
    let world = World { unstamped: vec![(unstamped, "why".into())], ..empty(true) };
    let [told] = &plan(&world).say[..] else { panic!("one") };
    assert_eq!((told.reason, told.warning, told.about.uid.as_deref()), ("NotInjected", true, Some("u-2")));
    assert_eq!(told.note, "why");
}

#[test]
fn rights_that_went_with_the_account_are_told() {
    let binding = |subject: &str| {
        let subjects = json!([{ "kind": "ServiceAccount", "name": subject }]);
        json!({ "kind": "RoleBinding", "metadata": { "name": "deployer" }, "subjects": subjects })
    };
    let told = |subject| {
        let world = World { there: vec![binding(subject)], ..with_servers() };
        let remarks = plan(&world).say.into_iter().filter(|remark| remark.reason == "AccountReplaced");
        remarks.map(|remark| remark.note).collect::<String>()
    };
    assert!(told("default").starts_with("RoleBinding deployer gives rights to the account default"));
    assert_eq!(told("other"), "");
}

#[test]
fn a_set_without_a_service_name_is_served_under_its_own() {
    let mut world = with_servers();
    world.sets[0].spec.as_mut().unwrap().service_name = Some(String::new());
    find(&plan(&world), "Service", "dkron");
}

#[test]
fn somebodys_own_objects_are_left_alone() {
    let mut world = with_servers();
    let good = json!({ "clusterIP": "None", "publishNotReadyAddresses": true, "selector": { "app": "x" } });
    world.there = vec![
        there("Service", "peers", &Value::Null, &good),
        there("Service", "dkron-leader", &Value::Null, &json!({})),
        there("ServiceAccount", object::SERVER_ACCOUNT, &Value::Null, &Value::Null),
    ];
    let plan = plan(&world);
    assert_eq!(applied(&plan), [&ACCOUNTS[1..], &["PodDisruptionBudget/dkron"]].concat());
    assert!(plan.say.iter().all(|remark| !remark.warning), "{plan:?}");
}

#[test]
fn a_service_that_cannot_work_is_told_with_each_reason() {
    let mut world = with_servers();
    let bad = json!({ "clusterIP": "10.0.0.1", "selector": { "app": "y", (label::CLUSTER): "dkron" } });
    world.there.push(there("Service", "peers", &Value::Null, &bad));
    let plan = plan(&world);
    let warned: Vec<_> = plan.say.iter().filter(|remark| remark.warning).collect();
    let [told] = &warned[..] else { panic!("one: {warned:?}") };
    assert_eq!((told.reason, told.about.uid.as_deref()), ("ServiceCannotWork", Some("u-1")));
    for reason in ["not headless", "publishNotReadyAddresses", "asks for app=y, which"] {
        assert!(told.note.contains(reason), "{reason}: {}", told.note);
    }
}

/// Evicting a pod that two budgets are about is refused.
#[test]
fn there_is_one_budget_for_a_pod() {
    let budget = |name: &str, labels: &Value, selector: &Value| {
        there("PodDisruptionBudget", name, labels, &json!({ "selector": selector }))
    };
    let mut world = with_servers();
    world.there = vec![budget("other", &json!({}), &json!({ "matchLabels": { "app": "other" } }))];
    find(&plan(&world), "PodDisruptionBudget", "dkron");
    let all = json!({ "matchExpressions": [{ "key": "app", "operator": "Exists" }] });
    world.there.push(budget("theirs", &json!({}), &all));
    world.there.push(budget("dkron", &ours(), &json!({ "matchLabels": { (label::SERVER_OF): "dkron" } })));
    let plan = plan(&world);
    assert!(!applied(&plan).iter().any(|name| name.starts_with("PodDisruptionBudget")), "{plan:?}");
    assert_eq!(deleted(&plan), ["PodDisruptionBudget/dkron"]);
}

#[test]
fn bare_servers_are_a_cluster_and_own_nothing() {
    let world = World { pods: vec![object(bare(object::SERVER_ACCOUNT))], ..empty(true) };
    let plan = plan(&world);
    assert!(find(&plan, "Service", "solo")["metadata"].get("ownerReferences").is_none());
    find(&plan, "Service", "solo-leader");
    find(&plan, "PodDisruptionBudget", "solo");
    assert_eq!(plan.say[0].about.kind.as_deref(), Some("Pod"));
}

/// Kubernetes asks the controller of pods how many there should be, and refuses every eviction where there is none.
#[test]
fn a_budget_of_bare_servers_counts_those_that_must_stay() {
    let budget = |pods: &[Value]| {
        let world = World { pods: pods.iter().cloned().map(object).collect(), ..empty(true) };
        find(&plan(&world), "PodDisruptionBudget", "solo")["spec"].clone()
    };
    let server = |ordinal: u32| {
        let mut pod = bare(object::SERVER_ACCOUNT);
        pod["metadata"]["name"] = json!(format!("solo-{ordinal}"));
        pod
    };
    let spec = budget(&[server(0), server(1), server(2)]);
    assert_eq!((&spec["minAvailable"], &spec["maxUnavailable"]), (&json!(2), &Value::Null));
    assert_eq!(budget(&[server(0)])["minAvailable"], 0, "a server alone holds up no drain");
    let mut left = server(0);
    left["spec"]["containers"] =
        json!([{ "name": "dkron", "env": [{ "name": "INITIAL_CLUSTER_SIZE", "value": "3" }] }]);
    assert_eq!(budget(&[left])["minAvailable"], 2, "two are away already");
}

#[test]
fn accounts_that_people_chose_get_the_rights_of_their_role() {
    let mut world = with_servers();
    let template = &mut world.sets[0].spec.as_mut().unwrap().template;
    template.spec.as_mut().unwrap().service_account_name = Some("billing-jobs".into());
    let agent = json!({ "metadata": { "name": "w", "labels": { (label::CLUSTER): "dkron" } },
        "spec": { "containers": [], "serviceAccountName": "workers" } });
    world.pods = vec![object(bare("default")), object(agent)];
    let plan = plan(&world);
    let subjects = |name| {
        let binding = find(&plan, "RoleBinding", name)["subjects"].as_array().unwrap().clone();
        binding.iter().map(|subject| subject["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(subjects(object::SERVER_ACCOUNT), [object::SERVER_ACCOUNT, "billing-jobs"]);
    assert_eq!(subjects(object::AGENT_ACCOUNT), [object::AGENT_ACCOUNT, "workers"]);
}

#[test]
fn an_opted_out_namespace_keeps_everything_while_servers_live_there_and_nothing_of_ours_afterwards() {
    let lives_on = World { opted_in: false, ..with_servers() };
    assert_eq!(plan(&lives_on), plan(&with_servers()));

    let mut left = empty(false);
    for kind in ["Service", "PodDisruptionBudget", "RoleBinding", "ServiceAccount"] {
        left.there.push(there(kind, "a", &ours(), &Value::Null));
        left.there.push(there(kind, "b", &json!({}), &Value::Null));
    }
    let plan = plan(&left);
    assert!(plan.apply.is_empty());
    assert_eq!(deleted(&plan), ["Service/a", "PodDisruptionBudget/a", "RoleBinding/a", "ServiceAccount/a"]);
}

#[test]
fn the_service_of_the_leader_leads_to_the_port_that_dkron_has() {
    let mut pod = bare(object::SERVER_ACCOUNT);
    pod["spec"]["containers"] = json!([{"name": "dkron", "env": [{"name": "DKRON_HA_DKRON_PORT", "value": "9080"}]}]);
    let plan = plan(&World { pods: vec![object(pod)], ..empty(true) });
    let http = &find(&plan, "Service", "solo-leader")["spec"]["ports"][0];
    assert_eq!((&http["port"], &http["targetPort"]), (&json!(8080), &json!(9080)));
}
