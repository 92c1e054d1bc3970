//! For any namespace, carrying out the plan and planning again gives no further write.

use fastrand::Rng;

use super::*;

const CLUSTERS: [&str; 4] = ["a", "b", "a-leader", "c"];
const SERVICES: [&str; 7] = ["a", "b", "peers", "a-join", "a-leader", "b-leader", "a-leader-leader"];
const BUDGETS: [&str; 5] = ["a", "b", "a.dkron-ha", "b.dkron-ha", "own"];

#[test]
#[ignore = "slow"]
fn slow_a_second_plan_writes_nothing() {
    let mut kinds_of_writes = [0; 4];
    for seed in 0..500 {
        let random = &mut Rng::with_seed(seed);
        let mut observed = random_workloads(random);
        let mut objects: Vec<Value> = Vec::new();
        let mut plan_again = |objects: &[Value]| {
            (observed.services, observed.budgets) = Default::default();
            (observed.role_bindings, observed.service_accounts, observed.secrets) = Default::default();
            store(&mut observed, objects.to_vec());
            plan(&observed)
        };
        objects.extend(SERVICES.into_iter().filter_map(|name| random_object(random, "Service", name)));
        objects.extend(BUDGETS.into_iter().filter_map(|name| random_object(random, "PodDisruptionBudget", name)));

        let first = plan_again(&objects);
        carry_out(&first, &mut objects);
        assert_eq!(writes(&plan_again(&objects)).concat(), [] as [Value; 0], "seed {seed}, after {first:#?}");
        for (count, writes) in kinds_of_writes.iter_mut().zip(writes(&first)) {
            *count += writes.len();
        }
    }
    assert!(!kinds_of_writes.contains(&0), "the cases lack a kind of write: {kinds_of_writes:?}");
}

fn writes(plan: &Plan) -> [&[Value]; 4] {
    [&plan.release, &plan.apply, &plan.superseded, &plan.delete]
}

fn carry_out(plan: &Plan, objects: &mut Vec<Value>) {
    let position = |objects: &[Value], object| objects.iter().position(|it| kind_and_name(it) == kind_and_name(object));
    for patch in &plan.release {
        let index = position(objects, patch).expect("the released object");
        json_patch::merge(&mut objects[index], patch);
    }
    for desired in &plan.apply {
        position(objects, desired).map(|index| objects.remove(index));
        objects.push(desired.clone());
    }
    for object in plan.superseded.iter().chain(&plan.delete) {
        objects.remove(position(objects, object).expect("the deleted object"));
    }
}

fn pick<'a>(random: &mut Rng, names: &[&'a str]) -> &'a str {
    names[random.usize(..names.len())]
}

/// StatefulSets and bare pods, whose names and Services may collide.
fn random_workloads(random: &mut Rng) -> ObservedState {
    let mut observed = empty_namespace(random.bool());
    for name in CLUSTERS {
        let labels = json!({ "app": name, (label::INJECTED): "true", (label::SERVER_OF): name, (label::LEADER): random.bool().to_string() });
        let (service, created_at) = (pick(random, &SERVICES), format!("2026-01-0{}T00:00:00Z", random.u8(1..4)));
        let metadata = json!({ "name": name, "uid": name, "creationTimestamp": created_at, "labels": labels });
        let env = json!([{ "name": "DKRON_HA_DKRON_PORT", "value": random.u16(8080..8082).to_string() }]);
        let account = pick(random, &[object::SERVER_ACCOUNT, "own"]);
        let pod = json!({ "subdomain": service, "serviceAccountName": account, "containers": [{ "name": "dkron", "image": "dkron/dkron", "args": ["agent", "--server"], "env": env }] });
        let set = json!({ "serviceName": service, "selector": {}, "template": { "metadata": { "labels": labels }, "spec": pod } });
        match random.u8(..4) {
            0 => observed.sets.push(from_json(json!({ "metadata": metadata, "spec": set }))),
            1 => observed.pods.push(from_json(json!({ "metadata": metadata, "spec": pod }))),
            _ => {}
        }
    }
    observed
}

/// An object of a user, of the controller, or of the controller that a user has applied.
fn random_object(random: &mut Rng, kind: &str, name: &str) -> Option<Value> {
    let is_managed = random.bool();
    // The controller's budgets are named after their clusters.
    let cluster =
        if is_managed && kind != "Service" { name.trim_end_matches(".dkron-ha") } else { pick(random, &CLUSTERS) };
    let selector = json!({ (if is_managed { label::SERVER_OF } else { "app" }): cluster });
    let (api_version, selector) =
        if kind == "Service" { ("v1", selector) } else { ("policy/v1", json!({ "matchLabels": selector })) };
    let mut metadata = json!({ "name": name });
    if is_managed {
        metadata["labels"] = json!({ (label::MANAGED_BY): object::CONTROLLER, (label::CLUSTER): cluster });
    }
    if random.u8(..3) == 0 {
        let applied = if random.bool() { json!({}) } else { json!({ "spec": { "selector": selector } }) };
        metadata["annotations"] = json!({ "kubectl.kubernetes.io/last-applied-configuration": applied.to_string() });
    }
    random.bool().then(
        || json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": { "selector": selector } }),
    )
}
