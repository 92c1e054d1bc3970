//! Analyzes the probes of the dkron container, and adds the probe that waits for a new agent.
//!
//! dkron serves no requests while it waits for its first join. A liveness probe would kill it during that time and
//! break the bootstrap, so probes of dkron's HTTP port are redirected to the wrapper.

use std::sync::LazyLock;

use k8s_openapi::api::core::v1 as core;
use serde_json::value::RawValue;

use super::{Container, command};
use crate::common::names::{join_probe, path, port};
use crate::injection::edit::Edit;
use crate::injection::json::{Raw, to_raw};
use crate::injection::object::{ContainerEntry, Handler, NetworkAction, Object};

/// How the paths that dkron serves begin, apart from `/` itself.
const DKRON_PATHS: [&str; 4] = ["health", "metrics", "ui", "v1"];

/// The liveness, readiness or startup probe of the dkron container.
#[derive(Clone, Copy, Debug)]
pub struct Probe<'a> {
    /// The container's field for this probe, such as `livenessProbe`.
    pub field: &'static str,
    /// The wrapper's route that answers this kind of probe.
    pub wrapper_route: &'static str,
    pub target: ProbeTarget<'a>,
}

/// What a probe checks.
#[derive(Clone, Copy, Debug)]
pub enum ProbeTarget<'a> {
    /// The probe checks dkron's HTTP port with an HTTP request. Holds the probe's `httpGet`.
    DkronHttp(Raw<'a>),
    /// The probe checks dkron's HTTP port with a TCP connection. Holds the probe's `tcpSocket`.
    DkronTcp(Raw<'a>),
    /// The probe runs a command or checks dkron's RPC port. It cannot be redirected to the wrapper, and may fail until
    /// dkron has joined the cluster. The string describes the probe in messages.
    MayFailBeforeJoin(&'static str),
    /// The probe is absent, or checks something that the wrapper cannot answer for.
    Other,
}

/// Analyzes the three probes of the dkron container in `pod`. `http_port` is dkron's HTTP port, if that is known.
pub fn analyze<'a>(container: &Container<'a>, pod: &Object<'_>, http_port: Option<u16>) -> [Probe<'a>; 3] {
    let probe = |field, wrapper_route, handler| Probe {
        field,
        wrapper_route,
        target: classify(handler, container, pod, http_port),
    };
    let mut readiness = probe("readinessProbe", path::PROBE_READY, &container.spec.readiness_probe);
    // A readiness probe that asks whether dkron is the leader selects the leader for a Service, so it is left alone. It
    // is still redirected in a template that an earlier release has injected, whose rollouts need ready followers.
    let action: NetworkAction<'_> = container.spec.readiness_probe.http_get.parse_or_default();
    if path::asks_for_leadership(&action.path) && !pod.metadata.is_injected() {
        readiness.target = ProbeTarget::Other;
    }
    [
        probe("livenessProbe", path::PROBE_LIVE, &container.spec.liveness_probe),
        readiness,
        probe("startupProbe", path::PROBE_START, &container.spec.startup_probe),
    ]
}

fn classify<'a>(
    handler: &Handler<'a>,
    container: &Container<'_>,
    pod: &Object<'_>,
    http_port: Option<u16>,
) -> ProbeTarget<'a> {
    if !handler.exec.is_null() {
        return ProbeTarget::MayFailBeforeJoin("exec");
    }
    let is_http = !handler.http_get.is_null();
    let action = if is_http { handler.http_get } else { handler.tcp_socket };
    let NetworkAction { host, port: port_json, path, .. } = action.parse_or_default();
    if action.is_null() || !host.is_empty() {
        return ProbeTarget::Other;
    }
    let probed_port = match port_json.non_empty_string() {
        Some(name) => resolve_named_port(&name, container),
        None => port_json.parse_or_default(),
    };
    let dkron_target = if is_http { ProbeTarget::DkronHttp(action) } else { ProbeTarget::DkronTcp(action) };
    match http_port {
        Some(port) if probed_port == Some(port) => dkron_target,
        _ if probed_port == Some(port::DKRON_RPC) => ProbeTarget::MayFailBeforeJoin("RPC port"),
        // A configuration file may set dkron's HTTP port to anything. A probe of another port than the default counts
        // only if nothing else in the pod could answer it.
        None if is_dkron_path(&path) => {
            let is_alone = pod.spec.all_containers().filter(ContainerEntry::keeps_running).count() == 1
                && command::is_only_dkron(&container.command);
            let probes_dkron = probed_port == Some(port::DKRON_HTTP) || (is_http && probed_port.is_some() && is_alone);
            if probes_dkron { dkron_target } else { ProbeTarget::Other }
        }
        _ => ProbeTarget::Other,
    }
}

fn is_dkron_path(path: &str) -> bool {
    let first_segment = path.trim_start_matches('/').split(['/', '?']).next().unwrap_or_default();
    first_segment.is_empty() || DKRON_PATHS.contains(&first_segment)
}

/// Returns the number of the container port called `name`. Without such a port, parses `name` as a number.
fn resolve_named_port(name: &str, container: &Container<'_>) -> Option<u16> {
    let declared = container.spec.ports.iter().find(|port| *port.name == *name);
    declared.map_or_else(|| name.parse().ok(), |port| port.number.parse_or_default())
}

/// The JSON of the probe that waits for a new agent to join. Its command always succeeds, so the limits only keep a
/// slow node from failing it.
fn join_probe_json(period_seconds: Option<i32>) -> Box<RawValue> {
    let command = [path::WRAPPER].into_iter().chain(join_probe::ARGS).map(str::to_owned).collect();
    let probe = core::Probe {
        exec: Some(core::ExecAction { command: Some(command) }),
        period_seconds,
        timeout_seconds: i32::try_from(2 * join_probe::MAX_WAIT_SECONDS).ok(),
        failure_threshold: Some(1000),
        ..core::Probe::default()
    };
    to_raw(&probe)
}

/// The kubelet can wait a whole period before the first startup probe, and runs none after the first success.
static STARTUP_JOIN_PROBE: LazyLock<Box<RawValue>> = LazyLock::new(|| join_probe_json(Some(1)));

/// The kubelet runs the first readiness probe at once, and repeats it for as long as the container runs.
static READINESS_JOIN_PROBE: LazyLock<Box<RawValue>> = LazyLock::new(|| join_probe_json(None));

/// Keeps a new agent's pod unready until the agent has joined, with a kind of probe that the container does not have.
pub fn add_join_probe(edit: &mut Edit, container: &Container<'_>) {
    if !container.spec.startup_probe.is_present {
        edit.add(&container.path, "startupProbe", &["container/startupProbe"], &*STARTUP_JOIN_PROBE);
    } else if !container.spec.readiness_probe.is_present {
        edit.add(&container.path, "readinessProbe", &["container/readinessProbe"], &*READINESS_JOIN_PROBE);
    }
}
