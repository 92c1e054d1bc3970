//! The life of a server: the procedure decides, this carries out.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal};

use super::Failure;
use super::events::{Event, Events};
use super::requests::Requests;
use super::situation::Situation;
use crate::common::clock;
use crate::common::dkron_args::is_dkron;
use crate::common::protocol::desired_file::DesiredFile;
use crate::common::protocol::notices::Notices;
use crate::common::protocol::state::{Disk, Name};
use crate::wrapper::child;
use crate::wrapper::disk::DataDir;
use crate::wrapper::dkron::own::OwnDkron;
use crate::wrapper::exit::Exit;
use crate::wrapper::http_server::board::{Board, Counters, Snapshot};
use crate::wrapper::http_server::serve::Port;
use crate::wrapper::log::{line, warn};
use crate::wrapper::notices;
use crate::wrapper::process_tree;
use crate::wrapper::report;
use crate::wrapper::signals::{self, Caught};
use crate::wrapper::state_machine::{
    Action, Cure, EVENT_RESERVE, Input, Launch, Prepare, Procedure, Reason, TERMINATED,
};
use crate::wrapper::watch::Watch;

/// Lives as a server of a cluster until dkron is gone for good.
pub fn run(situation: &Situation, events: Events) -> Result<Exit, Failure> {
    let disk = situation.data_dir();
    let procedure = Procedure::new(situation.me(disk.as_ref()));
    let mut server = Server::begin(situation, disk, procedure, events)?;
    server.step(Input::Tick)?;
    while server.over.is_none() {
        server.wait()?;
    }
    server.board.wait_until_notices_are_read(EVENT_RESERVE);
    Ok(server.over.unwrap_or(Exit::System))
}

/// Serves the wrapper's port; that it cannot be had is worth a line, and never dkron's life.
pub fn serve_port(situation: &Situation, board: Arc<Board>) {
    let port = situation.settings.wrapper_port;
    match Port::bind(port).and_then(|bound| bound.serve(board)) {
        Ok(()) => line(format_args!("state and probes are served on port {port}")),
        Err(error) => warn(format_args!("no state and no probes on port {port}: {error}")),
    }
}

struct Server<'a> {
    situation: &'a Situation,
    events: Events,
    procedure: Procedure,
    disk: Option<DataDir>,
    desired: Option<DesiredFile>,
    board: Arc<Board>,
    counters: Counters,
    notices: Notices,
    watch: Watch,
    requests: Requests,
    child: Option<Pid>,
    /// dkron's version is still to be asked for: the answer takes as long as a start, and a first start does not need it.
    asks_generation: bool,
    /// How the last child ended.
    ended: Option<Exit>,
    /// The first signal that asked for an end.
    stopped_by: Option<Signal>,
    over: Option<Exit>,
}

impl<'a> Server<'a> {
    fn begin(
        situation: &'a Situation,
        disk: Option<DataDir>,
        procedure: Procedure,
        events: Events,
    ) -> Result<Self, Failure> {
        let now = clock::now();
        let asks_generation = procedure.state(now).disk == Disk::Empty;
        let counters = Counters::default();
        let state = procedure.state(now);
        let notices = Notices::new(Name::clone(&state.namespace), Name::clone(&state.pod), now.at);
        let snapshot = Snapshot { health: procedure.health(), state: Some(state), counters };
        let board = Arc::new(Board::new(snapshot));
        board.note(&notices);
        // Before anybody else is asked: all of them may ask at the same moment.
        serve_port(situation, Arc::clone(&board));
        let dkron = Arc::new(OwnDkron::new(
            situation.http_port(),
            situation.settings.pod_ip,
            situation.settings.door.as_deref(),
        ));
        let tell = events.teller();
        let watch = Watch::new(situation.ports(), Arc::clone(&dkron), Arc::clone(&board), Arc::clone(&tell));
        let node = procedure.state(now).node;
        let mut server = Self {
            situation,
            procedure,
            disk,
            desired: situation.desired(),
            board,
            counters,
            notices,
            watch,
            requests: Requests::new(dkron, node, tell),
            events,
            child: None,
            asks_generation,
            ended: None,
            stopped_by: None,
            over: None,
        };
        server.read_desired()?;
        Ok(server)
    }

    /// Waits for one event, or until something is due.
    fn wait(&mut self) -> Result<(), Failure> {
        let now = clock::now();
        let look = self.watch.look(self.procedure.peers(), self.procedure.pace());
        match self.events.next(look.min(self.procedure.next(now).since(now.at))) {
            None => self.step(Input::Tick)?,
            Some(Event::Input(input)) => self.step(input)?,
            Some(Event::Signal(caught)) => self.signal(caught)?,
            // Those of agents.
            Some(Event::Agent(_)) => {}
        }
        self.reap()?;
        if let Some(pod) = self.board.asked_by() {
            self.step(Input::SeenBy(pod))?;
        }
        self.read_desired()
    }

    fn step(&mut self, input: Input) -> Result<(), Failure> {
        self.count(&input);
        let wanted = self.procedure.step(clock::now(), input);
        // What is decided is shown before it is done: of two that ask each other, one hears it in any case.
        self.show();
        wanted.into_iter().try_for_each(|action| self.carry_out(action))
    }

    fn show(&self) {
        let now = clock::now();
        let (health, state) = (self.procedure.health(), Some(self.procedure.state(now)));
        self.board.show(Snapshot { health, state, counters: self.counters });
    }

