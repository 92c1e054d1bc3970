//! Renders the wrapper's metrics in version 0.0.4 of the Prometheus text format.
//!
//! The other components use `prometheus-client`, but that crate writes the `OpenMetrics` format and would make the
//! wrapper larger.

use std::fmt::Write;

use super::shared_status::{Counters, Snapshot};
use crate::common::protocol::state::{MemberStatus, Phase, WrapperState};

const NAME_PREFIX: &str = "dkron_ha_wrapper_";

const PHASE_LABELS: [(Phase, &str); 6] = [
    (Phase::Waiting, "waiting"),
    (Phase::Starting, "starting"),
    (Phase::Serving, "serving"),
    (Phase::Holding, "holding"),
    (Phase::AboutToRestart, "going"),
    (Phase::Leaving, "leaving"),
];

const STATUS_LABELS: [(MemberStatus, &str); 5] = [
    (MemberStatus::Alive, "alive"),
    (MemberStatus::Leaving, "leaving"),
    (MemberStatus::Left, "left"),
    (MemberStatus::Failed, "failed"),
    (MemberStatus::Unknown, "unknown"),
];

/// Renders the body of `/metrics`.
pub fn render(snapshot: &Snapshot) -> String {
    let Snapshot { health, state, counters } = snapshot;
    let mut encoder = Encoder::default();
    encoder.gauge("live", "Whether the liveness probe succeeds.", u64::from(health.live.is_ok()));
    encoder.gauge("ready", "Whether the readiness probe succeeds.", u64::from(health.ready.is_ok()));
    encoder.counters(counters);
    if let Some(state) = state {
        encoder.server_state(state);
    }
    encoder.output
}

#[derive(Default)]
struct Encoder {
    output: String,
}

impl Encoder {
    fn counters(&mut self, counters: &Counters) {
        self.counter("dkron_starts_total", "Times that the wrapper started dkron.", counters.dkron_starts);
        self.counter("dkron_deaths_total", "Times that dkron exited unexpectedly.", counters.unexpected_exits);
        self.counter("orphans_reaped_total", "Orphaned processes that the wrapper reaped.", counters.orphans_reaped);
        self.counter(
            "stall_cures_total",
            "Restarts of dkron to recover from a stalled bootstrap.",
            counters.stall_restarts,
        );
        self.counter(
            "zombie_restarts_total",
            "Restarts of dkron because the other servers did not see it, or it did not follow their leader.",
            counters.zombie_restarts,
        );
        self.family("hand_overs_total", "counter", "Leadership transfer requests, by outcome.");
        self.sample("hand_overs_total", &[("outcome", "ok")], counters.transfers_accepted);
        self.sample("hand_overs_total", &[("outcome", "failed")], counters.transfers_failed);
        self.counter("leaves_total", "Times that dkron left the cluster at the wrapper's request.", counters.leaves);
    }

    fn server_state(&mut self, state: &WrapperState) {
        self.family("info", "gauge", "Always 1. The labels identify this server and the wrapper's version.");
        let labels = [
            ("version", &*state.version),
            ("namespace", &state.namespace),
            ("cluster", &state.cluster),
            ("pod", &state.pod),
            ("node", &state.node),
        ];
        self.sample("info", &labels, 1);
        self.family("phase", "gauge", "1 for the wrapper's current phase, 0 for the other phases.");
        for (phase, label) in PHASE_LABELS {
            self.sample("phase", &[("phase", label)], u64::from(state.phase == phase));
        }
        self.gauge("dkron_up", "Whether dkron's HTTP API responds.", u64::from(state.up));
        self.gauge("leader_known", "Whether dkron knows a leader.", u64::from(state.leader.is_some()));
        self.gauge("leads", "Whether this server is the leader.", u64::from(state.leads));
        self.gauge("formed", "Whether this server has ever known a leader.", u64::from(state.formed));
        if let Some(millis) = state.voter_for {
            self.gauge("voter_seconds", "How long this server has been a voter that knows the leader.", millis / 1000);
        }
        if let Some(servers) = &state.raft {
            self.family("raft_servers", "gauge", "Servers in the Raft configuration, by whether they are voters.");
            for (is_voter, label) in [(true, "true"), (false, "false")] {
                let count = servers.iter().filter(|server| server.voter == is_voter).count();
                self.sample("raft_servers", &[("voter", label)], count as u64);
            }
        }
        self.family("serf_servers", "gauge", "Servers in dkron's Serf member list, by status.");
        for (status, label) in STATUS_LABELS {
            let count = state.members.iter().filter(|member| member.status == status).count();
            self.sample("serf_servers", &[("status", label)], count as u64);
        }
    }

    fn gauge(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, "gauge", help);
        self.sample(name, &[], value);
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, "counter", help);
        self.sample(name, &[], value);
    }

    fn family(&mut self, name: &str, metric_type: &str, help: &str) {
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.output, "# HELP {NAME_PREFIX}{name} {help}\n# TYPE {NAME_PREFIX}{name} {metric_type}");
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: u64) {
        // `Debug` escapes quotes, backslashes and newlines in the way that Prometheus expects.
        let labels: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value:?}")).collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let _ = writeln!(self.output, "{NAME_PREFIX}{name}{labels} {value}");
    }
}

#[cfg(test)]
mod tests;
