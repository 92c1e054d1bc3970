//! Tests of an agent's membership check against mock servers.

use test_support::mock_server::{Behaviour, respond};

use super::*;
use crate::common::protocol::announcement::ClusterRef;
use crate::common::protocol::state::{MemberStatus, SerfMember};
use crate::wrapper::dkron::mocks::{Handler, follower, ip, start_mock};
use crate::wrapper::polling::tests::ports;

fn new_checker(hosts: &[u8], ports: Ports, node: &str) -> MembershipChecker {
    MembershipChecker::new(hosts.iter().map(|host| ip(*host).to_string().into()).collect(), ports, node)
}

/// Responds as a wrapper that does not know the agent. `has_leader` is a JSON boolean.
fn unknown_agent(line: &str, has_leader: &str) -> Behaviour {
    let text = format!(r#"{{"namespace":"n","cluster":"a","led":{has_leader},"member":null,"more":[1]}}"#);
    if line == "GET /v1/member/b-0" { respond(200, text) } else { Behaviour::Close }
}

fn cluster() -> ClusterRef {
    ClusterRef { namespace: "n".into(), cluster: "a".into() }
}

#[test]
fn queries_the_wrapper_and_falls_back_to_dkron() {
    let ports = ports();
    let dkron = start_mock(1, ports.dkron, follower);
    let checker = new_checker(&[1], ports, "b-0");
    let from_dkron = checker.check("b-0", None).expect("a response from dkron");
    let agent = SerfMember::new("b-0".into(), ip(9), MemberStatus::Alive);
    assert_eq!(from_dkron, MemberReport { cluster: None, has_leader: true, member: Some(agent), gossip: None });
    let requests_before = dkron.requests().len();
    let without_route: Handler = |_| respond(404, "try one of /v1/state");
    let old_wrapper = start_mock(1, ports.wrapper, without_route);
    assert_eq!(checker.check("b-0", None), Ok(from_dkron), "an older wrapper lacks the route");
    drop(old_wrapper);
    let requests_after = dkron.requests().len();
    assert!(requests_after > requests_before);
    let busy = start_mock(1, ports.wrapper, |_| Behaviour::Close);
    assert!(checker.check("b-0", None).is_err(), "the wrapper is at its connection limit");
    drop(busy);
    let _wrapper = start_mock(1, ports.wrapper, |line| unknown_agent(line, "true"));
    assert_eq!(
        checker.check("b-0", None),
        Ok(MemberReport { cluster: Some(cluster()), has_leader: true, member: None, gossip: None })
    );
    assert_eq!(dkron.requests().len(), requests_after);
}

#[test]
fn tries_another_server_if_one_is_down_or_leaderless() {
    let ports = ports();
    let leaderless = start_mock(2, ports.wrapper, |line| unknown_agent(line, "false"));
    let with_leader = start_mock(3, ports.wrapper, |line| unknown_agent(line, "true"));
    let checker = new_checker(&[1, 2, 3], ports, "b-0");
    for _ in 0..6 {
        assert_eq!(checker.check("b-0", None).map(|membership| membership.has_leader), Ok(true));
    }
    assert!(!leaderless.requests().is_empty());
    drop(with_leader);
    assert_eq!(checker.check("b-0", None).map(|membership| membership.has_leader), Ok(false));
    drop(leaderless);
    assert!(checker.check("b-0", None).is_err());
}

#[test]
fn spreads_checks_evenly_over_the_servers() {
    let ports = ports();
    let mocks = [1, 2, 3].map(|host| start_mock(host, ports.wrapper, |line| unknown_agent(line, "true")));
    let checker = new_checker(&[1, 2, 3, 1], ports, "b-0");
    for _ in 0..9 {
        checker.check("b-0", None).expect("a response");
    }
    assert_eq!(mocks.each_ref().map(|server| server.requests().len()), [3, 3, 3]);
}

#[test]
fn uses_the_dkron_member_list_for_a_name_that_is_not_url_safe() {
    let ports = ports();
    let wrapper = start_mock(1, ports.wrapper, |line| unknown_agent(line, "true"));
    let _dkron = start_mock(1, ports.dkron, follower);
    assert_eq!(new_checker(&[1], ports, "b 0").check("b 0", None).map(|membership| membership.member), Ok(None));
    assert!(wrapper.requests().is_empty());
    assert_eq!(new_checker(&[], ports, "b-0").check("b-0", None), Err("no server address is known".into()));
}

#[test]
fn asks_the_announced_leader_unless_another_cluster_has_taken_its_address() {
    let ports = ports();
    let _leader = start_mock(1, ports.wrapper, |line| unknown_agent(line, "true"));
    let checker = new_checker(&[], ports, "b-0");
    let mut announced = Announcement { cluster: cluster(), ip: ip(1), labels: [].into() };
    assert_eq!(checker.check("b-0", Some(&announced)).map(|membership| membership.cluster), Ok(Some(cluster())));
    announced.cluster.cluster = "b".into();
    assert!(checker.check("b-0", Some(&announced)).is_err());
}
