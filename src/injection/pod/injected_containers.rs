//! Renders the JSON of the two containers that injection adds: the sidecar, and the installer, which is the init
//! container that copies the wrapper into the pod.

use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::resources::ResourcePolicy;
use crate::common::config::options::{Options, SidecarMode};
use crate::common::config::settings::Settings;
use crate::common::names::{env, injected, path, port};
use crate::injection::container::Container;
use crate::injection::edit::values::{EnvEntry, HttpGet, Mount, Serialized};
use crate::injection::json::to_raw;

/// The ID of the non-root user in the dkron-ha image. The injected containers only get it as `runAsUser` if the pod
/// runs as root, because some platforms assign user IDs themselves.
const NON_ROOT_UID: u32 = 65_532;

/// The variables that identify the pod, for both the dkron container and the sidecar.
pub const DOWNWARD_API_ENV: [EnvEntry<'_>; 3] = [
    EnvEntry::pod_field(env::POD_NAME, "metadata.name"),
    EnvEntry::pod_field(env::POD_IP, "status.podIP"),
    EnvEntry::pod_field(env::STATEFULSET_NAMESPACE, "metadata.namespace"),
];

const SHARED_MOUNT: Mount = Mount { name: injected::SHARED_VOLUME, path: path::SHARED_DIR, read_only: false };
const TOKEN_MOUNT: Mount = Mount { name: injected::TOKEN_VOLUME, path: path::SERVICE_ACCOUNT_DIR, read_only: true };

#[derive(Clone, Debug)]
pub struct InjectedContainers {
    /// The init container that copies the wrapper into the shared volume.
    pub installer: Serialized,
    pub sidecar: Serialized,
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
    /// The `env` entries, as JSON, that the sidecar gets from dkron's container: what it needs to call dkron Pro, and
    /// [the log settings](log_env).
    pub sidecar_env: &'a [Box<RawValue>],
}

/// The dkron container's log settings, as `env` entries for the sidecar, whose own variables a user cannot set. Only
/// known values are copied, because a mistyped one would keep the sidecar from starting.
pub fn log_env(container: &Container<'_>) -> Vec<Box<RawValue>> {
    let copy = |name: &'static str, values: &[&str]| {
        let variable = container.spec.env.iter().rfind(|variable| *variable.name == *name)?;
        values.contains(&&*variable.value).then(|| to_raw(&EnvEntry::value(name, &variable.value)))
    };
    copy(env::LOG, &["error", "warn", "debug"]).into_iter().chain(copy(env::LOG_FORMAT, &["json"])).collect()
}

impl ContainerInputs<'_> {
    /// Whether these inputs give the same injected containers as those of a pod that uses the options `defaults` and
    /// overrides nothing. Does not consider `pod_runs_as_root` or `resources`.
    pub fn uses_defaults(&self, defaults: &Options) -> bool {
        let options = self.options;
        self.dkron_port.is_none()
            && self.sidecar_env.is_empty()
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
    fn render_installer(&self) -> Serialized {
        let command = [path::IMAGE_DKRON_HA_INIT, "install", path::WRAPPER];
        self.base_container(injected::INSTALL_CONTAINER, &command, &[SHARED_MOUNT]).to_json()
    }

    /// Renders the sidecar, either as a native sidecar (an init container that keeps running) or as a regular
    /// container.
    fn render_sidecar(&self, settings: &Settings) -> Serialized {
        let mut env_entries = DOWNWARD_API_ENV.map(|entry| to_raw(&entry)).to_vec();
        let ports = [
            (env::DKRON_HTTP_PORT, self.dkron_port),
            (env::WRAPPER_PORT, non_default_port(settings.ports.wrapper, port::WRAPPER)),
            (env::SIDECAR_PORT, non_default_port(settings.ports.sidecar, port::SIDECAR)),
        ];
        for (name, port) in ports {
            env_entries.extend(port.map(|port| to_raw(&EnvEntry::value(name, &port.to_string()))));
        }
        // Make the sidecar's allocator, mimalloc, release freed memory at once. By default it keeps that memory for a
        // second, which adds 5 MiB to the sidecar's peak usage after a large job backup.
        env_entries.push(to_raw(&EnvEntry::value("MIMALLOC_PURGE_DELAY", "0")));

        let command = [path::IMAGE_DKRON_HA, "label"];
        let readiness_probe =
            json!({"httpGet": HttpGet { path: path::READYZ, port: settings.ports.sidecar }, "periodSeconds": 2});
        let sidecar = ContainerJson {
            env: env_entries.iter().chain(self.sidecar_env).map(|entry| &**entry).collect(),
            readiness_probe: Some(readiness_probe),
            restart_policy: is_native_sidecar(self.options).then_some("Always"),
            ..self.base_container(injected::SIDECAR_CONTAINER, &command, &[SHARED_MOUNT, TOKEN_MOUNT])
        };
        sidecar.to_json()
    }

    /// Returns a container with the fields that the installer and the sidecar share.
    ///
    /// It meets the Pod Security Standard `restricted`. It normally has both requests and limits, since a ResourceQuota
    /// or LimitRange may require them.
    fn base_container<'c>(
        &'c self,
        name: &'static str,
        command: &'c [&'c str],
        volume_mounts: &'static [Mount],
    ) -> ContainerJson<'c> {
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
    name: &'static str,
    image: Option<&'a str>,
    image_pull_policy: Option<&'a str>,
    resources: Value,
    security_context: Value,
    command: &'a [&'a str],
    /// The container's `env` entries as JSON text. They are not parsed into a `Value`, because entries that were copied
    /// from the dkron container can have any size.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    env: Vec<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    readiness_probe: Option<Value>,
    volume_mounts: &'static [Mount],
    #[serde(skip_serializing_if = "Option::is_none")]
    restart_policy: Option<&'a str>,
}

impl ContainerJson<'_> {
    fn to_json(&self) -> Serialized {
        Serialized { name: self.name, json: to_raw(self) }
    }
}

fn is_native_sidecar(options: &Options) -> bool {
    options.sidecar_mode == Some(SidecarMode::Native)
}

/// Returns `port` unless it equals `default`.
pub fn non_default_port(port: u16, default: u16) -> Option<u16> {
    (port != default).then_some(port)
}
