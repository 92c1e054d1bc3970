//! Polls the other servers and the local dkron. Each poll runs on a worker thread, which sends its result to the
//! main loop.
//!
//! | module | purpose |
//! | --- | --- |
//! | `peer` | polls one other server |
//! | `membership` | on an agent, checks whether the servers see it |
//! | `survey` | asks the servers once, before dkron starts |
//! | `dns` | resolves names with a timeout |

pub mod dns;
pub mod membership;
mod peer;
pub mod survey;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use super::dkron::local::LocalDkron;
use super::http_server::shared_status::SharedStatus;
use super::server::{AddressPoll, DkronView, Input, PeerName, PollIntervals};
use super::sys::threads;
use crate::common::names::path;
use crate::common::protocol::state::{Name, SerfMember};

/// The timeout for polling the local dkron. A busy node responds late, and a false timeout makes the pod unready.
const LOCAL_POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// A Serf member list with more entries than this is not cached for the wrapper's `/v1/member/` route. The wrappers of
/// agents then ask this server's dkron directly whether it sees them.
const MAX_CACHED_MEMBERS: usize = 10_000;

/// If servers advertise other addresses, Raft's heartbeats can name the leader by its pod's address, which no member
/// has. A follower then finds no leader until the next append, which comes within 100 ms. So it is asked again.
const LEADER_RETRIES: usize = 6;
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(30);

/// Delivers an input to the state machine from any thread.
pub type InputSender = Arc<dyn Fn(Input) + Send + Sync>;

/// The ports on which every server listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// The wrapper's HTTP server.
    pub wrapper: u16,
    /// dkron's HTTP API.
    pub dkron: u16,
}

/// Schedules the polls of one target. The first poll is due immediately.
#[derive(Debug, Default)]
pub struct PollSchedule {
    last_started: Option<Instant>,
    /// Every running poll holds a clone of this `Arc`, so a reference count above one means that a poll is in flight.
    in_flight: Arc<()>,
}

impl PollSchedule {
    /// Starts `poll` if no poll is in flight and the last one started at least `interval` ago.
    ///
    /// Returns the time until the next poll is due. That is `Duration::MAX` while a poll is in flight, because its
    /// result wakes the main loop anyway.
    pub fn start_if_due<T>(
        &mut self,
        interval: Duration,
        poll: impl FnOnce() -> T + Send + 'static,
        on_result: impl FnOnce(T) + Send + 'static,
    ) -> Duration {
        let until_due = self.last_started.map_or(Duration::ZERO, |started| interval.saturating_sub(started.elapsed()));
        if Arc::strong_count(&self.in_flight) > 1 {
            return Duration::MAX;
        }
        if until_due.is_zero() {
            self.start(poll, on_result);
            return Duration::MAX;
        }
        until_due
    }

    /// Makes the next poll due at once.
    pub fn reset(&mut self) {
        self.last_started = None;
    }

    /// Starts `poll` even if another poll is in flight.
    fn start<T>(&mut self, poll: impl FnOnce() -> T + Send + 'static, on_result: impl FnOnce(T) + Send + 'static) {
        self.last_started = Some(Instant::now());
        let in_flight = Arc::clone(&self.in_flight);
        let work = move || {
            let result = poll();
            // Mark the poll as finished before delivering its result, so that the main loop, which the result wakes,
            // does not see the poll as still in flight.
            drop(in_flight);
            on_result(result);
        };
        // If the thread cannot be spawned, this poll is skipped.
        drop(threads::run_task(Box::new(work)));
    }
}

/// Polls a server's peers and its local dkron.
pub struct Poller {
    ports: Ports,
    dkron: Arc<LocalDkron>,
    /// The poller stores the local Serf member list here, and reads this server's namespace and pod name from it.
    status: Arc<SharedStatus>,
    send_input: InputSender,
    local_schedule: PollSchedule,
    /// One schedule per peer, by pod name.
    peer_schedules: BTreeMap<Name, PollSchedule>,
}

impl Poller {
    /// Creates a poller that passes the result of every poll to `send_input`.
    pub fn new(ports: Ports, dkron: Arc<LocalDkron>, status: Arc<SharedStatus>, send_input: InputSender) -> Self {
        let local_schedule = PollSchedule::default();
        Self { ports, dkron, status, send_input, local_schedule, peer_schedules: BTreeMap::new() }
    }

