//! A model of Serf, the gossip protocol with which members find each other, detect failures and leave.
//!
//! Every node keeps a table of all members. Nodes exchange their tables over TCP when they join. Over UDP, they gossip
//! their tables five times a second and probe one member every second.

mod background;
mod coalesce;
mod key;
mod listener;
mod push_pull;
pub mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use coalesce::Coalescer;
pub use coalesce::EventBatch;
use table::{EventKind, Liveness, MemberEvent, MemberRecord, MemberTable, MergeOutcome};

use super::address;
use super::log::Logger;
use super::member::Member;
use super::random;
use super::sync::lock;
use super::wire;

/// The timeout for connecting to another Serf member to exchange member lists, and also for that member's response.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a node stays in the status `leaving` before it announces that it has left.
const LEAVE_INTENT_DELAY: Duration = Duration::from_millis(300);

/// How long a node keeps gossiping after it has left, so that the other members learn of it.
const LEAVE_PROPAGATION_DELAY: Duration = Duration::from_secs(1);

/// How long Serf takes to decide which of two nodes with the same name may keep it.
const NAME_CONFLICT_DELAY: Duration = Duration::from_millis(3200);

/// The timeout for asking another member which address it has for a name that two nodes claim.
const NAME_QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// A request over TCP.
#[derive(Serialize, Deserialize)]
enum Request {
    /// Sends the caller's member records, and asks for the receiver's.
    Sync(Vec<MemberRecord>),
    /// Asks which address the receiver has for the member with this name.
    AddressOf(String),
}

#[derive(Serialize, Deserialize)]
enum Response {
    Sync(Vec<MemberRecord>),
    AddressOf(Option<SocketAddr>),
}

/// A message with the sender's `--encrypt` key. Nothing is encrypted, but a node with another key ignores the message.
#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    encrypt_key: String,
    body: T,
}

#[derive(Serialize, Deserialize)]
struct Datagram {
    kind: DatagramKind,
    records: Vec<MemberRecord>,
}

#[derive(Serialize, Deserialize)]
enum DatagramKind {
    Gossip,
    /// A probe of the member named `target`. A node with another name does not acknowledge it.
    Ping {
        target: String,
        probe_id: u64,
    },
    Ack {
        probe_id: u64,
    },
}

pub struct Config {
    pub name: String,
    pub bind: SocketAddr,
    pub advertise: SocketAddr,
    pub tags: BTreeMap<String, String>,
    pub encrypt_key: String,
    /// How long a failed member stays in the member list before it is removed.
    pub reconnect_timeout: Duration,
}

/// One node's Serf instance.
pub struct Serf {
    name: String,
    advertise: SocketAddr,
    /// The port that this node listens on, which is also the default port for the addresses that it joins.
    bind_port: u16,
    encrypt_key: String,
    reconnect_timeout: Duration,
    table: Mutex<MemberTable>,
    coalescer: Mutex<Coalescer>,
    events: Sender<EventBatch>,
    udp: UdpSocket,
    /// The IDs of probes that have been acknowledged, until the probing thread collects them.
    acked_probes: Mutex<BTreeSet<u64>>,
    resolving_name_conflict: AtomicBool,
    shutdown: AtomicBool,
    log: Logger,
}

impl Serf {
    /// Binds the sockets and starts the background threads. Member events are sent to `events`.
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    pub fn start(config: Config, events: Sender<EventBatch>, log: Logger) -> io::Result<Arc<Self>> {
        let tcp = TcpListener::bind(config.bind)?;
        let udp = UdpSocket::bind(config.bind)?;
        let now = Instant::now();
        let local_record = MemberRecord {
            name: config.name.clone(),
            ip: config.advertise.ip(),
            port: config.advertise.port(),
            tags: config.tags,
            incarnation: 1,
            liveness: Liveness::Alive,
            is_leaving: false,
        };
        let serf = Arc::new(Self {
            name: config.name,
            advertise: local_record.address(),
            bind_port: config.bind.port(),
            encrypt_key: config.encrypt_key,
            reconnect_timeout: config.reconnect_timeout,
            table: Mutex::new(MemberTable::new(local_record, now)),
            coalescer: Mutex::default(),
            events,
            udp,
            acked_probes: Mutex::default(),
            resolving_name_conflict: AtomicBool::new(false),
            shutdown: AtomicBool::new(false),
            log,
        });
        let local_join = MemberEvent { kind: EventKind::Join, member: serf.local_member() };
        lock(&serf.coalescer).push(local_join, now);
        let tcp_server = Arc::clone(&serf);
        thread::spawn(move || tcp_server.serve_tcp(&tcp));
        let udp_server = Arc::clone(&serf);
        thread::spawn(move || udp_server.serve_udp());
        let timers = Arc::clone(&serf);
        thread::spawn(move || timers.run_timer_loop());
        let prober = Arc::clone(&serf);
        thread::spawn(move || prober.run_probe_loop());
        Ok(serf)
    }

    pub fn local_member(&self) -> Member {
        lock(&self.table).local_member()
    }

    /// All known members, including this node and members that have failed or left.
    pub fn members(&self) -> Vec<Member> {
        lock(&self.table).members()
    }

    pub fn is_shut_down(&self) -> bool {
        self.shutdown.load(Ordering::SeqCst)
    }

