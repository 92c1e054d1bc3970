//! Decides whether an API server is exempt from the proxy in the environment, by the rules of Go and so of kubectl.
//!
//! hyper-util's matcher follows curl instead. It knows neither ports nor `*.example.com`, does not apply `*` to IP
//! addresses, lets `.example.com` match `example.com`, and sends loopback addresses through the proxy.

use std::net::IpAddr;

use ipnet::IpNet;

/// Whether `host` and `port` are reached directly. `no_proxy` is the value of `NO_PROXY`, and `host` is written as in a
/// URL, with brackets around an IPv6 address. Malformed entries match nothing.
pub fn is_exempt(no_proxy: &str, host: &str, port: u16) -> bool {
    let address = parse_address(strip_brackets(host));
    if host == "localhost" || address.is_some_and(|address| address.is_loopback()) {
        return true;
    }
    let server = ProxiedServer { name: host.to_ascii_lowercase(), address, port: port.to_string() };
    no_proxy.to_ascii_lowercase().split(',').any(|entry| server.matches(entry.trim()))
}

struct ProxiedServer {
    name: String,
    /// `None` if the server has a name. Names are not resolved.
    address: Option<IpAddr>,
    port: String,
}

impl ProxiedServer {
    fn matches(&self, entry: &str) -> bool {
        if entry == "*" {
            return true;
        }
        if let Ok(network) = entry.parse::<IpNet>() {
            return self.address.is_some_and(|address| network.contains(&address));
        }
        match entry.rsplit_once(':') {
            // An IPv6 address can only have a port if it is in brackets.
            Some((host, port)) if !host.contains(':') || host.starts_with('[') => {
                (port.is_empty() || port == self.port) && self.matches_host(strip_brackets(host))
            }
            _ => self.matches_host(entry),
        }
    }

    fn matches_host(&self, pattern: &str) -> bool {
        if self.address.is_some() {
            return self.address == parse_address(pattern);
        }
        match pattern.strip_prefix("*.").or_else(|| pattern.strip_prefix('.')) {
            Some(domain) => self.is_below(domain),
            None => !pattern.is_empty() && (self.name == pattern || self.is_below(pattern)),
        }
    }

    fn is_below(&self, domain: &str) -> bool {
        self.name.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'))
    }
}

fn strip_brackets(host: &str) -> &str {
    host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host)
}

/// Parses an IP address. `::ffff:10.0.0.1` is the same address as `10.0.0.1`.
fn parse_address(text: &str) -> Option<IpAddr> {
    text.parse().ok().map(|address: IpAddr| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIRECT: bool = true;
    const PROXIED: bool = false;

    /// `NO_PROXY`, the host of a server on port 6443, and the result of Go 1.26's `http.ProxyFromEnvironment`.
    const CASES: &[(&str, &str, bool)] = &[
        ("", "api.example.com", PROXIED),
        ("", "10.1.2.3", PROXIED),
        (",", "api.example.com.", PROXIED),
        // Loopback.
        ("", "localhost", DIRECT),
        ("", "127.0.0.1", DIRECT),
        ("", "127.8.9.10", DIRECT),
        ("", "[::1]", DIRECT),
        ("", "[::ffff:127.0.0.1]", DIRECT),
        ("", "api.localhost", PROXIED),
        ("", "0.0.0.0", PROXIED),
        // The wildcard.
        ("*", "api.example.com", DIRECT),
        ("*", "10.1.2.3", DIRECT),
        ("other.test, *", "[fd00::1]", DIRECT),
        ("*:6443", "api.example.com", PROXIED),
        ("*example.com", "api.example.com", PROXIED),
        ("10.1.*", "10.1.2.3", PROXIED),
        // Domains.
        ("api.example.com", "api.example.com", DIRECT),
        ("example.com", "eu.api.example.com", DIRECT),
        ("example.com", "badexample.com", PROXIED),
        ("example.com", "example.com.test", PROXIED),
        ("example.com", "example.com.", PROXIED),
        ("api.example.com", "example.com", PROXIED),
        (".example.com", "api.example.com", DIRECT),
        (".example.com", "example.com", PROXIED),
        ("*.example.com", "api.example.com", DIRECT),
        ("*.example.com", "example.com", PROXIED),
        ("EXAMPLE.com", "API.example.COM", DIRECT),
        // Ports.
        ("example.com:6443", "api.example.com", DIRECT),
        ("example.com:443", "api.example.com", PROXIED),
        (".example.com:6443", "api.example.com", DIRECT),
        ("example.com:", "api.example.com", DIRECT),
        (":6443", "api.example.com", PROXIED),
        ("10.1.2.3:6443", "10.1.2.3", DIRECT),
        ("10.1.2.3:443", "10.1.2.3", PROXIED),
        ("[fd00::1]:6443", "[fd00::1]", DIRECT),
        ("[fd00::1]:443", "[fd00::1]", PROXIED),
        // Addresses.
        ("10.1.2.3", "10.1.2.3", DIRECT),
        ("10.1.2.3", "10.1.2.30", PROXIED),
        (".2.3", "10.1.2.3", PROXIED),
        ("10.1.2.3", "[::ffff:10.1.2.3]", DIRECT),
        ("FD00:0::1", "[fd00::1]", DIRECT),
        ("fd00::1:6443", "[fd00::1]", PROXIED),
        ("[fd00::1]", "[fd00::1]", PROXIED),
        // Networks.
        ("10.0.0.0/8", "10.1.2.3", DIRECT),
        ("10.9.9.9/8", "10.1.2.3", DIRECT),
        ("10.0.0.0/16", "10.1.2.3", PROXIED),
        ("10.0.0.0/33", "10.0.0.0", PROXIED),
        ("10.0.0.0/8:6443", "10.1.2.3", PROXIED),
        ("0.0.0.0/0", "api.example.com", PROXIED),
        ("fd00::/8", "[fd12::1]", DIRECT),
        ("fd00::/16", "[fd12::1]", PROXIED),
        ("::/0", "10.1.2.3", PROXIED),
        // Lists.
        (" other.test , example.com ,", "api.example.com", DIRECT),
        ("<local>,,not a host,10.0.0.0/8", "10.1.2.3", DIRECT),
        ("other.test example.com", "api.example.com", PROXIED),
        ("other.test;example.com", "api.example.com", PROXIED),
        ("https://api.example.com:6443", "api.example.com", PROXIED),
    ];

    #[test]
    fn exempts_the_same_servers_as_go() {
        for (no_proxy, host, expected) in CASES {
            assert_eq!(is_exempt(no_proxy, host, 6443), *expected, "NO_PROXY={no_proxy:?}, server {host}");
        }
    }
}
