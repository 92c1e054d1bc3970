//! Checks the webhook's Deployment, with its Service, PodDisruptionBudget, `NetworkPolicy` and certificates.

use dkron_ha::common::config::settings::Settings;
use dkron_ha::common::names::{object, path, port};
use dkron_ha::install::{API_SERVER_PORTS, CERT_DIR, Certificates, InstallOptions, TLS_SECRET, installation_objects};
use dkron_ha::webhook::server::Drain;
use serde_json::{Value, json};
use std::time::Duration;

use crate::webhook_configuration::webhooks;
use crate::{default_options, list_at, objects_with_name_prefix, only_object_of_kind, options_with_cert_files};

#[test]
fn selectors_match_the_pod_labels_and_omit_the_version() {
    let deployment = only_object_of_kind(&default_options(), "Deployment");
    let pod_labels = deployment.pointer("/spec/template/metadata/labels").expect("labels");
    let selectors = [
        deployment.pointer("/spec/selector/matchLabels").cloned(),
        only_object_of_kind(&default_options(), "Service").pointer("/spec/selector").cloned(),
        only_object_of_kind(&default_options(), "PodDisruptionBudget").pointer("/spec/selector/matchLabels").cloned(),
    ];
    for selector in selectors {
        let selector = selector.expect("a selector");
        for (key, value) in selector.as_object().expect("labels") {
            assert_eq!(&pod_labels[key], value, "{key}");
            assert_ne!(key, "app.kubernetes.io/version");
        }
    }
}

#[test]
fn the_container_is_read_only_and_limited_only_in_memory() {
    let deployment = only_object_of_kind(&default_options(), "Deployment");
    for container in list_at(&deployment, "/spec/template/spec/containers") {
        assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);
        let resources = &container["resources"];
        assert!(resources["requests"]["cpu"].is_string() && resources["requests"]["memory"].is_string());
        assert!(resources["limits"]["memory"].is_string());
        assert!(
            resources["limits"].get("cpu").is_none(),
            "a CPU limit would throttle the webhook and delay API requests"
        );
    }
}

#[test]
fn a_replica_stays_available_during_a_rollout_or_node_drain() {
    let deployment = only_object_of_kind(&default_options(), "Deployment");
    assert_eq!(deployment["spec"]["replicas"], 2);
    assert_eq!(deployment["spec"]["strategy"]["rollingUpdate"], json!({ "maxUnavailable": 0, "maxSurge": 1 }));
    assert_eq!(only_object_of_kind(&default_options(), "PodDisruptionBudget")["spec"]["minAvailable"], 1);
    let pod = deployment.pointer("/spec/template/spec").expect("a pod spec");
    let grace_period = Duration::from_secs(pod["terminationGracePeriodSeconds"].as_u64().expect("a grace period"));
    let drain = Drain::default();
    let longest_shutdown = drain.delay.max(drain.idle_timeout) + drain.finish_timeout;
    assert!(longest_shutdown < grace_period, "a replica must exit within its grace period");
    assert_eq!(pod["topologySpreadConstraints"][0]["topologyKey"], "kubernetes.io/hostname");
    assert_eq!(pod["topologySpreadConstraints"][0]["whenUnsatisfiable"], "ScheduleAnyway");
}

#[test]
fn ports_and_probes_match_the_shared_constants() {
    let deployment = only_object_of_kind(&default_options(), "Deployment");
    let container = &list_at(&deployment, "/spec/template/spec/containers")[0];
    assert_eq!(container["command"], json!([path::IMAGE_DKRON_HA]));
    assert_eq!(container["args"], json!(["serve"]));

    let port_number = |name: &Value| {
        let ports = list_at(container, "/ports");
        ports.iter().find(|port| &port["name"] == name).map(|port| port["containerPort"].clone()).expect("a port")
    };
    for (probe, path) in [("livenessProbe", path::HEALTHZ), ("readinessProbe", path::READYZ)] {
        assert_eq!(container[probe]["httpGet"]["path"], path);
        assert_eq!(port_number(&container[probe]["httpGet"]["port"]), port::ADMIN, "{probe}");
    }
    let service = only_object_of_kind(&default_options(), "Service");
    assert_eq!(port_number(&service["spec"]["ports"][0]["targetPort"]), port::WEBHOOK);
    assert_eq!(webhooks(&default_options())[0]["clientConfig"]["service"]["port"], service["spec"]["ports"][0]["port"]);
}

