use super::*;

const SERVER: &str = "https://api.example.com";

/// Describes the result of the selection. `environment` is a list of `NAME=VALUE`, separated by spaces.
fn select(server: &'static str, proxy_url: Option<&str>, environment: &str) -> String {
    let get_env = |name: &str| {
        environment.split(' ').find_map(|variable| Some(variable.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
    };
    match Proxy::select(&Uri::from_static(server), proxy_url, get_env) {
        Ok(Some(proxy)) => proxy.to_string(),
        Ok(None) => "direct".into(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn reads_the_same_variables_as_go() {
    for (server, environment, expected) in [
        (SERVER, "", "direct"),
        (SERVER, "HTTPS_PROXY=a:1 https_proxy=b:2", "http://a:1 (from HTTPS_PROXY)"),
        (SERVER, "HTTPS_PROXY= https_proxy=b:2", "http://b:2 (from https_proxy)"),
        (SERVER, "HTTP_PROXY=a:1 ALL_PROXY=b:2", "direct"),
        (SERVER, "HTTPS_PROXY=a:1 no_proxy=example.com", "direct"),
        (SERVER, "HTTPS_PROXY=a:1 NO_PROXY= no_proxy=example.com", "direct"),
        (SERVER, "HTTPS_PROXY=a:1 NO_PROXY=other.test no_proxy=example.com", "http://a:1 (from HTTPS_PROXY)"),
        (SERVER, "HTTPS_PROXY=a:1 NO_PROXY=a:1", "http://a:1 (from HTTPS_PROXY)"),
        (SERVER, "HTTPS_PROXY=a:1 NO_PROXY=example.com:443", "direct"),
        (SERVER, "HTTPS_PROXY=ftp://a:b NO_PROXY=example.com", "direct"),
        ("http://api.example.com", "HTTPS_PROXY=a:1", "direct"),
        ("http://api.example.com", "HTTP_PROXY=a:1 http_proxy=b:2", "http://a:1 (from HTTP_PROXY)"),
        ("http://api.example.com", "http_proxy=b:2 NO_PROXY=example.com:443", "http://b:2 (from http_proxy)"),
        ("http://api.example.com", "http_proxy=b:2 NO_PROXY=example.com:80", "direct"),
    ] {
        assert_eq!(select(server, None, environment), expected, "{server} with {environment}");
    }
}

#[test]
fn proxy_url_takes_precedence_and_has_no_exemptions() {
    let selected = select("https://127.0.0.1:6443", Some("http://a:1"), "HTTPS_PROXY=b:2 NO_PROXY=*");
    assert_eq!(selected, "http://a:1 (from the kubeconfig's proxy-url)");
    assert_eq!(select(SERVER, Some(""), "HTTPS_PROXY=b:2"), "http://b:2 (from HTTPS_PROXY)");
}

#[test]
fn parses_urls_and_displays_them_without_credentials() {
    for (url, expected) in [
        ("proxy", "http://proxy:80"),
        ("HTTP://proxy:3128/", "http://proxy:3128"),
        ("https://proxy", "https://proxy:443"),
        ("socks5://proxy", "socks5://proxy:1080"),
        ("socks5h://[fd00::1]:9", "socks5://[fd00::1]:9"),
        ("[fd00::1]", "http://[fd00::1]:80"),
        ("user:secret@proxy:3128", "http://proxy:3128"),
        ("http://user:12/se@cr#et@proxy:3128", "http://proxy:3128"),
    ] {
        assert_eq!(select(SERVER, Some(url), ""), format!("{expected} (from {PROXY_URL})"));
    }
}

#[test]
fn rejects_invalid_urls_without_quoting_them() {
    for (url, problem) in [
        ("socks4://user:secret@proxy", "an unsupported scheme"),
        ("user:secret://@proxy", "an unsupported scheme"),
        ("http://user:secret", "an invalid host or port"),
        ("http://user:secret@", "an invalid host or port"),
        ("http://user:secret@:3128", "an invalid host or port"),
        ("http://user:secret@proxy:65536", "an invalid host or port"),
    ] {
        let message = select(SERVER, None, &format!("https_proxy={url}"));
        assert!(message.starts_with(&format!("https_proxy has {problem}; set it to")), "{url}: {message}");
        assert!(!message.contains("secret"), "{message}");
    }
}
