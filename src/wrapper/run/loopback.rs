//! Keeps dkron's Serf and RPC ports reachable on the loopback address.
//!
//! The wrapper replaces a wildcard `--bind-addr` with the pod's address, because Raft would publish the wildcard as the
//! leader's address. A probe or another container may rely on the wildcard, so the wrapper forwards their connections.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use crate::wrapper::settings::command::EffectiveConfig;
use crate::wrapper::sys::threads;

/// Starts forwarding dkron's two ports from `127.0.0.1` and `::1` to `pod_ip`, if the user has asked for all addresses.
///
/// Call it once dkron listens, so that it cannot take dkron's port. An address is skipped if the pod lacks its family,
/// or if an earlier call is serving it.
pub fn forward(dkron: &EffectiveConfig, pod_ip: Option<IpAddr>) {
    let Some(pod_ip) = pod_ip.filter(|_| dkron.binds_all_addresses) else { return };
    for target in [dkron.rpc_address(pod_ip), dkron.serf_address(pod_ip)] {
        for loopback in [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
            let Ok(listener) = TcpListener::bind((loopback, target.port())) else { continue };
            let serve = move || listener.incoming().flatten().for_each(|client| drop(relay(client, target)));
            drop(threads::spawn_detached("loopback", Box::new(serve)));
        }
    }
}

/// Copies in both directions, each on a thread. While dkron is not listening, the client's connection is closed at
/// once.
fn relay(client: TcpStream, target: SocketAddr) -> io::Result<()> {
    let client = Arc::new(client);
    let dkron = Arc::new(TcpStream::connect(target)?);
    for (from, to) in [(Arc::clone(&client), Arc::clone(&dkron)), (Arc::clone(&dkron), Arc::clone(&client))] {
        to.set_nodelay(true)?;
        threads::run_task(Box::new(move || {
            drop(io::copy(&mut &*from, &mut &*to));
            drop(to.shutdown(Shutdown::Write));
        }))?;
    }
    Ok(())
}
