//! Looks up settings with dkron's precedence: flags, then environment variables, then the configuration file.

use super::dkron_command::DkronCommand;
use crate::common::dkron_args::{Environment, FlagValue, env_var_name, flag};
use crate::wrapper::settings::config_file::{Value, Values};

/// The three sources of dkron's settings: the command line, the environment and the configuration file. All methods
/// identify a setting by its flag name.
#[derive(Clone, Copy, Debug)]
pub struct SettingSources<'a> {
    pub command: &'a DkronCommand<'a>,
    pub environment: &'a Environment,
    /// The contents of the configuration file. Empty if there is no file.
    pub config: &'a Values,
}

impl<'a> SettingSources<'a> {
    /// The value of a setting, from the source with the highest precedence.
    pub fn value(&self, name: &str) -> FlagValue<'a> {
        self.resolve(name, self.command.value(name))
    }

    /// The value of a boolean setting, from the source with the highest precedence. A flag without a value is `true`.
    pub fn bool_value(&self, name: &str) -> FlagValue<'a> {
        self.resolve(name, self.command.bool_value(name))
    }

    /// Returns `flag_value` if the flag is present, and otherwise falls back to the environment and then the file.
    fn resolve(&self, name: &str, flag_value: FlagValue<'a>) -> FlagValue<'a> {
        if flag_value != FlagValue::Absent {
            return flag_value;
        }
        if let Some(value) = self.environment.get(&env_var_name(name)) {
            return FlagValue::Known(value);
        }
        match self.config.get(name) {
            None | Some(Value::Null) => FlagValue::Absent,
            Some(Value::Scalar(value)) => FlagValue::Known(value),
            Some(Value::List(_) | Value::Unknown) => FlagValue::Unknown,
        }
    }

    /// Whether the configuration file has a value for a setting. Also true if the wrapper cannot parse the file.
    pub fn may_be_in_file(&self, name: &str) -> bool {
        !matches!(self.config.get(name), None | Some(Value::Null))
    }

    /// The values of a list setting, from the source with the highest precedence. Values are not split at commas.
    pub fn values(&self, name: &str) -> Vec<String> {
        if self.command.value(name) != FlagValue::Absent {
            return self.command.values(name);
        }
        if let Some(value) = self.environment.get(&env_var_name(name)) {
            return vec![value.to_owned()];
        }
        match self.config.get(name) {
            Some(Value::Scalar(value)) => vec![value.clone()],
            Some(Value::List(values)) => values.clone(),
            None | Some(Value::Null | Value::Unknown) => Vec::new(),
        }
    }

    /// Whether the command line, the environment or the configuration file sets `join` or `retry-join`. Also true if
    /// the wrapper cannot parse the file, because the file may then set them.
    pub fn has_join_setting(&self) -> bool {
        [flag::JOIN, flag::RETRY_JOIN].iter().any(|name| self.value(name) != FlagValue::Absent)
    }
}
