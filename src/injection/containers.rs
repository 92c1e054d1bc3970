//! The two containers that are added: the installer and the label updater.

use crate::common::config::options::{Options, SidecarMode};
use crate::common::config::settings::Settings;
use crate::common::names::{env, injected, path, port};
use serde_json::{Value, json};

/// The image's own user, nobody's: written only where the pod's is root, since platforms assign others.
const UID: u32 = 65_532;

/// Variables that say who a pod is, for dkron's container and the label updater alike: names, and JSON in pieces.
pub const FIELDS: [(&str, [&str; 5]); 3] = [
    field(env::POD_NAME, "metadata.name"),
    field(env::POD_IP, "status.podIP"),
    field(env::STATEFULSET_NAMESPACE, "metadata.namespace"),
];

const fn field<'a>(name: &'a str, path: &'a str) -> (&'a str, [&'a str; 5]) {
    (name, [r#"{"name":""#, name, r#"","valueFrom":{"fieldRef":{"apiVersion":"v1","fieldPath":""#, path, r#""}}}"#])
}

/// What the two containers depend on; equal inputs give equal text.
#[derive(Clone, Debug)]
pub struct Injected<'a> {
    /// Options in force for this pod.
    pub options: &'a Options,
    /// Whether the pod's own user is root: not that of these containers.
    pub is_root: bool,
    /// dkron's HTTP port, where it is known and not 8080.
    pub dkron_port: Option<u16>,
    /// Variables by which the label updater speaks with dkron Pro, as JSON.
    pub of_pro: &'a [String],
}

impl Injected<'_> {
    /// The options that the containers show; two pods that agree in these get the same texts.
    pub fn shown(&self) -> [Option<&str>; 7] {
        let Options { image, image_pull_policy, cpu_request, cpu_limit, memory_request, memory_limit, .. } =
            self.options;
        let native = (self.options.sidecar_mode == Some(SidecarMode::Native)).then_some("native");
        [
            image.as_deref(),
            image_pull_policy.as_deref(),
            cpu_request.as_deref(),
            cpu_limit.as_deref(),
            memory_request.as_deref(),
            memory_limit.as_deref(),
            native,
        ]
    }

    /// JSON of the init container that copies the wrapper into the shared volume. It needs no network and no shell.
    pub fn install(&self) -> String {
        let mut container = self.base(injected::INSTALL);
        container["command"] = json!([path::IMAGE_DKRON_HA_INIT, "install", path::WRAPPER]);
        container["volumeMounts"] = json!([{"name": injected::VOLUME, "mountPath": path::SHARED}]);
        container.to_string()
    }

    /// JSON of the label updater: an init container that goes on running, or a plain one.
    pub fn label_updater(&self, settings: &Settings) -> String {
        let mut variables = FIELDS.map(|(_, entry)| entry.concat()).to_vec();
        let ports = [
            (env::DKRON_HTTP_PORT, self.dkron_port),
            (env::WRAPPER_PORT, changed(settings.ports.wrapper, port::WRAPPER)),
            (env::LABEL_PORT, changed(settings.ports.label, port::LABEL)),
        ];
        for (name, port) in ports {
            variables.extend(port.map(|port| json!({"name": name, "value": port.to_string()}).to_string()));
        }
        // Its allocator would keep what a copy of many jobs has freed for a second, 5 MiB beside what comes next.
        variables.push(json!({"name": "MIMALLOC_PURGE_DELAY", "value": "0"}).to_string());
        variables.extend_from_slice(self.of_pro);
        let mut container = self.base(injected::LABEL_UPDATER);
        container["command"] = json!([path::IMAGE_DKRON_HA, "label"]);
        container["env"] = Value::Null;
        container["readinessProbe"] =
            json!({"httpGet": {"path": path::READYZ, "port": settings.ports.label}, "periodSeconds": 2});
        container["volumeMounts"] = json!([
            {"name": injected::VOLUME, "mountPath": path::SHARED},
            {"name": injected::TOKEN_VOLUME, "mountPath": path::SERVICE_ACCOUNT, "readOnly": true}
        ]);
        if self.options.sidecar_mode == Some(SidecarMode::Native) {
            container["restartPolicy"] = json!("Always");
        }
        // As texts: some are a person's, of any length.
        container.to_string().replacen(r#""env":null"#, &format!(r#""env":[{}]"#, variables.join(",")), 1)
    }

    /// What both have: image, resources (quotas and limit ranges ask for both kinds), the restricted profile.
    fn base(&self, name: &str) -> Value {
        let options = self.options;
        let mut security = json!({
            "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": true,
            "runAsNonRoot": true,
            "seccompProfile": {"type": "RuntimeDefault"}
        });
        if self.is_root {
            security["runAsUser"] = json!(UID);
        }
        json!({
            "name": name,
            "image": options.image,
            "imagePullPolicy": options.image_pull_policy,
            "resources": {
                "requests": {"cpu": options.cpu_request, "memory": options.memory_request},
                "limits": {"cpu": options.cpu_limit, "memory": options.memory_limit}
            },
            "securityContext": security
        })
    }
}

/// A port that is not the default one.
pub fn changed(port: u16, default: u16) -> Option<u16> {
    (port != default).then_some(port)
}