    /// Starts the polls that are due, and returns the time until the next one is. Each peer comes with its pod IP, if
    /// Kubernetes has reported one.
    pub fn poll_due(&mut self, peers: Vec<(PeerName, Option<IpAddr>)>, intervals: PollIntervals) -> Duration {
        self.peer_schedules.retain(|pod, _| peers.iter().any(|(peer, _)| peer.pod == *pod));
        let mut until_next = self.local_schedule.start_if_due(intervals.local, self.local_poll(), self.result_sender());
        for (peer, pod_ip) in peers {
            let poll = self.peer_poll(peer.clone(), pod_ip);
            let on_result = self.result_sender();
            let schedule = self.peer_schedules.entry(Name::clone(&peer.pod)).or_default();
            until_next = until_next.min(schedule.start_if_due(intervals.peers, poll, on_result));
        }
        until_next
    }

    /// Asks what runs at each of these addresses, and waits for the answers. That takes under a second for an address that
    /// no pod has.
    pub fn poll_addresses(&self, ips: impl IntoIterator<Item = IpAddr>) -> Vec<AddressPoll> {
        let (sender, polls) = mpsc::channel();
        for ip in ips {
            let (sender, ports) = (sender.clone(), self.ports);
            let poll = move || drop(sender.send(peer::poll_address(ip, ports, path::STATE, None)));
            // If the thread cannot be spawned, this address is skipped.
            drop(threads::run_task(Box::new(poll)));
        }
        drop(sender);
        polls.into_iter().collect()
    }

    /// Polls all peers and the local dkron immediately. It does not wait for polls in flight, which may be stuck at an
    /// outdated address.
    pub fn poll_all_now(&mut self, peers: Vec<(PeerName, Option<IpAddr>)>) {
        for (peer, pod_ip) in peers {
            let poll = self.peer_poll(peer.clone(), pod_ip);
            let on_result = self.result_sender();
            self.peer_schedules.entry(Name::clone(&peer.pod)).or_default().start(poll, on_result);
        }
        self.poll_local_now();
    }

    pub fn poll_local_now(&mut self) {
        self.local_schedule.start(self.local_poll(), self.result_sender());
    }

    /// Returns a closure that polls `peer`.
    fn peer_poll(&self, peer: PeerName, pod_ip: Option<IpAddr>) -> impl FnOnce() -> Input + use<> {
        let state_path = match &self.status.snapshot().state {
            Some(state) => format!("{}?by={}/{}", path::STATE, state.namespace, state.pod),
            None => path::STATE.to_owned(),
        };
        let ports = self.ports;
        let dkron = Arc::clone(&self.dkron);
        move || peer::poll(&peer, pod_ip, ports, &state_path, dkron.api_proxy())
    }

    /// Returns a closure that polls the local dkron and caches its Serf members.
    fn local_poll(&self) -> impl FnOnce() -> Input + use<> {
        let dkron = Arc::clone(&self.dkron);
        let status = Arc::clone(&self.status);
        move || {
            let (mut view, mut members) = fetch_local_view(&dkron);
            let advertises = status.snapshot().state.as_ref().is_some_and(|state| state.advertised.is_some());
            let retries = if advertises { LEADER_RETRIES } else { 0 };
            for _ in 0..retries {
                let lacks_leader = view.as_ref().is_some_and(|view| view.leader.is_none() && !view.is_leader);
                if !lacks_leader {
                    break;
                }
                std::thread::sleep(LEADER_RETRY_DELAY);
                (view, members) = fetch_local_view(&dkron);
            }
            if view.is_some() {
                status.set_members(members);
            }
            Input::LocalPolled(view)
        }
    }

    fn result_sender(&self) -> impl FnOnce(Input) + use<> {
        let send_input = Arc::clone(&self.send_input);
        move |input| send_input(input)
    }
}

/// Returns the local dkron's view of the cluster, and all of its Serf members unless there are too many to cache.
fn fetch_local_view(dkron: &LocalDkron) -> (Option<DkronView>, Option<Vec<SerfMember>>) {
    let mut members = Vec::new();
    let mut count = 0;
    let view = dkron.fetch_view(LOCAL_POLL_TIMEOUT, &mut |member| {
        count += 1;
        if count <= MAX_CACHED_MEMBERS {
            members.push(member);
        }
    });
    (view, (count <= MAX_CACHED_MEMBERS).then_some(members))
}

#[cfg(test)]
mod tests;
