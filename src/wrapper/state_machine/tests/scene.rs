//! One server among others that are played: all are looked at, and Kubernetes speaks, as the edges have it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::common::protocol::desired::{Desired, DesiredPod};
use crate::common::protocol::state::{Leader, Member, Owner, Server, Status};
use crate::wrapper::state_machine::*;

/// Between two rounds of looks, milliseconds.
const ROUND: u64 = 250;

/// Address of the server with this ordinal.
pub fn ip(ordinal: u32) -> IpAddr {
    IpAddr::from([10, 0, 0, ordinal as u8])
}

pub fn name(ordinal: u32) -> Name {
    format!("a-{ordinal}").into()
}

pub fn server(ordinal: u32) -> Server {
    Server { id: name(ordinal), address: format!("{}:6868", ip(ordinal)).into(), voter: true }
}

pub fn servers(ordinals: &[u32]) -> Vec<Server> {
    ordinals.iter().copied().map(server).collect()
}

pub fn leader(ordinal: u32) -> Leader {
    Leader { name: name(ordinal), rpc_addr: server(ordinal).address }
}

fn alive(ordinals: &[u32]) -> Vec<Member> {
    ordinals.iter().map(|ordinal| Member::new(name(*ordinal), ip(*ordinal), Status::Alive)).collect()
}

/// A marker of a cluster with these members.
pub fn marker(ordinals: &[u32]) -> Marker {
    let owner = Owner {
        namespace: "n".into(),
        cluster: "a".into(),
        set_uid: Some("set".into()),
        former: Vec::new(),
        cluster_id: Some("id".into()),
    };
    Marker { owner, members: servers(ordinals), elsewhere: Vec::new(), complete: false }
}

/// What the wrapper of an empty server says while it waits.
pub fn empty(ordinal: u32) -> State {
    let mut procedure = Scene::of(ordinal, 3, None).procedure;
    procedure.step(Now::default(), Input::Tick);
    procedure.state(Now::default())
}

/// The same of one that has a cluster of these members.
pub fn holds(ordinal: u32, members: &[u32]) -> State {
    State {
        disk: Disk::State,
        formed: true,
        owner: Some(marker(members).owner),
        raft: Some(servers(members)),
        ..empty(ordinal)
    }
}

/// The same of one whose dkron serves, follows this leader, and sees all members.
pub fn follows(ordinal: u32, of: u32, members: &[u32]) -> State {
    State {
        phase: Phase::Serving,
        up: true,
        leads: ordinal == of,
        leader: Some(leader(of)),
        voter_for: Some(1_000),
        members: alive(members),
        ..holds(ordinal, members)
    }
}

/// A server and what is around it.
pub struct Scene {
    pub procedure: Procedure,
    pub now: Now,
    /// What the others' wrappers say; whoever is missing does not answer.
    pub others: BTreeMap<u32, State>,
    /// The own dkron.
    pub own: Option<DkronView>,
    /// What raft lists, whoever is asked.
    pub raft: Vec<Server>,
    pub desired: Option<Desired>,
    /// dkron's tool reaches this server alone.
    pub only_own: Option<IpAddr>,
    /// Everything that was said.
    pub said: Vec<Reason>,
    /// What `/v1/busy` answers.
    pub runs: Outcome<Runs>,
    pub probes_time_out: bool,
    /// The Raft term of every server.
    pub term: u64,
    /// The index of the last entry in the leader's log.
    pub last_index: u64,
    /// How many log entries the servers with these ordinals lack.
    pub lag: BTreeMap<u32, u64>,
    me: u32,
    wanted: Vec<Action>,
}

impl Scene {
    /// The server with this ordinal, of a set that was made with so many, with this beside its raft state.
    pub fn of(ordinal: u32, size: u32, marker: Option<Marker>) -> Self {
        let host = |pod: Name| PeerName { host: format!("{pod}.a.n.svc.").into(), pod };
        Self::new(Me {
            namespace: "n".into(),
            cluster: "a".into(),
            pod: name(ordinal),
            node: name(ordinal),
            ip: Some(ip(ordinal)),
            peers: (0..size).map(|ordinal| host(name(ordinal))).collect(),
            storage: Storage::Persistent,
            generation: Generation::Four,
            grace: Duration::from_secs(300),
            rpc_port: 6868,
            http_port: 8080,
            disk: if marker.is_some() { Disk::State } else { Disk::Empty },
            marker,
            new_id: Some("new".into()),
        })
    }

    pub fn new(me: Me) -> Self {
        let ordinal = known::ordinal(&me.pod).expect("an ordinal");
        let size = me.peers.len() as u32;
        let mut scene = Self {
            procedure: Procedure::new(me),
            now: Now { at: Moment(1_000_000), in_second: 700 },
            others: BTreeMap::new(),
            own: None,
            raft: Vec::new(),
            desired: None,
            only_own: None,
            said: Vec::new(),
            runs: Ok(Runs::default()),
            probes_time_out: false,
            term: 1,
            last_index: 100,
            lag: BTreeMap::new(),
            me: ordinal,
            wanted: Vec::new(),
        };
        scene.want(size, &(0..size).collect::<Vec<_>>());
        scene
    }

