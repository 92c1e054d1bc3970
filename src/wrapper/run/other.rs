//! The life of anything but a server: an agent, which decides while this carries out, or a command that nothing is known of. Either way
//! this program ends with its child.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal};

use super::events::{Event, Events};
use super::situation::Situation;
use super::{Failure, server};
use crate::common::clock;
use crate::wrapper::agent::{Action, Agent, Input, Me};
use crate::wrapper::child;
use crate::wrapper::exit::Exit;
use crate::wrapper::http_server::board::{Board, Counters, Snapshot};
use crate::wrapper::jobs;
use crate::wrapper::log::line;
use crate::wrapper::process_tree;
use crate::wrapper::report;
use crate::wrapper::signals::{self, Caught};
use crate::wrapper::state_machine::Health;
use crate::wrapper::watch::Turn;
use crate::wrapper::watch::servers::Servers;

struct Life<'a> {
    situation: &'a Situation,
    agent: Agent,
    is_agent: bool,
    /// Where the probes are answered.
    board: Arc<Board>,
    counters: Counters,
    child: Option<Pid>,
    /// How the last child ended.
    ended: Option<Exit>,
    over: Option<Exit>,
}

/// Lives until the child is gone for good.
pub fn run(situation: &Situation, events: &Events) -> Result<Exit, Failure> {
    let is_agent = situation.is_agent();
    let (me, question) = if is_agent { situation.agent() } else { (Me::default(), Vec::new()) };
    if is_agent && !me.asks {
        line("no servers are known to ask after this agent: if it loses them all, nobody will notice");
    }
    let mut servers = me.asks.then(|| (Arc::new(Servers::new(question, situation.ports(), &me.node)), Turn::now()));
    let (agent, counters) = (Agent::new(me), Counters::default());
    let board = Arc::new(Board::new(Snapshot { health: health(is_agent, &agent), state: None, counters }));
    if situation.serves_probes() {
        // dkron's configuration file decides what it is, and the pod's probes may point here.
        server::serve_port(situation, Arc::clone(&board));
    }
    line(if is_agent { "starting an agent" } else { "starting the command as it is written" });
    let mut life = Life { situation, agent, is_agent, board, counters, child: None, ended: None, over: None };
    life.step(Input::Tick)?;
    while life.over.is_none() {
        let now = clock::now().at;
        let mut within = life.agent.next(now).since(now);
        if let Some((servers, turn)) = &mut servers {
            let (servers, sender) = (Arc::clone(servers), events.sender());
            let tell = move |seen| drop(sender.send(Event::Agent(Input::Seen(seen))));
            within = within.min(turn.take(life.agent.pace(now), move || servers.ask(), tell));
        }
        life.wait(events, within)?;
    }
    Ok(life.over.unwrap_or(Exit::System))
}

fn health(is_agent: bool, agent: &Agent) -> Health {
    let unknown = || Err("not followed: its role is not known".into());
    if is_agent { agent.health() } else { Health { live: Ok("alive".into()), ready: unknown() } }
}

impl Life<'_> {
    /// Waits for one event, or until something is due.
    fn wait(&mut self, events: &Events, within: Duration) -> Result<(), Failure> {
        match events.next(within) {
            None => self.step(Input::Tick),
            Some(Event::Agent(input)) => self.step(input),
            Some(Event::Signal(Caught::Child)) => self.reap(),
            Some(Event::Signal(Caught::ForDkron(Signal::TERM | Signal::INT))) if self.is_agent => {
                self.step(Input::Stop)
            }
            Some(Event::Signal(Caught::ForDkron(signal))) => {
                process_tree::tell_dkron(self.child, signal);
                Ok(())
            }
            Some(Event::Signal(Caught::FromTerminal(signal))) => {
                signals::stop_with_group(signal);
                Ok(())
            }
            // Those of servers.
            Some(Event::Input(_)) => Ok(()),
        }
    }

    fn step(&mut self, input: Input) -> Result<(), Failure> {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            for action in self.agent.step(clock::now().at, input) {
                match action {
                    Action::Start => self.start()?,
                    Action::Term => process_tree::tell_dkron(self.child, Signal::TERM),
                    Action::Kill => process_tree::tell_dkron(self.child, Signal::KILL),
                    Action::CountJobs => {
                        let count = |dkron| jobs::running(dkron, self.situation.rpc_port());
                        inputs.push_back(Input::Jobs(self.child.map(process_tree::dkron_of).map_or(0, count)));
                    }
                    Action::Say(saying) => line(saying),
                    Action::Exit(code) => {
                        let exit = self.ended.filter(|exit| exit.code() == code).unwrap_or(Exit::Code(code));
                        report::end(exit, self.counters.orphans);
                        self.over = Some(exit);
                    }
                }
            }
        }
        let health = health(self.is_agent, &self.agent);
        self.board.show(Snapshot { health, state: None, counters: self.counters });
        Ok(())
    }

    fn start(&mut self) -> Result<(), Failure> {
        if self.ended.is_some() {
            process_tree::end_orphaned_plugins();
        }
        self.child = Some(child::start(&self.situation.program, &self.situation.prepared_as_it_is())?);
        self.counters.starts += 1;
        Ok(())
    }

    fn reap(&mut self) -> Result<(), Failure> {
        let Some(exit) = child::reap(&mut self.child, &mut self.counters.orphans) else { return Ok(()) };
        self.ended = Some(exit);
        self.step(Input::Ended(exit.code()))
    }
}
