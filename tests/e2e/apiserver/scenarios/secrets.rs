//! Checks that a secret in a manifest is copied to no annotation, warning, Event or log.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use test_support::wait::wait_until;

use super::samples::servers_with_name;
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::is_injected_pod;
use crate::program::dkron_ha;
use crate::suite::log_dir;

const SECRET: &str = "sesame";

const SERVERS_WITH_SECRETS: &str = r"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: dkron}
spec:
  serviceName: dkron
  replicas: 1
  selector:
    matchLabels: {app: dkron}
  template:
    metadata:
      labels: {app: dkron}
    spec:
      containers:
      - name: dkron
        image: dkron/dkron:4.1.2
        command: [dkron, agent, --server, --encrypt=sesame]
        args: [--mail-password, sesame]
        env:
        - {name: DKRON_WEBHOOK_HEADERS, value: 'Token: sesame'}
        readinessProbe:
          httpGet: {path: /health, port: 8080, httpHeaders: [{name: Authorization, value: sesame}]}
        livenessProbe:
          exec: {command: [curl, -u, 'admin:sesame', 'localhost:8080']}
        lifecycle:
          preStop:
            exec: {command: [curl, -u, 'admin:sesame', 'localhost:8080/v1/leave']}
";

/// Arguments that cause a message about the one with the secret.
const MISTAKES: [Mistake; 3] = [
    Mistake { args: "-encrypt=sesame", code: "DKHA-122" },
    Mistake { args: "--bootstrap-expect, --encrypt=sesame", code: "DKHA-011" },
    Mistake { args: "--join=a.b.c --password sesame", code: "DKHA-119" },
];

struct Mistake {
    args: &'static str,
    code: &'static str,
}

impl Mistake {
    fn manifest(&self, name: &str) -> String {
        servers_with_name(name).replace("--server,", &format!("--server, {},", self.args))
    }
}

/// Uses `kubectl create`, because `kubectl apply` itself copies the whole manifest into an annotation.
pub fn reach_no_annotation_warning_event_or_log(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_namespace("secrets", &[])?;
    let create = |manifest: &str| namespace.kubectl.run(&["create", "-f-"], Some(manifest));
    // The controller explains in an Event why a StatefulSet from before the opt-in cannot be injected.
    for mistake in &MISTAKES {
        create(&mistake.manifest(&mistake.code.to_lowercase()))?.ok()?;
    }
    namespace.opt_in()?;
    let mut exposed = vec![create(SERVERS_WITH_SECRETS)?.ok()?.stderr];
    for mistake in &MISTAKES {
        let output = namespace.kubectl.run(&["create", "--dry-run=server", "-f-"], Some(&mistake.manifest("new")))?;
        ensure!(output.stderr.contains(mistake.code), "expected {}: {output}", mistake.code);
        exposed.push(output.stderr);
    }
    let pod = namespace.wait_for_pods("dkron", 1)?.pop().context("no pod")?;
    ensure!(is_injected_pod(&pod), "the pod is not injected: {pod}");
    exposed.push(wait_until("an Event about each mistake", CONTROLLER_TIMEOUT, || {
        let events = namespace.run(&["get", "events", "-ojson"])?.stdout;
        Ok(MISTAKES.iter().all(|mistake| events.contains(mistake.code)).then_some(events))
    })?);
    exposed.push(namespace.run(&["get", "all,controllerrevisions,pdb", "-ojsonpath={..metadata}"])?.stdout);
    exposed.push(fs::read_to_string(log_dir().join("dkron-ha-serve.log"))?);
    for text in exposed {
        ensure!(!text.contains(SECRET), "the secret is in: {text}");
    }

    let restored = dkron_ha(&["uninject", "-f-"], &namespace.get("pod", "dkron-0")?.to_string())?.ok()?.json()?;
    let template = namespace.get("statefulset", "dkron")?["spec"]["template"].take();
    for field in ["command", "args", "env", "readinessProbe", "livenessProbe", "lifecycle"] {
        let value_in = |pod: &Value| pod["spec"]["containers"][0][field].clone();
        ensure!(value_in(&restored) == value_in(&template), "uninject did not restore {field}: {restored}");
    }
    Ok(())
}
