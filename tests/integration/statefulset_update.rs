//! Checks admission of StatefulSets. The webhook must leave a pod template as it was submitted, or as an earlier release
//! has injected it, because any change there restarts the pods.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::common::config::options::{Options, RolloutMode};
use dkron_ha::common::config::settings::Settings;
use dkron_ha::injection::{Engine, NoClusters};
use dkron_ha::webhook::admission::{AdmissionResult, Reviewer};
use serde_json::{Value, json};
use test_support::earlier_injection::injected_by_0_8_0;

fn engine() -> Engine {
    Engine::new(Settings::default(), Box::new(NoClusters))
}

/// An uninjected StatefulSet as the webhook receives it, with the API server's defaults filled in.
fn uninjected_set() -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": {"name": "dkron", "namespace": "billing", "managedFields": [{"manager": "helm", "operation": "Update"}]},
        "spec": {
            "replicas": 3, "serviceName": "", "podManagementPolicy": "OrderedReady",
            "selector": {"matchLabels": {"app": "dkron"}},
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}},
            "template": {
                "metadata": {"labels": {"app": "dkron"}},
                "spec": {
                    "containers": [{"name": "dkron", "image": "dkron/dkron:4.0.9", "args": ["agent", "--server"]}],
                    "terminationGracePeriodSeconds": 30
                }
            }
        }
    })
}

struct Admission {
    /// The object with the webhook's patch applied.
    object: Value,
    outcome: AdmissionResult,
    warnings: Vec<String>,
}

/// Admits a StatefulSet: as an UPDATE if `old` is given, and as a CREATE otherwise.
fn admit(engine: &Engine, new: &Value, old: Option<&Value>) -> Admission {
    let review = json!({
        "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "request": {
            "uid": "u", "namespace": "billing", "operation": if old.is_some() { "UPDATE" } else { "CREATE" },
            "kind": {"group": "apps", "version": "v1", "kind": "StatefulSet"}, "object": new, "oldObject": old
        }
    });
    let response = engine.review(review.to_string().as_bytes()).unwrap();
    let body: Value = serde_json::from_slice(&response.body).unwrap();
    let mut object = new.clone();
    if let Some(patch) = body["response"]["patch"].as_str() {
        let patch: json_patch::Patch = serde_json::from_slice(&STANDARD.decode(patch).unwrap()).unwrap();
        json_patch::patch(&mut object, &patch).unwrap();
    }
    let warnings = body["response"]["warnings"].as_array().into_iter().flatten();
    let warnings = warnings.filter_map(|line| line.as_str().map(str::to_owned)).collect();
    Admission { object, outcome: response.labels.outcome, warnings }
}

/// Returns what the API server would store when `set` is created.
fn create(set: &Value) -> Value {
    admit(&engine(), set, None).object
}

/// The StatefulSet as this release stores it, and as 0.8.0 did.
fn stored_sets() -> [Value; 2] {
    let set = create(&uninjected_set());
    [injected_by_0_8_0(&set), set]
}

#[test]
fn creation_changes_only_what_cannot_be_changed_later() {
    let mut expected = uninjected_set();
    json_patch::merge(&mut expected["spec"], &json!({"podManagementPolicy": "Parallel", "serviceName": "dkron"}));
    assert_eq!(create(&uninjected_set()), expected);
}

