//! One look at a peer: who answers where it should be? The wrapper first; dkron only where no wrapper told of itself in a language that
//! is understood.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use super::{Ports, names};
use crate::common::clock;
use crate::common::protocol::state::{Name, PROTOCOL, State};
use crate::wrapper::dkron::{api, http};
use crate::wrapper::state_machine::{Input, Look, PeerName, Told};

/// How long one address may take. Where nobody is, two connections that do not come about take less than a second together.
const PATIENCE: Duration = Duration::from_secs(2);

/// More addresses of one name are not looked at: two families, an old and a new address.
const MOST_ADDRESSES: usize = 4;

/// Looks where Kubernetes says that the peer is, and if it is not there, at the addresses of its name. `question` is the path that its
/// wrapper is asked for.
pub fn look(peer: &PeerName, kubernetes: Option<IpAddr>, ports: Ports, question: &str) -> Input {
    let (pod, asked) = (Name::clone(&peer.pod), clock::now().at);
    let mut looks: Vec<Look> = kubernetes.into_iter().map(|ip| at(ip, false, ports, question)).collect();
    if !looks.iter().any(|look| is_it(look, &pod)) {
        match names::addresses(&peer.host) {
            Ok(found) => {
                for ip in found.into_iter().filter(|ip| Some(*ip) != kubernetes).take(MOST_ADDRESSES) {
                    looks.push(at(ip, true, ports, question));
                }
            }
            Err(why) if looks.is_empty() => return Input::Looked { pod, asked, looks: Err(why) },
            Err(_) => {}
        }
    }
    Input::Looked { pod, asked, looks: Ok(looks) }
}

/// This pod's wrapper answers there, or a dkron without one.
fn is_it(look: &Look, pod: &Name) -> bool {
    match &look.wrapper {
        Told::Answer(state) => state.pod == *pod,
        _ => matches!(look.dkron, Told::Answer(_)),
    }
}

fn at(ip: IpAddr, by_name: bool, ports: Ports, question: &str) -> Look {
    let end = Instant::now() + PATIENCE;
    let wrapper = http::told(ask(SocketAddr::new(ip, ports.wrapper), question, end));
    let dkron = match wrapper {
        Told::Answer(ref state) if state.protocol == PROTOCOL => Told::Silence,
        _ => api::view(SocketAddr::new(ip, ports.dkron), end, &mut drop),
    };
    Look { ip, by_name, wrapper, dkron }
}

/// What a wrapper tells of itself. What it means, and whether its language is ours, is not judged here.
fn ask(wrapper: SocketAddr, question: &str, end: Instant) -> io::Result<State> {
    let (status, body) = http::ask(wrapper, http::Method::Get, question, end)?;
    let told = (status == 200).then(|| serde_json::from_slice(&body).ok()).flatten();
    told.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "no state"))
}
