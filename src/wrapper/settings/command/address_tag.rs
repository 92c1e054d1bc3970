//! Sets dkron's `rpc_addr` Serf tag from the start, so that the leader can call a new member as soon as it sees it.
//!
//! dkron sets the tag too, but only at the end of its startup, and gossip then has to spread it. For those 0.3 to 0.6 s
//! the member looks alive but has no RPC address. If the leader selects it for a job, the execution is lost. This
//! affects every dkron version.
//!
//! Setting `rpc_addr` early does not add the member to Raft. That also requires the `port` tag, which dkron still sets
//! only once Raft is running.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::advertised::Advertised;
use super::sources::SettingSources;
use crate::common::dkron_args::{FlagValue, env_var_name, flag};

const TAG_NAME: &str = "rpc_addr";

/// The name of the dkron setting that holds the Serf tags as a map, unlike `tag`, which is a list.
const TAG_MAP_KEY: &str = "tags";

/// How the `rpc_addr` Serf tag is passed to dkron.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TagSetting {
    /// The value of an additional `--tag`.
    Flag(String),
    /// The value for `tag` in the copy of the configuration file. A flag would hide the tags that the user adds to the
    /// file before a reload, so it is only used if there is no copy.
    File(String),
    /// A tag to add to the user's own under `key`, in the copy of the configuration file. A flag would replace them all.
    AmongFileTags { key: &'static str, tag: String },
    /// An environment variable (`DKRON_TAG` or `DKRON_TAGS`), with the user's tags and the `rpc_addr` tag.
    EnvVar { name: String, value: String },
}

