//! Decides whether dkron's settings `join` and `retry-join` name the servers of its own StatefulSet.
//!
//! Each *target* in those settings is a hostname, an IP address, or a *discovery query* with which dkron looks up
//! addresses. [`OwnNames::judge`] classifies each target by its text alone, without DNS. For the StatefulSet `dkron`
//! in the namespace `billing`:
//!
//! | target | refers to |
//! | --- | --- |
//! | `dkron-0.dkron`, `dkron.billing.svc`, `provider=k8s namespace=billing` | its own servers |
//! | `dkron.other.svc`, `10.0.0.7`, `provider=aws` | other servers |
//! | `cron` | a Service in the namespace that may or may not select its pods |

use core::net::IpAddr;

use crate::common::names::{join_service, port};
use crate::common::text::leading_name;

/// Which servers dkron is configured to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Joins<'a> {
    /// Those of its own StatefulSet, or none.
    OwnServers,
    /// The only address is this other Service in the namespace, or a query whose result cannot be predicted. It is
    /// assumed to select the StatefulSet's own pods.
    UnknownService(&'a str),
    /// This address is outside the StatefulSet.
    OtherServers(&'a str),
}

/// The names under which the servers of a StatefulSet can reach each other.
pub struct OwnNames<'a> {
    /// The name of the StatefulSet, which is also the prefix of its pods' names.
    pub set: &'a str,
    /// The StatefulSet's headless Service.
    pub service: &'a str,
    pub namespace: &'a str,
    /// The labels of the pod template, or `None` if they are unknown.
    pub labels: Option<Vec<(&'a str, &'a str)>>,
}

/// The settings of a discovery query that decide which servers it finds. Any other one may hold a secret.
const QUERY_KEYS: [&str; 4] = ["provider", "namespace", "label_selector", "kubeconfig"];

/// The prefixes of the labels that a pod gets after it has been created from its template.
const ADDED_LABELS: [&str; 4] =
    ["dkron-ha.io/", "statefulset.kubernetes.io/", "apps.kubernetes.io/", "controller-revision-hash"];

/// Turns a discovery query, such as `provider=k8s namespace=a`, into an address for [`OwnNames::judge`], which is safe
/// to print. Returns `None` if `value` is no query.
pub fn summarize_query(value: &str) -> Option<String> {
    if !value.contains("provider=") {
        return None;
    }
    // A query can follow another address after a comma, and its values can be quoted.
    let query = value.replace(",provider=", " provider=").replace(['"', '\'', '\\'], "");
    let settings = QUERY_KEYS.iter().filter_map(|key| Some(format!("{key}={}", query_setting(&query, key)?)));
    Some(settings.collect::<Vec<_>>().join(" "))
}

/// The address at which agents join `cluster` through its Service.
pub fn join_address(cluster: &str, namespace: &str) -> String {
    format!("{}.{namespace}.svc:{}", join_service(cluster), port::DKRON_SERF)
}

/// Returns the part of a join address or a discovery query that is safe to print.
pub fn describe_join_target(value: &str) -> String {
    summarize_query(value).unwrap_or_else(|| leading_name(value))
}

/// Returns the value of the first word `key=value` in a discovery query.
fn query_setting<'a>(query: &'a str, key: &str) -> Option<&'a str> {
    let value = query.split_whitespace().find_map(|word| word.strip_prefix(key)?.strip_prefix('='))?;
    // Except in a selector, a comma begins the next address of the list.
    if key == "label_selector" { Some(value) } else { value.split(',').next() }
}

/// What an address in dkron's setting `join` or `retry-join` refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    /// The StatefulSet's own pods.
    Own,
    /// Something outside the StatefulSet.
    Foreign,
    /// Something that may or may not select the StatefulSet's pods.
    Ambiguous,
}

