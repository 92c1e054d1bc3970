//! Sample manifests for the scenarios. They are plain manifests, with nothing specific to dkron-ha.

use anyhow::Result;
use dkron_ha::common::k8s::manifest;
use test_support::earlier_injection::injected_by_0_8_0;

/// The StatefulSet `dkron`: three servers with persistent volumes, whose pods are labelled `app: dkron`.
pub const SERVERS: &str = r"
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dkron
  labels: {app: dkron}
spec:
  serviceName: dkron-peers
  replicas: 3
  selector:
    matchLabels: {app: dkron}
  template:
    metadata:
      labels: {app: dkron}
    spec:
      containers:
      - name: dkron
        image: dkron/dkron:4.0.9
        args: [agent, --server, --data-dir=/dkron.data]
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /health, port: http}
        volumeMounts:
        - {name: data, mountPath: /dkron.data}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 1Gi}}
";

/// [`SERVERS`] without its volume claim template. Even without dkron-ha, `kubectl apply` never reports a StatefulSet
/// that has claim templates as unchanged.
pub fn servers_without_claims() -> String {
    let before_claims = SERVERS.split("  volumeClaimTemplates:").next().unwrap_or_default();
    before_claims
        .lines()
        .filter(|line| !line.contains("volumeMounts") && !line.contains("mountPath"))
        .fold(String::new(), |text, line| text + line + "\n")
}

/// [`SERVERS`] as 0.8.0 has stored it, as JSON.
pub fn servers_of_0_8_0() -> Result<String> {
    Ok(injected_by_0_8_0(&manifest::read(SERVERS.as_bytes())?[0].json.parse()?).to_string())
}

/// [`SERVERS`] with `name` as the StatefulSet's name and as the `app` label.
pub fn servers_with_name(name: &str) -> String {
    SERVERS
        .replace("name: dkron\n  labels", &format!("name: {name}\n  labels"))
        .replace("app: dkron", &format!("app: {name}"))
}

/// One server as a bare pod, labelled `app: dkron`.
pub fn server_pod(name: &str) -> String {
    format!(
        r"
apiVersion: v1
kind: Pod
metadata:
  name: {name}
  labels: {{app: dkron}}
spec:
  containers:
  - name: dkron
    image: dkron/dkron:4.0.9
    args: [agent, --server]
"
    )
}

/// An agent's pod template, labelled `app: agents` and indented to follow a `template:` key. `annotations` is a YAML
/// flow mapping, such as `{}`.
pub fn agent_template(annotations: &str) -> String {
    format!(
        r"
    metadata:
      labels: {{app: agents}}
      annotations: {annotations}
    spec:
      containers:
      - name: dkron
        image: dkron/dkron:4.0.9
        args: [agent]
"
    )
}

/// A Deployment of two agents. `annotations` is a YAML flow mapping for the pod template.
pub fn agent_deployment(annotations: &str) -> String {
    format!(
        "
apiVersion: apps/v1
kind: Deployment
metadata: {{name: agents}}
spec:
  replicas: 2
  selector:
    matchLabels: {{app: agents}}
  template:{}",
        agent_template(annotations)
    )
}

/// An agent as a bare pod, labelled `app: agents`.
pub fn agent_pod(name: &str) -> String {
    server_pod(name).replace("app: dkron", "app: agents").replace(", --server", "")
}

/// A StatefulSet that does not run dkron. Its one pod is labelled `app: web`.
pub const WEB_SET: &str = r"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  serviceName: web
  replicas: 1
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
      - {name: web, image: registry.example/web:1}
";

/// A bare pod that does not run dkron, labelled `app: standalone`.
pub fn web_pod(name: &str) -> String {
    server_pod(name)
        .replace("app: dkron", "app: standalone")
        .replace("dkron/dkron:4.0.9", "registry.example/web:1")
        .replace("[agent, --server]", "[serve]")
}
