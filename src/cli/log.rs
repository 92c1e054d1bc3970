//! The logging flags and logger setup of the long-running commands. Logs go to stderr, as text or JSON.

use std::io::{self, IsTerminal as _};

use clap::{Args, ValueEnum};
use tracing_subscriber::EnvFilter;

const LEVELS: [&str; 6] = ["error", "warn", "info", "debug", "trace", "off"];

#[derive(Debug, Args)]
pub struct LogFlags {
    /// Log level (error, warn, info, debug, trace or off), or comma-separated MODULE=LEVEL directives
    #[arg(
        long,
        env = "DKRON_HA_LOG",
        default_value = "info",
        value_name = "FILTER",
        help_heading = "Logging",
        value_parser = parse_filter
    )]
    log: String,
    /// Log format
    #[arg(long, env = "DKRON_HA_LOG_FORMAT", default_value = "text", help_heading = "Logging")]
    log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum LogFormat {
    Text,
    Json,
}

/// Validates a `--log` filter.
///
/// A directive without `=` must be a level. [`EnvFilter`] would take any other word as a module name, so a misspelled
/// level would silence all logs.
fn parse_filter(filter: &str) -> Result<String, String> {
    let is_unknown_level = |directive: &&str| !directive.contains('=') && !LEVELS.contains(&directive.trim());
    if let Some(level) = filter.split(',').find(is_unknown_level) {
        return Err(format!("unknown log level {level:?}; expected one of {}", LEVELS.join(", ")));
    }
    EnvFilter::builder().parse(filter).map_err(|error| error.to_string())?;
    Ok(filter.into())
}

impl LogFlags {
    /// Installs the global logger. Call at most once per process.
    ///
    /// kube's client is silenced unless `--log` has a directive for it. It would log every failed request and each of its
    /// retries, while its callers report their errors once.
    ///
    /// # Errors
    /// Fails if the filter is invalid.
    pub fn init(&self) -> anyhow::Result<()> {
        let filter = EnvFilter::builder().parse(format!("kube_client=off,{}", self.log))?;
        let use_color = io::stderr().is_terminal();
        let logger = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(use_color).with_writer(io::stderr);
        match self.log_format {
            LogFormat::Text => logger.init(),
            LogFormat::Json => logger.json().init(),
        }
        Ok(())
    }
}