    /// A server whose dkron runs and follows this leader, with these members, all of them well.
    pub fn in_cluster(ordinal: u32, of: u32, members: &[u32]) -> Self {
        let mut scene = Self::of(ordinal, members.len() as u32, Some(marker(members)));
        for other in members.iter().filter(|other| **other != ordinal) {
            scene.others.insert(*other, follows(*other, of, members));
        }
        scene.raft = servers(members);
        scene.pass(500);
        scene.serve(Some(of), members);
        scene.pass(2_000);
        scene.wants();
        scene
    }

    /// The own dkron serves, names this leader and sees these.
    pub fn serve(&mut self, of: Option<u32>, sees: &[u32]) {
        let leads = of == Some(self.me);
        self.own = Some(DkronView { leader: of.map(leader), leads, members: alive(sees), unhealthy: false });
    }

    /// Kubernetes wants so many, and has these pods.
    pub fn want(&mut self, replicas: u32, pods: &[u32]) {
        let pod = |ordinal: &u32| DesiredPod {
            name: name(*ordinal),
            uid: name(*ordinal),
            ip: Some(ip(*ordinal)),
            deleting: false,
            formed: false,
        };
        self.desired = Some(Desired {
            replicas,
            ordinals_start: 0,
            set_uid: "set".into(),
            set_deleting: false,
            ordered_ready: false,
            grace_seconds: None,
            pods: pods.iter().map(pod).collect(),
        });
    }

    pub fn hear(&mut self, input: Input) {
        let wanted = self.procedure.step(self.now, input);
        for action in &wanted {
            match action {
                Action::ListRaft(at) => {
                    let told = Configuration { servers: self.raft.clone(), leader: None };
                    let known = self.only_own.is_none_or(|own| own == at.ip());
                    let unknown = "rpc error: code = Unimplemented desc = unknown service types.v1.Dkron";
                    self.hear(Input::Raft(*at, if known { Ok(told) } else { Err(unknown.into()) }));
                }
                Action::AskBusy { .. } => self.hear(Input::Busy(self.runs.clone())),
                Action::ReadLogs(servers) => {
                    self.hear(Input::Logs(servers.iter().map(|server| self.log(*server)).collect()));
                }
                Action::Probe => self.hear(Input::Probed { timed_out: self.probes_time_out }),
                Action::Say(reason) => self.said.push(reason.clone()),
                _ => {}
            }
        }
        self.wanted.extend(wanted);
    }

    fn log(&self, server: SocketAddr) -> LogPosition {
        let lag = self.lag.iter().find(|(ordinal, _)| ip(**ordinal) == server.ip()).map_or(0, |(_, lag)| *lag);
        LogPosition { server, term: self.term, index: self.last_index - lag }
    }

    /// So many milliseconds pass, with a round of looks each quarter of a second.
    pub fn pass(&mut self, time: u64) {
        let end = self.now.at.0 + time;
        while self.now.at.0 < end {
            self.now.at.0 += ROUND;
            if let Some(desired) = self.desired.clone() {
                self.hear(Input::Desired(desired, self.now.at));
            }
            for (peer, address) in self.procedure.peers() {
                let state = known::ordinal(&peer.pod).and_then(|ordinal| self.others.get(&ordinal)).cloned();
                let look = |state| Look {
                    ip: address.unwrap_or(ip(99)),
                    by_name: true,
                    wrapper: Told::Answer(state),
                    dkron: Told::Silence,
                };
                let looks = state.map(|state| vec![look(state)]).ok_or("no address".into());
                self.hear(Input::Looked { pod: peer.pod, asked: self.now.at, looks });
            }
            self.hear(Input::Own(self.own.clone()));
            self.hear(Input::Tick);
        }
    }

    /// What was wanted since this was asked last, without what is said and read.
    pub fn wants(&mut self) -> Vec<Action> {
        let passes = |action: &Action| {
            matches!(
                action,
                Action::Say(_) | Action::ListRaft(_) | Action::ReadLogs(_) | Action::AskBusy { .. } | Action::Probe
            )
        };
        std::mem::take(&mut self.wanted).into_iter().filter(|action| !passes(action)).collect()
    }

    /// The marker that was written last since this was asked.
    pub fn marked(&mut self) -> Option<Marker> {
        let marked = |action| if let Action::Mark(marker) = action { Some(marker) } else { None };
        self.wants().into_iter().filter_map(marked).last()
    }

    /// How dkron was started since this was asked last.
    pub fn starts(&mut self) -> Option<Launch> {
        self.wants().into_iter().find_map(|action| if let Action::Start(launch) = action { Some(launch) } else { None })
    }

    /// Why it does what it does.
    pub fn reason(&self) -> &Reason {
        &self.procedure.reason.0
    }

    pub fn is_ready(&self) -> bool {
        self.procedure.health().ready.is_ok()
    }
}
