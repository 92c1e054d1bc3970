//! Runs the slow actions of an agent's state machine, each on a worker thread, and delivers the results as inputs.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use super::context::RunContext;
use super::events::Event;
use crate::common::protocol::announcement::Announcement;
use crate::common::protocol::state::Name;
use crate::wrapper::agent::{Input, Membership};
use crate::wrapper::dkron::exit_delay::ExitDelay;
use crate::wrapper::dkron::gossip::Gossip;
use crate::wrapper::dkron::gossip::message::{Member, MemberList, MemberLiveness};
use crate::wrapper::dkron::local::{accepts_connections, stringify_error};
use crate::wrapper::output::relay::Output;
use crate::wrapper::polling::PollSchedule;
use crate::wrapper::polling::membership::MembershipChecker;
use crate::wrapper::sys::threads;

/// Starts the requests. Their results arrive in the main loop's event queue.
pub struct AgentRequests {
    clients: Arc<Clients>,
    schedule: PollSchedule,
}

/// What the worker threads share.
struct Clients {
    /// dkron's node name, if it is the same at every start. With a wrong name, the servers would report the agent as
    /// missing.
    node: Option<Name>,
    serf_address: SocketAddr,
    rpc_address: SocketAddr,
    /// The address at which dkron is expected to advertise its Serf port.
    advertised: SocketAddr,
    gossip: Gossip,
    checker: MembershipChecker,
    output: Arc<Output>,
    events: Sender<Event>,
}

impl Clients {
    fn send(&self, input: Input) {
        // Sending only fails while the wrapper is exiting.
        drop(self.events.send(Event::AgentInput(input)));
    }

    /// Keeps the agent from exiting during its leave, and again whenever it sends a result to another server because
    /// the run's dispatcher is gone. It waits for such redirects until the wrapper exits, unless an earlier call
    /// already does.
    fn hold_until_results_are_delivered(&self, delay: ExitDelay) {
        let (sender, redirects) = mpsc::sync_channel(1);
        drop(self.output.redirects.set(sender));
        delay.end_after_leave(self.serf_address);
        for () in redirects {
            if let Ok(delay) = ExitDelay::start(self.rpc_address) {
                drop(threads::run_task(Box::new(move || delay.end_after_redirect())));
            }
        }
    }

    /// dkron's node name. If that can change between starts, it is the name of the only live member at dkron's address.
    fn node_name<'a>(&'a self, list: Option<&'a MemberList>) -> Option<&'a str> {
        if let Some(node) = self.node.as_deref() {
            return Some(node);
        }
        let is_local = |it: &&Member| it.address == self.advertised && it.liveness == MemberLiveness::Alive;
        let local: Vec<_> = list?.members.iter().filter(is_local).collect();
        let [only] = local[..] else { return None };
        Some(&only.name)
    }

    /// Asks the local dkron whether it knows a server, and the servers whether they see this agent.
    fn check_membership(&self, announced: Option<&Announcement>) -> Membership {
        let has_started = accepts_connections(self.rpc_address);
        let members = self.gossip.read_members(self.serf_address);
        let node = self.node_name(members.as_ref().ok());
        let own_ip = match &members {
            Ok(list) => list.members.iter().find(|it| Some(&*it.name) == node).map(|it| it.address.ip()),
            // dkron has not started, or has shut Serf down after losing a conflict over its name.
            Err(error) => (error.kind() == ErrorKind::ConnectionRefused).then_some(self.advertised.ip()),
        };
        let knows_server = members.as_ref().ok().map(|list| list.members.iter().any(Member::is_live_server));
        let report = match node {
            Some(node) => self.checker.check(node, announced),
            None => Err("dkron's node name is unknown".into()),
        };
        let has_discovery_failed = self.output.has_discovery_failed.load(Ordering::Relaxed);
        Membership { has_started, has_discovery_failed, knows_server, own_ip, report }
    }
}

impl AgentRequests {
    /// `ip` is the address on which the agent gossips, and `hosts` are the servers that should see it.
    pub fn new(context: &RunContext<'_>, ip: IpAddr, hosts: Vec<Name>, events: Sender<Event>) -> Self {
        let node = context.dkron.node_name.as_deref().map(Name::from);
        let clients = Clients {
            checker: MembershipChecker::new(
                hosts,
                context.ports(),
                context.settings.pod_name.as_deref().unwrap_or_default(),
            ),
            node,
            serf_address: context.dkron.serf_address(ip),
            rpc_address: context.dkron.rpc_address(ip),
            advertised: SocketAddr::new(context.advertised_address(ip).ip(), context.dkron.serf_port),
            gossip: Gossip::new(context.dkron.gossip_key.as_deref()),
            output: Arc::clone(&context.container.status.output),
            events,
        };
        Self { clients: Arc::new(clients), schedule: PollSchedule::default() }
    }

    /// Starts a check of the agent's membership if one is due, and returns the time until the next one is.
    pub fn poll_if_due(&mut self, interval: Duration, announced: Option<Announcement>) -> Duration {
        let [poller, sender] = [&self.clients; 2].map(Arc::clone);
        let poll = move || poller.check_membership(announced.as_ref());
        self.schedule.start_if_due(interval, poll, move |membership| sender.send(Input::Polled(membership)))
    }

    pub fn poll_now(&mut self) {
        self.schedule.reset();
    }

    /// Introduces the agent to the server whose Serf port is at `server`. If no thread can be spawned, the state
    /// machine repeats this action after the next poll.
    pub fn introduce(&self, server: SocketAddr) {
        let clients = Arc::clone(&self.clients);
        drop(threads::run_task(Box::new(move || {
            let members =
                if clients.node.is_none() { clients.gossip.read_members(clients.serf_address).ok() } else { None };
            let node = clients.node_name(members.as_ref()).unwrap_or_default();
            let outcome = stringify_error(clients.gossip.introduce(node, clients.serf_address, server));
            clients.send(Input::Introduced(server, outcome));
        })));
    }

    /// Starts the run that [delays the agent's exit](ExitDelay). The state machine always gets an answer, because it
    /// sends dkron SIGTERM only after that.
    pub fn delay_exit(&self) {
        let clients = Arc::clone(&self.clients);
        let spawned = threads::run_task(Box::new(move || match ExitDelay::start(clients.rpc_address) {
            Ok(delay) => {
                clients.send(Input::ExitDelayed(Ok(())));
                clients.hold_until_results_are_delivered(delay);
            }
            Err(error) => clients.send(Input::ExitDelayed(stringify_error(Err(error)))),
        }));
        if spawned.is_err() {
            self.clients.send(Input::ExitDelayed(stringify_error(spawned)));
        }
    }
}
