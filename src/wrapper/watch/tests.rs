//! Looks at servers on loopback.

use std::net::TcpListener;
use std::sync::mpsc::{self, Receiver};

use super::*;
use crate::common::protocol::state::PROTOCOL;
use crate::wrapper::dkron::loopback::{Answers, Loopback, follower, free_port, ip};
use crate::wrapper::state_machine::{Look, Outcome, Told};

const SOON: Duration = Duration::from_secs(20);

/// What a wrapper of another version may say.
const STATE: &str = r#"{"protocol":7,"version":"9","namespace":"n","cluster":"a","pod":"a-0","node":"a-0","phase":"dreaming",
    "disk":"state","formed":true,"up":true,"more":[1]}"#;

fn ports() -> Ports {
    Ports { wrapper: free_port(), dkron: free_port() }
}

fn peer(pod: &str, host: &str) -> PeerName {
    PeerName { pod: pod.into(), host: host.into() }
}

fn wrapper(line: &str) -> Option<(u16, String)> {
    (line == "GET /v1/state?by=n/a-0").then(|| (200, STATE.into()))
}

/// What one look at `a-0` finds, whose name leads to this host.
fn looks(named: u8, kubernetes: Option<u8>, ports: Ports) -> Outcome<Vec<Look>> {
    match peer::look(&peer("a-0", &ip(named).to_string()), kubernetes.map(ip), ports, "/v1/state?by=n/a-0") {
        Input::Looked { looks, .. } => looks,
        other => panic!("{other:?}"),
    }
}

/// Addresses, whether a name gave them, and whether a wrapper answered.
fn seen(looks: &Outcome<Vec<Look>>) -> Vec<(IpAddr, bool, bool)> {
    let looks = looks.as_deref().expect("an address");
    looks.iter().map(|look| (look.ip, look.by_name, matches!(look.wrapper, Told::Answer(_)))).collect()
}

#[test]
fn a_wrapper_that_tells_is_enough_where_it_is_understood() {
    let looks_at = |answers: Answers| {
        let ports = ports();
        let (_wrapper, dkron) = (Loopback::at(1, ports.wrapper, answers), Loopback::at(1, ports.dkron, follower));
        let look = looks(1, None, ports).expect("an address").remove(0);
        let Told::Answer(state) = look.wrapper else { panic!("{look:?}") };
        assert_eq!(matches!(look.dkron, Told::Answer(_)), !dkron.asked().is_empty());
        (state.protocol, !dkron.asked().is_empty())
    };
    let ours = |line: &str| {
        wrapper(line)
            .map(|(status, body)| (status, body.replace("\"protocol\":7", &format!("\"protocol\":{PROTOCOL}"))))
    };
    assert_eq!(looks_at(ours), (PROTOCOL, false));
    assert_eq!(looks_at(wrapper), (7, true), "what its dkron says, everybody understands");
}

#[test]
fn dkron_is_asked_where_no_wrapper_tells() {
    let ports = ports();
    let _dkron = Loopback::at(1, ports.dkron, follower);
    let wrapper_told = |answers: Option<Answers>| {
        let _wrapper = answers.map(|answers| Loopback::at(1, ports.wrapper, answers));
        let look = looks(1, None, ports).expect("an address").remove(0);
        assert!(matches!(look.dkron, Told::Answer(_)), "{look:?}");
        look.wrapper
    };
    assert_eq!(wrapper_told(None), Told::Nobody);
    assert_eq!(wrapper_told(Some(|_| None)), Told::Silence);
    assert_eq!(wrapper_told(Some(|_| Some((404, String::new())))), Told::Unreadable);
    assert_eq!(wrapper_told(Some(|_| Some((200, "{}".into())))), Told::Unreadable);
    assert_eq!(wrapper_told(Some(|_| Some((503, STATE.into())))), Told::Unreadable);
}

#[test]
fn the_name_is_asked_where_the_peer_is_not_where_kubernetes_says() {
    let ports = ports();
    let _wrapper = Loopback::at(7, ports.wrapper, wrapper);
    let _stranger =
        Loopback::at(8, ports.wrapper, |line| wrapper(line).map(|(status, body)| (status, body.replace("a-0", "b-0"))));
    assert_eq!(seen(&looks(9, Some(7), ports)), [(ip(7), false, true)]);
    assert_eq!(seen(&looks(7, Some(9), ports)), [(ip(9), false, false), (ip(7), true, true)], "nobody is there");
    assert_eq!(seen(&looks(7, Some(8), ports)), [(ip(8), false, true), (ip(7), true, true)], "somebody else is");
    let nameless = peer("a-0", &format!("{}.", "a".repeat(70)));
    let none = peer::look(&nameless, None, ports, "/v1/state?by=n/a-0");
    assert!(matches!(none, Input::Looked { looks: Err(_), .. }), "{none:?}");
    let known = peer::look(&nameless, Some(ip(9)), ports, "/v1/state?by=n/a-0");
    assert!(matches!(known, Input::Looked { looks: Ok(_), .. }), "{known:?}");
}

/// A watch, and the pods of the peers whose looks have come back.
fn watch(wrapper: u16) -> (Watch, Receiver<Name>) {
    let (sender, heard) = mpsc::channel();
    let tell: Tell = Arc::new(move |input| {
        if let Input::Looked { pod, .. } = input {
            drop(sender.send(pod));
        }
    });
    let board = Arc::new(Board::new(crate::wrapper::http_server::answer::tests::snapshot()));
    let ports = Ports { wrapper, dkron: free_port() };
    (Watch::new(ports, Arc::new(OwnDkron::new(ports.dkron, None, None)), board, tell), heard)
}

#[test]
fn each_is_looked_at_once_at_a_time_and_at_its_pace() {
    let listener = TcpListener::bind(("127.0.0.7", 0)).expect("a port");
    let (mut watch, heard) = watch(listener.local_addr().expect("its address").port());
    let all = || vec![(peer("a-0", "127.0.0.7"), None), (peer("a-1", "127.0.0.8"), None)];
    let pace = |peers| Pace { peers, own: Duration::from_secs(3600) };
    watch.look(all(), pace(Duration::ZERO));
    assert_eq!(&*heard.recv_timeout(SOON).expect("a look"), "a-1", "the other one is silent");
    for _ in 0..5 {
        watch.look(all(), pace(Duration::ZERO));
        assert_eq!(&*heard.recv_timeout(SOON).expect("a look"), "a-1", "while that look lasts");
    }
    let left = watch.look(all(), pace(Duration::from_secs(1000)));
    assert!((Duration::from_secs(900)..Duration::from_secs(1000)).contains(&left), "{left:?}");
    // Whoever has to know it now does not wait for the silence of the first look.
    let silent = listener.accept().expect("the first look");
    watch.look_at_all(all());
    let (stream, _) = listener.accept().expect("one beside it");
    drop(stream);
    let mut both = [(); 2].map(|()| heard.recv_timeout(SOON).expect("a look"));
    both.sort();
    assert_eq!(both.map(|pod| pod.to_string()), ["a-0", "a-1"]);
    drop(silent);
}
