//! The commands for users, which choose a proxy as kubectl does.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Output;

use anyhow::Result;
use hyper::header::{AUTHORIZATION, PROXY_AUTHORIZATION};
use serde_json::{Value, json};
use tokio::net::TcpSocket;

use crate::api_server::VERSION;
use crate::fixture::{Context, Fixture, SERVER_ADDRESS, SERVER_NAME, TOKEN};
use crate::proxy::{CREDENTIALS, ProxyRequest};

/// [`CREDENTIALS`] as they are written in a URL.
const ENCODED_CREDENTIALS: &str = "alice:s3cret%40%3A%2F";

/// Asserts that `check` has reached the API server, and returns the first request to the proxy.
#[track_caller]
fn first_proxy_request(fixture: &Fixture, check: &Output) -> Option<ProxyRequest> {
    assert!(String::from_utf8_lossy(&check.stdout).contains(VERSION), "{check:?}");
    fixture.proxy.take_requests().into_iter().next()
}

fn connect_request(fixture: &Fixture, host: &str) -> ProxyRequest {
    ProxyRequest { action: format!("CONNECT {host}:{}", fixture.api_port), credentials: None }
}

pub fn all_use_https_proxy() -> Result<()> {
    let fixture = Fixture::start()?;
    for command in ["check", "status", "uninject dkron", "jobs export", "jobs missed", "jobs run a", "jobs unblock a"] {
        let output = fixture.run(command, &fixture.context(SERVER_NAME), &[("HTTPS_PROXY", &fixture.proxy_url())])?;
        let expected = connect_request(&fixture, SERVER_NAME);
        assert_eq!(fixture.proxy.take_requests().first(), Some(&expected), "{command}: {output:?}");
        assert!(!fixture.api_server.take_requests().is_empty(), "{command}: {output:?}");
    }
    Ok(())
}

pub fn no_proxy_is_compared_with_the_server() -> Result<()> {
    let fixture = Fixture::start()?;
    let proxy = fixture.proxy_address.to_string();
    let check = |proxy: &str, no_proxy: &str| {
        fixture.run("check", &fixture.context(SERVER_ADDRESS), &[("https_proxy", proxy), ("NO_PROXY", no_proxy)])
    };
    for no_proxy in [SERVER_ADDRESS, "example.com, 0.0.0.0/8,", "*"] {
        assert_eq!(first_proxy_request(&fixture, &check(&proxy, no_proxy)?), None, "{no_proxy}");
    }
    assert_eq!(first_proxy_request(&fixture, &check("not a URL", SERVER_ADDRESS)?), None);
    // The proxy's own address exempts nothing.
    let request = first_proxy_request(&fixture, &check(&proxy, "localhost,127.0.0.1")?);
    assert_eq!(request, Some(connect_request(&fixture, SERVER_ADDRESS)));
    Ok(())
}

pub fn loopback_is_reached_directly() -> Result<()> {
    let fixture = Fixture::start()?;
    let output = fixture.run("check", &fixture.context("127.0.0.1"), &[("HTTPS_PROXY", &fixture.proxy_url())])?;
    assert_eq!(first_proxy_request(&fixture, &output), None);
    Ok(())
}

pub fn proxy_url_takes_precedence() -> Result<()> {
    let fixture = Fixture::start()?;
    let context = Context { proxy_url: Some(fixture.proxy_url()), ..fixture.context("127.0.0.1") };
    let output = fixture.run("check", &context, &[("HTTPS_PROXY", "not a URL"), ("NO_PROXY", "*")])?;
    assert_eq!(first_proxy_request(&fixture, &output), Some(connect_request(&fixture, "127.0.0.1")));
    let output = fixture.run("check --context direct", &context, &[])?;
    assert_eq!(first_proxy_request(&fixture, &output), None);
    Ok(())
}

pub fn only_the_proxy_gets_its_credentials() -> Result<()> {
    let fixture = Fixture::start()?;
    for (scheme, method) in [("http", "CONNECT"), ("https", "CONNECT"), ("socks5", "SOCKS5")] {
        let proxy = format!("{scheme}://{ENCODED_CREDENTIALS}@{}", fixture.proxy_address);
        let output = fixture.run("check", &fixture.context(SERVER_NAME), &[("HTTPS_PROXY", &proxy)])?;
        let action = format!("{method} {SERVER_NAME}:{}", fixture.api_port);
        let expected = ProxyRequest { action, credentials: Some(CREDENTIALS.into()) };
        assert_eq!(first_proxy_request(&fixture, &output), Some(expected), "{scheme}");
        for headers in fixture.api_server.take_requests() {
            assert_eq!(headers[AUTHORIZATION], format!("Bearer {TOKEN}"), "{scheme}");
            assert!(!headers.contains_key(PROXY_AUTHORIZATION), "{scheme}");
        }
    }
    Ok(())
}