#[test]
fn the_policy_is_changed_only_if_no_tool_would_replace_the_stateful_set_for_it() {
    let policy = |metadata: Value| {
        let mut set = uninjected_set();
        json_patch::merge(&mut set["metadata"], &metadata);
        create(&set)["spec"]["podManagementPolicy"].take()
    };
    let managed = |manager: &str, operation: &str, field: &str| json!({"managedFields": [{"manager": manager, "operation": operation, "fieldsV1": {"f:spec": {field: {}}}}]});
    let applied =
        |manifest: &str| json!({"annotations": {"kubectl.kubernetes.io/last-applied-configuration": manifest}});
    assert_eq!(policy(applied(r#"{"spec":{}}"#)), "Parallel");
    assert_eq!(policy(managed("Terraform", "Apply", "f:replicas")), "Parallel");
    assert_eq!(policy(applied(r#"{"spec":{"podManagementPolicy":"OrderedReady"}}"#)), "OrderedReady");
    assert_eq!(policy(managed("Terraform", "Apply", "f:podManagementPolicy")), "OrderedReady");
    assert_eq!(policy(managed("terraform-provider-kubernetes", "Update", "f:podManagementPolicy")), "OrderedReady");
}

#[test]
fn reapplying_the_original_manifest_changes_nothing() {
    for stored in stored_sets() {
        let reapplied = admit(&engine(), &uninjected_set(), Some(&stored));
        assert_eq!(reapplied.object, stored);
        assert!(reapplied.warnings.is_empty(), "{:?}", reapplied.warnings);
    }
}

#[test]
fn scaling_never_changes_the_template() {
    for (stored, replicas) in stored_sets().iter().flat_map(|stored| [0, 1, 4, 7].map(|count| (stored, count))) {
        for mut new in [uninjected_set(), stored.clone()] {
            new["spec"]["replicas"] = json!(replicas);
            let scaled = admit(&engine(), &new, Some(stored));
            assert_eq!(scaled.object["spec"]["template"], stored["spec"]["template"], "{replicas}");
            assert_eq!(scaled.object["spec"]["replicas"], replicas);
            assert!(scaled.warnings.is_empty(), "{:?}", scaled.warnings);
        }
    }
}

#[test]
fn changed_webhook_defaults_never_change_the_template() {
    let options = Options { grace_seconds: Some(900), initial_cluster_size: Some(7), ..Options::default() };
    let settings = Settings { options: options.with_defaults(&Options::builtin()), ..Settings::default() };
    let upgraded_engine = Engine::new(settings, Box::new(NoClusters));
    for stored in stored_sets() {
        for new in [uninjected_set(), stored.clone()] {
            let updated = admit(&upgraded_engine, &new, Some(&stored)).object;
            assert_eq!(updated["spec"]["template"], stored["spec"]["template"]);
        }
    }
}

#[test]
fn a_label_that_only_the_stateful_set_has_cannot_make_its_pods_dkron() {
    let mut set = uninjected_set();
    set["metadata"]["labels"] = json!({"dkron-ha.io/inject": "true"});
    assert_eq!(admit(&engine(), &set, None).outcome, AdmissionResult::Patched);
    let custom = json!({"name": "jobs", "image": "example.com/jobs", "command": ["/start"]});
    set["spec"]["template"]["spec"]["containers"][0] = custom;
    assert_eq!(admit(&engine(), &set, None).outcome, AdmissionResult::Rejected);
    set["spec"]["template"]["metadata"]["labels"]["dkron-ha.io/inject"] = "true".into();
    assert_eq!(admit(&engine(), &set, None).outcome, AdmissionResult::Patched);
}

const ACCOUNT_FIELDS: [&str; 3] = ["serviceAccountName", "serviceAccount", "automountServiceAccountToken"];

fn account_fields(set: &Value) -> Value {
    let spec = &set["spec"]["template"]["spec"];
    Value::Object(ACCOUNT_FIELDS.iter().filter_map(|key| Some(((*key).to_owned(), spec.get(key)?.clone()))).collect())
}

fn with_pod_fields(set: &Value, fields: &Value) -> Value {
    let mut set = set.clone();
    json_patch::merge(&mut set["spec"]["template"]["spec"], fields);
    set
}

/// Returns `set` as 0.8.0 has stored it, with the account `dkron-ha-server` in place of `default`.
fn with_replaced_account(set: &Value) -> Value {
    let mut stored = injected_by_0_8_0(&create(set));
    let status = &mut stored["metadata"]["annotations"]["dkron-ha.io/status"];
    let mut record: Value = status.as_str().unwrap().parse().unwrap();
    for key in ACCOUNT_FIELDS {
        match set["spec"]["template"]["spec"].get(key) {
            Some(original) if *original != false => record["was"][key] = original.clone(),
            None if key != "serviceAccount" => record["added"].as_array_mut().unwrap().push(key.into()),
            _ => {}
        }
    }
    *status = record.to_string().into();
    let name = "dkron-ha-server";
    with_pod_fields(
        &stored,
        &json!({"serviceAccountName": name, "serviceAccount": name, "automountServiceAccountToken": false}),
    )
}

fn restarted(set: &Value) -> Value {
    let mut set = set.clone();
    set["spec"]["template"]["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"] = json!("now");
    set
}

#[test]
fn a_replaced_account_stays_until_an_update_replaces_the_pods_anyway() {
    for original in [
        json!({}),
        json!({"automountServiceAccountToken": false}),
        json!({"automountServiceAccountToken": true}),
        json!({"serviceAccountName": "default", "serviceAccount": "default"}),
    ] {
        let plain = with_pod_fields(&uninjected_set(), &original);
        let stored = with_replaced_account(&plain);
        for submitted in [&plain, &stored] {
            let update = |set: &Value| admit(&engine(), set, Some(&stored)).object;
            assert_eq!(update(submitted)["spec"]["template"], stored["spec"]["template"], "{original}");
            let mut new_image = submitted.clone();
            new_image["spec"]["template"]["spec"]["containers"][0]["image"] = json!("dkron/dkron:4.1.2");
            for changed in [update(&restarted(submitted)), update(&new_image)] {
                assert_eq!(account_fields(&changed), original);
                assert_eq!(account_fields(&admit(&engine(), &changed, Some(&changed)).object), original);
            }
        }
    }
}

#[test]
fn a_token_that_the_user_has_turned_off_since_the_injection_stays_off() {
    let mut stored = with_replaced_account(&uninjected_set());
    let without_token = json!({"automountServiceAccountToken": false});
    let manifest = with_pod_fields(&uninjected_set(), &without_token).to_string();
    stored["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] = manifest.into();
    assert_eq!(account_fields(&admit(&engine(), &restarted(&stored), Some(&stored)).object), without_token);
}

#[test]
fn an_account_of_dkron_ha_that_the_user_has_named_stays() {
    let named = json!({"serviceAccountName": "dkron-ha-agent", "serviceAccount": "dkron-ha-agent"});
    let stored = injected_by_0_8_0(&with_pod_fields(&uninjected_set(), &named));
    assert_eq!(account_fields(&admit(&engine(), &restarted(&stored), Some(&stored)).object), named);
    let default = json!({"serviceAccountName": "default", "serviceAccount": "default"});
    assert_eq!(account_fields(&admit(&engine(), &with_pod_fields(&stored, &default), Some(&stored)).object), default);
}

#[test]
fn a_change_of_a_replaced_account_or_its_token_takes_effect_and_restores_the_other() {
    let stored = with_replaced_account(&uninjected_set());
    for change in
        [json!({"serviceAccountName": "own", "serviceAccount": "own"}), json!({"automountServiceAccountToken": true})]
    {
        assert_eq!(account_fields(&admit(&engine(), &with_pod_fields(&stored, &change), Some(&stored)).object), change);
    }
}

#[test]
fn changes_by_the_user_take_effect() {
    let stored = injected_by_0_8_0(&uninjected_set());
    let mut new = stored.clone();
    new["spec"]["template"]["metadata"]["annotations"]["dkron-ha.io/grace"] = json!("600");
    new["spec"]["template"]["spec"]["serviceAccountName"] = json!("mine");
    new["spec"]["template"]["spec"]["containers"][0]["image"] = json!("dkron/dkron:4.1.2");
    let after = admit(&engine(), &new, Some(&stored)).object;
    let spec = &after["spec"]["template"]["spec"];
    assert_eq!(spec["terminationGracePeriodSeconds"], 600);
    assert_eq!(spec["serviceAccountName"], "mine");
    assert_eq!(spec["containers"][0]["image"], "dkron/dkron:4.1.2");
}

#[test]
fn a_preexisting_stateful_set_is_checked_only_when_its_template_changes() {
    let mut old = uninjected_set();
    assert_eq!(admit(&engine(), &restarted(&old), Some(&old)).object, restarted(&old));
    old["spec"]["template"]["spec"]["volumes"] = json!([{"name": "dkron-ha", "emptyDir": {}}]);
    let mut scaled = old.clone();
    scaled["spec"]["replicas"] = json!(5);
    assert_eq!(admit(&engine(), &scaled, Some(&old)).outcome, AdmissionResult::Skipped);
    assert_eq!(admit(&engine(), &restarted(&old), Some(&old)).outcome, AdmissionResult::Rejected);
}

#[test]
fn a_pod_of_an_uninjected_stateful_set_is_never_rejected() {
    // This pod has three faults: a misspelled annotation, a second dkron container, and a volume named `dkron-ha`. The
    // webhook would reject the pod for any one of them if the pod did not belong to a StatefulSet.
    let dkron = json!({"name": "a", "image": "dkron/dkron", "args": ["agent", "--server"]});
    let mut second = dkron.clone();
    second["name"] = json!("b");
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": "dkron-0", "annotations": {"dkron-ha.io/grase": "1"},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "dkron", "controller": true}]
        },
        "spec": {"containers": [dkron, second], "volumes": [{"name": "dkron-ha", "emptyDir": {}}]}
    });
    let review = json!({
        "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "request": {"uid": "u", "namespace": "billing", "operation": "CREATE",
            "kind": {"group": "", "version": "v1", "kind": "Pod"}, "object": pod}
    });
    let response = engine().review(review.to_string().as_bytes()).unwrap();
    assert_eq!(response.labels.outcome, AdmissionResult::Skipped);
    assert_eq!(response.labels.code.map(|code| code.to_string()).as_deref(), Some("DKHA-108"));
}

#[test]
fn leader_last_sets_on_delete_and_keeps_it_on_update() {
    let mut set = uninjected_set();
    set["spec"]["template"]["metadata"]["annotations"] = json!({"dkron-ha.io/rollout": "leader-last"});
    let stored = create(&set);
    assert_eq!(stored["spec"]["updateStrategy"], json!({"type": "OnDelete"}));
    assert_eq!(admit(&engine(), &set, Some(&stored)).object, stored);
    let mut with_status = stored.clone();
    with_status["metadata"]["annotations"] = json!({"dkron-ha.io/rollout-status": "{}"});
    let mut changed = with_status.clone();
    changed["spec"]["template"]["spec"]["containers"][0]["image"] = "dkron/dkron:4.1.0".into();
    let reapplied = admit(&engine(), &changed, Some(&with_status));
    assert_ne!(
        reapplied.outcome,
        AdmissionResult::Rejected,
        "the controller's status annotation must not count as unknown"
    );
    assert_eq!(reapplied.object, changed);
    let options = Options { rollout: Some(RolloutMode::LeaderLast), ..Options::builtin() };
    let leader_last_engine = Engine::new(Settings { options, ..Settings::default() }, Box::new(NoClusters));
    assert_eq!(
        admit(&leader_last_engine, &uninjected_set(), None).object["spec"]["updateStrategy"],
        json!({"type": "OnDelete"})
    );
}

#[test]
fn a_stateful_set_of_agents_is_unchanged() {
    let mut set = uninjected_set();
    set["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["agent"]);
    assert_eq!(create(&set), set);
}

/// Returns `set` as the first release (43cc76b) would have injected it. That release always assigned the ServiceAccount
/// `dkron-ha-server` or `dkron-ha-agent`, and assumed that a StatefulSet of servers contains all servers of its
/// cluster.
fn injected_by_first_release(set: &Value, is_server: bool) -> Value {
    let mut stored = set.clone();
    stored["metadata"]["labels"] = json!({"dkron-ha.io/injected": "true"});
    let template = &mut stored["spec"]["template"];
    template["metadata"]["annotations"] = json!({"dkron-ha.io/grace": "300"});
    template["metadata"]["labels"]["dkron-ha.io/injected"] = json!("true");
    template["spec"]["terminationGracePeriodSeconds"] = json!(300);
    template["spec"]["serviceAccountName"] = json!(if is_server { "dkron-ha-server" } else { "dkron-ha-agent" });
    if is_server {
        template["spec"]["automountServiceAccountToken"] = json!(false);
        for name in ["cluster", "server-of"] {
            template["metadata"]["labels"][format!("dkron-ha.io/{name}")] = json!("dkron");
        }
        template["metadata"]["annotations"]["dkron-ha.io/initial-cluster-size"] = json!("3");
        template["metadata"]["annotations"]["dkron-ha.io/ordinals-start"] = json!("0");
        stored["spec"]["podManagementPolicy"] = json!("Parallel");
        stored["spec"]["serviceName"] = json!("dkron");
    }
    stored
}

/// Reapplies StatefulSets that the first release injected, but that the current rules would skip, reject or inject
/// differently if they were new. Their pod templates must not change.
#[test]
fn newer_rules_neither_reject_nor_restart_what_the_first_release_injected() {
    let set_with = |args: Value, labels: Value| {
        let mut set = uninjected_set();
        set["spec"]["template"]["spec"]["containers"][0]["args"] = args;
        set["spec"]["template"]["metadata"]["labels"] = labels;
        set
    };
    let app_label = json!({"app": "dkron"});
    for (set, is_server) in [
        (set_with(json!(["agent", "--server", "--retry-join=192.0.2.9"]), app_label.clone()), true),
        (set_with(json!(["agent", "--server", "--retry-join=north,south"]), app_label.clone()), true),
        (set_with(json!(["agent", "--server"]), json!({"app": "dkron", "dkron-ha.io/inject": "disabled"})), true),
        (set_with(json!(["agent", "--server"]), json!({"app": "dkron", "dkron-ha.io/role": "server"})), true),
        (set_with(json!(["agent", "--retry-join=dkron"]), app_label.clone()), false),
        (set_with(json!(["agent", "--retry-join=provider=k8s namespace=other"]), app_label), false),
    ] {
        let stored = injected_by_first_release(&set, is_server);
        let reapplied = admit(&engine(), &set, Some(&stored));
        assert_ne!(reapplied.outcome, AdmissionResult::Rejected, "{set}");
        assert_eq!(reapplied.object["spec"]["template"], stored["spec"]["template"]);
        assert!(reapplied.warnings.is_empty(), "{:?}", reapplied.warnings);
        let pod = injected_first_pod(&stored);
        assert_eq!(pod["spec"]["serviceAccountName"], stored["spec"]["template"]["spec"]["serviceAccountName"]);
        assert_eq!(pod["spec"]["containers"][0]["command"][0], "/dkron-ha/bin/dkron-ha-init", "{pod}");
        let env = pod["spec"]["containers"][0]["env"].to_string();
        assert_eq!(env.contains("dkron-2.dkron.billing.svc"), is_server, "{env}");
    }
}

#[test]
fn job_backup_is_on_for_new_stateful_sets_and_opt_in_for_those_of_the_first_release() {
    const JOB_BACKUP_ANNOTATION: &str = "dkron-ha.io/jobs-copy";
    let new = create(&uninjected_set());
    let old = injected_by_first_release(&uninjected_set(), true);
    for (stored, annotation, expected) in [
        (&new, None, Some("secret")),
        (&new, Some("none"), Some("none")),
        (&old, None, None),
        (&create(&old), None, None),
        (&old, Some("secret"), Some("secret")),
    ] {
        let mut set = uninjected_set();
        if let Some(annotation) = annotation {
            set["spec"]["template"]["metadata"]["annotations"] = json!({JOB_BACKUP_ANNOTATION: annotation});
        }
        let pod = injected_first_pod(&admit(&engine(), &set, Some(stored)).object);
        assert_eq!(pod["metadata"]["annotations"][JOB_BACKUP_ANNOTATION].as_str(), expected);
    }
}

/// Builds the first pod of `set` as the StatefulSet controller would, and injects it.
fn injected_first_pod(set: &Value) -> Value {
    let template = &set["spec"]["template"];
    let mut metadata = template["metadata"].clone();
    metadata["name"] = json!("dkron-0");
    metadata["ownerReferences"] =
        json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "dkron", "controller": true}]);
    let mut spec = template["spec"].clone();
    spec["subdomain"] = set["spec"]["serviceName"].clone();
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    let review = json!({
        "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "request": {"uid": "u", "namespace": "billing", "operation": "CREATE",
            "kind": {"group": "", "version": "v1", "kind": "Pod"}, "object": pod}
    });
    let response = engine().review(review.to_string().as_bytes()).unwrap();
    let body: Value = serde_json::from_slice(&response.body).unwrap();
    let patch = STANDARD.decode(body["response"]["patch"].as_str().expect("a patch")).unwrap();
    json_patch::patch(&mut pod, &serde_json::from_slice::<json_patch::Patch>(&patch).unwrap()).unwrap();
    pod
}

#[test]
fn a_volume_name_conflict_or_misplaced_annotation_rejects_the_stateful_set() {
    let mut set = uninjected_set();
    set["spec"]["template"]["spec"]["volumes"] = json!([{"name": "dkron-ha", "emptyDir": {}}]);
    assert_eq!(admit(&engine(), &set, None).outcome, AdmissionResult::Rejected);
    let mut set = uninjected_set();
    set["metadata"]["annotations"] = json!({"dkron-ha.io/grace": "600"});
    assert_eq!(admit(&engine(), &set, None).outcome, AdmissionResult::Rejected);
}
