//! Analyzes the probes and the preStop hook of the dkron container, and adds the probe that waits for a new agent.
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
use crate::injection::object::{ExecAction, Handler, NetworkAction};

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
    /// The probe is absent, or checks something other than dkron.
    Other,
}

/// Analyzes the three probes of the dkron container. `http_port` is dkron's HTTP port, if that is known.
pub fn analyze<'a>(container: &Container<'a>, http_port: Option<u16>) -> [Probe<'a>; 3] {
    let probe =
        |field, wrapper_route, handler| Probe { field, wrapper_route, target: classify(handler, container, http_port) };
    [
        probe("livenessProbe", path::PROBE_LIVE, &container.spec.liveness_probe),
        probe("readinessProbe", path::PROBE_READY, &container.spec.readiness_probe),
        probe("startupProbe", path::PROBE_START, &container.spec.startup_probe),
    ]
}

fn classify<'a>(handler: &Handler<'a>, container: &Container<'_>, http_port: Option<u16>) -> ProbeTarget<'a> {
    if !handler.exec.is_null() {
        return ProbeTarget::MayFailBeforeJoin("exec");
    }
    let is_http = !handler.http_get.is_null();
    let action = if is_http { handler.http_get } else { handler.tcp_socket };
    let NetworkAction { host, port: port_json, .. } = action.parse_or_default();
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
        // dkron's HTTP port is unknown, and a configuration file may set it to anything. Nothing else in this container
        // serves HTTP, so every HTTP probe counts as a probe of dkron. A TCP probe only counts if it uses dkron's
        // default HTTP port.
        None if (is_http && probed_port.is_some()) || probed_port == Some(port::DKRON_HTTP) => dkron_target,
        _ => ProbeTarget::Other,
    }
}

/// Returns the number of the container port called `name`. Without such a port, parses `name` as a number.
fn resolve_named_port(name: &str, container: &Container<'_>) -> Option<u16> {
    let declared = container.spec.ports.iter().find(|port| *port.name == *name);
    declared.map_or_else(|| name.parse().ok(), |port| port.number.parse_or_default())
}

/// The JSON of the probe that waits for a new agent to join. Its command always succeeds, so the limits only keep a slow
/// node from failing it.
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

/// Whether a preStop hook makes dkron leave the cluster. Such a hook would make dkron leave before the wrapper can
/// transfer Raft leadership to another server.
pub fn is_leave_hook(hook: Raw<'_>) -> bool {
    let handler: Handler<'_> = hook.parse_or_default();
    let exec: ExecAction<'_> = handler.exec.parse_or_default();
    let args: Vec<_> = exec.command.iter().map(|arg| arg.0.clone()).collect();
    let continues_path = |letter: char| letter.is_alphanumeric() || "-_".contains(letter);
    let calls_leave = |text: &str| text.split("/v1/leave").skip(1).any(|rest| !rest.starts_with(continues_path));
    calls_leave(&handler.http_get.parse_or_default::<NetworkAction<'_>>().path)
        || command::runs_subcommand(&args, "leave")
        || args.iter().any(|arg| calls_leave(arg))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_only_hooks_that_make_dkron_leave() {
        let leave_hooks = [
            r#"{"exec":{"command":["./dkron","leave"]}}"#,
            r#"{"exec":{"command":["/bin/sh","-c","sleep 5; /usr/local/bin/dkron leave --rpc-addr x"]}}"#,
            r#"{"exec":{"command":["sh","-c","wget --post-data='' -qO- http://127.0.0.1:8080/v1/leave"]}}"#,
            r#"{"exec":{"command":["dkron","--config","/x","leave"]}}"#,
            r#"{"exec":{"command":["curl","-XPOST","localhost:8080/v1/leave"]}}"#,
            r#"{"httpGet":{"path":"/v1/leave","port":8080}}"#,
        ];
        let other_hooks = [
            "null",
            r#"{"exec":{"command":["sleep","5"]}}"#,
            r#"{"exec":{"command":["sh","-c","echo dkron; echo leave"]}}"#,
            r#"{"sleep":{"seconds":5}}"#,
            r#"{"httpGet":{"path":"/leaver","port":8080}}"#,
        ];
        let leaves = |hook| is_leave_hook(Raw(hook));
        assert!(leave_hooks.into_iter().all(leaves), "{leave_hooks:?}");
        assert!(!other_hooks.into_iter().any(leaves), "{other_hooks:?}");
    }
}
