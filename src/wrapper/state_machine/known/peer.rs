//! Another server: who answers where it should be, and what it says.

use std::net::{IpAddr, SocketAddr};

use super::Known;
use crate::common::moment::Moment;
use crate::common::protocol::state::{Disk, Member, Name, PROTOCOL, Phase, Server, State};
use crate::wrapper::state_machine::input::{DkronView, Look, Outcome, PeerName, Told};

/// Another server of the set.
#[derive(Debug)]
pub struct Peer {
    /// Its names.
    pub name: PeerName,
    /// What the last look found, if that was surely this server.
    pub seen: Option<Seen>,
    /// When the last look that has come back had begun.
    pub asked: Option<Moment>,
    /// The last that it said was that it goes.
    pub said_goodbye: bool,
    /// Its raft configuration, where it has no wrapper to tell that.
    pub raft: Option<Vec<Server>>,
    /// How its dkron shows this server, and since when.
    pub shows_me: Option<(Member, Moment)>,
}

/// A server that answers.
#[derive(Debug)]
pub struct Seen {
    /// Its address.
    pub ip: IpAddr,
    /// What its wrapper says; `None` where it has none, or one that is not understood.
    pub state: Option<State>,
    /// Its dkron, if that serves.
    pub dkron: Option<DkronView>,
}

impl Peer {
    /// One that nobody has looked at.
    pub fn new(name: PeerName) -> Self {
        Self { name, seen: None, asked: None, said_goodbye: false, raft: None, shows_me: None }
    }

    /// Its wrapper's word.
    pub fn state(&self) -> Option<&State> {
        self.seen.as_ref()?.state.as_ref()
    }

    /// What its wrapper is doing.
    pub fn phase(&self) -> Option<Phase> {
        Some(self.state()?.phase)
    }

    /// Its dkron, if that serves.
    pub fn dkron(&self) -> Option<&DkronView> {
        self.seen.as_ref()?.dkron.as_ref()
    }

    /// dkron's name of it: its pod's, where nobody says another one.
    pub fn node(&self) -> &Name {
        self.state().map_or(&self.name.pod, |state| &state.node)
    }

    /// Its wrapper says that it holds nothing and waits.
    pub fn waits_empty(&self) -> bool {
        self.state().is_some_and(|state| state.disk == Disk::Empty && state.phase == Phase::Waiting && !state.up)
    }

    /// Its wrapper says that its disk holds a cluster.
    pub fn holds(&self) -> bool {
        self.state().is_some_and(|state| state.disk != Disk::Empty)
    }

    /// The id of that cluster.
    pub fn cluster_id(&self) -> Option<&Name> {
        self.state().filter(|_| self.holds())?.owner.as_ref()?.cluster_id.as_ref()
    }

    /// Its raft configuration, unless that is unknown or empty.
    pub fn configuration(&self) -> Option<&[Server]> {
        let plain = self.raft.as_deref().filter(|raft| !raft.is_empty());
        self.state().map_or(plain, State::configuration)
    }

    /// It has no wrapper, and its raft had nothing: its bootstrap waits for others, or has stalled.
    pub fn is_plain_and_empty(&self) -> bool {
        self.raft.as_ref().is_some_and(Vec::is_empty)
    }

    /// Nobody has ever led there.
    pub fn was_never_led(&self) -> bool {
        let never = |state: &State| !state.formed && state.disk == Disk::Empty;
        self.state().map_or_else(|| self.is_plain_and_empty(), never)
    }
}

impl Known {
    /// A server of this name is looked at from now on.
    pub fn meet(&mut self, pod: &Name) {
        if *pod == self.me.pod || self.peers.contains_key(pod) {
            return;
        }
        let names = &self.me.peers;
        // Whoever was added later has a name like those of the first.
        let like = |name: &PeerName| name.host.strip_prefix(&*name.pod).map(|rest| format!("{pod}{rest}").into());
        let host = || names.iter().find_map(like).unwrap_or_else(|| pod.clone());
        let named = names.iter().find(|name| name.pod == *pod).cloned();
        let name = named.unwrap_or_else(|| PeerName { pod: pod.clone(), host: host() });
        self.peers.insert(pod.clone(), Peer::new(name));
    }