    /// Replaces this node's tags. Like Serf, this blocks for about as long as it takes to gossip the change.
    pub fn set_tags(self: &Arc<Self>, tags: BTreeMap<String, String>) {
        let event = lock(&self.table).update_local(Instant::now(), |local| local.tags = tags);
        self.handle_outcome(MergeOutcome::from_events(vec![event]));
        if !lock(&self.table).live_peers().is_empty() {
            thread::sleep(random::add_jitter(background::GOSSIP_INTERVAL / 2));
        }
    }

    /// Joins a Serf cluster by exchanging member lists with every address that `hosts` resolve to. Returns how many
    /// addresses answered, including this node's own if it is among them.
    ///
    /// # Errors
    /// Returns the last error if `hosts` is not empty and no address answered.
    pub fn join(self: &Arc<Self>, hosts: &[String]) -> Result<usize, String> {
        let mut joined = 0;
        let mut last_error = String::new();
        for host in hosts {
            match address::resolve_all(host, self.bind_port) {
                Ok(addresses) => {
                    for address in addresses {
                        match self.sync_with(address) {
                            Ok(()) => joined += 1,
                            Err(error) => last_error = format!("{address}: {error}"),
                        }
                    }
                }
                Err(error) => last_error = error,
            }
        }
        if joined == 0 && !hosts.is_empty() { Err(last_error) } else { Ok(joined) }
    }

    /// Sends this node's list of Serf members to the node at `address`, and merges the list that comes back.
    fn sync_with(self: &Arc<Self>, address: SocketAddr) -> io::Result<()> {
        let local_records = lock(&self.table).records_to_gossip();
        let Response::Sync(remote_records) = self.call(address, Request::Sync(local_records), SYNC_TIMEOUT)? else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        self.merge_records(&remote_records);
        Ok(())
    }

    fn call(&self, address: SocketAddr, request: Request, timeout: Duration) -> io::Result<Response> {
        let mut stream = wire::dial(&address.to_string(), timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        wire::send(&mut stream, &Envelope { encrypt_key: self.encrypt_key.clone(), body: request })?;
        wire::receive(&mut stream)
    }

    /// Announces that this node is leaving, gives the announcement time to spread, and shuts Serf down.
    pub fn leave(self: &Arc<Self>) {
        if self.is_shut_down() {
            return;
        }
        if !lock(&self.table).live_peers().is_empty() {
            lock(&self.table).update_local(Instant::now(), |local| local.is_leaving = true);
            // Like every announcement, this one waits for the next round of gossip.
            thread::sleep(background::GOSSIP_INTERVAL / 2);
            self.gossip_to_all();
            thread::sleep(LEAVE_INTENT_DELAY);
        }
        let event = lock(&self.table).update_local(Instant::now(), |local| {
            local.is_leaving = true;
            local.liveness = Liveness::Left;
        });
        self.handle_outcome(MergeOutcome::from_events(vec![event]));
        self.gossip_to_all();
        thread::sleep(LEAVE_PROPAGATION_DELAY);
        self.shut_down();
        // Give the listener threads time to notice the shutdown, so that the node no longer answers after this returns.
        thread::sleep(2 * listener::SHUTDOWN_POLL_INTERVAL);
    }

    fn shut_down(&self) {
        if !self.shutdown.swap(true, Ordering::SeqCst) {
            self.log.warning("agent: Serf shutdown detected, quitting", &[]);
        }
    }

    fn merge_records(self: &Arc<Self>, records: &[MemberRecord]) {
        let now = Instant::now();
        for record in records {
            let outcome = lock(&self.table).merge(record, now);
            self.handle_outcome(outcome);
        }
    }

    /// Acts on a change to the member list: queues the resulting member events, and starts resolving a name conflict if
    /// the change revealed a new one.
    fn handle_outcome(self: &Arc<Self>, outcome: MergeOutcome) {
        let now = Instant::now();
        for event in outcome.events {
            lock(&self.coalescer).push(event, now);
        }
        if outcome.has_name_conflict && !self.resolving_name_conflict.swap(true, Ordering::SeqCst) {
            let serf = Arc::clone(self);
            thread::spawn(move || serf.resolve_name_conflict());
        }
    }

    /// Decides whether this node may keep its name when another node claims it too. Asks the live members which address
    /// they have for the name, and counts each answer as a vote. Unless a majority votes for this node's address, Serf
    /// shuts down. The rest of the process keeps running.
    ///
    /// Unless a majority of the votes is for this node's address, Serf shuts down. The rest of the process keeps
    /// running.
    fn resolve_name_conflict(&self) {
        let deadline = Instant::now() + NAME_CONFLICT_DELAY;
        // In the vote on which address may keep the contested name, this node votes for its own.
        let mut total_votes = 1;
        let mut votes_for_local = 1;
        let peers = lock(&self.table).live_peers();
        for peer in peers {
            let response = self.call(peer.address(), Request::AddressOf(self.name.clone()), NAME_QUERY_TIMEOUT);
            if let Ok(Response::AddressOf(Some(address))) = response {
                total_votes += 1;
                votes_for_local += usize::from(address == self.advertise);
            }
        }
        thread::sleep(deadline.saturating_duration_since(Instant::now()));
        if votes_for_local > total_votes / 2 {
            self.resolving_name_conflict.store(false, Ordering::SeqCst);
        } else {
            self.shut_down();
        }
    }
}
