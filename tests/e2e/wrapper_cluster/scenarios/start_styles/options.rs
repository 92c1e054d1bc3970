//! The dkron options of a combination, written as flags, variables or a configuration file.

use super::combination::{Combination, Role, Setting, Style, Tag};
use crate::cluster::{DATA_VOLUME, GOSSIP_KEY, host_name, pod_name};

/// The data directory of a combination with [`Setting::DataDir`], relative to dkron's working directory.
pub const OTHER_DATA_DIR: &str = "store";

pub struct DkronOption {
    pub name: &'static str,
    pub value: String,
}

/// All options except the node name, whose syntax depends on what computes it.
pub struct Options {
    scalars: Vec<DkronOption>,
    pub tags: Vec<Tag>,
}

impl Options {
    pub fn of(combination: &Combination) -> Self {
        let mut scalars = Vec::new();
        let mut set = |name, value: &str| scalars.push(DkronOption { name, value: value.to_owned() });
        let joins = combination.style != Style::AbsolutePathWithoutJoin;
        set("disable-usage-stats", "true");
        if combination.role == Role::Server {
            set("server", "true");
            if joins {
                set("bootstrap-expect", "3");
            }
        }
        if joins {
            // Like many real manifests, name only the first server. Without dkron-ha, that server cannot rejoin.
            set("retry-join", &format!("{}:{}", host_name(&pod_name(0)), combination.server_ports().serf));
            set("retry-interval", "1s");
        }
        if combination.has(Setting::DataDir) {
            let absolute = format!("{DATA_VOLUME}/{OTHER_DATA_DIR}");
            set("data-dir", if combination.style == Style::ChangedDirectory { OTHER_DATA_DIR } else { &absolute });
        }
        if combination.has(Setting::Ports) {
            let ports = combination.ports();
            set("http-addr", &format!(":{}", ports.http));
            set("rpc-port", &ports.rpc.to_string());
            // dkron advertises the default Serf port, whichever port it listens on.
            for name in ["bind-addr", "advertise-addr"] {
                set(name, &format!("{{{{ GetPrivateIP }}}}:{}", ports.serf));
            }
        }
        if combination.has(Setting::Encryption) {
            set("encrypt", GOSSIP_KEY);
        }
        for setting in &combination.settings {
            if let Setting::Other { name, value } = *setting {
                scalars.retain(|option| option.name != name);
                scalars.push(DkronOption { name, value: value.to_owned() });
            }
        }
        Self { scalars, tags: combination.tags() }
    }

    pub fn flags(&self) -> Vec<String> {
        let scalars = self.scalars.iter().map(|DkronOption { name, value }| match value.as_str() {
            "true" => format!("--{name}"),
            value => format!("--{name}={value}"),
        });
        scalars.chain(self.tags.iter().map(|Tag { key, value }| format!("--tag={key}={value}"))).collect()
    }

    /// The flags, quoted for a shell.
    pub fn shell_words(&self) -> String {
        let quote = |flag: String| if flag.contains(' ') { format!("'{flag}'") } else { flag };
        self.flags().into_iter().map(quote).collect::<Vec<_>>().join(" ")
    }

    /// The names and values of the environment variables.
    pub fn variables(&self) -> Vec<(String, String)> {
        let name = |option: &DkronOption| format!("DKRON_{}", option.name.to_uppercase().replace('-', "_"));
        let tags: Vec<_> = self.tags.iter().map(|Tag { key, value }| format!("{key}={value}")).collect();
        let scalars = self.scalars.iter().map(|option| (name(option), option.value.clone()));
        scalars.chain([("DKRON_TAG".to_owned(), tags.join(" "))]).collect()
    }

    pub fn yaml(&self) -> String {
        let line = |DkronOption { name, value }: &DkronOption| match *name {
            "retry-join" => format!("{name}:\n  - {value}\n"),
            "bind-addr" | "advertise-addr" | "http-addr" => format!("{name}: \"{value}\"\n"),
            _ => format!("{name}: {value}\n"),
        };
        let scalars: String = self.scalars.iter().map(line).collect();
        let tags: String = self.tags.iter().map(|Tag { key, value }| format!("  {key}: {value}\n")).collect();
        format!("{scalars}tags:\n{tags}")
    }
}
