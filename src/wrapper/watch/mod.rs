//! Looking at the other servers and at the own dkron, over and over: each look is a short-lived thread, which tells what it saw.
//!
//! | module | what it is |
//! | --- | --- |
//! | `peer` | one look at one peer: who answers where it should be? |
//! | `servers` | of an agent: one question to its servers |
//! | `names` | names to addresses, without waiting for ever |

mod names;
mod peer;
pub mod servers;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::dkron::own::OwnDkron;
use super::http_server::board::Board;
use super::state_machine::{Input, Pace, PeerName};
use super::threads;
use crate::common::names::path;
use crate::common::protocol::state::Name;

/// How long a look at the own dkron may take: a busy machine answers late, and a wrong "no answer" makes a server unready.
const PATIENCE: Duration = Duration::from_secs(2);

/// Of more members none is kept to be asked for: whoever asks has to ask dkron.
const MOST_MEMBERS: usize = 10_000;

/// Who hears what was seen; called by several threads.
pub type Tell = Arc<dyn Fn(Input) + Send + Sync>;

/// Ports on the peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// Of the wrapper.
    pub wrapper: u16,
    /// Of dkron's HTTP API.
    pub dkron: u16,
}

/// When somebody is looked at.
#[derive(Debug)]
pub struct Turn {
    /// When the last look began.
    begun: Option<Instant>,
    /// Held by each look that is under way, too.
    looks: Arc<()>,
}

impl Turn {
    /// The first look is due.
    pub fn now() -> Self {
        Self { begun: None, looks: Arc::new(()) }
    }

    /// Begins a look where the last one has ended, and had begun `pause` ago. Says when the next one may be due; while one is under way,
    /// its end is heard of.
    pub fn take<T>(
        &mut self,
        pause: Duration,
        look: impl FnOnce() -> T + Send + 'static,
        tell: impl FnOnce(T) + Send + 'static,
    ) -> Duration {
        let left = self.begun.map_or(Duration::ZERO, |begun| pause.saturating_sub(begun.elapsed()));
        if Arc::strong_count(&self.looks) > 1 {
            return Duration::MAX;
        }
        if left.is_zero() {
            self.begin(look, tell);
            return Duration::MAX;
        }
        left
    }

    /// Begins a look, whatever else is under way.
    fn begin<T>(&mut self, look: impl FnOnce() -> T + Send + 'static, tell: impl FnOnce(T) + Send + 'static) {
        self.begun = Some(Instant::now());
        let under_way = Arc::clone(&self.looks);
        let work = move || {
            let seen = look();
            drop(under_way);
            tell(seen);
        };
        // Without a thread the next look has to do.
        drop(threads::begin("look", Box::new(work)));
    }
}

/// The watch of a server over its peers and its own dkron.
pub struct Watch {
    ports: Ports,
    dkron: Arc<OwnDkron>,
    /// Gets every member of serf, and knows who this server is.
    board: Arc<Board>,
    tell: Tell,
    own: Turn,
    peers: BTreeMap<Name, Turn>,
}

impl Watch {
    /// Nobody was looked at yet. `tell` hears of every look, by [`Input::Looked`] and [`Input::Own`].
    pub fn new(ports: Ports, dkron: Arc<OwnDkron>, board: Arc<Board>, tell: Tell) -> Self {
        Self { ports, dkron, board, tell, own: Turn::now(), peers: BTreeMap::new() }
    }

    /// Looks at whoever is due: these `peers`, each with its address where Kubernetes tells it, and the own dkron. Says when somebody
    /// else is.
    pub fn look(&mut self, peers: Vec<(PeerName, Option<IpAddr>)>, pace: Pace) -> Duration {
        self.peers.retain(|pod, _| peers.iter().any(|(peer, _)| peer.pod == *pod));
        let mut next = self.own.take(pace.own, self.look_at_own(), self.teller());
        for (peer, ip) in peers {
            let (look, tell) = (self.look_at(peer.clone(), ip), self.teller());
            let turn = self.peers.entry(Name::clone(&peer.pod)).or_insert_with(Turn::now);
            next = next.min(turn.take(pace.peers, look, tell));
        }
        next
    }

    /// Looks at all of them at once, also at those who are just being looked at, perhaps where they no longer are.
    pub fn look_at_all(&mut self, peers: Vec<(PeerName, Option<IpAddr>)>) {
        for (peer, ip) in peers {
            let (look, tell) = (self.look_at(peer.clone(), ip), self.teller());
            let turn = self.peers.entry(Name::clone(&peer.pod)).or_insert_with(Turn::now);
            turn.begin(look, tell);
        }
        self.look_at_dkron();
    }

    /// Looks at the own dkron at once.
    pub fn look_at_dkron(&mut self) {
        self.own.begin(self.look_at_own(), self.teller());
    }

    fn look_at(&self, peer: PeerName, ip: Option<IpAddr>) -> impl FnOnce() -> Input + use<> {
        let by = self.board.shown().state.as_ref().map(|me| format!("?by={}/{}", me.namespace, me.pod));
        let (ports, question) = (self.ports, [path::STATE, &by.unwrap_or_default()].concat());
        move || peer::look(&peer, ip, ports, &question)
    }

    fn look_at_own(&self) -> impl FnOnce() -> Input + use<> {
        let (dkron, board) = (Arc::clone(&self.dkron), Arc::clone(&self.board));
        move || {
            let (mut everybody, mut number) = (Vec::new(), 0);
            let view = dkron.view(PATIENCE, &mut |member| {
                number += 1;
                if number <= MOST_MEMBERS {
                    everybody.push(member);
                }
            });
            if view.is_some() {
                board.show_members((number <= MOST_MEMBERS).then_some(everybody));
            }
            Input::Own(view)
        }
    }

    fn teller(&self) -> impl FnOnce(Input) + use<> {
        let tell = Arc::clone(&self.tell);
        move |input| tell(input)
    }
}

#[cfg(test)]
mod tests;
