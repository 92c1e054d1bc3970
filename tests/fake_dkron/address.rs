//! Resolves the addresses in dkron's flags: templates, default ports, and the address to advertise.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};

pub const DEFAULT_SERF_PORT: u16 = 8946;

/// Replaces `{{ GetPrivateIP }}` with the machine's private IP address, or with nothing if it has none.
///
/// # Errors
/// Fails if `text` contains a malformed template, or any other template.
pub fn expand_template(text: &str) -> Result<String, String> {
    let Some((before, rest)) = text.split_once("{{") else { return Ok(text.to_owned()) };
    let Some((template, after)) = rest.split_once("}}") else {
        return Err(format!("unable to parse address template {text:?}"));
    };
    if template.trim() != "GetPrivateIP" {
        return Err(format!("the fake dkron only supports the address template GetPrivateIP, not {template:?}"));
    }
    let ip = private_ip().map_or(String::new(), |ip| ip.to_string());
    Ok(format!("{before}{ip}{after}"))
}

/// The source address of the default route, if it is in a range that RFC 6890 reserves for private use.
fn private_ip() -> Option<IpAddr> {
    // Connecting a UDP socket sends no packet. It only makes the kernel choose a route and a source address.
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    socket.connect("192.0.2.1:9").ok()?;
    let ip = socket.local_addr().ok()?.ip();
    let IpAddr::V4(v4) = ip else { return None };
    // The shared address space of RFC 6598, 100.64.0.0/10, also counts as private.
    let is_shared = v4.octets()[0] == 100 && v4.octets()[1] & 0xc0 == 64;
    (v4.is_private() || is_shared).then_some(ip)
}

/// Resolves `host`, an IP address or a name with an optional port, to its first socket address.
///
/// # Errors
/// Fails if the lookup fails or finds no address.
pub fn resolve(host: &str, default_port: u16) -> Result<SocketAddr, String> {
    resolve_all(host, default_port)?.first().copied().ok_or_else(|| format!("lookup {host}: no such host"))
}

/// Resolves `host`, an IP address or a name with an optional port, to all of its socket addresses.
///
/// # Errors
/// Fails if the lookup fails.
pub fn resolve_all(host: &str, default_port: u16) -> Result<Vec<SocketAddr>, String> {
    let host = if host.starts_with(':') { format!("0.0.0.0{host}") } else { host.to_owned() };
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, default_port)]);
    }
    let addresses = match host.rsplit_once(':') {
        Some(_) => host.to_socket_addrs(),
        None => (host.as_str(), default_port).to_socket_addrs(),
    };
    addresses.map(Iterator::collect).map_err(|error| format!("lookup {host}: {error}"))
}

/// Chooses the Serf address to advertise to other members.
///
/// The result is `advertise` if that is set. Otherwise it is the bound IP address with the default Serf port, because
/// dkron advertises the default port even when it listens on another one.
///
/// # Errors
/// Fails if an address cannot be resolved. Without `advertise`, also fails if `bind` is a loopback address, or is the
/// wildcard address on a machine with no private IP address.
pub fn choose_advertise_address(advertise: &str, bind: &str) -> Result<SocketAddr, String> {
    let parse_error = |cause: &str| {
        format!("failed to parse advertise address ({advertise}, {bind}, {DEFAULT_SERF_PORT}, false): {cause}")
    };
    if !advertise.is_empty() {
        return resolve(&expand_template(advertise)?, DEFAULT_SERF_PORT).map_err(|error| parse_error(&error));
    }
    let bound_ip = resolve(bind, DEFAULT_SERF_PORT)?.ip();
    if bound_ip.is_loopback() {
        return Err(parse_error("defaulting advertise to localhost is unsafe, please set advertise manually"));
    }
    if bound_ip.is_unspecified() {
        let ip = private_ip().ok_or_else(|| parse_error("no private address"))?;
        return Ok(SocketAddr::new(ip, DEFAULT_SERF_PORT));
    }
    Ok(SocketAddr::new(bound_ip, DEFAULT_SERF_PORT))
}