    fn read_desired(&mut self) -> Result<(), Failure> {
        let Some(file) = &mut self.desired else { return Ok(()) };
        match file.look(clock::now().at) {
            Ok(None) => Ok(()),
            Ok(Some((desired, written))) => self.step(Input::Desired(desired, written)),
            Err(why) => {
                warn(format_args!("{} {why}", self.situation.settings.desired.display()));
                Ok(())
            }
        }
    }

    fn carry_out(&mut self, action: Action) -> Result<(), Failure> {
        match action {
            Action::Start(launch) => return self.start(&launch),
            Action::Term => process_tree::tell_dkron(self.child, Signal::TERM),
            Action::Kill => process_tree::tell_dkron(self.child, Signal::KILL),
            Action::EndPlugins => process_tree::end_orphaned_plugins(),
            Action::ListRaft(at) => self.requests.list_raft(self.dkron(), at),
            Action::RemovePeer { at, id } => self.requests.remove_peer(self.dkron(), at, id),
            Action::ReadLogs(servers) => self.requests.read_logs(servers),
            Action::HandOver(to) => self.requests.hand_over(to),
            Action::Leave => self.requests.leave(),
            Action::AskBusy { led_until } => self.requests.busy(led_until),
            Action::Probe => self.requests.probe(),
            Action::Mark(marker) => {
                if let Some(Err(error)) = self.disk.as_ref().map(|disk| disk.mark(&marker)) {
                    warn(format_args!("the marker beside the raft state could not be written: {error}"));
                }
            }
            Action::Look => {
                // The look is to begin later than what asked for it, by a clock of milliseconds.
                std::thread::sleep(Duration::from_millis(1));
                self.watch.look_at_all(self.procedure.peers());
            }
            Action::Say(reason) => self.say(&reason),
            Action::Exit(code) => self.over = Some(self.exit(code)),
        }
        Ok(())
    }

    fn say(&mut self, reason: &Reason) {
        match reason {
            Reason::Cured(Cure::Empty) => self.counters.stall_cures += 1,
            Reason::Cured(Cure::Unseen) => self.counters.zombie_restarts += 1,
            Reason::Died(..) | Reason::DiesAlways(_) => self.counters.deaths += 1,
            _ => {}
        }
        if self.notices.hear(reason, clock::now().at) {
            self.board.note(&self.notices);
        }
        if notices::sort(reason).is_some_and(|sort| sort.warning) { warn(reason) } else { line(reason) }
    }

    /// Counts what the own dkron answered.
    fn count(&mut self, input: &Input) {
        match input {
            Input::HandedOver(_, Ok(())) => self.counters.hand_overs += 1,
            Input::HandedOver(_, Err(_)) => self.counters.hand_overs_failed += 1,
            Input::Left(Ok(())) => self.counters.leaves += 1,
            _ => {}
        }
    }

    fn start(&mut self, launch: &Launch) -> Result<(), Failure> {
        let prepared = match &launch.disk {
            Prepare::Keep => Ok(()),
            Prepare::MoveAside => self.disk.as_ref().map_or(Ok(()), DataDir::move_aside),
            Prepare::Recover(servers) => self.disk.as_ref().map_or(Ok(()), |disk| disk.write_peers_json(servers)),
        };
        if let Err(error) = prepared {
            warn(format_args!("the raft directory could not be prepared: {error}"));
        }
        self.child = Some(child::start(&self.situation.program, &self.situation.prepared(launch))?);
        self.counters.starts += 1;
        self.watch.look_at_dkron();
        if std::mem::take(&mut self.asks_generation) {
            self.requests.generation(self.dkron());
        }
        Ok(())
    }

    /// dkron's program. Where a script hides its place, the running one shows it.
    fn dkron(&self) -> Option<PathBuf> {
        let running = || process_tree::program_of(process_tree::dkron_of(self.child?));
        let known = self.situation.dkron().map(Path::to_owned);
        known.or_else(|| running().filter(|file| is_dkron(file.as_os_str())))
    }

    fn signal(&mut self, caught: Caught) -> Result<(), Failure> {
        let (signal, reached_dkron) = match caught {
            // All that have ended are reaped after each event.
            Caught::Child => return Ok(()),
            Caught::ForDkron(signal) => (signal, false),
            Caught::FromTerminal(signal) => (signal, true),
        };
        match signal {
            Signal::TERM | Signal::INT => {
                self.stopped_by.get_or_insert(signal);
                return self.step(Input::Stop);
            }
            Signal::QUIT if self.child.is_none() => self.over = Some(Exit::Signal(signal.as_raw())),
            _ if !reached_dkron => process_tree::tell_dkron(self.child, signal),
            _ => {}
        }
        if reached_dkron {
            signals::stop_with_group(signal);
        }
        Ok(())
    }

    fn reap(&mut self) -> Result<(), Failure> {
        let Some(exit) = child::reap(&mut self.child, &mut self.counters.orphans) else { return Ok(()) };
        self.ended = Some(exit);
        self.step(Input::Ended(exit.code()))
    }

    /// How this program ends when the procedure says so.
    fn exit(&self, code: u8) -> Exit {
        match (self.ended, self.stopped_by) {
            (Some(exit), _) if exit.code() == code => {
                report::end(exit, self.counters.orphans);
                exit
            }
            (_, Some(signal)) if self.child.is_none() && code == TERMINATED => {
                line(format_args!("ended by {} while dkron was not running", signals::name(signal)));
                Exit::Signal(signal.as_raw())
            }
            _ => Exit::Code(code),
        }
    }
}
