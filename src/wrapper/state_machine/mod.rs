//! The procedure: how a server is started, watched and stopped. A pure state machine: [`Input`]s and the time go in,
//! [`Action`]s come out. No socket, process, clock or random source is in here, so that a simulator can drive it.
//!
//! Five principles, each explained in `docs/procedure.md`: one server bootstraps and all others join; joining never blocks; leaving is
//! dkron's own; Kubernetes adds knowledge; what needs a lost disk to go wrong is a person's.
//!
//! | module | what it is |
//! | --- | --- |
//! | `input`, `action` | what goes in, and what comes out |
//! | `known` | what is known, and plain questions about it |
//! | `start`, `watch`, `stop` | what is decided while dkron does not run, while it runs, and after TERM |
//! | `transfer`, `drain`, `full_stop` | how a stop protects job runs, with and without servers that remain |
//! | `liveness` | when dkron is killed |
//! | `raft`, `quorum`, `recovery` | raft's configuration: read, counted, and written anew where it can never elect again |
//! | `reason` | why: what people read |
//! | `times` | every time, with its reason |

mod action;
mod drain;
mod full_stop;
mod input;
mod known;
mod liveness;
mod quorum;
mod raft;
mod reason;
mod recovery;
mod start;
mod stop;
mod times;
mod transfer;
mod wait;
mod watch;

use std::mem;
use std::net::IpAddr;
use std::time::Duration;

pub use action::{Action, Launch, Prepare, TERMINATED};
pub use input::{
    Configuration, DkronView, Generation, Input, LogPosition, Look, Marker, Me, Outcome, PeerName, Runs, Storage, Told,
};
pub use reason::{Cure, Reason, Why};
pub use times::{EVENT_RESERVE, PROBE_TIMEOUT};

use crate::common::moment::{Moment, Now, Since, millis};
use crate::common::protocol::state::{self, Disk, Name, PROTOCOL, Phase, State};
use known::{Known, Peer};
use stop::Stop;
use wait::Wait;
use watch::Child;

/// How often the edges look, while nothing asks for more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// Time between two looks at a peer.
    pub peers: Duration,
    /// Time between two looks at the own dkron.
    pub own: Duration,
}

/// What the probes of the container answer; the text is the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// `/probe/live`, and `/probe/start`.
    pub live: Result<String, String>,
    /// `/probe/ready`.
    pub ready: Result<String, String>,
}

/// What a life goes through.
#[derive(Debug)]
enum Stage {
    /// dkron does not run.
    Waiting(Wait),
    /// dkron runs.
    Running,
    /// TERM came.
    Stopping(Stop),
    /// Nothing is left to do.
    Over,
}

/// The procedure of one server.
///
/// Drive it with [`step`](Self::step) for each input and with [`Input::Tick`] not later than at [`next`](Self::next), and do
/// what it returns, in order.
#[derive(Debug)]
pub struct Procedure {
    known: Known,
    stage: Stage,
    child: Child,
    /// Why it does what it does, in words, and when that was told last.
    reason: (Reason, Name, Moment),
    /// When dkron was told to end.
    ending: Option<Moment>,
    /// When the wrapper restarted dkron last.
    restarted: Option<Moment>,
    /// When dkron died by itself.
    deaths: Vec<Moment>,
    /// No raft configuration is asked for until then: one was, and has not come.
    reading: Option<Moment>,
    /// When a removal was asked for.
    removing: Option<Moment>,
    /// The marker on the disk.
    written: Option<Marker>,
    /// This server is a voter that knows its leader.
    voter: Since,
    out: Vec<Action>,
}

impl Procedure {
    /// The procedure of a server that has just begun.
    pub fn new(me: Me) -> Self {
        let text = Reason::Looking.to_string().into();
        Self {
            known: Known::new(me),
            stage: Stage::Waiting(Wait::new(None)),
            child: Child::default(),
            reason: (Reason::Looking, text, Moment::default()),
            ending: None,
            restarted: None,
            deaths: Vec::new(),
            reading: None,
            removing: None,
            written: None,
            voter: Since::default(),
            out: vec![Action::Say(Reason::Looking)],
        }
    }

    /// Takes in one fact and returns what is to be done.
    pub fn step(&mut self, now: Now, input: Input) -> Vec<Action> {
        self.known.now = now;
        self.known.begun.get_or_insert(now.at);
        self.learn(input);
        self.known.compare();
        self.check_liveness();
        if matches!(self.stage, Stage::Waiting(_) | Stage::Running) {
            self.read_plain();
        }
        match &self.stage {
            Stage::Waiting(_) => self.start(),
            Stage::Running if self.ending.is_none() => self.watch(),
            Stage::Stopping(_) => self.stop(),
            Stage::Running | Stage::Over => {}
        }
        self.voter.track(self.known.follows(), now.at);
        mem::take(&mut self.out)
    }

    fn learn(&mut self, input: Input) {
        match input {
            Input::Tick | Input::HandedOver(_, Ok(())) => {}
            Input::Stop => self.term(),
            Input::Looked { pod, asked, looks } => self.known.look(&pod, asked, looks),
            Input::SeenBy(pod) => self.known.seen_by(&pod),
            Input::Own(view) => self.observe_own(view),
            Input::Desired(desired, written) => self.known.want(desired, written),
            Input::Generation(generation) => self.known.me.generation = generation,
            Input::Ended(code) => self.ended(code),
            Input::Raft(at, told) => {
                let lists_me = told.as_ref().is_ok_and(|told| state::lists(&told.servers, &self.known.me.node));
                if !self.checked(lists_me) {
                    self.read(at, told);
                }
            }
            Input::Removed(id, outcome) => self.removed(&id, outcome),
            Input::Logs(logs) => self.child.transfer.logs_read(logs, self.known.now.at),
            Input::HandedOver(_, Err(why)) => self.transfer_rejected(why),
            Input::Left(outcome) => self.left(outcome.is_ok()),
            Input::Busy(runs) => self.busy(runs),
            Input::Probed { timed_out } => self.child.liveness.probed(timed_out),
        }
    }

