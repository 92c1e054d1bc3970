//! What the spec and status of an injected pod say about its health.

use std::net::IpAddr;
use std::path::PathBuf;

use k8s_openapi::api::core::v1::{Container, ContainerStateTerminated, Pod, PodSpec};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::{Obstacle, PodExt as _};
use crate::common::names::{annotation, env, port};
use crate::common::protocol::diagnosis::{Crash, TERMINATION_MESSAGE_PREFIX};
use crate::common::text::excerpt;

const MAX_MESSAGE_BYTES: usize = 300;

/// A server's wrapper gives up on a dkron that cannot start within this time.
const EARLY_CRASH: SignedDuration = SignedDuration::from_secs(90);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts about the pod")]
pub struct PodSummary {
    pub name: String,
    pub ips: Vec<IpAddr>,
    pub is_server: bool,
    /// `None` for an agent that does not show which cluster it joins.
    pub cluster: Option<String>,
    /// `None` if the wrapper does not listen.
    pub wrapper_port: Option<u16>,
    pub created_at: Timestamp,
    pub is_terminating: bool,
    /// `None` while the pod is ready, or if only the leader is meant to be.
    pub not_ready_since: Option<Timestamp>,
    /// Why the pod is not scheduled, or why one of its containers cannot start.
    pub obstacle: Option<String>,
    /// When the dkron container started, if it is running.
    pub running_since: Option<Timestamp>,
    /// The last exit of the dkron container, unless that was a success.
    pub last_crash: Option<Crash>,
    /// Whether that crash came soon after the container's start.
    pub has_crashed_early: bool,
    /// Where the dkron container mounts writable persistent volumes. Empty if an annotation says where the data is.
    pub persistent_mounts: Vec<PathBuf>,
}

impl PodSummary {
    /// Returns `None` for a pod that is not injected, or whose containers will not be started again.
    pub fn new(pod: &Pod) -> Option<Self> {
        let (metadata, spec) = (&pod.metadata, pod.spec.as_ref()?);
        let dkron = pod.dkron_container().filter(|_| !pod.has_finished())?;
        let crash = pod.dkron_exits().next().filter(|exit| exit.exit_code != 0);
        let running =
            pod.dkron_status().and_then(|status| status.state.as_ref()?.running.as_ref()?.started_at.as_ref());
        let port = pod.custom_port(env::WRAPPER_PORT).unwrap_or(port::WRAPPER);
        let is_storage_declared = metadata.annotation(annotation::STORAGE).is_some();
        let ips = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
        Some(Self {
            name: metadata.name.clone()?,
            ips: ips.filter_map(|ip| ip.ip.parse().ok()).chain(pod.ip()).collect(),
            is_server: metadata.server_of().is_some(),
            cluster: metadata.server_of().or_else(|| pod.variable(env::CLUSTER)).map(str::to_owned),
            wrapper_port: (pod.variable(env::REPORT_RUNS) != Some("false")).then_some(port),
            created_at: metadata.creation_timestamp.as_ref().map(|time| time.0).unwrap_or_default(),
            is_terminating: metadata.is_terminating(),
            not_ready_since: (!pod.is_ready() && !pod.is_ready_only_as_leader())
                .then(|| pod.readiness_changed_at().unwrap_or_default()),
            obstacle: pod
                .obstacles()
                .find_map(Obstacle::describe_if_unusual)
                .map(|text| excerpt(&text, MAX_MESSAGE_BYTES)),
            running_since: running.map(|time| time.0),
            last_crash: crash.map(|exit| to_crash(exit, dkron)),
            has_crashed_early: crash.and_then(run_time).is_some_and(|time| time < EARLY_CRASH),
            persistent_mounts: if is_storage_declared { Vec::new() } else { persistent_mounts(spec, dkron) },
        })
    }
}

fn run_time(exit: &ContainerStateTerminated) -> Option<SignedDuration> {
    Some(exit.finished_at.as_ref()?.0.duration_since(exit.started_at.as_ref()?.0))
}

/// Only the wrapper's own termination message is used. Any other may be a part of the log, with secrets in it.
fn to_crash(exit: &ContainerStateTerminated, dkron: &Container) -> Crash {
    let message = exit.message.as_deref().and_then(|message| message.strip_prefix(TERMINATION_MESSAGE_PREFIX));
    let limit = dkron.resources.as_ref().and_then(|resources| resources.limits.as_ref()?.get("memory"));
    let cause = match (message, exit.reason.as_deref(), limit) {
        (Some(message), ..) => Some(excerpt(message, MAX_MESSAGE_BYTES)),
        (None, Some("OOMKilled"), Some(limit)) => Some(format!("its container ran out of memory (limit {})", limit.0)),
        (None, Some("OOMKilled"), None) => Some("its pod or node ran out of memory".into()),
        _ => None,
    };
    let at = exit.finished_at.as_ref().map_or(0, |time| time.0.as_second());
    Crash { at, exit_code: exit.exit_code.try_into().unwrap_or(u8::MAX), cause }
}

fn persistent_mounts(spec: &PodSpec, dkron: &Container) -> Vec<PathBuf> {
    let volumes = |name: &str| spec.volumes.iter().flatten().find(|volume| volume.name == name);
    let writable = dkron.volume_mounts.iter().flatten().filter(|mount| mount.read_only != Some(true));
    let persistent =
        writable.filter(|mount| volumes(&mount.name).is_some_and(|it| it.persistent_volume_claim.is_some()));
    persistent.map(|mount| PathBuf::from(&mount.mount_path)).collect()
}
