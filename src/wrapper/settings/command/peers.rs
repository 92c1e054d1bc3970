//! Derives the DNS names of a cluster's servers.

use std::net::IpAddr;

use crate::wrapper::server::PeerName;

/// The suffix of the in-cluster DNS names that the webhook passes to the wrapper. The wrapper appends the cluster
/// domain to names that end in it.
const SERVICE_SUFFIX: &str = ".svc";

/// Turns the DNS name of a Service or pod into a fully qualified name with a trailing dot.
///
/// That keeps the resolver from trying the search list, which would triple the number of queries and can produce an
/// NXDOMAIN response that is cached for 30 s. IP addresses, names outside the cluster and names that already end in a
/// dot are returned unchanged, as are all names if the cluster domain is unknown.
pub fn fully_qualify(name: &str, domain: Option<&str>) -> String {
    let Some(domain) = domain else { return name.to_owned() };
    let without_domain = name.strip_suffix(domain).and_then(|name| name.strip_suffix('.')).unwrap_or(name);
    if without_domain.ends_with(SERVICE_SUFFIX) { format!("{without_domain}.{domain}.") } else { name.to_owned() }
}

/// Returns the addresses at which dkron reaches the Service `address`, which is `SERVICE.NAMESPACE.svc:PORT`.
///
/// A pod without the cluster's DNS, as is usual with `hostNetwork`, also gets the IP from the Service's variable. Other pods
/// do not, because that variable keeps its value when the Service is replaced.
pub fn service_addresses(address: &str, domain: Option<&str>, variable: impl Fn(&str) -> Option<String>) -> String {
    let Some((host, port)) = address.rsplit_once(':') else { return address.to_owned() };
    let service = host.split('.').next().unwrap_or(host).to_uppercase().replace('-', "_");
    match variable(&format!("{service}_SERVICE_HOST")).filter(|_| domain.is_none()) {
        Some(ip) => format!("[{ip}]:{port},{address}"),
        None => format!("{}:{port}", fully_qualify(host, domain)),
    }
}

/// Converts the entries of `DKRON_HA_PEERS` to pod names and fully qualified hosts, in the same order.
///
/// The pod name is the first label of the DNS name. An IP address also serves as its own pod name.
pub fn peer_names(hosts: &[String], domain: Option<&str>) -> Vec<PeerName> {
    let pod_name = |host: &str| match host.parse::<IpAddr>() {
        Ok(_) => host.into(),
        Err(_) => host.split('.').next().unwrap_or(host).into(),
    };
    hosts.iter().map(|host| PeerName { pod: pod_name(host), host: fully_qualify(host, domain).into() }).collect()
}

/// Extracts the hosts, without ports, from values of `--join` and `--retry-join`.
///
/// Skips entries that the wrapper cannot resolve: discovery queries such as `provider=k8s label_selector="a=b,c=d"`,
/// address templates, and unexpanded variables.
pub fn parse_join_hosts(values: &[String]) -> Vec<&str> {
    let entries = values.iter().flat_map(|value| value.split(',')).map(str::trim);
    let is_host = |entry: &&str| !entry.is_empty() && !entry.contains(['=', '"', '\'', '$', ' ', '{']);
    entries.filter(is_host).map(strip_port).collect()
}

fn strip_port(entry: &str) -> &str {
    if let Some((ipv6, _)) = entry.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return ipv6;
    }
    match entry.split_once(':') {
        // An entry with several colons is an IPv6 address without a port.
        Some((host, port)) if !port.contains(':') => host,
        _ => entry,
    }
}

/// Reads the cluster's DNS domain from `resolv.conf`, where the kubelet puts `svc.<domain>` in the search list.
pub fn parse_cluster_domain(resolv_conf: &str) -> Option<String> {
    // The resolver uses the last `search` line.
    let search_list = resolv_conf.lines().rev().find_map(|line| {
        let mut fields = line.split_whitespace();
        (fields.next() == Some("search")).then_some(fields)
    })?;
    let domains = search_list.filter_map(|entry| entry.strip_prefix("svc."));
    domains.map(|domain| domain.trim_end_matches('.')).find(|domain| !domain.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_the_cluster_domain_and_a_trailing_dot() {
        let cases = [
            ("a-0.a.n.svc", Some("cluster.local"), "a-0.a.n.svc.cluster.local."),
            ("a-0.a.n.svc", Some("k8s.corp.example"), "a-0.a.n.svc.k8s.corp.example."),
            ("a-0.a.n.svc", None, "a-0.a.n.svc"),
            ("a-0.a.n.svc.cluster.local", Some("cluster.local"), "a-0.a.n.svc.cluster.local."),
            ("a-0.a.n.example", Some("cluster.local"), "a-0.a.n.example"),
            ("a-0.a.n.svc.cluster.local.", Some("cluster.local"), "a-0.a.n.svc.cluster.local."),
            ("10.0.0.1", Some("cluster.local"), "10.0.0.1"),
            ("fd00::1", Some("cluster.local"), "fd00::1"),
        ];
        for (name, domain, expected) in cases {
            assert_eq!(fully_qualify(name, domain), expected);
        }
    }

    #[test]
    fn uses_the_variable_of_a_service_only_without_cluster_dns() {
        let variable = |name: &str| (name == "A_JOIN_SERVICE_HOST").then(|| "10.96.0.7".to_owned());
        let addresses = |domain| service_addresses("a-join.n.svc:8946", domain, variable);
        assert_eq!(addresses(Some("cluster.local")), "a-join.n.svc.cluster.local.:8946");
        assert_eq!(addresses(None), "[10.96.0.7]:8946,a-join.n.svc:8946");
    }

    #[test]
    fn extracts_join_hosts_and_skips_discovery_queries() {
        let values = [
            "a.n.svc:8946",
            "10.0.0.1,10.0.0.2:8946, b",
            "[fd00::1]:8946",
            "fd00::2",
            "provider=k8s namespace=n label_selector=\"a=b,c=d\"",
            "{{ GetPrivateIP }}",
            "$A",
            "",
        ];
        let values = values.map(str::to_owned);
        assert_eq!(parse_join_hosts(&values), ["a.n.svc", "10.0.0.1", "10.0.0.2", "b", "fd00::1", "fd00::2"]);
    }

    #[test]
    fn reads_the_cluster_domain_from_the_search_list() {
        let cases = [
            (
                "search n.svc.cluster.local svc.cluster.local cluster.local\nnameserver 10.96.0.10\n",
                Some("cluster.local"),
            ),
            (
                "nameserver 10.96.0.10\nsearch n.svc.k8s.corp svc.k8s.corp k8s.corp host.corp\noptions ndots:5\n",
                Some("k8s.corp"),
            ),
            ("search svc.old\nsearch\tsvc.new.\n", Some("new")),
            ("search svc.old\nsearch other\n", None),
            ("search svc. svc\n", None),
            ("# search svc.cluster.local\n", None),
            ("", None),
        ];
        for (resolv_conf, expected) in cases {
            assert_eq!(parse_cluster_domain(resolv_conf).as_deref(), expected, "{resolv_conf}");
        }
    }

    #[test]
    fn derives_the_pod_name_and_host_of_each_peer() {
        let hosts = ["a-0.a.n.svc".to_owned(), "fd00::1".to_owned()];
        let peers = peer_names(&hosts, Some("cluster.local"));
        let actual: Vec<_> = peers.iter().map(|peer| (&*peer.pod, &*peer.host)).collect();
        assert_eq!(actual, [("a-0", "a-0.a.n.svc.cluster.local."), ("fd00::1", "fd00::1")]);
    }
}