impl OwnNames<'_> {
    /// Judges all join addresses together. `None` stands for an address that is assumed to be the StatefulSet's own.
    pub fn judge<'a>(&self, addresses: &'a [Option<String>]) -> Joins<'a> {
        let classify = |address: &Option<String>| address.as_deref().map_or(Target::Own, |known| self.classify(known));
        let addresses_of = |target| -> Vec<&str> {
            addresses.iter().filter(|address| classify(address) == target).flatten().map(String::as_str).collect()
        };
        if let Some(foreign) = addresses_of(Target::Foreign).first() {
            return Joins::OtherServers(foreign);
        }
        if addresses.iter().any(|address| classify(address) == Target::Own) {
            return Joins::OwnServers;
        }
        // Only ambiguous addresses are left. A single one is assumed to select the StatefulSet's pods, but several are
        // not.
        let mut ambiguous = addresses_of(Target::Ambiguous);
        ambiguous.dedup();
        match ambiguous[..] {
            [] => Joins::OwnServers,
            [only] => Joins::UnknownService(only),
            [first, ..] => Joins::OtherServers(first),
        }
    }

    /// Classifies a query of the library go-discover. All providers but `k8s` and `mdns` find machines, not pods.
    fn classify_query(&self, provider: &str, query: &str) -> Target {
        let namespace = query_setting(query, "namespace");
        let is_elsewhere = namespace.is_some_and(|namespace| namespace != self.namespace)
            || query_setting(query, "kubeconfig").is_some()
            || query_setting(query, "label_selector").is_some_and(|selector| !self.may_match(selector));
        match provider {
            "mdns" => Target::Ambiguous,
            "k8s" if is_elsewhere => Target::Foreign,
            // Such a query searches the namespace `default`, which is more often a mistake than the user's intention.
            "k8s" if namespace.is_none() && self.namespace != "default" => Target::Ambiguous,
            "k8s" => Target::Own,
            _ => Target::Foreign,
        }
    }

    /// Whether a label selector may select the StatefulSet's pods. Only its terms of the form `key=value` are
    /// evaluated.
    fn may_match(&self, selector: &str) -> bool {
        let Some(labels) = &self.labels else { return true };
        let terms = selector.split(',').filter_map(|term| term.split_once('='));
        // Splitting at the first `=` leaves the `!` of `key!=value` on the key, and the second `=` of `key==value` on
        // the value.
        let is_known = |key: &str| !key.ends_with('!') && !ADDED_LABELS.iter().any(|prefix| key.starts_with(prefix));
        terms
            .filter(|(key, _)| is_known(key))
            .all(|(key, value)| labels.contains(&(key, value.trim_start_matches('='))))
    }

    /// Classifies a discovery query, a hostname or an IP address. The last two may have a port.
    fn classify(&self, address: &str) -> Target {
        if let Some(provider) = query_setting(address, "provider") {
            return self.classify_query(provider, address);
        }
        let is_port = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        let parse_ip = |text: &str| text.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        let host = match address.rsplit_once(':') {
            // Strip the port, unless the whole address is an IP address: the last group of an IPv6 address can look
            // like a port.
            Some((host, port)) if is_port(port) && parse_ip(address).is_none() => host,
            _ => address,
        };
        if let Some(ip) = parse_ip(host) {
            return if ip.is_loopback() || ip.is_unspecified() { Target::Own } else { Target::Foreign };
        }
        self.classify_hostname(host)
    }

    /// Classifies a hostname without a port.
    fn classify_hostname(&self, host: &str) -> Target {
        let labels: Vec<&str> = host.trim_end_matches('.').split('.').collect();
        // Find the namespace in the hostname. In `[<pod>.]<service>.<namespace>.svc[.<domain>]`, it is the DNS label
        // before `svc`.
        let namespace_index = labels.iter().position(|label| *label == "svc").map(|index| index.saturating_sub(1));
        if namespace_index.is_some_and(|index| labels[index] != self.namespace) {
            return Target::Foreign;
        }
        let ordinal = labels[0].strip_prefix(self.set).and_then(|rest| rest.strip_prefix('-'));
        let is_own_pod = ordinal.is_some_and(|ordinal| ordinal.parse::<u32>().is_ok());
        let is_own_name = is_own_pod || [self.set, self.service, "localhost"].contains(&labels[0]);
        // Only the DNS labels before `<namespace>.svc` are matched, or all of them if the name has no `svc`.
        match labels[..namespace_index.unwrap_or(labels.len())] {
            // A hostname `<pod>.<service>` refers to this StatefulSet if the pod or the Service belongs to it.
            [_, second] if is_own_pod || second == self.service => Target::Own,
            // Any other name with two DNS labels is outside the StatefulSet, unless it is `<name>.<namespace>`.
            [_, second] if second != self.namespace || namespace_index.is_some() => Target::Foreign,
            // A hostname `<name>` or `<name>.<namespace>` refers to this StatefulSet if `<name>` is the StatefulSet,
            // its Service, one of its pods or `localhost`.
            [_] | [_, _] if is_own_name => Target::Own,
            [_] | [_, _] => Target::Ambiguous,
            _ => Target::Foreign,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_hostnames_and_ip_addresses() {
        let own_names = OwnNames { set: "dkron", service: "peers", namespace: "jobs", labels: None };
        for (address, expected) in [
            ("dkron-0", Target::Own),
            ("dkron-2.peers:8946", Target::Own),
            ("dkron-0.peers.jobs.svc.cluster.local.", Target::Own),
            ("peers", Target::Own),
            ("127.0.0.1:8946", Target::Own),
            ("[::1]:8946", Target::Own),
            ("server", Target::Ambiguous),
            ("server.jobs", Target::Ambiguous),
            ("server.jobs.svc:8946", Target::Ambiguous),
            ("dkron-0.peers.other.svc", Target::Foreign),
            ("south-0.south", Target::Foreign),
            ("dkron.example.com", Target::Foreign),
            ("192.0.2.9:8946", Target::Foreign),
            ("2001:db8::1", Target::Foreign),
        ] {
            assert_eq!(own_names.classify(address), expected, "{address}");
        }
    }

    #[test]
    fn classifies_discovery_queries() {
        let labels = Some(vec![("app", "dkron"), ("tier", "server")]);
        let own_names = OwnNames { set: "dkron", service: "peers", namespace: "jobs", labels };
        for (query, expected) in [
            (r#""provider=k8s label_selector=""app=dkron,tier==server"" namespace=""jobs""""#, Target::Own),
            ("provider=k8s namespace=jobs label_selector=app!=web,dkron-ha.io/server-of=dkron", Target::Own),
            (r#"provider=k8s namespace=jobs label_selector="app in (dkron, cron)""#, Target::Own),
            ("provider=k8s label_selector=app=dkron", Target::Ambiguous),
            ("provider=mdns service=dkron", Target::Ambiguous),
            ("provider=k8s namespace=legacy label_selector=app=dkron", Target::Foreign),
            ("provider=k8s namespace=jobs label_selector=app=dkron,tier=old", Target::Foreign),
            ("provider=k8s namespace=jobs kubeconfig=/etc/other", Target::Foreign),
            ("dkron-0.peers,provider=aws tag_key=role tag_value=dkron", Target::Foreign),
            ("provider=k8s namespace=jobs,dkron-0.peers", Target::Own),
        ] {
            assert_eq!(own_names.classify(&summarize_query(query).unwrap()), expected, "{query}");
        }
    }

    #[test]
    fn the_summary_of_a_query_has_no_credentials() {
        assert_eq!(summarize_query("secret_access_key=hunter2 provider=aws").as_deref(), Some("provider=aws"));
        assert_eq!(summarize_query("dkron-0.peers"), None);
    }
}
