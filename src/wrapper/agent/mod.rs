//! The life of an agent: its dkron is restarted where its servers have lost sight of it and nothing runs on it. A pure state machine as
//! the [`state_machine`](super::state_machine) of servers: [`Input`]s and the time go in, [`Action`]s come out.

mod saying;

use std::mem;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::state_machine::{Health, Outcome};
use crate::common::moment::Moment;
use crate::common::protocol::state::{Member, Name, Status};

pub use saying::Saying;

/// Time between two questions while the servers see it: a dkron without a wrapper lists every agent for an answer.
const CALM: Duration = Duration::from_secs(20);

/// The same while they do not.
const HURRY: Duration = Duration::from_secs(5);

/// The same for a while after a start, since the pod is ready with the answer.
const BEGINNING: Duration = Duration::from_secs(1);

/// Whom the servers miss for so long does not come back by itself: serf of a lost agent only tries old addresses. A start takes a
/// second, and gossip a few more.
const PATIENCE: Duration = Duration::from_secs(15);

/// Agents that were lost at the same moment do not restart at the same moment: each by its name, up to so many milliseconds later.
const SPREAD: u32 = 15_000;

/// Pauses between restarts that did not help grow up to this.
const LONGEST: Duration = Duration::from_secs(15 * 60);

/// A dkron that is being restarted gets at least this long to exit, however short the grace period.
const MIN_EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Nothing is due.
const LONG: Duration = Duration::from_secs(3600);

/// What never changes while the wrapper lives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Me {
    /// dkron's node name.
    pub node: Name,
    /// There are names or addresses of servers to ask.
    pub asks: bool,
    /// They are surely those that it joins: by its own words, or since the webhook made it join them.
    pub sure: bool,
    /// Their cluster, where the webhook said it.
    pub home: Option<Home>,
    /// The pod's termination grace period.
    pub grace: Duration,
}

/// A cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// Its namespace.
    pub namespace: Name,
    /// Its name.
    pub cluster: Name,
}

/// How the serf of one server sees one member, as its wrapper tells it: what the wrapper of an agent asks for, over and over, and
/// therefore short.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// The server's cluster; a plain dkron does not know.
    #[serde(flatten)]
    pub home: Option<Home>,
    /// Its dkron knows a leader.
    pub led: bool,
    /// The member; `None` if it has never heard of it.
    pub member: Option<Member>,
}

/// What happens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Time has passed; the first one begins the life.
    Tick,
    /// The servers were asked after this agent; `Err` where none answered.
    Seen(Outcome<Seen>),
    /// Answer to [`Action::CountJobs`]: jobs that run here.
    Jobs(usize),
    /// dkron ended with this exit code (128 + n after signal n).
    Ended(u8),
    /// TERM or INT came.
    Stop,
}

/// One thing to do, in the order given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start dkron; answered by `Ended` one day.
    Start,
    /// Send TERM to dkron.
    Term,
    /// Send KILL to dkron.
    Kill,
    /// Count the jobs that run here; answered by `Jobs`.
    CountJobs,
    /// Tell people.
    Say(Saying),
    /// End this program as dkron ended, with this code.
    Exit(u8),
}

/// What a life goes through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    New,
    Running,
    /// dkron was told to end then, to be started again.
    Restarting(Moment),
    /// TERM came.
    Stopping,
}

/// The life of one agent.
///
/// Drive it with [`step`](Self::step) for each input and with [`Input::Tick`] not later than at [`next`](Self::next), and do
/// what it returns, in order.
#[derive(Debug)]
pub struct Agent {
    me: Me,
    stage: Stage,
    /// When dkron was started last, and how often since it was last seen.
    started: Moment,
    starts: u32,
    /// A server that knows a leader saw it when it was last asked.
    is_seen: bool,
    /// A server has heard of it: they belong together.
    is_known: bool,
    /// Since when such servers have missed it.
    missed: Option<Moment>,
    /// Why nothing is done about that was told.
    told: bool,
    out: Vec<Action>,
}

impl Agent {
    /// An agent that is still to be started.
    pub fn new(me: Me) -> Self {
        let (is_known, started) = (me.sure, Moment::default());
        let (stage, out) = (Stage::New, Vec::new());
        Self { me, stage, started, starts: 0, is_seen: false, is_known, missed: None, told: false, out }
    }

