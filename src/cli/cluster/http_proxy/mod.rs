//! Chooses the HTTP or SOCKS proxy through which a command reaches the API server, as kubectl does.
//!
//! kube's features `http-proxy` and `socks5` must stay off. With them, kube 5 compares `NO_PROXY` with the address of
//! the proxy instead of the server's, and fails on a `NO_PROXY` with a trailing comma, even in the sidecar.

mod client;
mod no_proxy;
#[cfg(test)]
mod tests;

use std::fmt;

use hyper::Uri;
use hyper::http::uri::{Authority, Scheme};
use percent_encoding::percent_decode_str;

/// The name of the kubeconfig's setting in messages.
const PROXY_URL: &str = "the kubeconfig's proxy-url";

/// A proxy. It is displayed without its credentials.
pub struct Proxy {
    protocol: Protocol,
    /// The host and port.
    address: Authority,
    credentials: Option<Credentials>,
    /// The name of the setting that the proxy comes from.
    setting: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Http,
    Https,
    Socks5,
}

struct Credentials {
    user: String,
    password: String,
}

/// A proxy's URL cannot be used. The message never quotes the URL, because any part of it could be a password.
#[derive(Debug, thiserror::Error)]
#[error("{setting} has {problem}; set it to http://[USER:PASSWORD@]HOST:PORT, or the same with https:// or socks5://")]
pub struct InvalidProxy {
    setting: &'static str,
    problem: &'static str,
}

impl Proxy {
    /// Returns the proxy for `server`, or `None` for a direct connection. `proxy_url` is the kubeconfig's setting. It
    /// takes precedence over the environment, and has no exemptions.
    ///
    /// # Errors
    /// Fails if the URL of the chosen proxy is invalid. Other settings are not checked.
    pub fn select(
        server: &Uri,
        proxy_url: Option<&str>,
        get_env: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, InvalidProxy> {
        if let Some(url) = proxy_url.filter(|url| !url.is_empty()) {
            return Self::parse(url, PROXY_URL).map(Some);
        }
        let first_set = |names: [&'static str; 2]| {
            names.into_iter().find_map(|name| Some((name, get_env(name).filter(|value| !value.is_empty())?)))
        };
        let names = if is_plain_http(server) { ["HTTP_PROXY", "http_proxy"] } else { ["HTTPS_PROXY", "https_proxy"] };
        let Some((name, url)) = first_set(names) else { return Ok(None) };
        let no_proxy = first_set(["NO_PROXY", "no_proxy"]).map(|(_, list)| list).unwrap_or_default();
        if no_proxy::is_exempt(&no_proxy, server.host().unwrap_or_default(), port_of(server)) {
            return Ok(None);
        }
        Self::parse(&url, name).map(Some)
    }

    fn parse(url: &str, setting: &'static str) -> Result<Self, InvalidProxy> {
        let (scheme, rest) = url.trim().split_once("://").unwrap_or(("http", url.trim()));
        let protocol = match scheme.to_ascii_lowercase().as_str() {
            "http" => Protocol::Http,
            "https" => Protocol::Https,
            // With either scheme, the proxy resolves the server's name.
            "socks5" | "socks5h" => Protocol::Socks5,
            _ => return Err(InvalidProxy { setting, problem: "an unsupported scheme" }),
        };
        // Remove the credentials first, so that a `/` or `@` in a password cannot make a part of it look like the host.
        let (credentials, location) = match rest.rsplit_once('@') {
            Some((credentials, location)) => (Some(Credentials::parse(credentials)), location),
            None => (None, rest),
        };
        let address = parse_address(location, protocol.default_port())
            .ok_or(InvalidProxy { setting, problem: "an invalid host or port" })?;
        Ok(Self { protocol, address, credentials, setting })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}://{} (from {})", self.protocol.scheme(), self.address, self.setting)
    }
}

impl Protocol {
    fn scheme(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Socks5 => "socks5",
        }
    }

    fn default_port(self) -> u16 {
        match self {
            Self::Http => 80,
            Self::Https => 443,
            Self::Socks5 => 1080,
        }
    }
}

impl Credentials {
    /// Parses the percent-encoded `USER:PASSWORD` or `USER` of a URL.
    fn parse(text: &str) -> Self {
        let decode = |part| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let (user, password) = text.split_once(':').unwrap_or((text, ""));
        Self { user: decode(user), password: decode(password) }
    }
}

/// Parses `HOST[:PORT][/PATH]`, and ignores the path.
fn parse_address(location: &str, default_port: u16) -> Option<Authority> {
    let address: Authority = location.split('/').next()?.parse().ok()?;
    if address.as_str() == address.host() {
        return format!("{address}:{default_port}").parse().ok();
    }
    (!address.host().is_empty() && address.port().is_some()).then_some(address)
}

fn is_plain_http(server: &Uri) -> bool {
    server.scheme() == Some(&Scheme::HTTP)
}

fn port_of(server: &Uri) -> u16 {
    let protocol = if is_plain_http(server) { Protocol::Http } else { Protocol::Https };
    server.port_u16().unwrap_or(protocol.default_port())
}
