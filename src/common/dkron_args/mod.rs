//! Parses dkron's command line and environment. The webhook and the wrapper share this code.
//!
//! | module | purpose |
//! | --- | --- |
//! | `arguments` | finds dkron's flags in an argument list |
//! | `join_targets` | decides whether a server joins its own StatefulSet |
//! | `shell` | splits a shell script into commands and arguments |
//! | `environment` | separates real environment variables from the service links that Kubernetes adds |

mod arguments;
mod environment;
mod join_targets;
mod shell;

pub use arguments::{
    AGENT_SUBCOMMAND, Arguments, DKRON_BINARY, ENV_VAR_PREFIX, FlagValue, UNRESOLVED, env_var_name, flag, is_dkron,
    is_env_var_for, is_loopback_address, is_shell, parse_go_bool, split_flag,
};
pub use environment::{Environment, NO_PROXY_VARIABLES, PROXY_VARIABLES};
pub use join_targets::{Joins, OwnNames, describe_join_target, join_address, summarize_query};
pub use shell::{Token, tokenize_script};
