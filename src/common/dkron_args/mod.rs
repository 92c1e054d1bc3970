//! Parses dkron's command line and environment. The webhook and the wrapper share this code.
//!
//! | module | purpose |
//! | --- | --- |
//! | `arguments` | finds dkron's flags in an argument list |
//! | `shell` | splits a shell script into commands and arguments |
//! | `environment` | separates real environment variables from the service links that Kubernetes adds |

mod arguments;
mod environment;
mod shell;

pub use arguments::{
    AGENT_SUBCOMMAND, Arguments, FlagValue, UNRESOLVED, env_var_name, flag, is_dkron, is_env_var_for, is_shell,
    parse_go_bool, split_flag,
};
pub use environment::Environment;
pub use shell::{Token, tokenize_script};
