//! Servers on loopback that are asked after an agent.

use super::*;
use crate::common::protocol::state::{Member, Status};
use crate::wrapper::agent::Home;
use crate::wrapper::dkron::loopback::{Answers, Loopback, follower, free_port, ip};

fn ports() -> Ports {
    Ports { wrapper: free_port(), dkron: free_port() }
}

fn servers(hosts: &[u8], ports: Ports, node: &str) -> Servers {
    Servers::new(hosts.iter().map(|host| ip(*host).to_string().into()).collect(), ports, &node.into())
}

/// What a wrapper says of an agent that it has never heard of, with this word for whether it knows a leader.
fn told(line: &str, led: &str) -> Option<(u16, String)> {
    let text = format!(r#"{{"namespace":"n","cluster":"a","led":{led},"member":null,"more":[1]}}"#);
    (line == "GET /v1/member/b-0").then_some((200, text))
}

fn home() -> Home {
    Home { namespace: "n".into(), cluster: "a".into() }
}

#[test]
fn the_wrapper_is_asked_and_dkron_only_where_none_tells() {
    let ports = ports();
    let dkron = Loopback::at(1, ports.dkron, follower);
    let asker = servers(&[1], ports, "b-0");
    let plain = asker.ask().expect("an answer of dkron");
    let agent = Member::new("b-0".into(), ip(9), Status::Alive);
    assert_eq!(plain, Seen { home: None, led: true, member: Some(agent) });
    let asked = dkron.asked().len();
    let old: Answers = |_| Some((404, "try one of /v1/state".into()));
    let before = Loopback::at(1, ports.wrapper, old);
    assert_eq!(asker.ask(), Ok(plain), "a wrapper that does not know the question");
    drop(before);
    let asked_again = dkron.asked().len();
    assert!(asked_again > asked);
    let busy = Loopback::at(1, ports.wrapper, |_| None);
    assert!(asker.ask().is_err(), "a wrapper that has no time");
    drop(busy);
    let _wrapper = Loopback::at(1, ports.wrapper, |line| told(line, "true"));
    assert_eq!(asker.ask(), Ok(Seen { home: Some(home()), led: true, member: None }));
    assert_eq!(dkron.asked().len(), asked_again);
}

#[test]
fn another_is_asked_where_one_is_away_or_has_no_leader() {
    let ports = ports();
    let leaderless = Loopback::at(2, ports.wrapper, |line| told(line, "false"));
    let led = Loopback::at(3, ports.wrapper, |line| told(line, "true"));
    let all = servers(&[1, 2, 3], ports, "b-0");
    for _ in 0..6 {
        assert_eq!(all.ask().map(|seen| seen.led), Ok(true));
    }
    assert!(!leaderless.asked().is_empty());
    drop(led);
    assert_eq!(all.ask().map(|seen| seen.led), Ok(false));
    drop(leaderless);
    assert!(all.ask().is_err());
}

#[test]
fn servers_take_turns() {
    let ports = ports();
    let played = [1, 2, 3].map(|host| Loopback::at(host, ports.wrapper, |line| told(line, "true")));
    let all = servers(&[1, 2, 3, 1], ports, "b-0");
    for _ in 0..9 {
        all.ask().expect("an answer");
    }
    assert_eq!(played.each_ref().map(|server| server.asked().len()), [3, 3, 3]);
}

#[test]
fn a_name_that_no_path_can_hold_is_looked_for_in_dkrons_list() {
    let ports = ports();
    let wrapper = Loopback::at(1, ports.wrapper, |line| told(line, "true"));
    let _dkron = Loopback::at(1, ports.dkron, follower);
    assert_eq!(servers(&[1], ports, "b 0").ask().map(|seen| seen.member), Ok(None));
    assert!(wrapper.asked().is_empty());
    assert_eq!(servers(&[], ports, "b-0").ask(), Err("no address".into()));
}
