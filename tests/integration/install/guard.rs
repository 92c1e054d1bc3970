//! Checks the guard: the `ValidatingAdmissionPolicy` that rejects uninjected dkron servers if the webhook configuration
//! has been deleted.

use dkron_ha::common::config::settings::Settings;
use dkron_ha::common::names::{label, object, path};
use dkron_ha::install::{GuardAction, InstallOptions};
use serde_json::{Value, json};

use crate::webhook_configuration::webhooks;
use crate::{default_options, list_at, objects_with_name_prefix};

/// Returns the guard's policy, followed by its bindings.
fn guard_objects(options: &InstallOptions) -> Vec<Value> {
    objects_with_name_prefix(options, object::GUARD_POLICY)
}

#[test]
fn matches_exactly_the_same_pods_as_the_webhook() {
    let objects = guard_objects(&default_options());
    let (policy, bindings) = objects.split_first().expect("a policy");
    let pod_webhooks: Vec<Value> = webhooks(&default_options())
        .into_iter()
        .filter(|webhook| webhook["rules"][0]["resources"] == json!(["pods"]))
        .collect();
    assert_eq!(bindings.len(), pod_webhooks.len());
    for (binding, webhook) in bindings.iter().zip(&pod_webhooks) {
        assert_eq!(policy["spec"]["matchConditions"], webhook["matchConditions"]);
        let match_resources = &binding["spec"]["matchResources"];
        for selector in ["namespaceSelector", "objectSelector", "matchPolicy"] {
            assert_eq!(match_resources[selector], webhook[selector], "{selector}");
        }
        assert_eq!(policy["spec"]["matchConstraints"]["resourceRules"], webhook["rules"]);
    }
}

#[test]
fn the_action_is_configurable_and_defaults_to_deny() {
    assert_eq!(default_options().guard, GuardAction::Deny);
    for (action, validation_actions) in
        [(GuardAction::Deny, json!(["Deny"])), (GuardAction::Warn, json!(["Warn", "Audit"]))]
    {
        let objects = guard_objects(&InstallOptions { guard: action, ..default_options() });
        assert_eq!(objects.len(), 3);
        for binding in &objects[1..] {
            assert_eq!(binding["spec"]["policyName"], objects[0]["metadata"]["name"]);
            assert_eq!(binding["spec"]["validationActions"], validation_actions);
        }
    }
    assert!(guard_objects(&InstallOptions { guard: GuardAction::Off, ..default_options() }).is_empty());
}

#[test]
fn allows_pods_if_an_expression_fails_or_dkron_ha_is_uninstalled() {
    let settings = Settings { namespace: "platform".into(), ..Settings::default() };
    let objects = guard_objects(&InstallOptions { settings, ..default_options() });
    assert_eq!(objects[0]["spec"]["failurePolicy"], "Ignore");
    // The `ValidatingAdmissionPolicy` has dkron-ha's own ServiceAccount as its parameter, and allows every pod if that
    // parameter is missing. Uninstalling dkron-ha deletes the ServiceAccount, and so turns the policy off.
    assert_eq!(objects[0]["spec"]["paramKind"], json!({"apiVersion": "v1", "kind": "ServiceAccount"}));
    for binding in &objects[1..] {
        let param_ref =
            json!({"name": object::INSTALLATION, "namespace": "platform", "parameterNotFoundAction": "Allow"});
        assert_eq!(binding["spec"]["paramRef"], param_ref);
    }
}

#[test]
fn uses_the_shared_names_and_explains_how_to_opt_out() {
    let policy = &guard_objects(&default_options())[0];
    let variables = policy["spec"]["variables"].to_string();
    for name in [path::WRAPPER, label::INJECTED, label::SERVER_OF] {
        assert!(variables.contains(name), "{name}");
    }
    let message = list_at(policy, "/spec/validations")[0]["message"].as_str().expect("a message");
    assert!(message.contains(&format!("{}=false", label::INJECT)), "{message}");
}