pub fn http_proxy_forwards_plain_http() -> Result<()> {
    let fixture = Fixture::start()?;
    let context = Context { server: format!("http://{SERVER_NAME}"), ..Context::default() };
    for (scheme, action) in
        [("http", format!("GET http://{SERVER_NAME}/version")), ("socks5", format!("SOCKS5 {SERVER_NAME}:80"))]
    {
        let proxy = format!("{scheme}://{ENCODED_CREDENTIALS}@{}", fixture.proxy_address);
        let output = fixture.run("check", &context, &[("HTTP_PROXY", &proxy)])?;
        let expected = ProxyRequest { action, credentials: Some(CREDENTIALS.into()) };
        assert_eq!(first_proxy_request(&fixture, &output), Some(expected));
    }
    Ok(())
}

pub fn server_certificate_is_verified() -> Result<()> {
    let fixture = Fixture::start()?;
    let output = fixture.run("check", &fixture.context("other.test"), &[("HTTPS_PROXY", &fixture.proxy_url())])?;
    assert!(String::from_utf8_lossy(&output.stderr).contains("certificate not valid for name"), "{output:?}");
    assert!(fixture.api_server.take_requests().is_empty());
    Ok(())
}

pub fn plugin_gets_the_real_proxy_url() -> Result<()> {
    let fixture = Fixture::start()?;
    let credential = json!({"kind": "ExecCredential", "status": {"token": "plugin-token"}});
    let plugin = format!(r#"printf %s "$KUBERNETES_EXEC_INFO" > "$HOME/input"; echo '{credential}'"#);
    for proxy_url in [None, Some(fixture.proxy_url())] {
        let context = Context { proxy_url, plugin: Some(plugin.clone()), ..fixture.context("127.0.0.1") };
        let output = fixture.run("check", &context, &[])?;
        assert_eq!(first_proxy_request(&fixture, &output).is_some(), context.proxy_url.is_some());
        assert_eq!(fixture.api_server.take_requests()[0][AUTHORIZATION], "Bearer plugin-token");
        let input: Value = serde_json::from_slice(&fs::read(fixture.directory.path().join("input"))?)?;
        assert_eq!(input["spec"]["cluster"]["proxy-url"].as_str(), context.proxy_url.as_deref());
    }
    Ok(())
}

pub fn errors_name_the_proxy_but_no_password() -> Result<()> {
    let fixture = Fixture::start()?;
    // A socket that is bound but does not listen refuses connections, and keeps other programs off its port.
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    let (open, closed) = (fixture.proxy_address, socket.local_addr()?);
    for (scheme, address, cause) in [
        ("http", open, "proxy authorization required"),
        ("socks5", open, "credentials not accepted"),
        ("http", closed, "Connection refused"),
        ("socks5", closed, "Connection refused"),
    ] {
        let message = failure_message(&fixture, &format!("{scheme}://alice:hunter2@{address}"))?;
        let proxy = format!("the proxy {scheme}://{address} (from HTTPS_PROXY) failed");
        let fix = format!("add {SERVER_NAME}:{} to NO_PROXY", fixture.api_port);
        assert!(message.contains(&proxy) && message.contains(cause) && message.contains(&fix), "{message}");
    }
    let message = failure_message(&fixture, &format!("socks4://alice:hunter2@{open}"))?;
    assert!(message.contains("HTTPS_PROXY has an unsupported scheme"), "{message}");
    Ok(())
}

/// Runs `check` with a proxy that does not work and has the password `hunter2`, and returns the error message.
fn failure_message(fixture: &Fixture, proxy: &str) -> Result<String> {
    let output = fixture.run("check", &fixture.context(SERVER_NAME), &[("HTTPS_PROXY", proxy)])?;
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(!format!("{output:?}").contains("hunter2"), "{output:?}");
    Ok(String::from_utf8(output.stderr)?)
}
