//! Queries the cluster's state, and waits for it to reach a given state.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result};
use dkron_ha::common::names::path::PROBE_READY;
use dkron_ha::wrapper::dkron::log_position;
use serde_json::Value;
use test_support::leadership::LeadershipSummary;
use test_support::pod_client::raft::{self, Server};
use test_support::wait::wait_until_with;
use test_support::{http, pod_client};

use super::pod::Pod;
use super::{Cluster, HTTP_PORT, Ordinal, RPC_PORT, WRAPPER_PORT, pod_name};

/// The pause between polls while waiting for a cluster state. It is this long because most polls run dkron's CLI, which
/// costs 20 to 30 ms of CPU time.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

impl Cluster {
    /// The time since the cluster was created.
    pub fn now(&self) -> Duration {
        self.clock.now()
    }

    pub fn since(&self, start: Duration) -> Duration {
        self.now().saturating_sub(start)
    }

    /// Adds a line to the cluster's event log, `story.log`.
    pub fn note(&self, text: &str) {
        self.log.line(text);
    }

    /// The server that was the leader at the latest poll.
    pub fn leader(&self) -> Option<Ordinal> {
        // An instance such as `dkron-0.2` is the second creation of the pod `dkron-0`.
        let instance = self.observer.leader()?.instance;
        instance.split('.').next()?.rsplit('-').next()?.parse().ok()
    }

    pub fn has_had_a_leader(&self) -> bool {
        self.observer.first_leader_after(Duration::ZERO).is_some()
    }

    /// Waits until there is a leader at or after `start`. Returns how long after `start` that was.
    pub fn wait_for_leader(&self, start: Duration, timeout: Duration) -> Result<Duration> {
        let poll = || Ok(self.observer.first_leader_after(start));
        let at = wait_until_with("a leader", timeout, Duration::from_millis(10), poll)?;
        Ok(at.saturating_sub(start))
    }

    /// The Raft configuration according to the leader.
    pub fn raft_config(&self) -> Option<Vec<Server>> {
        let address = self.observer.leader()?.address;
        raft::list(&self.dkron_cli, address).ok()
    }

    /// The Raft configuration according to this server.
    pub fn raft_config_of(&self, ordinal: Ordinal) -> Result<Vec<Server>> {
        let (_, address) = self.pod(ordinal)?.instance().context("the pod is not running")?;
        raft::list(&self.dkron_cli, address)
    }

    /// The index of the last entry in this server's Raft log.
    pub fn last_log_index(&self, ordinal: Ordinal) -> Result<u64> {
        let position = log_position::read((self.address(ordinal)?, RPC_PORT).into(), Duration::from_secs(10));
        Ok(position.with_context(|| format!("reading the log position of server {ordinal}"))?.index)
    }

    /// Waits until the leader's Raft configuration consists of exactly these pods, as voters at their current
    /// addresses, and each of them knows a leader. Both the timeout and the returned time count from `start`.
    pub fn wait_until_settled(&self, ordinals: &[Ordinal], start: Duration, timeout: Duration) -> Result<Duration> {
        let mut last_config = None;
        let poll = || {
            let expected = self.expected_voters(ordinals)?;
            last_config = self.raft_config();
            let is_settled =
                last_config.as_ref() == Some(&expected) && ordinals.iter().all(|ordinal| self.knows_leader(*ordinal));
            Ok(is_settled.then(|| self.now()))
        };
        let result =
            wait_until_with("all servers to be voters", timeout.saturating_sub(self.since(start)), POLL_INTERVAL, poll);
        let at = result.with_context(|| format!("the last Raft configuration was {last_config:?}"))?;
        self.log.line(format_args!("settled with {ordinals:?}"));
        Ok(at.saturating_sub(start))
    }

    /// Waits until each of these servers has the leader's Raft configuration as its own.
    pub fn wait_for_same_raft_config(&self, ordinals: &[Ordinal], timeout: Duration) -> Result<()> {
        let all_have = |config: &Vec<Server>| {
            ordinals.iter().all(|ordinal| self.raft_config_of(*ordinal).is_ok_and(|own| own == *config))
        };
        let poll = || Ok(self.raft_config().filter(all_have).map(drop));
        wait_until_with("all servers to have the leader's Raft configuration", timeout, POLL_INTERVAL, poll)
    }

    /// Waits until the leader's Raft configuration has this pod as a voter at its current address, and the pod knows a
    /// leader. Both the timeout and the returned time count from `start`.
    pub fn wait_until_voter(&self, ordinal: Ordinal, start: Duration, timeout: Duration) -> Result<Duration> {
        let poll = || {
            let [expected] = self
                .expected_voters(&[ordinal])?
                .try_into()
                .map_err(|_| anyhow::anyhow!("expected exactly one server"))?;
            let is_voter = self.raft_config().is_some_and(|servers| servers.contains(&expected));
            Ok((is_voter && self.knows_leader(ordinal)).then(|| self.now()))
        };
        let remaining = timeout.saturating_sub(self.since(start));
        let at = wait_until_with(&format!("server {ordinal} to be a voter"), remaining, POLL_INTERVAL, poll)?;
        self.log.line(format_args!("server {ordinal} is a voter"));
        Ok(at.saturating_sub(start))
    }