    /// Takes in one input; returns what is to be done now.
    pub fn step(&mut self, now: Moment, input: Input) -> Vec<Action> {
        match (input, self.stage) {
            (Input::Tick, Stage::Restarting(since)) if now.since(since) >= self.exit_timeout() => {
                self.stage = Stage::Restarting(now);
                self.out.push(Action::CountJobs);
            }
            (Input::Seen(seen), Stage::Running) => self.seen(now, seen),
            (Input::Jobs(jobs), stage) => self.jobs(now, jobs, stage),
            // dkron waits for its jobs by itself, and takes no new ones. A second signal would change the code that it ends with.
            (Input::Stop, Stage::Running) => {
                self.out.extend([Action::Say(Saying::Stopping), Action::Term]);
                self.stage = Stage::Stopping;
            }
            (Input::Stop, Stage::Restarting(_)) => self.stage = Stage::Stopping,
            (Input::Tick, Stage::New) | (Input::Ended(_), Stage::Restarting(_)) => self.start(now),
            (Input::Ended(code), _) => self.out.push(Action::Exit(code)),
            _ => {}
        }
        mem::take(&mut self.out)
    }

    /// When the next [`Input::Tick`] is due at the latest.
    pub fn next(&self, now: Moment) -> Moment {
        if let Stage::Restarting(since) = self.stage { since + self.exit_timeout() } else { now + LONG }
    }

    /// Time between two questions to the servers.
    pub fn pace(&self, now: Moment) -> Duration {
        match self.is_seen {
            true => CALM,
            false if now.since(self.started) < PATIENCE => BEGINNING,
            false => HURRY,
        }
    }

    /// What the probes answer: alive always; ready as the servers see it, where they can be asked.
    pub fn health(&self) -> Health {
        let ready = match (self.me.asks, self.is_seen) {
            (false, _) => Ok("an agent: no servers are known to ask".into()),
            (true, true) => Ok("an agent that its servers see".into()),
            (true, false) => Err("no server that knows a leader sees this agent alive".into()),
        };
        Health { live: Ok("alive".into()), ready }
    }

    /// dkron may be waiting for a run that the wrapper cannot see, such as an HTTP job whose dispatcher has restarted.
    fn exit_timeout(&self) -> Duration {
        self.me.grace.max(MIN_EXIT_TIMEOUT)
    }

    fn start(&mut self, now: Moment) {
        (self.stage, self.started) = (Stage::Running, now);
        self.starts += 1;
        self.out.push(Action::Start);
    }

    fn seen(&mut self, now: Moment, seen: Outcome<Seen>) {
        let is_foreign = |seen: &Seen| self.me.home.is_some() && seen.home.is_some() && seen.home != self.me.home;
        let seen = seen.ok().filter(|seen| !is_foreign(seen));
        self.is_known |= seen.as_ref().is_some_and(|seen| seen.member.is_some());
        // Whoever knows no leader may be cut off itself, and nothing would be better after a restart.
        let Some(seen) = seen.filter(|seen| seen.led) else {
            self.missed = None;
            return;
        };
        if seen.member.is_some_and(|member| member.status == Status::Alive) {
            let after = self.missed.take().map(|since| now.since(since));
            if !mem::replace(&mut self.is_seen, true) {
                self.out.push(Action::Say(Saying::Seen(after)));
            }
            (self.starts, self.told) = (1, false);
            return;
        }
        self.is_seen = false;
        let lost = now.since(self.started.max(*self.missed.get_or_insert(now)));
        let patience = PATIENCE.saturating_mul(1 << self.starts.saturating_sub(1).min(8)).min(LONGEST);
        if lost < patience + spread(&self.me.node) {
            return;
        }
        if self.is_known {
            self.out.push(Action::CountJobs);
        } else if !mem::replace(&mut self.told, true) {
            self.out.push(Action::Say(Saying::Unknown));
        }
    }

    fn jobs(&mut self, now: Moment, jobs: usize, stage: Stage) {
        match stage {
            Stage::Running if jobs == 0 => {
                self.stage = Stage::Restarting(now);
                self.out.extend([Action::Say(Saying::Lost), Action::Term]);
            }
            Stage::Running if !mem::replace(&mut self.told, true) => self.out.push(Action::Say(Saying::HeldUp(jobs))),
            Stage::Restarting(_) if jobs == 0 => self.out.extend([Action::Say(Saying::Killing), Action::Kill]),
            _ => {}
        }
    }
}

/// How much later than others an agent of this name acts: the same at each time, and from zero to [`SPREAD`] over all names.
fn spread(name: &str) -> Duration {
    // FNV-1a, which is short and mixes names that differ in a digit.
    let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    Duration::from_millis((hash % SPREAD).into())
}

#[cfg(test)]
mod tests;
