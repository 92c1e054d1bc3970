//! Flags that several commands share, and their conversion into [`Settings`].

use clap::builder::{NonEmptyStringValueParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Args, Command, Error, FromArgMatches, ValueEnum};

use crate::common::config::options::{Options, TABLE, env_var_name};
use crate::common::config::settings::{Ports, Settings};
use crate::common::names::{object, port};

pub const SERVER_HEADING: &str = "Server";
const INSTALL_HEADING: &str = "Installation";
const DEFAULTS_HEADING: &str = "Injection defaults (a pod's dkron-ha.io/<name> annotation takes precedence)";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ControllerMode {
    /// Run the controller whenever StatefulSets are watched
    Auto,
    /// Do not run it; apply the output of `dkron-ha manifests --for-namespace` yourself
    Never,
}

/// The settings of an installation, for `serve` and `manifests`.
#[derive(Debug, Args)]
pub struct SettingsFlags {
    /// Namespace that dkron-ha is installed in; nothing in it is injected
    #[arg(
        short,
        long,
        env = "DKRON_HA_NAMESPACE",
        default_value = object::INSTALLATION,
        help_heading = INSTALL_HEADING
    )]
    namespace: String,
    /// HTTPS port for admission requests
    #[arg(long, env = "DKRON_HA_WEBHOOK_PORT", default_value_t = port::WEBHOOK, help_heading = INSTALL_HEADING)]
    webhook_port: u16,
    /// HTTP port for metrics and health probes
    #[arg(long, env = "DKRON_HA_ADMIN_PORT", default_value_t = port::ADMIN, help_heading = INSTALL_HEADING)]
    admin_port: u16,
    #[command(flatten)]
    pods: PodFlags,
}

/// The settings that affect injected pods.
#[derive(Debug, Args)]
pub struct PodFlags {
    /// Port that the wrapper listens on in dkron pods
    #[arg(long, env = "DKRON_HA_WRAPPER_PORT", default_value_t = port::WRAPPER, help_heading = INSTALL_HEADING)]
    wrapper_port: u16,
    /// Port that the sidecar listens on in dkron pods
    #[arg(long, env = "DKRON_HA_LABEL_PORT", default_value_t = port::SIDECAR, help_heading = INSTALL_HEADING)]
    label_port: u16,
    #[command(flatten)]
    options: OptionFlags,
}

impl SettingsFlags {
    pub fn to_settings(&self) -> Settings {
        let pod_settings = self.pods.to_settings();
        let ports = Ports { webhook: self.webhook_port, admin: self.admin_port, ..pod_settings.ports };
        Settings { namespace: self.namespace.clone(), ports, ..pod_settings }
    }
}

impl PodFlags {
    /// Builds `Settings` from these flags. The namespace, webhook port and admin port, which `PodFlags` does not cover,
    /// keep their defaults.
    pub fn to_settings(&self) -> Settings {
        let ports = Ports { wrapper: self.wrapper_port, sidecar: self.label_port, ..Ports::default() };
        Settings { ports, options: self.options.0.clone().with_defaults(&Options::builtin()), ..Settings::default() }
    }
}

/// The flags that set the defaults for pod annotations. Each option in `options::TABLE` gets one flag and one
/// environment variable.
#[derive(Debug, Default)]
pub struct OptionFlags(Options);

impl Args for OptionFlags {
    fn augment_args(command: Command) -> Command {
        TABLE.iter().fold(command, |command, row| {
            let parser = NonEmptyStringValueParser::new()
                .try_map(move |text| row.parse_into(&mut Options::default(), &text).map(|()| text));
            let help = format!("{} ({})", row.help, row.allowed);
            command.arg(
                Arg::new(row.name)
                    .long(row.name)
                    .env(env_var_name(row.name))
                    .value_name("VALUE")
                    .help(help)
                    .help_heading(DEFAULTS_HEADING)
                    .value_parser(parser),
            )
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for OptionFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let mut flags = Self::default();
        flags.update_from_arg_matches(matches)?;
        // Reject flags that would give injected containers a resource request above its limit. Apply the built-in
        // defaults first, because the user may have set only the request or only the limit.
        let effective = flags.0.clone().with_defaults(&Options::builtin());
        match effective.find_request_above_limit() {
            Some(message) => Err(Error::raw(ErrorKind::ValueValidation, message + "\n")),
            None => Ok(flags),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        for row in TABLE {
            if let Some(text) = matches.get_one::<String>(row.name) {
                // The flag's value parser has already validated this text, so an error is not expected.
                row.parse_into(&mut self.0, text).map_err(|error| Error::raw(ErrorKind::ValueValidation, error))?;
            }
        }
        Ok(())
    }
}
