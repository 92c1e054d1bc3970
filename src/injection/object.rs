//! What the engine reads of a Pod and of a StatefulSet. All else is passed over, and stays as it is.

use std::borrow::Cow;

use crate::common::names::label;
use crate::injection::json::{Given, List, Map, Part, Raw, Text, objects};

/// The most containers of a pod. Each takes a hundred times the memory of the two bytes that it may be written with.
pub const MAX_CONTAINERS: usize = 1_000;

objects! {
    /// A Pod, a StatefulSet, or its template.
    Object {
        metadata: Metadata<'a> = "metadata",
        spec: Spec<'a> = "spec",
    }

    /// Who it is.
    Metadata {
        name: Text<'a> = "name",
        labels: Map<'a> = "labels",
        annotations: Map<'a> = "annotations",
        owners: List<Owner<'a>> = "ownerReferences",
    }

    /// Who made it.
    Owner {
        api_version: Text<'a> = "apiVersion",
        kind: Text<'a> = "kind",
        name: Text<'a> = "name",
        controller: Raw<'a> = "controller",
    }

    /// The spec of a pod; that of a StatefulSet has the second half.
    Spec {
        containers: List<Container<'a>, MAX_CONTAINERS> = "containers",
        init_containers: List<Container<'a>, MAX_CONTAINERS> = "initContainers",
        volumes: List<Part<'a, Volume<'a>>> = "volumes",
        node_selector: Map<'a> = "nodeSelector",
        os: Os<'a> = "os",
        security: Security<'a> = "securityContext",
        affinity: Affinity<'a> = "affinity",
        spread: Raw<'a> = "topologySpreadConstraints",
        host_network: Raw<'a> = "hostNetwork",
        hostname: Raw<'a> = "hostname",
        subdomain: Raw<'a> = "subdomain",
        account: Raw<'a> = "serviceAccountName",
        old_account: Raw<'a> = "serviceAccount",
        mounts_token: Raw<'a> = "automountServiceAccountToken",
        grace: Raw<'a> = "terminationGracePeriodSeconds",

        template: Option<Box<Object<'a>>> = "template",
        replicas: Raw<'a> = "replicas",
        ordinals: Ordinals<'a> = "ordinals",
        pod_management: Raw<'a> = "podManagementPolicy",
        service: Raw<'a> = "serviceName",
        update_strategy: Raw<'a> = "updateStrategy",
    }

    /// The operating system.
    Os { name: Text<'a> = "name", }

    /// The user of all containers.
    Security { user: Raw<'a> = "runAsUser", }

    /// Whether somebody chose where pods go.
    Affinity {
        near: Raw<'a> = "podAffinity",
        apart: Raw<'a> = "podAntiAffinity",
    }

    /// Numbers of a set's pods.
    Ordinals { start: Raw<'a> = "start", }

    /// How pods are replaced.
    Strategy { kind: Text<'a> = "type", }

    /// A volume: what decides whether it outlives the pod.
    Volume {
        name: Text<'a> = "name",
        empty: Given = "emptyDir",
        ephemeral: Given = "ephemeral",
        csi: Given = "csi",
        projected: Given = "projected",
    }

    /// A container.
    Container {
        name: Text<'a> = "name",
        image: Text<'a> = "image",
        command: Part<'a, List<Text<'a>>> = "command",
        args: List<Text<'a>> = "args",
        env: List<Variable<'a>> = "env",
        env_from: List<Given> = "envFrom",
        ports: List<Port<'a>> = "ports",
        mounts: List<Part<'a, Mount<'a>>> = "volumeMounts",
        working_directory: Text<'a> = "workingDir",
        liveness: Handler<'a> = "livenessProbe",
        readiness: Handler<'a> = "readinessProbe",
        startup: Handler<'a> = "startupProbe",
        lifecycle: Raw<'a> = "lifecycle",
    }

    /// An environment variable.
    Variable {
        name: Text<'a> = "name",
        value: Text<'a> = "value",
        from: Raw<'a> = "valueFrom",
    }

    /// A port.
    Port {
        name: Text<'a> = "name",
        number: Raw<'a> = "containerPort",
    }

    /// A place of a volume.
    Mount {
        name: Text<'a> = "name",
        path: Text<'a> = "mountPath",
    }

    /// What a probe or a hook does.
    Handler {
        http: Raw<'a> = "httpGet",
        tcp: Raw<'a> = "tcpSocket",
        exec: Raw<'a> = "exec",
    }

    /// Whom it asks.
    Address {
        host: Text<'a> = "host",
        path: Text<'a> = "path",
        port: Raw<'a> = "port",
    }

    /// What it runs.
    Exec { command: List<Text<'a>> = "command", }
}

impl<'a> Spec<'a> {
    /// Containers of both kinds, each with its list and its number there.
    pub fn all_containers(&self) -> impl Iterator<Item = (&'static str, usize, &Container<'a>)> {
        let lists = [("containers", &self.containers), ("initContainers", &self.init_containers)];
        lists.into_iter().flat_map(|(list, all)| all.iter().enumerate().map(move |(number, one)| (list, number, one)))
    }
}

/// Whether these metadata carry the label of an injected object.
pub fn is_injected(metadata: &Metadata<'_>) -> bool {
    metadata.labels.get(label::INJECTED) == Some("true")
}

/// The service account that the manifest names, unless that is `default`.
pub fn chosen_account<'n>(spec: &Spec<'n>) -> Option<Cow<'n, str>> {
    // `serviceAccount` is the old spelling; the API server fills both from either.
    spec.account.text().or_else(|| spec.old_account.text()).filter(|name| name != "default")
}
