//! Servers that are told to join others than those of their own set: a cluster that somebody else keeps.

use core::net::IpAddr;

use super::verdict::{Outcome, Verdict, Warning};
use super::workload::Workload;
use crate::common::config::options::Role;
use crate::common::diagnostics;

/// The names of a set of servers.
pub struct Own<'a> {
    /// The set's own, and its pods' without their numbers.
    pub set: &'a str,
    /// That of its Service.
    pub service: &'a str,
    /// Where it lives.
    pub namespace: &'a str,
}

/// Where a name leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leads {
    /// To the set itself, or nobody can tell.
    Home,
    /// To others.
    Away,
    /// To a Service of the namespace, which may select the set's own pods.
    Perhaps,
}

impl Own<'_> {
    fn leads(&self, target: &str) -> Leads {
        let port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
        let address = |text: &str| text.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        let host = match target.rsplit_once(':') {
            Some((host, behind)) if port(behind) && address(target).is_none() => host,
            _ => target,
        };
        if let Some(ip) = address(host) {
            return if ip.is_loopback() || ip.is_unspecified() { Leads::Home } else { Leads::Away };
        }
        let parts: Vec<&str> = host.trim_end_matches('.').split('.').collect();
        let namespace = parts.iter().position(|part| *part == "svc").map(|at| at.saturating_sub(1));
        if namespace.is_some_and(|at| parts[at] != self.namespace) {
            return Leads::Away;
        }
        let ordinal = parts[0].strip_prefix(self.set).and_then(|rest| rest.strip_prefix('-'));
        let is_pod = ordinal.is_some_and(|ordinal| ordinal.parse::<u32>().is_ok());
        let is_own = is_pod || [self.set, self.service, "localhost"].contains(&parts[0]);
        match parts[..namespace.unwrap_or(parts.len())] {
            [_, behind] if is_pod || behind == self.service => Leads::Home,
            [_, behind] if behind != self.namespace || namespace.is_some() => Leads::Away,
            [_] | [_, _] if is_own => Leads::Home,
            [_] | [_, _] => Leads::Perhaps,
            _ => Leads::Away,
        }
    }
}

/// Looks at whom the servers are told to join. A single name of the namespace may be a Service of their own: that is told, and believed.
///
/// # Errors
/// The verdict that leaves the set as it is: dkron-ha would begin a second cluster beside the one that it joins.
pub fn joins_own(workload: &Workload<'_>, own: &Own<'_>) -> Outcome<Option<Warning>> {
    if workload.role.value == Some(Role::Agent) {
        return Ok(None);
    }
    let targets = workload.container.joins();
    let lead = |target: &Option<String>| target.as_deref().map_or(Leads::Home, |target| own.leads(target));
    let named = |leads| targets.iter().filter(move |target| lead(target) == leads).flatten().map(String::as_str);
    let mut others: Vec<&str> = named(Leads::Away).collect();
    if targets.iter().all(|target| lead(target) == Leads::Perhaps) {
        let mut perhaps: Vec<&str> = named(Leads::Perhaps).collect();
        perhaps.dedup();
        if let [only] = perhaps[..] {
            let text = format!("{only} is taken for a Service of this set; if it leads to others, they need one set");
            return Ok(Some(Warning::new(diagnostics::JOINS_OTHERS, text)));
        }
        others = perhaps;
    }
    match others.first() {
        None => Ok(None),
        Some(first) => {
            let text = format!("left as it is: for high availability run one set of servers; this one joins {first}");
            Err(Verdict::left(diagnostics::JOINS_OTHERS, text).into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_lead_home_or_away() {
        let own = Own { set: "dkron", service: "peers", namespace: "jobs" };
        for (target, leads) in [
            ("dkron-0", Leads::Home),
            ("dkron-2.peers:8946", Leads::Home),
            ("dkron-0.peers.jobs.svc.cluster.local.", Leads::Home),
            ("peers", Leads::Home),
            ("127.0.0.1:8946", Leads::Home),
            ("[::1]:8946", Leads::Home),
            ("server", Leads::Perhaps),
            ("server.jobs", Leads::Perhaps),
            ("server.jobs.svc:8946", Leads::Perhaps),
            ("dkron-0.peers.other.svc", Leads::Away),
            ("south-0.south", Leads::Away),
            ("dkron.example.com", Leads::Away),
            ("192.0.2.9:8946", Leads::Away),
            ("2001:db8::1", Leads::Away),
        ] {
            assert_eq!(own.leads(target), leads, "{target}");
        }
    }
}
