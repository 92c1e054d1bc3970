//! Decides whether the wrapper can control a dkron that a script has started without the shim.
//!
//! The wrapper can then only change what it gives to the script: its arguments and environment variables.

use super::dkron_command::{DkronCommand, OverrideMethod};
use super::sources::SettingSources;
use crate::common::dkron_args::{Environment, env_var_name, flag};

/// Returns a join or bootstrap setting that the script adds by itself, and that would override the wrapper's.
///
/// `running` describes the dkron process. `given` and `given_environment` are what the wrapper gave to the script.
pub fn find_uncontrolled_setting(
    running: &SettingSources<'_>,
    given: &DkronCommand<'_>,
    given_environment: &Environment,
) -> Option<String> {
    let edits_arguments = given.override_method() == OverrideMethod::Arguments;
    // Without access to the arguments, the wrapper sets `retry-join`. That overrides `join`, wherever it comes from.
    let names: &[&str] = if edits_arguments {
        &[flag::BOOTSTRAP_EXPECT, flag::RETRY_JOIN, flag::JOIN]
    } else {
        &[flag::BOOTSTRAP_EXPECT, flag::RETRY_JOIN]
    };
    names.iter().find_map(|name| {
        let given_values = if edits_arguments { given.values(name) } else { Vec::new() };
        if running.command.values(name) != given_values {
            return Some(format!("--{name}"));
        }
        let variable = env_var_name(name);
        (running.environment.get(&variable) != given_environment.get(&variable)).then_some(variable)
    })
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::wrapper::settings::config_file::Values;

    fn find(given: &str, running: &str, exported: Option<&str>) -> Option<String> {
        let [given, running] = [given, running].map(|line| line.split(' ').map(OsString::from).collect::<Vec<_>>());
        let environment = Environment::from_vars(exported.map(|name| (name.into(), "3".into())));
        let command = DkronCommand::parse(&running, &environment);
        let running = SettingSources { command: &command, environment: &environment, config: &Values::default() };
        find_uncontrolled_setting(&running, &DkronCommand::parse(&given, Environment::EMPTY), Environment::EMPTY)
    }

    #[test]
    fn a_script_that_leaves_joining_to_its_caller_can_be_controlled() {
        assert_eq!(find("/start.sh", "/dkron agent --server --node-name=a --join=b", Some("DKRON_REGION")), None);
        assert_eq!(find("/start.sh agent --retry-join=b", "/dkron agent --ui --retry-join=b", None), None);
    }

    #[test]
    fn names_the_setting_that_the_script_adds() {
        let expect = "DKRON_BOOTSTRAP_EXPECT";
        assert_eq!(find("/start.sh", "/dkron agent --retry-join b", None).as_deref(), Some("--retry-join"));
        assert_eq!(find("/start.sh agent", "/dkron agent --join=b", None).as_deref(), Some("--join"));
        assert_eq!(find("/start.sh", "/dkron agent", Some(expect)).as_deref(), Some(expect));
    }
}