#[test]
fn the_only_volume_is_the_tls_secret_at_the_cert_dir() {
    let deployment = only_object_of_kind(&default_options(), "Deployment");
    let pod = deployment.pointer("/spec/template/spec").expect("a pod spec");
    assert!(pod.get("volumes").is_none() && list_at(pod, "/containers")[0].get("volumeMounts").is_none());

    let deployment = only_object_of_kind(&options_with_cert_files(), "Deployment");
    let container = &list_at(&deployment, "/spec/template/spec/containers")[0];
    assert_eq!(container["args"], json!(["serve", format!("--cert-dir={CERT_DIR}")]));
    let mount = &container["volumeMounts"][0];
    let volume = &list_at(&deployment, "/spec/template/spec/volumes")[0];
    assert_eq!(mount["mountPath"], CERT_DIR);
    assert_eq!((&mount["name"], &volume["secret"]["secretName"]), (&volume["name"], &TLS_SECRET.into()));
}

#[test]
fn a_single_replica_has_no_disruption_budget_and_the_priority_class_is_applied() {
    let single = InstallOptions { replicas: 1, ..default_options() };
    assert_eq!(only_object_of_kind(&single, "Deployment")["spec"]["replicas"], 1);
    assert!(installation_objects(&single).iter().all(|(file_stem, _)| *file_stem != "poddisruptionbudget"));
    let prioritized = InstallOptions { priority_class: Some("system-cluster-critical".into()), ..default_options() };
    assert_eq!(
        only_object_of_kind(&prioritized, "Deployment")["spec"]["template"]["spec"]["priorityClassName"],
        "system-cluster-critical"
    );
}

#[test]
fn the_network_policy_allows_ingress_to_both_ports_and_egress_to_api_servers_and_dns() {
    let policy = only_object_of_kind(&default_options(), "NetworkPolicy");
    let pod_selector = only_object_of_kind(&default_options(), "Deployment").pointer("/spec/selector").cloned();
    assert_eq!(policy.pointer("/spec/podSelector").cloned(), pod_selector);
    assert_eq!(policy["spec"]["policyTypes"], json!(["Ingress", "Egress"]));
    let rule_ports = |rule: &Value| list_at(rule, "/ports").iter().map(|port| port["port"].clone()).collect::<Vec<_>>();
    let [ingress] = list_at(&policy, "/spec/ingress") else { panic!("expected one ingress rule") };
    assert!(ingress.get("from").is_none(), "a pod selector cannot match API servers and kubelets");
    let deployment = only_object_of_kind(&default_options(), "Deployment");
    let container = &list_at(&deployment, "/spec/template/spec/containers")[0];
    let ports: Vec<_> = list_at(container, "/ports").iter().map(|port| port["name"].clone()).collect();
    assert_eq!(rule_ports(ingress), ports);

    let [api_servers, dns] = list_at(&policy, "/spec/egress") else { panic!("expected two egress rules") };
    assert_eq!(rule_ports(api_servers), API_SERVER_PORTS.map(Value::from));
    assert_eq!(rule_ports(dns), [json!(53), json!(53)]);
    let custom_port = InstallOptions { network_policy: Some(vec![7443]), ..default_options() };
    assert_eq!(
        rule_ports(&list_at(&only_object_of_kind(&custom_port, "NetworkPolicy"), "/spec/egress")[0]),
        [json!(7443)]
    );
    let disabled = InstallOptions { network_policy: None, ..default_options() };
    assert!(installation_objects(&disabled).iter().all(|(file_stem, _)| *file_stem != "networkpolicy"));
}

#[test]
fn cert_manager_issues_a_certificate_for_the_service_into_the_mounted_secret() {
    let settings = Settings { namespace: "platform".into(), ..Settings::default() };
    let options = InstallOptions { settings, certificates: Certificates::CertManager, ..default_options() };
    let objects = objects_with_name_prefix(&options, object::INSTALLATION);
    let certificate = objects
        .iter()
        .find(|candidate| candidate["kind"] == "Certificate" && candidate["metadata"]["name"] == object::INSTALLATION);
    let certificate = certificate.expect("a Certificate");
    assert_eq!(certificate["spec"]["secretName"], TLS_SECRET);
    assert_eq!(certificate["spec"]["dnsNames"], json!(["dkron-ha.platform.svc"]));
    let deployment = only_object_of_kind(&options, "Deployment");
    assert_eq!(deployment["spec"]["template"]["spec"]["volumes"][0]["secret"]["secretName"], TLS_SECRET);
    let issuer = objects.iter().find(|candidate| {
        candidate["kind"] == "Issuer" && candidate["metadata"]["name"] == certificate["spec"]["issuerRef"]["name"]
    });
    let ca_secret = &issuer.expect("the Certificate's Issuer")["spec"]["ca"]["secretName"];
    assert!(
        objects
            .iter()
            .any(|candidate| &candidate["spec"]["secretName"] == ca_secret && candidate["spec"]["isCA"] == true)
    );
    let webhook_configuration = only_object_of_kind(&options, "MutatingWebhookConfiguration");
    assert_eq!(webhook_configuration["metadata"]["annotations"]["cert-manager.io/inject-ca-from"], "platform/dkron-ha");
    assert!(
        !only_object_of_kind(&options, "Role")["rules"].to_string().contains("secrets"),
        "the Role must not grant access to Secrets"
    );
}
