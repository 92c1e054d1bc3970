//! The fields of a Pod or StatefulSet that injection reads. All other fields are skipped, and never changed.

use std::borrow::Cow;

use crate::common::names::label;
use crate::injection::json::{List, Presence, Raw, StringMap, Text, WithRaw, objects};

/// The maximum length of `containers` and of `initContainers`. It bounds memory use, since a parsed container takes
/// about a hundred times as much memory as its shortest JSON form, `{}`.
pub const MAX_CONTAINERS: usize = 1_000;

objects! {
    /// A Pod, a StatefulSet, or the pod template of a StatefulSet.
    Object {
        metadata: Metadata<'a> = "metadata",
        spec: Spec<'a> = "spec",
    }

    Metadata {
        name: Text<'a> = "name",
        labels: StringMap<'a> = "labels",
        annotations: StringMap<'a> = "annotations",
        owner_references: List<OwnerReference<'a>> = "ownerReferences",
        managed_fields: Raw<'a> = "managedFields",
    }

    ManagedFields {
        manager: Text<'a> = "manager",
        operation: Text<'a> = "operation",
        fields: Raw<'a> = "fieldsV1",
    }

    OwnerReference {
        api_version: Text<'a> = "apiVersion",
        kind: Text<'a> = "kind",
        name: Text<'a> = "name",
        uid: Text<'a> = "uid",
        controller: Raw<'a> = "controller",
    }

    /// The spec of a pod or of a StatefulSet. For a pod the StatefulSet fields stay empty, and vice versa.
    Spec {
        // Fields of a pod.
        containers: List<ContainerSpec<'a>, MAX_CONTAINERS> = "containers",
        init_containers: List<ContainerSpec<'a>, MAX_CONTAINERS> = "initContainers",
        volumes: List<WithRaw<'a, Volume<'a>>> = "volumes",
        node_selector: StringMap<'a> = "nodeSelector",
        resources: Raw<'a> = "resources",
        os: PodOs<'a> = "os",
        restart_policy: Raw<'a> = "restartPolicy",
        security_context: SecurityContext<'a> = "securityContext",
        affinity: Affinity<'a> = "affinity",
        topology_spread_constraints: Raw<'a> = "topologySpreadConstraints",
        host_network: Raw<'a> = "hostNetwork",
        hostname: Raw<'a> = "hostname",
        subdomain: Raw<'a> = "subdomain",
        service_account_name: Raw<'a> = "serviceAccountName",
        deprecated_service_account: Raw<'a> = "serviceAccount",
        automount_token: Raw<'a> = "automountServiceAccountToken",
        grace_period: Raw<'a> = "terminationGracePeriodSeconds",

        // Fields of a StatefulSet.
        template: Option<Box<Object<'a>>> = "template",
        replicas: Raw<'a> = "replicas",
        ordinals: Ordinals<'a> = "ordinals",
        pod_management_policy: Raw<'a> = "podManagementPolicy",
        service_name: Raw<'a> = "serviceName",
        update_strategy: Raw<'a> = "updateStrategy",

        // A field of a CronJob.
        job_template: Option<Box<Object<'a>>> = "jobTemplate",
    }

    PodOs { name: Text<'a> = "name", }

    SecurityContext { run_as_user: Raw<'a> = "runAsUser", }

    #[allow(clippy::struct_field_names, reason = "the fields are named as in Kubernetes")]
    Affinity {
        node_affinity: Raw<'a> = "nodeAffinity",
        pod_affinity: Raw<'a> = "podAffinity",
        pod_anti_affinity: Raw<'a> = "podAntiAffinity",
    }

    Ordinals { start: Raw<'a> = "start", }

    UpdateStrategy { kind: Text<'a> = "type", }

    /// A volume of a pod. Of its possible sources, only those that decide whether its data outlives the pod are read.
    Volume {
        name: Text<'a> = "name",
        empty_dir: Presence = "emptyDir",
        ephemeral: Presence = "ephemeral",
        csi: Presence = "csi",
        projected: Presence = "projected",
        claim: Presence = "persistentVolumeClaim",
    }

    /// A container as the manifest declares it.
    ContainerSpec {
        name: Text<'a> = "name",
        image: Text<'a> = "image",
        command: WithRaw<'a, List<Text<'a>>> = "command",
        args: List<Text<'a>> = "args",
        env: List<EnvVar<'a>> = "env",
        env_from: List<Presence> = "envFrom",
        ports: List<ContainerPort<'a>> = "ports",
        volume_mounts: List<WithRaw<'a, VolumeMount<'a>>> = "volumeMounts",
        working_dir: Text<'a> = "workingDir",
        liveness_probe: Handler<'a> = "livenessProbe",
        readiness_probe: Handler<'a> = "readinessProbe",
        startup_probe: Handler<'a> = "startupProbe",
        lifecycle: Raw<'a> = "lifecycle",
        resources: Raw<'a> = "resources",
        restart_policy: Raw<'a> = "restartPolicy",
    }

    EnvVar {
        name: Text<'a> = "name",
        value: Text<'a> = "value",
        value_from: Raw<'a> = "valueFrom",
    }

    ContainerPort {
        name: Text<'a> = "name",
        number: Raw<'a> = "containerPort",
    }

    VolumeMount {
        name: Text<'a> = "name",
        mount_path: Text<'a> = "mountPath",
        read_only: Raw<'a> = "readOnly",
    }

    Lifecycle { pre_stop: Raw<'a> = "preStop", }

    /// The action of a probe or of a lifecycle hook.
    Handler {
        http_get: Raw<'a> = "httpGet",
        tcp_socket: Raw<'a> = "tcpSocket",
        exec: Raw<'a> = "exec",
    }

    /// The value of a handler's `httpGet` or `tcpSocket`.
    NetworkAction {
        host: Text<'a> = "host",
        path: Text<'a> = "path",
        port: Raw<'a> = "port",
    }

    /// The value of a handler's `exec`.
    ExecAction { command: List<Text<'a>> = "command", }
}

/// A container and its position in the pod spec.
#[derive(Clone, Copy, Debug)]
pub struct ContainerEntry<'s, 'a> {
    /// `"containers"` or `"initContainers"`.
    pub list: &'static str,
    pub index: usize,
    pub container: &'s ContainerSpec<'a>,
}

impl ContainerEntry<'_, '_> {
    /// Whether this is not an init container.
    pub fn is_regular(&self) -> bool {
        self.list == "containers"
    }

    /// Whether this is a regular container or a native sidecar.
    pub fn keeps_running(&self) -> bool {
        self.is_regular() || !self.container.restart_policy.is_null()
    }
}

impl Metadata<'_> {
    /// Whether the object has the label `dkron-ha.io/injected`, which the webhook adds when it injects an object.
    pub fn is_injected(&self) -> bool {
        self.labels.get(label::INJECTED) == Some("true")
    }
}

impl<'a> Spec<'a> {
    /// Returns the containers, followed by the init containers.
    pub fn all_containers(&self) -> impl Iterator<Item = ContainerEntry<'_, 'a>> {
        let lists = [("containers", &self.containers), ("initContainers", &self.init_containers)];
        lists.into_iter().flat_map(|(list, containers)| {
            containers.iter().enumerate().map(move |(index, container)| ContainerEntry { list, index, container })
        })
    }

    /// Whether a pod's containers stay stopped after a success. Among workloads, that is so only for a Job.
    pub fn runs_to_completion(&self) -> bool {
        matches!(self.restart_policy.parse_or_default::<String>().as_str(), "Never" | "OnFailure")
    }

    /// Returns a StatefulSet's number of replicas.
    pub fn replicas(&self) -> u32 {
        self.replicas.parse_or_default::<Option<u32>>().unwrap_or(1)
    }

    /// Returns the ServiceAccount that the pod spec names, unless that is `default`.
    pub fn explicit_service_account(&self) -> Option<Cow<'a, str>> {
        // `serviceAccount` is a deprecated alias. The API server fills both fields from whichever is set.
        let name = self.service_account_name.non_empty_string();
        name.or_else(|| self.deprecated_service_account.non_empty_string()).filter(|name| name != "default")
    }
}
