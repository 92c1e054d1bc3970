//! How the wrapper resolves the names of its peers, tested against a fake DNS server on the loopback interface.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use serde_json::json;
use test_support::wait::eventually;

use crate::fakes::FakeServer;
use crate::namespaces::unshare_mount;
use crate::test_pod::{TestPod, leader_state, peer_state};

const DNS_SERVER_IP: &str = "127.0.0.153";

/// The fake DNS server has to listen on the standard DNS port, because `resolv.conf` cannot specify a port.
const DNS_PORT: u16 = 53;

const HEADER_LENGTH: usize = 12;

const RECORD_TYPE_A: u16 = 1;

/// Starts a DNS server that resolves a single name. Returns the set in which it records every queried name.
fn start_dns_server(socket: UdpSocket, known_name: &'static str, ip: Ipv4Addr) -> Arc<Mutex<BTreeSet<String>>> {
    let queried_names = Arc::new(Mutex::new(BTreeSet::new()));
    let recorder = Arc::clone(&queried_names);
    thread::spawn(move || {
        let mut packet = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut packet) {
            let Some(question) = parse_question(&packet[..length]) else { continue };
            recorder.lock().expect("an unpoisoned lock").insert(question.name.clone());
            let is_known = question.name == known_name;
            let _ = socket.send_to(&build_reply(&packet[..question.end], is_known, question.record_type, ip), client);
        }
    });
    queried_names
}

struct Question {
    name: String,
    record_type: u16,
    /// The offset in the packet at which the question ends.
    end: usize,
}

/// Parses the first question of a DNS query.
fn parse_question(packet: &[u8]) -> Option<Question> {
    let mut offset = HEADER_LENGTH;
    let mut name = String::new();
    loop {
        let label_length = usize::from(*packet.get(offset)?);
        offset += 1;
        if label_length == 0 {
            break;
        }
        name.push_str(std::str::from_utf8(packet.get(offset..offset + label_length)?).ok()?);
        name.push('.');
        offset += label_length;
    }
    let record_type = u16::from_be_bytes([*packet.get(offset)?, *packet.get(offset + 1)?]);
    // The question ends with its type and class fields, which take two bytes each.
    Some(Question { name, record_type, end: offset + 4 })
}

/// Builds the reply to `query`, which must end after its first question.
fn build_reply(query: &[u8], is_known: bool, record_type: u16, ip: Ipv4Addr) -> Vec<u8> {
    let answer_count = u8::from(is_known && record_type == RECORD_TYPE_A);
    let mut reply = query.to_vec();
    // Build the DNS header. It keeps the query's ID, and has new flags (with the response code NOERROR or NXDOMAIN) and
    // the record counts of the four sections.
    let code_flags = if is_known { 0x80 } else { 0x83 };
    reply[2..HEADER_LENGTH].copy_from_slice(&[0x81, code_flags, 0, 1, 0, answer_count, 0, 0, 0, 0]);
    if answer_count == 1 {
        // The answer record: a pointer to the name in the question, type A, class IN, a TTL of 1 s, and a data length
        // of 4 bytes.
        reply.extend_from_slice(&[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4]);
        reply.extend_from_slice(&ip.octets());
    }
    reply
}

#[test]
fn resolves_peers_only_by_their_fully_qualified_names() {
    let Some(unshare) = unshare_mount() else { return };
    let Ok(socket) = UdpSocket::bind((DNS_SERVER_IP, DNS_PORT)) else {
        test_support::skip::report(&format!("this user cannot bind {DNS_SERVER_IP}:{DNS_PORT}"));
        return;
    };
    let peer_ip = Ipv4Addr::new(127, 0, 0, 17);
    let queried_names = start_dns_server(socket, "a-1.a.n.svc.k8s.corp.", peer_ip);
    let pod = TestPod::with_peers(0, &["--server"]).with_data_dir();
    let resolv_conf = pod.path("resolv.conf");
    let search = "search n.svc.k8s.corp svc.k8s.corp k8s.corp\noptions ndots:5 timeout:1\n";
    fs::write(&resolv_conf, format!("nameserver {DNS_SERVER_IP}\n{search}")).expect("write resolv.conf");
    let peer = FakeServer::wrapper(peer_ip, pod.wrapper_port, &peer_state(1, json!({})));

    let mount_script = format!("mount --bind '{}' /etc/resolv.conf && exec \"$0\" \"$@\"", resolv_conf.display());
    let wrapper = pod
        .wrapper_command(&[0, 1, 2])
        .prefix(&[&*unshare, &["sh", "-c", &mount_script]].concat())
        .env("DKRON_HA_PEERS", "a-0.a.n.svc,a-1.a.n.svc,a-2.a.n.svc")
        .spawn();
    wrapper.wait_for_text("stderr", "waiting for a leader");
    eventually("the wrapper to poll the peer", || peer.connection_count() > 2);
    assert!(!pod.has_dkron_started(), "dkron must not start while a-2 does not resolve");

    // The peer reports 127.0.0.11 as its IP, but the wrapper must join the IP that the peer's name resolves to.
    let mut state = leader_state(1);
    state["leader"]["rpcAddr"] = json!("127.0.0.17:6868");
    peer.set_state(&state);
    let launch = pod.capture_launch(wrapper);
    let join_flags: Vec<_> = launch.args_and_env.iter().filter(|arg| arg.starts_with("--join")).collect();
    assert_eq!(join_flags, ["--join=127.0.0.17"]);
    assert!(pod.raft_calls().contains("--rpc-addr 127.0.0.17:6868"), "{}", pod.raft_calls());

    let queried_names = queried_names.lock().expect("an unpoisoned lock").clone();
    let expected = [1, 2].map(|ordinal| format!("a-{ordinal}.a.n.svc.k8s.corp."));
    assert_eq!(queried_names, BTreeSet::from(expected), "the search list must not be used");
}
