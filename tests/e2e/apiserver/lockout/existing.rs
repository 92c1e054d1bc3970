//! Everyday requests that update or delete existing pods and StatefulSets, and requests for mirror pods.

use dkron_ha::common::names::annotation::MIRROR_POD;
use serde_json::{Value, json};

use super::dkron::{COMMANDS, images};
use super::fixture::{INJECTED_SET, OPTED_IN, OPTED_OUT, UNINJECTED_SET};
use super::requests::{apply, collection_path, container, create, delete, merge_patch, pod, replace, strategic_patch};
use super::{ApiRequest, Fixture};

/// Mirror pods, which a kubelet creates to represent its static pods in the API.
pub fn mirror_pods(_: &Fixture) -> Vec<ApiRequest> {
    let mirror = |container: Value| {
        let mut mirror = pod("dkron-node-1", &container);
        mirror["metadata"]["annotations"] = json!({MIRROR_POD: "1d0a6b5c"});
        mirror["spec"]["nodeName"] = "node-1".into();
        create(&collection_path("v1", OPTED_IN, "pods"), mirror)
    };
    let by_image = images().into_iter().map(|image| container(&image, &[], &["agent", "--server"]));
    let by_command = COMMANDS.into_iter().map(|(command, args)| container("debian", command, args));
    by_image.chain(by_command).map(mirror).collect()
}

/// Operations on injected dkron pods, on an uninjected one, and on a pod that does not run dkron.
pub fn pods(fixture: &Fixture) -> Vec<ApiRequest> {
    let mut requests = Vec::new();
    for (namespace, name) in
        [(OPTED_IN, "dkron-0"), (OPTED_IN, "dkron-2"), (OPTED_IN, "old-0"), (OPTED_IN, "web-0"), (OPTED_OUT, "dkron-0")]
    {
        let pods = collection_path("v1", namespace, "pods");
        let path = format!("{pods}/{name}");
        let debug = json!({"name": "debug", "image": "dkron/dkron:4.0.9", "command": ["dkron", "agent"]});
        let target = json!({"apiVersion": "v1", "kind": "Node", "name": "node-1"});
        let condition = json!({"type": "Ready", "status": "False", "reason": "dkron"});
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name, "namespace": namespace},
        });
        requests.extend([
            merge_patch(&path, json!({"metadata": {"labels": {"dkron-ha.io/leader": "true"}}})),
            merge_patch(&path, json!({"metadata": {"annotations": {"dkron-ha.io/formed": "true"}}})),
            merge_patch(&path, json!({"metadata": {"finalizers": ["example.com/stay"]}})),
            strategic_patch(&path, json!({"spec": {"activeDeadlineSeconds": 60}})),
            strategic_patch(&path, json!({"spec": {"containers": [{"name": "main", "image": "dkron/dkron:4.0.8"}]}})),
            strategic_patch(&format!("{path}/status"), json!({"status": {"conditions": [condition]}})),
            strategic_patch(&format!("{path}/ephemeralcontainers"), json!({"spec": {"ephemeralContainers": [debug]}})),
            create(&format!("{path}/eviction"), eviction),
            create(
                &format!("{path}/binding"),
                json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": target}),
            ),
            replace(&path, fixture.object(namespace, "pods", name)),
            delete(&path),
        ]);
    }
    requests.push(delete(&collection_path("v1", OPTED_IN, "pods")));
    requests
}

/// The namespaces and names of the fixture's three injected StatefulSets, and of an uninjected one.
const SETS: [(&str, &str); 4] =
    [(OPTED_IN, INJECTED_SET), (OPTED_IN, "nightly"), (OPTED_OUT, INJECTED_SET), (OPTED_IN, UNINJECTED_SET)];

/// Operations on StatefulSets that leave the `spec` unchanged, or change it only through the `scale` subresource.
pub fn non_spec_updates(fixture: &Fixture) -> Vec<ApiRequest> {
    let mut requests = Vec::new();
    for (namespace, name) in SETS {
        let sets = collection_path("apps/v1", namespace, "statefulsets");
        let path = format!("{sets}/{name}");
        let stored = fixture.object(namespace, "statefulsets", name);
        let scale_path = format!("{path}/scale");
        let status_path = format!("{path}/status");
        let mut labelled = stored.clone();
        labelled["metadata"]["labels"]["team"] = "a".into();
        for key in ["team", "app.kubernetes.io/managed-by", "argocd.argoproj.io/instance", "example.com/dkron-agent"] {
            requests.push(merge_patch(&path, json!({"metadata": {"labels": {key: "a"}}})));
            requests.push(strategic_patch(&path, json!({"metadata": {"annotations": {key: "dkron agent"}}})));
            requests.push(merge_patch(&path, json!({"metadata": {"labels": {key: null}, "annotations": {key: null}}})));
        }
        let metadata = json!({"name": name, "labels": {"team": "a"}});
        for replicas in [0, 1, 2, 4, 5, 9] {
            requests.push(merge_patch(&scale_path, json!({"spec": {"replicas": replicas}})));
        }
        let scale_object = json!({
            "apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": name}, "spec": {"replicas": 7},
        });
        requests.extend([
            replace(&scale_path, scale_object),
            merge_patch(&status_path, json!({"status": {"readyReplicas": 1}})),
            replace(&status_path, stored.clone()),
            replace(&path, stored.clone()),
            replace(&path, labelled),
            merge_patch(&path, json!({"spec": {"replicas": stored["spec"]["replicas"]}})),
            merge_patch(&path, json!({"metadata": {"finalizers": ["example.com/stay"]}})),
            apply(&path, json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata})),
            delete(&path),
        ]);
    }
    requests.push(delete(&collection_path("apps/v1", OPTED_IN, "statefulsets")));
    requests
}

/// Updates that change the `spec` of a StatefulSet.
pub fn spec_updates(fixture: &Fixture) -> Vec<ApiRequest> {
    let mut requests = Vec::new();
    for (namespace, name) in SETS {
        let path = format!("{}/{name}", collection_path("apps/v1", namespace, "statefulsets"));
        let mut changed = fixture.object(namespace, "statefulsets", name);
        changed["spec"]["replicas"] = 5.into();
        requests.push(replace(&path, changed.clone()));
        changed["spec"]["template"]["spec"]["containers"][0]["image"] = "dkron/dkron:4.0.8".into();
        requests.push(replace(&path, changed));
        requests.extend(spec_patches(&path));
        requests.push(strategic_patch(
            &path,
            json!({"spec": {"template": {"spec": {"containers": [{"name": "main", "image": "dkron/dkron:4.0.8"}]}}}}),
        ));
    }
    requests
}

/// Patches to the `spec` of the StatefulSet at `path` that do not touch its containers.
pub fn spec_patches(path: &str) -> Vec<ApiRequest> {
    let template_patch = |metadata: Value| json!({"spec": {"template": {"metadata": metadata}}});
    let restarted = json!({"kubectl.kubernetes.io/restartedAt": "2026-01-01T00:00:00Z"});
    vec![
        strategic_patch(path, template_patch(json!({"annotations": restarted}))),
        merge_patch(path, template_patch(json!({"labels": {"team": "a"}}))),
        merge_patch(path, json!({"spec": {"replicas": 4}})),
        merge_patch(path, json!({"spec": {"minReadySeconds": 3}})),
        merge_patch(path, json!({"spec": {"template": {"spec": {"terminationGracePeriodSeconds": 900}}}})),
        merge_patch(path, json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": 2}}}})),
    ]
}
