//! Generates the combinations of a start style and dkron's settings.

use std::fmt;

use dkron_ha::common::names::port;
use fastrand::Rng;

/// How a container starts dkron, and passes the settings to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    Args,
    Variables,
    ConfigFile,
    /// A one-line `sh -c` command.
    ShellCommand,
    /// A shell command that writes the configuration file.
    HereDocument,
    ScriptFile,
    /// A shell command that reads its flags from another file.
    SourcedFile,
    /// A script file that runs dkron by its absolute path, and so bypasses the shim.
    AbsolutePath,
    /// The same, but the script leaves joining and bootstrapping to dkron-ha. It cannot form a cluster by itself.
    AbsolutePathWithoutJoin,
    /// A script file that drops its privileges, and gives dkron a configuration file.
    ChangedUser,
    /// A script file that changes directory. The configuration file and the data directory are relative paths.
    ChangedDirectory,
    /// A script file that waits for the first server's API, except in that server's own pod.
    WaitsForFirstServer,
}

const STYLES: [Style; 12] = [
    Style::Args,
    Style::Variables,
    Style::ConfigFile,
    Style::ShellCommand,
    Style::HereDocument,
    Style::ScriptFile,
    Style::SourcedFile,
    Style::AbsolutePath,
    Style::AbsolutePathWithoutJoin,
    Style::ChangedUser,
    Style::ChangedDirectory,
    Style::WaitsForFirstServer,
];

/// Which pods use the start style.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// All three servers.
    Server,
    /// One agent, which joins the suite's standard servers.
    Agent,
}

/// A departure from dkron's defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// The node name is computed from the pod's name when the container starts.
    NodeName,
    /// There are two more tags than the one that the job selects.
    Tags,
    DataDir,
    Ports,
    Encryption,
    /// One more option of dkron, which replaces any with the same name.
    Other {
        name: &'static str,
        value: &'static str,
    },
}

const SETTINGS: [Setting; 5] =
    [Setting::NodeName, Setting::Tags, Setting::DataDir, Setting::Ports, Setting::Encryption];

/// Without dkron-ha, this makes each server bootstrap a cluster of its own.
pub const BOOTSTRAP: Setting = Setting::Other { name: "bootstrap", value: "true" };

/// The tag by which the job selects the pods that use the start style.
pub const JOB_TAG: Tag = Tag { key: "team", value: "billing" };

#[derive(Clone, Copy, Debug)]
pub struct Tag {
    pub key: &'static str,
    pub value: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub struct Ports {
    pub http: u16,
    pub rpc: u16,
    pub serf: u16,
}

const DEFAULT_PORTS: Ports = Ports { http: port::DKRON_HTTP, rpc: port::DKRON_RPC, serf: port::DKRON_SERF };
const OTHER_PORTS: Ports = Ports { http: 9080, rpc: 7868, serf: 7946 };

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Combination {
    pub style: Style,
    pub role: Role,
    pub settings: Vec<Setting>,
}

impl Combination {
    pub fn has(&self, setting: Setting) -> bool {
        self.settings.contains(&setting)
    }

    pub fn node_name(&self, pod: &str) -> String {
        if self.has(Setting::NodeName) { format!("node-{pod}") } else { pod.to_owned() }
    }

    pub fn tags(&self) -> Vec<Tag> {
        let more = [Tag { key: "zone", value: "eu-west.1" }, Tag { key: "disk", value: "ssd" }];
        [JOB_TAG].into_iter().chain(more.into_iter().filter(|_| self.has(Setting::Tags))).collect()
    }

    /// The ports of the pods that use the start style.
    pub fn ports(&self) -> Ports {
        if self.has(Setting::Ports) { OTHER_PORTS } else { DEFAULT_PORTS }
    }