    fn expected_voters(&self, ordinals: &[Ordinal]) -> Result<Vec<Server>> {
        let server = |ordinal: &Ordinal| {
            let (_, address) =
                self.pod(*ordinal)?.instance().with_context(|| format!("pod {ordinal} is not running"))?;
            Ok(Server { id: pod_name(*ordinal), address: SocketAddr::new(address, RPC_PORT).to_string(), voter: true })
        };
        let mut servers: Vec<Server> = ordinals.iter().map(server).collect::<Result<_>>()?;
        servers.sort();
        Ok(servers)
    }

    /// Waits until the pod's readiness probe succeeds.
    pub fn wait_until_ready(&self, ordinal: Ordinal, timeout: Duration) -> Result<Duration> {
        let poll = || {
            let address = self.pod(ordinal)?.primary_address().context("the pod is not running")?;
            let response = http::get((address, WRAPPER_PORT), PROBE_READY, REQUEST_TIMEOUT);
            Ok(response.is_ok_and(|response| response.status == 200).then_some(()))
        };
        let start = self.now();
        wait_until_with(&format!("server {ordinal} to be ready"), timeout, POLL_INTERVAL, poll)?;
        Ok(self.since(start))
    }

    /// Whether dkron's `/health` returns 200.
    pub fn is_healthy(&self, ordinal: Ordinal) -> bool {
        let address = self.pod(ordinal).ok().and_then(Pod::instance).map(|(_, address)| address);
        address.is_some_and(|at| {
            http::get((at, HTTP_PORT), "/health", REQUEST_TIMEOUT).is_ok_and(|response| response.status == 200)
        })
    }

    /// Whether dkron's HTTP port is open. Unlike a request, this does not time out on a busy machine.
    pub fn is_listening(&self, ordinal: Ordinal) -> bool {
        let address = self.pod(ordinal).ok().and_then(Pod::instance).map(|(_, address)| address);
        address.is_some_and(|at| TcpStream::connect((at, HTTP_PORT)).is_ok())
    }

    /// The names and addresses of the Serf members that the leader considers alive.
    pub fn alive_members(&self) -> Option<Vec<(String, String)>> {
        let address = self.observer.leader()?.address;
        let members = http::get((address, HTTP_PORT), "/v1/members", REQUEST_TIMEOUT).ok()?.json().ok()?;
        let alive = members.as_array()?.iter().filter(|member| member["Status"] == 1);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut alive: Vec<_> = alive.map(|member| (text(&member["Name"]), text(&member["Addr"]))).collect();
        alive.sort();
        Some(alive)
    }

    /// The names and addresses of the running server pods.
    pub fn running_members(&self) -> Vec<(String, String)> {
        let member = |pod: &Pod| pod.instance().map(|(_, address)| (pod.name().to_owned(), address.to_string()));
        self.pods.iter().filter_map(member).collect()
    }

    fn pod_log(&self, ordinal: Ordinal) -> Result<String> {
        let path = self.dir.join(format!("{}.log", pod_name(ordinal)));
        fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))
    }

    /// How often the wrapper and dkron have logged `needle` in this pod, including before it was last recreated.
    pub fn count_in_log(&self, ordinal: Ordinal, needle: &str) -> Result<usize> {
        Ok(self.pod_log(ordinal)?.matches(needle).count())
    }

    /// The longest period, from the pod's first log line until now, in which no line contained `needle`.
    pub fn longest_silence(&self, ordinal: Ordinal, needle: &str) -> Result<Duration> {
        let text = self.pod_log(ordinal)?;
        let time = |line: &str| line.split_whitespace().next()?.parse().ok().map(Duration::from_secs_f64);
        let first = text.lines().next().and_then(time).context("the log is empty")?;
        let mentions = text.lines().filter(|line| line.contains(needle)).filter_map(time);
        let times: Vec<Duration> = [first].into_iter().chain(mentions).chain([self.now()]).collect();
        Ok(times.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max().unwrap_or_default())
    }

    /// Whether the pod's dkron reports a leader that is alive and has an RPC address.
    pub fn knows_leader(&self, ordinal: Ordinal) -> bool {
        let address = self.pod(ordinal).ok().and_then(Pod::instance).map(|(_, address)| address);
        address.is_some_and(|address| pod_client::leader(address, REQUEST_TIMEOUT).is_some())
    }

    /// Summarizes leadership between `start` and now.
    pub fn leadership_since(&self, start: Duration) -> LeadershipSummary {
        self.observer.leadership_since(start)
    }
}
