//! What takes time and is asked of dkron for the procedure: each on a thread of its own, answered by an input. Where no thread can be had
//! there is no answer, and the procedure asks again.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::common::clock;
use crate::common::moment::Moment;
use crate::common::protocol::state::Name;
use crate::wrapper::command::generation;
use crate::wrapper::dkron::own::OwnDkron;
use crate::wrapper::dkron::{hand_over, log_position, raft_table};
use crate::wrapper::state_machine::{Generation, Input, Outcome, PROBE_TIMEOUT};
use crate::wrapper::threads;
use crate::wrapper::tools::{self, Output};

/// dkron itself gives up 11 s after it began to leave; the procedure waits for 15.
const LEAVE: Duration = Duration::from_secs(15);

/// dkron asks every other server for its jobs before it answers.
const BUSY: Duration = Duration::from_secs(5);

/// The follower answers at once or not at all.
const HAND_OVER: Duration = Duration::from_secs(1);

/// Raft answers within milliseconds, unless it is writing to a slow disk.
const LOG_POSITION_TIMEOUT: Duration = Duration::from_millis(400);

/// Whom requests are sent to and who hears of the answers.
pub struct Requests {
    own: Arc<OwnDkron>,
    node: Name,
    tell: Arc<dyn Fn(Input) + Send + Sync>,
}

impl Requests {
    /// Requests to the own dkron, whose node name is `node`.
    pub fn new(own: Arc<OwnDkron>, node: Name, tell: Arc<dyn Fn(Input) + Send + Sync>) -> Self {
        Self { own, node, tell }
    }

    /// Reads the log positions of these Raft servers, one after another.
    pub fn read_logs(&self, servers: Vec<SocketAddr>) {
        let read = |server| log_position::read(server, LOG_POSITION_TIMEOUT).ok();
        self.ask(move || Input::Logs(servers.into_iter().filter_map(read).collect()));
    }

    /// Asks the follower at `to` to lead.
    pub fn hand_over(&self, to: SocketAddr) {
        self.ask(move || Input::HandedOver(to, hand_over::hand_over(to, HAND_OVER)));
    }

    /// Makes the own dkron leave its cluster.
    pub fn leave(&self) {
        let own = Arc::clone(&self.own);
        self.ask(move || Input::Left(own.leave(LEAVE)));
    }

    /// Counts the runs that concern this server.
    pub fn busy(&self, led_until: Moment) {
        let (own, node) = (Arc::clone(&self.own), Name::clone(&self.node));
        let age = clock::now().at.since(led_until);
        let led_until = SystemTime::now() - age;
        self.ask(move || Input::Busy(own.busy(&node, led_until, BUSY)));
    }

    /// Sends one liveness probe.
    pub fn probe(&self) {
        let own = Arc::clone(&self.own);
        self.ask(move || Input::Probed { timed_out: own.probe_times_out(PROBE_TIMEOUT) });
    }

    /// Asks the server at `at` for its raft configuration, by this `dkron`.
    pub fn list_raft(&self, dkron: Option<PathBuf>, at: SocketAddr) {
        self.ask(move || {
            let output = call(dkron.as_deref(), &["raft", "list-peers", "--rpc-addr", &at.to_string()]);
            Input::Raft(at, output.and_then(|output| raft_table::listed(output.exit.code(), &output.out, &output.err)))
        });
    }

    /// Has the leader at `at` take a server out of raft.
    pub fn remove_peer(&self, dkron: Option<PathBuf>, at: SocketAddr, id: Name) {
        self.ask(move || {
            let words = ["raft", "remove-peer", "--rpc-addr", &at.to_string(), "--peer-id", &id];
            let output = call(dkron.as_deref(), &words);
            Input::Removed(id, output.and_then(|output| raft_table::removed(output.exit.code(), &output.err)))
        });
    }

    /// Asks which dkron this is.
    pub fn generation(&self, dkron: Option<PathBuf>) {
        self.ask(move || generation_of(dkron.as_deref()).map_or(Input::Tick, Input::Generation));
    }

    fn ask(&self, question: impl FnOnce() -> Input + Send + 'static) {
        let tell = Arc::clone(&self.tell);
        drop(threads::begin("request", Box::new(move || tell(question()))));
    }
}

/// How this dkron deals with addresses, if it can be asked: that takes as long as a start.
pub fn generation_of(dkron: Option<&Path>) -> Option<Generation> {
    let output = call(dkron, &["version"]).ok()?;
    Some(generation(&(output.out + &output.err)))
}

fn call(dkron: Option<&Path>, words: &[&str]) -> Outcome<Output> {
    let dkron = dkron.ok_or("no dkron program is known to ask with")?;
    tools::call(dkron, words).map_err(|error| error.to_string().into())
}