    pub fn server_ports(&self) -> Ports {
        if self.role == Role::Server { self.ports() } else { DEFAULT_PORTS }
    }
}

impl fmt::Display for Combination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{:?}", self.style, self.role)?;
        self.settings.iter().try_for_each(|setting| match setting {
            Setting::Other { name, value } => write!(f, "+{name}={value}"),
            _ => write!(f, "+{setting:?}"),
        })
    }
}

/// Returns three combinations for each style and role, in which every setting is both present and absent.
///
/// A short prefix of the list has as many different styles as possible, and two servers for each agent.
pub fn generate(seed: u64) -> Vec<Combination> {
    let mut rng = Rng::with_seed(seed);
    let mut styles = STYLES;
    rng.shuffle(&mut styles);
    let mut by_style: Vec<_> =
        styles.iter().zip(0..).map(|(style, n)| of_style(*style, n % 3 == 2, &mut rng)).collect();
    let mut combinations = Vec::new();
    while by_style.iter().any(|remaining| !remaining.is_empty()) {
        combinations.extend(by_style.iter_mut().filter_map(Vec::pop));
    }
    combinations
}

/// Combinations that together give an ordinary value to each setting that affects names, addresses, ports, membership,
/// timing, storage or the log. A flag, a variable and the file take turns.
pub fn with_every_setting() -> Vec<Combination> {
    let other = |name, value| Setting::Other { name, value };
    let shared = [
        SETTINGS.to_vec(),
        vec![other("advertise-addr", "{{ GetPrivateIP }}"), other("advertise-rpc-port", "6868")],
        vec![other("bind-addr", "0.0.0.0:8946"), other("datacenter", "paris")],
        vec![other("profile", "wan"), other("retry-max", "100"), other("retry-interval", "2s")],
        vec![other("profile", "local"), other("serf-reconnect-timeout", "5s"), other("log-level", "debug")],
        vec![other("log-level", "error"), other("join", "dkron-1.dkron.test.svc.cluster.local")],
    ];
    let of_servers = [
        vec![other("region", "eu"), other("http-addr", "{{ GetPrivateIP }}:8080"), other("ui", "false")],
        vec![
            other("agent-run-max-retries", "1"),
            other("agent-run-retry-initial-interval", "2s"),
            other("agent-run-retry-max-interval", "5s"),
        ],
        vec![other("raft-multiplier", "5"), other("reconcileinterval", "5s")],
    ];
    // Only the file can set the last of the servers' settings.
    let styles = [Style::Args, Style::Variables, Style::ConfigFile].into_iter().cycle();
    let servers = shared.clone().into_iter().chain(of_servers).zip(styles.clone());
    let servers = servers.map(|(settings, style)| Combination { style, role: Role::Server, settings });
    let agents = shared.into_iter().zip(styles.skip(2));
    let agents = agents.map(|(settings, style)| Combination { style, role: Role::Agent, settings });
    let bootstrap = Combination { style: Style::ConfigFile, role: Role::Server, settings: vec![BOOTSTRAP] };
    servers.chain([bootstrap]).chain(agents).collect()
}

fn of_style(style: Style, ends_with_agent: bool, rng: &mut Rng) -> Vec<Combination> {
    let roles: &[Role] = match style {
        Style::AbsolutePathWithoutJoin => &[Role::Server],
        _ if ends_with_agent => &[Role::Server, Role::Agent],
        _ => &[Role::Agent, Role::Server],
    };
    let with_role = |role: &Role| three_subsets(rng).map(|settings| Combination { style, role: *role, settings });
    roles.iter().flat_map(with_role).collect()
}

/// A random subset of the settings, its complement, and a third subset that differs from both.
fn three_subsets(rng: &mut Rng) -> [Vec<Setting>; 3] {
    let (first, complement): (Vec<_>, Vec<_>) = SETTINGS.into_iter().partition(|_| rng.bool());
    loop {
        let third: Vec<_> = SETTINGS.into_iter().filter(|_| rng.bool()).collect();
        if third != first && third != complement {
            return [first, complement, third];
        }
    }
}
