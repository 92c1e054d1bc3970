//! From a decision to the words and variables of the child. Pure.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use crate::common::names::{env, port};

use super::address_tag::{self, Told};
use super::bind_address::bind_addr;
use super::form::Reach;
use super::said::Said;
use crate::common::dkron_args::{Word, flag, variable};
use crate::wrapper::state_machine::Launch;

/// Between two tries of an agent to join. With dkron's own 30 s one that comes before its servers waits as long.
const RETRY_INTERVAL: &str = "5s";

/// Tells this program, where a shell starts it in dkron's place, how a server is to be started.
pub const LAUNCH: &str = "DKRON_HA_LAUNCH";

/// What a child is started with, beside what it inherits.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Prepared {
    /// Program and arguments.
    pub words: Vec<OsString>,
    /// Variables to set.
    pub set: Vec<(String, String)>,
    /// Variables to take away.
    pub unset: Vec<String>,
}

impl Prepared {
    /// The command as the user wrote it, without what Kubernetes put into its environment by accident.
    pub fn as_written(said: &Said<'_>) -> Self {
        Self { words: said.form.words().to_vec(), set: Vec::new(), unset: said.environment.service_links().to_vec() }
    }

    /// The command with `own`, this program, in dkron's place, where a shell's text starts that: it does the rest, with the words as the
    /// shell makes them. `None` for any other command.
    pub fn by_text(said: &Said<'_>, own: &str, launch: Option<&Launch>) -> Option<Self> {
        let told = launch.and_then(|launch| serde_json::to_string(&(&launch.join, launch.expect)).ok());
        let set = told.map(|told| (LAUNCH.to_owned(), told)).into_iter().collect();
        Some(Self { words: said.form.started_by(own)?, set, ..Self::as_written(said) })
    }

    /// An agent in the pod with this address, which joins by `join` where the user said nothing of it.
    pub fn agent(said: &Said<'_>, join: Option<&str>, pod_ip: Option<IpAddr>) -> Self {
        let mut prepared = Self::as_written(said);
        match address_tag::told(said, pod_ip) {
            Some(Told::Flag(word)) => prepared.words = said.form.rewritten(&[], &[word]).unwrap_or(prepared.words),
            Some(Told::Variable(name, value)) => prepared.set.push((name, value)),
            None => {}
        }
        if let Some(join) = join.filter(|_| !said.joins()) {
            // In a variable and not in a flag: dkron reads flags as CSV, where the quotes of a selector are an error.
            prepared.set.push((env::DKRON_RETRY_JOIN.into(), join.to_owned()));
        }
        if said.value(flag::RETRY_INTERVAL) == Word::Absent {
            prepared.set.push((variable(flag::RETRY_INTERVAL), RETRY_INTERVAL.to_owned()));
        }
        prepared
    }

    /// A server, started as `launch` says with the configuration file `merged`, if there is one, in the pod with this address.
    ///
    /// What stands in a file is overruled by flags, or by variables where flags cannot be reached; there the configuration
    /// file stays the user's, since dkron reads its name from a flag only.
    pub fn server(said: &Said<'_>, launch: &Launch, merged: Option<&Path>, pod_ip: Option<IpAddr>) -> Self {
        let wanted = wanted(said, launch, merged, pod_ip);
        let mut prepared = Self::as_written(said);
        let out: Vec<&str> = wanted.iter().map(|flag| flag.name).collect();
        let mut appended: Vec<String> = wanted.iter().flat_map(|flag| flag.written(said)).collect();
        // Before a cluster is founded nobody runs jobs.
        match address_tag::told(said, pod_ip).filter(|_| launch.expect.is_none()) {
            Some(Told::Flag(word)) => appended.push(word),
            Some(Told::Variable(name, value)) => prepared.set.push((name, value)),
            None => {}
        }
        if let Some(words) = said.form.rewritten(&out, &appended) {
            prepared.words = words;
            // A flag that is absent leaves room for its variable.
            prepared.unset.extend(out.iter().map(|name| variable(name)));
            return prepared;
        }
        for flag in wanted.into_iter().filter(|flag| flag.name != flag::CONFIG) {
            match flag.value(said) {
                Some(value) => prepared.set.push((variable(flag.name), value)),
                None => prepared.unset.push(variable(flag.name)),
            }
        }
        prepared
    }
}

/// A flag that is to have these values and no others.
struct Wanted {
    name: &'static str,
    /// None: dkron is to behave as if nobody had given the flag.
    values: Vec<String>,
}

impl Wanted {
    /// The flag as words.
    fn written(&self, said: &Said<'_>) -> Vec<String> {
        let written = |value: &str| format!("--{}={value}", self.name);
        match (self.nothing(), self.values.is_empty()) {
            (Some(nothing), true) if said.in_file(self.name) => vec![written(nothing)],
            _ => self.values.iter().map(|value| written(value)).collect(),
        }
    }

    /// The flag as the value of a variable; an empty variable says nothing.
    fn value(&self, said: &Said<'_>) -> Option<String> {
        if !self.values.is_empty() {
            return Some(self.values.join(","));
        }
        self.nothing().filter(|nothing| !nothing.is_empty() && said.in_file(self.name)).map(str::to_owned)
    }

    /// The value by which dkron behaves as if nobody had given the flag.
    fn nothing(&self) -> Option<&'static str> {
        match self.name {
            flag::BOOTSTRAP_EXPECT | flag::RETRY_MAX => Some("0"),
            flag::JOIN | flag::RETRY_JOIN => Some(""),
            _ => None,
        }
    }
}

fn wanted(said: &Said<'_>, launch: &Launch, merged: Option<&Path>, pod_ip: Option<IpAddr>) -> Vec<Wanted> {
    let mut join: Vec<String> = launch.join.iter().map(ToString::to_string).collect();
    let (mut joins, mut not, mut interval) = (flag::JOIN, flag::RETRY_JOIN, Vec::new());
    if said.form.reach() == Reach::Variables {
        // dkron does not look at `join` where there is `retry-join`, so that one overrules whatever is said out of reach.
        (joins, not) = (not, joins);
        interval.push("1s".to_owned());
        if join.is_empty() {
            // Whoever joins itself joins nobody, and at once.
            join.extend(pod_ip.map(|ip| SocketAddr::new(ip, port::DKRON_SERF).to_string()));
        }
    }
    let mut wanted = vec![
        Wanted { name: joins, values: join },
        Wanted { name: not, values: Vec::new() },
        Wanted { name: flag::RETRY_INTERVAL, values: interval },
        Wanted { name: flag::RETRY_MAX, values: Vec::new() },
        Wanted { name: flag::BOOTSTRAP_EXPECT, values: launch.expect.iter().map(ToString::to_string).collect() },
    ];
    if let Some(address) = bind_addr(said, pod_ip) {
        let values = vec![address.to_string()];
        // Left to itself dkron tells others the default port, whatever it is bound to.
        if address.port() != port::DKRON_SERF && said.value(flag::ADVERTISE_ADDR) == Word::Absent {
            wanted.push(Wanted { name: flag::ADVERTISE_ADDR, values: values.clone() });
        }
        wanted.push(Wanted { name: flag::BIND_ADDR, values });
    }
    if let Some(merged) = merged.and_then(Path::to_str) {
        wanted.push(Wanted { name: flag::CONFIG, values: vec![merged.to_owned()] });
    }
    wanted
}

#[cfg(test)]
mod tests;
