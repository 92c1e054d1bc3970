//! Serves the parts of dkron's HTTP API that the wrapper and the tests use, on `--http-addr`.
//!
//! The web UI, pause and metrics are not modelled.

mod message;
mod restore;
mod routes;

use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use message::Request;

use super::node::Node;

/// Starts the HTTP server. If the address cannot be bound, this only logs an error, as dkron does.
pub fn start(node: &Arc<Node>) {
    let address = &node.settings.http_addr;
    // An address without a host means all interfaces: IPv6 and IPv4 if IPv6 is available, and otherwise only IPv4.
    let listener = match address.strip_prefix(':') {
        Some(port) => {
            TcpListener::bind(format!("[::]:{port}")).or_else(|_| TcpListener::bind(format!("0.0.0.0:{port}")))
        }
        None => TcpListener::bind(address),
    };
    node.log.info("api: Running HTTP server", &[("address", address)]);
    match listener {
        Ok(listener) => {
            let node = Arc::clone(node);
            thread::spawn(move || {
                for stream in listener.incoming().filter_map(Result::ok) {
                    let node = Arc::clone(&node);
                    thread::spawn(move || handle_connection(&node, stream));
                }
            });
        }
        Err(error) => node.log.error("api: Error starting HTTP server", &[("error", &error.to_string())]),
    }
}

fn handle_connection(node: &Arc<Node>, mut stream: TcpStream) {
    let _ = stream.set_nodelay(true);
    let mut buffer = Vec::new();
    while let Ok(request) = Request::read(&mut stream, &mut buffer) {
        let response = routes::handle_request(node, &request);
        if response.write(&mut stream, &node.settings.node_name).is_err() || request.closes_connection {
            return;
        }
    }
}