    /// Who looks at this server is one too, if its name says that it is of the same set: it may have been added later, and Kubernetes be
    /// silent.
    pub fn seen_by(&mut self, pod: &Name) {
        let set = |pod: &Name| pod.rsplit_once('-').map(|(set, _)| set.to_owned());
        if self.desired.is_none() && ordinal(pod).is_some() && set(pod) == set(&self.me.pod) {
            self.meet(pod);
        }
    }

    /// A look at a peer, begun at `asked`, has come back.
    pub fn look(&mut self, pod: &Name, asked: Moment, looks: Outcome<Vec<Look>>) {
        let now = self.now.at;
        let seen = looks.into_iter().flatten().find_map(|look| self.recognise(pod, look));
        // One that was begun before the last that has come back is no news.
        let Some(peer) = self.peers.get_mut(pod).filter(|peer| peer.asked <= Some(asked)) else { return };
        let members = seen.iter().filter_map(|seen| seen.dkron.as_ref()).flat_map(|dkron| &dkron.members);
        let shown = members.into_iter().find(|member| member.name == self.me.node).cloned();
        peer.shows_me = shown.map(|shown| {
            let told = |time: u64| Moment(now.0.saturating_sub(time));
            let same = |(before, _): &(Member, Moment)| before.ip == shown.ip && before.status == shown.status;
            let before = peer.shows_me.take().filter(same).map(|(_, since)| since);
            let since = shown.seen_for.map(told).or(before).unwrap_or(now);
            (shown, since)
        });
        let is_plain = seen.as_ref().is_some_and(|seen| seen.state.is_none() && seen.dkron.is_some());
        peer.raft = peer.raft.take().filter(|_| is_plain);
        (peer.seen, peer.asked) = (seen, Some(asked));
        if peer.seen.is_some() {
            peer.said_goodbye = peer.phase().is_some_and(Phase::stops);
        }
    }

    /// Addresses are used again by others: who answers is this server if its wrapper says so, or Kubernetes.
    fn recognise(&self, pod: &Name, look: Look) -> Option<Seen> {
        let answer = |told| if let Told::Answer(view) = told { Some(view) } else { None };
        let Told::Answer(mut state) = look.wrapper else {
            let dkron = answer(look.dkron).filter(|_| self.address(pod) == Some(look.ip));
            return dkron.map(|dkron| Seen { ip: look.ip, state: None, dkron: Some(dkron) });
        };
        let me = &self.me;
        if (&state.pod, &state.namespace, &state.cluster) != (pod, &me.namespace, &me.cluster) {
            return None;
        }
        if state.protocol != PROTOCOL {
            return Some(Seen { ip: look.ip, state: None, dkron: answer(look.dkron) });
        }
        let members = std::mem::take(&mut state.members);
        let view = |state: &State| DkronView {
            leader: state.leader.clone(),
            leads: state.leads,
            members,
            ..DkronView::default()
        };
        let dkron = if state.up { Some(view(&state)) } else { None };
        Some(Seen { ip: look.ip, state: Some(state), dkron })
    }

    /// Where dkron can join the others at this moment.
    pub fn targets(&self) -> Vec<Name> {
        let serving = self.others().filter_map(|peer| peer.seen.as_ref()).filter(|seen| seen.dkron.is_some());
        serving.map(|seen| seen.ip.to_string().into()).collect()
    }

    /// A server without a wrapper at this address, or any that has not told its raft configuration, and where it does.
    pub fn plain(&mut self, at: Option<SocketAddr>) -> Option<(SocketAddr, &mut Peer)> {
        let port = self.me.rpc_port;
        self.peers.values_mut().find_map(|peer| {
            let seen = peer.seen.as_ref().filter(|seen| seen.state.is_none() && seen.dkron.is_some())?;
            let there = SocketAddr::new(seen.ip, port);
            at.map_or(peer.raft.is_none(), |at| at == there).then_some((there, peer))
        })
    }

    /// Its ordinal is lower than the own one.
    pub fn is_before_me(&self, peer: &Peer) -> bool {
        ordinal(&peer.name.pod) < ordinal(&self.me.pod)
    }
}

/// Number of a pod in its set.
pub fn ordinal(pod: &str) -> Option<u32> {
    pod.rsplit_once('-')?.1.parse().ok()
}
