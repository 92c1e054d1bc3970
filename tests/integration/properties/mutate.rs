//! Random changes to generated input: the edits of another mutating webhook, and corruption of a request body.

use crate::generate::{Generator, push};
use serde_json::{Value, json};

impl Generator {
    /// Simulates another mutating webhook that runs after dkron-ha. It adds and reorders containers, adds fields, and
    /// removes environment variables and volumes.
    pub fn simulate_other_webhook(&mut self, mut object: Value) -> Value {
        let is_pod = object["kind"] == "Pod";
        let spec = if is_pod { &mut object["spec"] } else { &mut object["spec"]["template"]["spec"] };
        let sidecar = json!({"name": "istio-proxy", "image": "proxy:1", "args": ["proxy"]});
        for list in ["containers", "initContainers"] {
            if let Some(items) = spec[list].as_array_mut() {
                match self.below(4) {
                    0 => items.insert(0, sidecar.clone()),
                    1 => items.push(sidecar.clone()),
                    2 if !items.is_empty() => items.rotate_left(1),
                    _ => {}
                }
            }
        }
        for container in spec["containers"].as_array_mut().into_iter().flatten() {
            if self.chance(50) {
                push(container, "env", json!({"name": "INJECTED_BY_OTHERS", "value": "1"}));
            }
            if self.chance(10) {
                container["env"] = json!([]);
            }
            container["terminationMessagePath"] = json!("/dev/termination-log");
            if self.chance(15) {
                push(container, "envFrom", json!({"configMapRef": {"name": "others"}}));
            }
            if self.chance(15) {
                push(container, "volumeMounts", json!({"name": "istio-envoy", "mountPath": "/etc/dkron/config"}));
            }
            // Imitate a webhook that injects secrets. Such webhooks make their own program the container's command, and
            // move the original command line to `args`.
            if self.chance(15) && is_pod {
                let mut command_line = container["command"].as_array().cloned().unwrap_or_default();
                command_line.extend(container["args"].as_array().cloned().unwrap_or_default());
                container["command"] = json!(["/vault/vault-env"]);
                container["args"] = Value::Array(command_line);
            }
        }
        if self.chance(20)
            && let Some(volumes) = spec["volumes"].as_array_mut()
        {
            volumes.pop();
        }
        push(spec, "volumes", json!({"name": "istio-envoy", "emptyDir": {}}));
        if let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
            annotations.insert("sidecar.istio.io/status".into(), json!("{}"));
        }
        object
    }

    /// Corrupts a request body in one to three random ways.
    pub fn corrupt(&mut self, mut body: Vec<u8>) -> Vec<u8> {
        for _ in 0..=self.below(3) {
            if body.is_empty() {
                return body;
            }
            let offset = self.below(body.len());
            match self.below(6) {
                0 => body.truncate(offset),
                1 => body[offset] = u8::try_from(self.below(256)).unwrap_or_default(),
                2 => drop(body.remove(offset)),
                3 => body.insert(offset, self.pick(b"{}[]\",:\\0")),
                4 => {
                    let nesting = self.pick(&["[", "{\"a\":"]).repeat(self.below(400));
                    body.splice(offset..offset, nesting.into_bytes());
                }
                // Give a known field the wrong type, or an unexpected value.
                _ => {
                    let text = String::from_utf8_lossy(&body).into_owned();
                    let (from, to) = self.pick(&[
                        ("\"spec\":{", "\"spec\":[],\"old\":{"),
                        ("\"containers\":[", "\"containers\":5,\"old\":["),
                        ("\"metadata\":{", "\"metadata\":\"x\",\"metadata\":{"),
                        ("\"env\":[", "\"env\":{\"a\":1},\"old\":["),
                        ("\"labels\":{", "\"labels\":[1],\"old\":{"),
                        ("\"name\":\"dkron\"", "\"name\":null"),
                        ("\"command\":[", "\"command\":[1,"),
                        ("\"uid\":\"generated\"", "\"uid\":\"\""),
                        ("\"operation\":\"CREATE\"", "\"operation\":\"UPDATE\""),
                    ]);
                    body = text.replacen(from, to, 1).into_bytes();
                }
            }
        }
        body
    }
}