/// Decides how to add the `rpc_addr` tag without overriding the user's tags.
///
/// Returns `None` if the address cannot be determined.
pub fn rpc_addr_tag(sources: &SettingSources<'_>, pod_ip: Option<IpAddr>) -> Option<TagSetting> {
    let address = Advertised::resolve(sources).rpc_target(pod_ip?)?;
    let tag = format!("{TAG_NAME}={address}");

    if sources.command.value(flag::TAG) != FlagValue::Absent {
        // The user passes tags with `--tag`, so `rpc_addr` must be a flag too: dkron ignores `DKRON_TAG` if there is a
        // `--tag` flag.
        return Some(TagSetting::Flag(tag));
    }
    let name = env_var_name(flag::TAG);
    if let Some(user_tags) = sources.environment.get(&name) {
        // Append the tag after a space, because dkron splits `DKRON_TAG` at spaces.
        return Some(TagSetting::EnvVar { name, value: format!("{user_tags} {tag}") });
    }
    match [flag::TAG, TAG_MAP_KEY].into_iter().find(|key| sources.may_be_in_file(key)) {
        Some(key) => Some(TagSetting::AmongFileTags { key, tag }),
        None => match sources.environment.get(&env_var_name(TAG_MAP_KEY)) {
            None => Some(TagSetting::File(tag)),
            Some(json) => {
                let mut tags: BTreeMap<String, String> = serde_json::from_str(json).ok()?;
                tags.insert(TAG_NAME.into(), address);
                Some(TagSetting::EnvVar { name: env_var_name(TAG_MAP_KEY), value: serde_json::to_string(&tags).ok()? })
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::common::dkron_args::Environment;
    use crate::wrapper::settings::command::dkron_command::DkronCommand;
    use crate::wrapper::settings::config_file::{Value, Values};

    /// Returns how the wrapper would pass the `rpc_addr` tag to the command `line`: as a flag, as a line of the file, as `NAME=value` for an
    /// environment variable, or as an empty string if it would not set the tag.
    fn tag_setting(line: &str, variables: &[(&str, &str)], config: &Values, pod_ip: &str) -> String {
        let argv: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        let environment = Environment::from_vars(variables.iter().map(|(name, value)| (name.into(), value.into())));
        let command = DkronCommand::parse(&argv, &environment);
        let sources = SettingSources { command: &command, environment: &environment, config };
        match rpc_addr_tag(&sources, pod_ip.parse().ok()) {
            Some(TagSetting::Flag(tag)) => format!("--tag={tag}"),
            Some(TagSetting::File(tag)) => format!("tag: {tag}"),
            Some(TagSetting::EnvVar { name, value }) => format!("{name}={value}"),
            Some(TagSetting::AmongFileTags { key, tag }) => format!("{key} += {tag}"),
            None => String::new(),
        }
    }

    #[test]
    fn uses_the_address_that_dkron_will_advertise() {
        // Each case is (dkron's flags, the pod IP, the setting that the wrapper should add, if any).
        let cases = [
            ("", "10.0.0.2", "tag: rpc_addr=10.0.0.2:6868"),
            ("", "fd00::2", "tag: rpc_addr=[fd00::2]:6868"),
            ("--rpc-port=7000", "10.0.0.2", "tag: rpc_addr=10.0.0.2:7000"),
            ("--rpc-port=7000 --advertise-rpc-port 7001", "10.0.0.2", "tag: rpc_addr=10.0.0.2:7001"),
            ("--bind-addr=0.0.0.0:9000", "10.0.0.2", "tag: rpc_addr=10.0.0.2:6868"),
            ("", "", ""),
            ("--advertise-addr=192.0.2.1", "10.0.0.2", "tag: rpc_addr=192.0.2.1:6868"),
            ("--bind-addr=192.0.2.1", "10.0.0.2", "tag: rpc_addr=192.0.2.1:6868"),
            ("--rpc-port=none", "10.0.0.2", ""),
            ("--advertise-rpc-port=0", "10.0.0.2", "tag: rpc_addr=10.0.0.2:6868"),
            ("--advertise-addr=[fd00::9]:8946", "10.0.0.2", "tag: rpc_addr=[fd00::9]:6868"),
            ("--advertise-addr=cron.example:8946", "10.0.0.2", "tag: rpc_addr=cron.example:6868"),
            ("--advertise-addr={{GetPrivateIP}}:8946", "10.0.0.2", "tag: rpc_addr=10.0.0.2:6868"),
            ("--advertise-addr={{GetPublicIP}}", "10.0.0.2", ""),
        ];
        for (flags, pod_ip, expected) in cases {
            let setting = tag_setting(&format!("dkron agent {flags}"), &[], &Values::default(), pod_ip);
            assert_eq!(setting, expected, "{flags} {pod_ip}");
        }
    }

    #[test]
    fn preserves_the_users_tags() {
        let no_file = Values::default();
        let file_with_tags = Values::new(vec![("tags".into(), Value::Unknown)], true);
        let unparsed_file = Values::unknown();
        let flag = "--tag=rpc_addr=10.0.0.2:6868";
        // Each case is (the command, an environment variable, the configuration file, the flag or variable with which
        // the wrapper should set the `rpc_addr` tag, if any).
        let cases = [
            ("dkron agent --tag a=b", None, &no_file, flag),
            ("dkron agent --tag a=b", Some(("DKRON_TAG", "c=d")), &no_file, flag),
            ("dkron agent --tag a=b", None, &file_with_tags, flag),
            ("dkron agent", Some(("DKRON_TAG", "a=b c=d")), &no_file, "DKRON_TAG=a=b c=d rpc_addr=10.0.0.2:6868"),
            ("dkron agent", None, &file_with_tags, "tags += rpc_addr=10.0.0.2:6868"),
            ("dkron agent", None, &unparsed_file, ""),
            ("dkron agent", Some(("DKRON_TAGS", "{}")), &no_file, r#"DKRON_TAGS={"rpc_addr":"10.0.0.2:6868"}"#),
        ];
        for (line, variable, config, expected) in cases {
            let setting = tag_setting(line, variable.as_slice(), config, "10.0.0.2");
            assert_eq!(setting, expected, "{line} {variable:?}");
        }
    }
}
