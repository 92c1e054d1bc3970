//! Tests which stored Raft addresses count as another cluster's, and what replaces them.

use super::harness::{Harness, empty_peer, ip, marker, peer_with_state, rpc_address};
use crate::wrapper::state_machine::*;

const ALL: [u32; 3] = [0, 1, 2];

#[test]
fn keeps_the_members_and_gives_the_others_addresses_that_nothing_has() {
    let mut marker = marker(&ALL);
    for (member, number) in marker.members.iter_mut().zip(1..) {
        member.address = format!("10.9.9.{number}:6868").into();
    }
    let mut harness = Harness::new(0, 3, Some(marker.clone()));
    harness.peers.insert(1, peer_with_state(1, &ALL));
    harness.advance(1000);
    let machine = &harness.machine;
    assert_eq!(machine.unverified_addresses(Vec::new), [[10, 9, 9, 2], [10, 9, 9, 3]].map(IpAddr::from).into());

    let replaced = machine.with_own_addresses(&marker.members);
    let addresses: Vec<_> = replaced.iter().map(|member| member.address.to_string()).collect();
    assert_eq!(addresses, [rpc_address(0).to_string(), "127.0.0.2:0".into(), "127.0.0.3:0".into()]);
    assert!(replaced.iter().map(|member| &member.id).eq(marker.members.iter().map(|member| &member.id)));
    assert_eq!(machine.unverified_addresses(|| replaced), machine.unverified_addresses(Vec::new));
    assert!(Harness::in_cluster(0, 1, &ALL).machine.unverified_addresses(|| marker.members.clone()).is_empty());

    harness.send(Input::DkronVersion(DkronVersion::V3));
    assert_eq!(*harness.machine.with_own_addresses(&marker.members)[1].address, rpc_address(1).to_string());
}

#[test]
fn an_address_is_foreign_only_if_another_clusters_server_answers_there() {
    let machine = Harness::in_cluster(0, 0, &ALL).machine;
    let is_foreign = |wrapper, dkron| machine.is_foreign(&AddressPoll { ip: ip(9), from_dns: false, wrapper, dkron });
    let with_wrapper = |state| is_foreign(Reply::Answer(state), Reply::NoResponse);
    assert!(with_wrapper(WrapperState { namespace: "staging".into(), ..empty_peer(2) }));
    assert!(with_wrapper(WrapperState { cluster: "blue".into(), ..empty_peer(2) }));
    assert!(with_wrapper(WrapperState { set_uid: Some("elsewhere".into()), ..empty_peer(2) }));
    assert!(is_foreign(Reply::Refused, Reply::Answer(DkronView::default())));
    assert!(!with_wrapper(empty_peer(2)));
    assert!(!is_foreign(Reply::Refused, Reply::Unreadable) && !is_foreign(Reply::NoResponse, Reply::NoResponse));
}
