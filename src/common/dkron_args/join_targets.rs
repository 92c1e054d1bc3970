//! Decides whether dkron's settings `join` and `retry-join` name the servers of its own StatefulSet.

use core::net::IpAddr;

/// Which servers dkron is configured to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Joins<'a> {
    /// Those of its own StatefulSet, or none.
    OwnServers,
    /// The only address is this other Service in the namespace. It is assumed to select the StatefulSet's own pods.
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
}

/// What an address in dkron's setting `join` or `retry-join` refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    /// The StatefulSet's own pods.
    Own,
    /// Something outside the StatefulSet.
    Foreign,
    /// Another Service in the same namespace, which may or may not select the StatefulSet's pods.
    Ambiguous,
}

impl OwnNames<'_> {
    /// Judges all join addresses together. `None` stands for an address that is assumed to be the StatefulSet's own.
    pub fn judge<'a>(&self, addresses: &'a [Option<String>]) -> Joins<'a> {
        let classify = |address: &Option<String>| address.as_deref().map_or(Target::Own, |known| self.classify(known));
        let addresses_of = |target| -> Vec<&str> {
            addresses.iter().filter(|address| classify(address) == target).flatten().map(String::as_str).collect()
        };
        let mut foreign = addresses_of(Target::Foreign);
        if addresses.iter().all(|address| classify(address) == Target::Ambiguous) {
            foreign = addresses_of(Target::Ambiguous);
            foreign.dedup();
            if let [address] = foreign[..] {
                return Joins::UnknownService(address);
            }
        }
        foreign.first().copied().map_or(Joins::OwnServers, Joins::OtherServers)
    }

    /// Classifies a hostname or IP address, which may have a port.
    fn classify(&self, address: &str) -> Target {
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
        let own_names = OwnNames { set: "dkron", service: "peers", namespace: "jobs" };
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
}
