//! One execution of dkron: its arguments, environment and configuration file, and the changes that the wrapper makes.
//!
//! The process that is about to execute dkron reads these, so that it sees the same files as dkron will.
//!
//! The wrapper changes flags and variables. A setting that has neither goes into a [copy](config_file) of the user's
//! configuration file, which dkron then reads instead.

use std::ffi::OsString;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::common::dkron_args::{Environment, flag};
use crate::wrapper::log::info;
use crate::wrapper::output::log_line::{RECORDED_LEVEL_FLAG, hidden_levels};
use crate::wrapper::settings::command::{
    AgentJoin, ChildCommand, DkronCommand, EffectiveConfig, ServerStart, SettingSources, TagSetting, rpc_addr_tag,
};
use crate::wrapper::settings::config_file::{self, MergedFileError, RECONCILE_INTERVAL, Setting, UserFile};

const HOSTNAME_FILE: &str = "/proc/sys/kernel/hostname";

/// How the wrapper changes dkron's command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Changes {
    None,
    Agent {
        join: Option<AgentJoin>,
        pod_ip: Option<IpAddr>,
        config_dir: Option<PathBuf>,
    },
    Server {
        start: ServerStart,
        /// Where to write the copy of the configuration file. With `None`, dkron reads the original.
        config_dir: Option<PathBuf>,
    },
}

/// A command with its environment and its configuration file, before the wrapper's changes.
#[derive(Debug)]
pub struct DkronStart {
    argv: Vec<OsString>,
    pub environment: Environment,
    working_dir: PathBuf,
    config_file: UserFile,
}

impl DkronStart {
    /// Reads the configuration file that dkron would use with this command, environment and working directory.
    pub fn read(argv: Vec<OsString>, environment: Environment, working_dir: PathBuf) -> Self {
        let command = DkronCommand::parse(&argv, &environment);
        let config_file = UserFile::load(command.value(flag::CONFIG), environment.get("HOME"), &working_dir);
        Self { argv, environment, working_dir, config_file }
    }

    /// Like [`Self::read`], with the environment and working directory of this process.
    pub fn read_here(argv: Vec<OsString>) -> Self {
        Self::read(argv, Environment::from_vars(std::env::vars_os()), std::env::current_dir().unwrap_or_default())
    }

    pub fn command(&self) -> DkronCommand<'_> {
        DkronCommand::parse(&self.argv, &self.environment)
    }

    /// Returns the settings that dkron would use without the wrapper's changes.
    pub fn effective_config(&self) -> EffectiveConfig {
        let hostname = fs::read_to_string(HOSTNAME_FILE).ok();
        let hostname = hostname.as_deref().map(str::trim).or(self.environment.get("HOSTNAME"));
        let config = self.with_sources(|sources| EffectiveConfig::resolve(sources, hostname));
        EffectiveConfig { data_dir: config.data_dir.as_ref().map(|path| self.working_dir.join(path)), ..config }
    }

    /// Returns `command` with the changes applied. That is this command itself, or the script that has started it. The
    /// copy of the configuration file is written again for every call.
    pub fn apply(&self, changes: &Changes, command: &DkronCommand<'_>) -> ChildCommand {
        self.with_sources(|sources| match changes {
            Changes::None => ChildCommand::unmodified(command, &self.environment),
            Changes::Agent { join, pod_ip, config_dir } => {
                let tag = rpc_addr_tag(sources, *pod_ip);
                let copy =
                    config_dir.as_deref().and_then(|directory| self.write_copy(directory, None, tag.as_ref()).ok());
                ChildCommand::for_agent(command, sources, join.as_ref(), *pod_ip, copy.as_deref())
            }
            Changes::Server { start, config_dir } => {
                let tag = rpc_addr_tag(sources, start.tagged_ip());
                let copy = config_dir.as_deref().and_then(|directory| {
                    self.write_copy(directory, Some(RECONCILE_INTERVAL), tag.as_ref())
                        .map_err(|reason| info(format_args!("leaving dkron's configuration unchanged: {reason}")))
                        .ok()
                });
                ChildCommand::for_server(command, sources, start, copy.as_deref())
            }
        })
    }

    /// Makes a dkron with a quiet log level write the lines about runs. Call it only if the relay receives dkron's log,
    /// because that hides the additional lines again.
    pub fn raise_log_level(&self, child: &mut ChildCommand) {
        let is_quiet = !hidden_levels(self.effective_config().log_level.as_deref()).is_empty();
        // dkron uses the last value of a repeated flag.
        let argv =
            DkronCommand::parse(&child.argv, &self.environment).replace_flags(&[], &[RECORDED_LEVEL_FLAG.into()]);
        if let Some(argv) = argv.filter(|_| is_quiet) {
            child.argv = argv;
        }
    }

    /// Writes the copy of the configuration file to `directory`, and returns its path. The copy gets `setting`, and
    /// also `tag` if that is meant for the file.
    fn write_copy(
        &self,
        directory: &Path,
        setting: Option<Setting<'_>>,
        tag: Option<&TagSetting>,
    ) -> Result<PathBuf, MergedFileError> {
        let tag = match tag {
            Some(TagSetting::File(value)) => Some(Setting { key: flag::TAG, value }),
            Some(TagSetting::AmongFileTags { key, tag }) => Some(Setting { key, value: tag }),
            _ => None,
        };
        let settings: Vec<_> = setting.into_iter().chain(tag).collect();
        config_file::write_merged_file(directory, &self.config_file, &settings)
    }

    /// Calls `read` with the three sources of dkron's settings: command line, environment and configuration file.
    pub fn with_sources<T>(&self, read: impl FnOnce(&SettingSources<'_>) -> T) -> T {
        let command = self.command();
        read(&SettingSources { command: &command, environment: &self.environment, config: &self.config_file.values })
    }
}