    fn observe_own(&mut self, view: Option<DkronView>) {
        if let Some(view) = &view {
            self.child.dispatches.observe(view, self.known.now.at);
        }
        // While dkron waits for its last jobs, its API still shows the members as they were when it left. Peers must not
        // rely on that.
        self.known.look_at_own(view.filter(|view| self.ending.is_none() || view.leader.is_some()));
    }

    /// When the next [`Input::Tick`] is due at the latest.
    pub fn next(&self, now: Now) -> Moment {
        let wait = match &self.stage {
            Stage::Stopping(_) => times::STOP,
            Stage::Running if self.phase() == Phase::Going => times::STOP,
            Stage::Waiting(_) => times::HURRY,
            Stage::Running | Stage::Over => times::CALM,
        };
        now.at + wait
    }

    /// How often the edges are to look.
    pub fn pace(&self) -> Pace {
        match &self.stage {
            // The followers must exit within Raft's election timeout after the leader has left.
            Stage::Stopping(stop) if stop.full.is_some() => Pace { peers: times::OWN, own: times::OWN },
            Stage::Running if self.voter.begun().is_some() && self.child.unseen.begun().is_none() => {
                Pace { peers: times::CALM, own: times::CALM }
            }
            Stage::Waiting(_) => Pace { peers: times::HURRY, own: times::CALM },
            _ => Pace { peers: times::HURRY, own: times::OWN },
        }
    }

    /// Other servers that are to be looked at, with the address that Kubernetes gives them, if it is known.
    pub fn peers(&self) -> Vec<(PeerName, Option<IpAddr>)> {
        self.known.others().map(|peer| (peer.name.clone(), self.known.address(&peer.name.pod))).collect()
    }

    /// What other wrappers are told.
    pub fn state(&self, now: Now) -> State {
        let (known, me) = (&self.known, &self.known.me);
        let own = known.own.as_ref();
        let holds = known.disk != Disk::Empty;
        let members = Some(&known.marker.members).filter(|members| !members.is_empty());
        State {
            protocol: PROTOCOL,
            version: env!("CARGO_PKG_VERSION").into(),
            namespace: me.namespace.clone(),
            cluster: me.cluster.clone(),
            set_uid: known.marker.owner.set_uid.clone(),
            pod: me.pod.clone(),
            node: me.node.clone(),
            ip: me.ip,
            phase: self.phase(),
            disk: known.disk,
            owner: holds.then(|| known.marker.owner.clone()),
            formed: holds || self.child.led,
            expecting: self.child.bootstraps() && !matches!(self.stage, Stage::Waiting(_)),
            complete: known.is_complete,
            reason: Some(self.reason.1.clone()),
            up: own.is_some(),
            leads: known.leads(),
            leader: own.and_then(|own| own.leader.clone()),
            voter_for: self.voter.lasts(now.at).map(millis),
            raft: known.raft.as_ref().map(|raft| &raft.servers).or(members).cloned(),
            members: known.members(now.at),
        }
    }

    fn phase(&self) -> Phase {
        match &self.stage {
            Stage::Waiting(_) => Phase::Waiting,
            Stage::Running if self.child.goes.begun().is_some() => Phase::Going,
            Stage::Running if self.known.own.is_some() && self.ending.is_none() => Phase::Serving,
            Stage::Running => Phase::Starting,
            Stage::Stopping(stop) if stop.is_holding() => Phase::Holding,
            Stage::Stopping(_) | Stage::Over => Phase::Leaving,
        }
    }

    /// What the probes answer.
    pub fn health(&self) -> Health {
        let reason = self.reason.1.to_string();
        Health { live: Ok("alive".into()), ready: if self.is_ready() { Ok(reason) } else { Err(reason) } }
    }

    /// The leader lists this server; or there is none yet, and it is not to be waited for.
    fn is_ready(&self) -> bool {
        let known = &self.known;
        if self.phase().stops() || known.leader().is_some() {
            return known.follows() && !self.phase().stops();
        }
        // Who does not answer may lead.
        let all_answer = || known.others().all(|peer| peer.seen.is_some() || known.address(&peer.name.pod).is_none());
        let never_led = || known.disk == Disk::Empty && known.others().all(Peer::was_never_led);
        never_led() || known.is_waited_for() && all_answer()
    }

    /// This is why the server does what it does from now on: told when that changes, and now and then while it waits.
    fn because(&mut self, reason: Reason) {
        let now = self.known.now.at;
        let (before, _, told) = &self.reason;
        if *before != reason || reason.repeats().is_some_and(|pause| now.since(*told) >= pause) {
            self.reason = (reason.clone(), reason.to_string().into(), now);
            self.out.push(Action::Say(reason));
        }
    }

    /// Something that people may want to know, beside that.
    fn note(&mut self, reason: Reason) {
        self.out.push(Action::Say(reason));
    }

    fn exit(&mut self, code: u8) {
        self.stage = Stage::Over;
        self.out.push(Action::Exit(code));
    }
}

#[cfg(test)]
mod tests;
