//! What probes and hooks of the dkron container ask for.

use super::command;
use super::container::Container;
use super::object::{Address, Exec, Handler};
use crate::common::names::{path, port};
use crate::injection::json::Raw;

/// A probe, and where the wrapper answers it.
#[derive(Clone, Copy, Debug)]
pub struct Probe<'n> {
    /// Its member of the container.
    pub name: &'static str,
    /// The wrapper's path for it.
    pub answer: &'static str,
    /// What it does.
    pub asks: Asks<'n>,
}

/// What a probe asks. Those of dkron's HTTP port go to the wrapper: dkron serves nothing while it waits for its first join, and a liveness
/// kill then destroys the bootstrap (dkron issues 676, 1191, 1323).
#[derive(Clone, Copy, Debug)]
pub enum Asks<'n> {
    /// dkron's HTTP port, by this `httpGet`.
    Http(Raw<'n>),
    /// dkron's HTTP port, by this `tcpSocket`.
    Tcp(Raw<'n>),
    /// Something that answers only once dkron has joined, or that cannot be read.
    Late(&'static str),
    /// Something else, or nothing.
    Other,
}

/// The probes of the dkron container.
pub fn probes<'n>(container: &Container<'n>, http_port: Option<u16>) -> [Probe<'n>; 3] {
    let json = container.json;
    [
        ("livenessProbe", path::PROBE_LIVE, &json.liveness),
        ("readinessProbe", path::PROBE_READY, &json.readiness),
        ("startupProbe", path::PROBE_START, &json.startup),
    ]
    .map(|(name, answer, probe)| Probe { name, answer, asks: asks(probe, container, http_port) })
}

fn asks<'n>(probe: &Handler<'n>, container: &Container<'_>, http_port: Option<u16>) -> Asks<'n> {
    let Handler { http, tcp, exec, .. } = *probe;
    if !exec.is_null() {
        return Asks::Late("exec");
    }
    let (handler, found) = if http.is_null() { (tcp, Asks::Tcp(tcp)) } else { (http, Asks::Http(http)) };
    let Address { host, port: asked, .. } = handler.read();
    if handler.is_null() || !host.is_empty() {
        return Asks::Other;
    }
    let asked = asked.text().map_or_else(|| asked.read(), |name| named_port(&name, container));
    match http_port {
        Some(port) if asked == Some(port) => found,
        _ if asked == Some(port::DKRON_RPC) => Asks::Late("dkron's RPC port"),
        // A configuration file may say any port: by HTTP there is nothing else to ask in this container, and by TCP the
        // usual port is dkron's until something else is known.
        None if !http.is_null() && asked.is_some() || asked == Some(port::DKRON_HTTP) => found,
        _ => Asks::Other,
    }
}

fn named_port(name: &str, container: &Container<'_>) -> Option<u16> {
    let named = container.json.ports.iter().find(|port| *port.name == *name);
    named.map_or_else(|| name.parse().ok(), |port| port.number.read())
}

/// Whether a preStop hook makes dkron leave: it would leave before leadership is handed over.
pub fn leaves(hook: Raw<'_>) -> bool {
    let hook: Handler<'_> = hook.read();
    let words = hook.exec.read::<Exec<'_>>().command;
    let words: Vec<_> = words.iter().map(|word| word.0.clone()).collect();
    hook.http.read::<Address<'_>>().path.contains("/v1/leave")
        || command::runs_verb(&words, "leave")
        || words.iter().any(|word| word.contains("/v1/leave"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hooks_that_leave_are_dropped() {
        let leaving = [
            r#"{"exec":{"command":["./dkron","leave"]}}"#,
            r#"{"exec":{"command":["/bin/sh","-c","sleep 5; /usr/local/bin/dkron leave --rpc-addr x"]}}"#,
            r#"{"exec":{"command":["sh","-c","wget --post-data='' -qO- http://127.0.0.1:8080/v1/leave"]}}"#,
            r#"{"exec":{"command":["dkron","--config","/x","leave"]}}"#,
            r#"{"exec":{"command":["curl","-XPOST","localhost:8080/v1/leave"]}}"#,
            r#"{"httpGet":{"path":"/v1/leave","port":8080}}"#,
        ];
        let staying = [
            "null",
            r#"{"exec":{"command":["sleep","5"]}}"#,
            r#"{"exec":{"command":["sh","-c","echo dkron; echo leave"]}}"#,
            r#"{"sleep":{"seconds":5}}"#,
            r#"{"httpGet":{"path":"/leaver","port":8080}}"#,
        ];
        let leaves = |hook| leaves(Raw(hook));
        assert!(leaving.into_iter().all(leaves), "{leaving:?}");
        assert!(!staying.into_iter().any(leaves), "{staying:?}");
    }
}
