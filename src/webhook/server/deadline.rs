//! Derives a request's timeout from its query string.

use std::time::Duration;

/// The part of the client's timeout that is reserved for the network and for the client itself.
const NETWORK_MARGIN: Duration = Duration::from_millis(200);
/// Kubernetes limits a webhook's `timeoutSeconds` to 30.
const MAX_TIMEOUT_SECONDS: u64 = 30;

/// Returns how long the server may take to respond. The API server sends its own timeout in the form `?timeout=3s`. If
/// that parameter is missing or has another form, `default` applies.
pub fn request_timeout(query: Option<&str>, default: Duration) -> Duration {
    query
        .into_iter()
        .flat_map(|query| query.split('&'))
        .find_map(|pair| pair.strip_prefix("timeout="))
        .and_then(|value| value.strip_suffix('s'))
        .and_then(|seconds| seconds.parse::<u64>().ok())
        .filter(|&seconds| seconds > 0)
        .map_or(default, |seconds| Duration::from_secs(seconds.min(MAX_TIMEOUT_SECONDS)).saturating_sub(NETWORK_MARGIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_the_client_timeout_minus_the_network_margin() {
        let default = Duration::from_secs(10);
        for (query, millis) in [
            ("timeout=3s", 2_800),
            ("a=b&timeout=1s", 800),
            ("timeout=30s", 29_800),
            ("timeout=3600s", 29_800),
            ("timeout=0s", 10_000),
            ("timeout=-1s", 10_000),
            ("timeout=s", 10_000),
            ("timeout=3", 10_000),
            ("timeout=99999999999999999999s", 10_000),
            ("timeouts=3s", 10_000),
            ("", 10_000),
        ] {
            assert_eq!(request_timeout(Some(query), default), Duration::from_millis(millis), "{query}");
        }
        assert_eq!(request_timeout(None, default), default);
    }
}
