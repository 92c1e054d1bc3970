//! Renders the JSON of the two containers that injection adds: the sidecar, and the installer, which is the init
//! container that copies the wrapper into the pod.

use serde::ser::{Error as _, Serialize, Serializer};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::resources::ResourcePolicy;
use crate::common::config::options::{Options, SidecarMode};
use crate::common::config::settings::Settings;
use crate::common::names::{env, injected, path, port};

/// The ID of the non-root user in the dkron-ha image. The injected containers only get it as `runAsUser` if the pod
/// runs as root, because some platforms assign user IDs themselves.
const NON_ROOT_UID: u32 = 65_532;

/// The variables that identify the pod, for both the dkron container and the sidecar. Each is given as its name and the
/// fragments of its JSON.
pub const DOWNWARD_API_ENV: [(&str, [&str; 5]); 3] = [
    field_ref(env::POD_NAME, "metadata.name"),
    field_ref(env::POD_IP, "status.podIP"),
    field_ref(env::STATEFULSET_NAMESPACE, "metadata.namespace"),
];

const fn field_ref<'a>(name: &'a str, field: &'a str) -> (&'a str, [&'a str; 5]) {
    (name, [r#"{"name":""#, name, r#"","valueFrom":{"fieldRef":{"apiVersion":"v1","fieldPath":""#, field, r#""}}}"#])
}

/// The JSON text of the injected containers.
#[derive(Clone, Debug)]
pub struct InjectedContainers {
    /// The init container that copies the wrapper into the shared volume.
    pub installer: String,
    pub sidecar: String,
}

/// The injected containers of the pods that use the default options, for one combination of the remaining inputs.
#[derive(Debug)]
pub struct CachedContainers {
    pub pod_runs_as_root: bool,
    pub resources: ResourcePolicy,
    pub containers: InjectedContainers,
}

/// The properties of a pod that the injected containers depend on.
#[derive(Clone, Debug)]
pub struct ContainerInputs<'a> {
    /// The pod's effective options.
    pub options: &'a Options,
    pub resources: ResourcePolicy,
    /// Whether the pod's security context has `runAsUser: 0`, which the injected containers must override.
    pub pod_runs_as_root: bool,
    /// dkron's HTTP port, if it is known and differs from the default.
    pub dkron_port: Option<u16>,
    /// The `env` entries, as JSON, that the sidecar needs to call dkron Pro.
    pub dkron_pro_env: &'a [String],
}

impl ContainerInputs<'_> {
    /// Whether these inputs give the same injected containers as those of a pod that uses the options `defaults` and
    /// overrides nothing. Does not consider `pod_runs_as_root` or `resources`.
    pub fn uses_defaults(&self, defaults: &Options) -> bool {
        let options = self.options;
        self.dkron_port.is_none()
            && self.dkron_pro_env.is_empty()
            && options.image == defaults.image
            && options.image_pull_policy == defaults.image_pull_policy
            && options.cpu_request == defaults.cpu_request
            && options.cpu_limit == defaults.cpu_limit
            && options.memory_request == defaults.memory_request
            && options.memory_limit == defaults.memory_limit
            && is_native_sidecar(options) == is_native_sidecar(defaults)
    }

    pub fn render(&self, settings: &Settings) -> InjectedContainers {
        InjectedContainers { installer: self.render_installer(), sidecar: self.render_sidecar(settings) }
    }

    /// Renders the init container that copies the wrapper into the shared volume. It needs neither a network nor a
    /// shell.
    fn render_installer(&self) -> String {
        let command = [path::IMAGE_DKRON_HA_INIT, "install", path::WRAPPER];
        let volume_mounts = json!([{"name": injected::SHARED_VOLUME, "mountPath": path::SHARED_DIR}]);
        self.base_container(injected::INSTALL_CONTAINER, &command, volume_mounts).to_json()
    }

    /// Renders the sidecar, either as a native sidecar (an init container that keeps running) or as a regular
    /// container.
    fn render_sidecar(&self, settings: &Settings) -> String {
        let mut env_entries = DOWNWARD_API_ENV.map(|(_, fragments)| fragments.concat()).to_vec();
        let ports = [
            (env::DKRON_HTTP_PORT, self.dkron_port),
            (env::WRAPPER_PORT, non_default_port(settings.ports.wrapper, port::WRAPPER)),
            (env::SIDECAR_PORT, non_default_port(settings.ports.sidecar, port::SIDECAR)),
        ];
        for (name, port) in ports {
            env_entries.extend(port.map(|port| json!({"name": name, "value": port.to_string()}).to_string()));
        }
        // Make the sidecar's allocator, mimalloc, release freed memory at once. By default it keeps that memory for a
        // second, which adds 5 MiB to the sidecar's peak usage after a large job backup.
        env_entries.push(json!({"name": "MIMALLOC_PURGE_DELAY", "value": "0"}).to_string());

        let command = [path::IMAGE_DKRON_HA, "label"];
        let volume_mounts = json!([
            {"name": injected::SHARED_VOLUME, "mountPath": path::SHARED_DIR},
            {"name": injected::TOKEN_VOLUME, "mountPath": path::SERVICE_ACCOUNT_DIR, "readOnly": true}
        ]);
        let readiness_probe =
            json!({"httpGet": {"path": path::READYZ, "port": settings.ports.sidecar}, "periodSeconds": 2});
        let sidecar = ContainerJson {
            env: env_entries.iter().chain(self.dkron_pro_env).map(|entry| VerbatimJson(entry)).collect(),
            readiness_probe: Some(readiness_probe),
            restart_policy: is_native_sidecar(self.options).then_some("Always"),
            ..self.base_container(injected::SIDECAR_CONTAINER, &command, volume_mounts)
        };
        sidecar.to_json()
    }

    /// Returns a container with the fields that the installer and the sidecar share.
    ///
    /// It meets the Pod Security Standard `restricted`. It normally has both requests and limits, since a ResourceQuota
    /// or LimitRange may require them.
    fn base_container<'c>(&'c self, name: &'c str, command: &'c [&'c str], volume_mounts: Value) -> ContainerJson<'c> {
        let options = self.options;
        let mut security_context = json!({
            "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": true,
            "runAsNonRoot": true,
            "seccompProfile": {"type": "RuntimeDefault"}
        });
        if self.pod_runs_as_root {
            security_context["runAsUser"] = json!(NON_ROOT_UID);
        }
        let requests = json!({"cpu": options.cpu_request, "memory": options.memory_request});
        let limits = json!({"cpu": options.cpu_limit, "memory": options.memory_limit});
        let resources = match self.resources {
            ResourcePolicy::AsConfigured => json!({"requests": requests, "limits": limits}),
            ResourcePolicy::RequestLimits => json!({"requests": limits, "limits": limits}),
            ResourcePolicy::SharePodResources | ResourcePolicy::BestEffort => json!({}),
        };
        ContainerJson {
            name,
            image: options.image.as_deref(),
            image_pull_policy: options.image_pull_policy.as_deref(),
            resources,
            security_context,
            command,
            env: Vec::new(),
            readiness_probe: None,
            volume_mounts,
            restart_policy: None,
        }
    }
}

/// An injected container. The fields appear in the patch in this order.
#[derive(serde::Serialize)]
#[serde(rename_all = "camelCase")]
struct ContainerJson<'a> {
    name: &'a str,
    image: Option<&'a str>,
    image_pull_policy: Option<&'a str>,
    resources: Value,
    security_context: Value,
    command: &'a [&'a str],
    /// The container's `env` entries as JSON text. They are not parsed into a `Value`, because entries that were copied
    /// from the dkron container can have any size.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    env: Vec<VerbatimJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    readiness_probe: Option<Value>,
    volume_mounts: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    restart_policy: Option<&'a str>,
}

impl ContainerJson<'_> {
    fn to_json(&self) -> String {
        // Serializing could only fail for an `env` entry that is not valid JSON. That cannot happen, because the
        // entries are built from constants, escaped strings and values that the request's parser has accepted.
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// JSON text that is serialized unchanged, as a [`RawValue`].
struct VerbatimJson<'a>(&'a str);

impl Serialize for VerbatimJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde_json::from_str::<&RawValue>(self.0).map_err(S::Error::custom)?.serialize(serializer)
    }
}

fn is_native_sidecar(options: &Options) -> bool {
    options.sidecar_mode == Some(SidecarMode::Native)
}

/// Returns `port` unless it equals `default`.
pub fn non_default_port(port: u16, default: u16) -> Option<u16> {
    (port != default).then_some(port)
}
