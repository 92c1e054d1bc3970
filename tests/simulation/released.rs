//! The procedure of the first release in this world. What wrappers tell each other, markers and `desired.json` pass as JSON, as between
//! real ones.

use std::cell::Cell;
use std::net::IpAddr;

use dkron_ha::common::moment::{Moment, Now};
use dkron_ha::common::protocol::state::{Name, State};
use dkron_ha::wrapper::state_machine::{
    Action, Configuration, DkronView, Generation, Health, Input, Launch, Look, Me, Pace, PeerName, Prepare, Reason,
    Storage, Told,
};
use released::init::procedure as old;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// It, and the time that it was told last.
#[derive(Debug)]
pub struct Released {
    procedure: old::Procedure,
    now: Cell<old::Now>,
    /// It has had dkron started, and is to hear of that.
    starts: bool,
    /// What it said last under a code.
    said: Option<Name>,
}

fn as_json<A: Serialize, B: DeserializeOwned>(value: &A) -> B {
    let text = serde_json::to_vec(value).expect("JSON");
    serde_json::from_slice(&text).expect("what both releases read")
}

fn time(now: Now) -> old::Now {
    old::Now { at: old::Moment(now.at.0), in_second: now.in_second }
}

fn told<A, B>(told: Told<A>, pass: impl FnOnce(A) -> B) -> old::Told<B> {
    match told {
        Told::Answer(answer) => old::Told::Answer(pass(answer)),
        Told::Unreadable => old::Told::Unreadable,
        Told::Nobody => old::Told::Nobody,
        Told::Silence => old::Told::Silence,
    }
}

fn view(view: DkronView) -> old::DkronView {
    old::DkronView { leader: as_json(&view.leader), leads: view.leads, members: as_json(&view.members) }
}

/// What it told itself of itself has fields that the present type has not: they pass in the place of the version.
fn state(state: &State) -> old::State {
    serde_json::from_str(&state.version).unwrap_or_else(|_| as_json(state))
}

fn look(look: Look) -> old::Look {
    let wrapper = told(look.wrapper, |told| old::State { protocol: told.protocol, ..state(&told) });
    old::Look { ip: look.ip, by_name: look.by_name, wrapper, dkron: told(look.dkron, view) }
}

fn generation(generation: Generation) -> old::Generation {
    if generation == Generation::Three { old::Generation::Three } else { old::Generation::Four }
}

fn input(input: Input) -> old::Input {
    match input {
        // Its own port does not tell who asks.
        Input::Tick | Input::SeenBy(_) | Input::Probed { .. } | Input::Logs(_) => old::Input::Tick,
        Input::Stop => old::Input::Stop,
        Input::Looked { pod, asked, looks } => {
            let looks = looks.map(|looks| looks.into_iter().map(look).collect());
            old::Input::Looked { pod, asked: old::Moment(asked.0), looks }
        }
        Input::Own(own) => old::Input::Own(own.map(view)),
        Input::Desired(desired, written) => old::Input::Desired(as_json(&desired), old::Moment(written.0)),
        Input::Generation(of) => old::Input::Generation(generation(of)),
        Input::Ended(code) => old::Input::Ended(code),
        Input::Raft(at, told) => {
            let pass = |Configuration { servers, leader }| old::Configuration { servers: as_json(&servers), leader };
            old::Input::Raft(at, told.map(pass))
        }
        Input::Removed(id, outcome) => old::Input::Removed(id, outcome),
        Input::HandedOver(to, outcome) => old::Input::HandedOver(to, outcome),
        Input::Left(outcome) => old::Input::Left(outcome),
        Input::Busy(outcome) => old::Input::Busy(outcome.map(|runs| runs.local)),
    }
}

fn action(action: old::Action) -> Action {
    match action {
        old::Action::Start(launch) => {
            let disk = match &launch.disk {
                old::Prepare::Keep => Prepare::Keep,
                old::Prepare::MoveAside => Prepare::MoveAside,
                old::Prepare::Recover(servers) => Prepare::Recover(as_json(servers)),
            };
            Action::Start(Launch { join: launch.join, expect: launch.expect, disk })
        }
        old::Action::Term => Action::Term,
        old::Action::Kill => Action::Kill,
        old::Action::EndPlugins => Action::EndPlugins,
        old::Action::ListRaft(at) => Action::ListRaft(at),
        old::Action::RemovePeer { at, id } => Action::RemovePeer { at, id },
        old::Action::HandOver(to) => Action::HandOver(to),
        old::Action::Leave => Action::Leave,
        old::Action::AskBusy => Action::AskBusy { led_until: Moment::default() },
        old::Action::Mark(marker) => Action::Mark(as_json(&marker)),
        old::Action::Look => Action::Look,
        old::Action::Say(saying) => Action::Say(Reason::Failed("released", saying.to_string().into())),
        old::Action::Exit(code) => Action::Exit(code),
    }
}

impl Released {
    pub fn new(me: Me) -> Self {
        let size = u32::try_from(me.peers.len()).ok();
        let me = old::Me {
            namespace: me.namespace,
            cluster: me.cluster,
            pod: me.pod,
            node: me.node,
            ip: me.ip,
            peers: me.peers.into_iter().map(|PeerName { pod, host }| old::PeerName { pod, host }).collect(),
            size,
            users_size: size,
            storage: match me.storage {
                Storage::Persistent => old::Storage::Persistent,
                Storage::Ephemeral => old::Storage::Ephemeral,
            },
            generation: generation(me.generation),
            grace: me.grace,
            rpc_port: me.rpc_port,
            disk: as_json(&me.disk),
            marker: me.marker.map(|marker| as_json(&marker)),
            founding: me.new_id,
        };
        Self { procedure: old::Procedure::new(me), now: Cell::default(), starts: false, said: None }
    }

    pub fn step(&mut self, now: Now, heard: Input) -> Vec<Action> {
        self.now.set(time(now));
        let started = std::mem::take(&mut self.starts).then(|| self.procedure.step(time(now), old::Input::Started));
        let wanted = started.into_iter().flatten().chain(self.procedure.step(time(now), input(heard)));
        let wanted: Vec<_> = wanted.map(action).collect();
        self.starts = wanted.iter().any(|action| matches!(action, Action::Start(_)));
        for action in &wanted {
            if let Action::Say(reason) = action {
                let text = reason.to_string();
                if text.contains("DKHA-") {
                    self.said = Some(text.into());
                }
            }
        }
        wanted
    }

    pub fn next(&self, now: Now) -> Moment {
        Moment(self.procedure.next(time(now)).0)
    }

    pub fn pace(&self) -> Pace {
        let pace = self.procedure.pace();
        Pace { peers: pace.peers, own: pace.own }
    }

    pub fn peers(&self) -> Vec<(PeerName, Option<IpAddr>)> {
        let peers = self.procedure.peers(self.now.get()).into_iter();
        peers.map(|(old::PeerName { pod, host }, ip)| (PeerName { pod, host }, ip)).collect()
    }

    pub fn state(&self, now: Now) -> State {
        let state = self.procedure.state(time(now));
        let whole = serde_json::to_string(&state).expect("JSON").into();
        State { version: whole, reason: self.said.clone(), ..as_json(&state) }
    }

    pub fn health(&self) -> Health {
        let health = self.procedure.health(self.now.get());
        Health { live: health.live, ready: health.ready }
    }
}
