//! A command line, as webhook and wrapper read it.
//!
//! | module | what it is |
//! | --- | --- |
//! | `arguments` | dkron's flags in a list of words |
//! | `text` | a shell's text, and the words in it |
//! | `environment` | what somebody said, without what Kubernetes wrote by accident |

mod arguments;
mod environment;
mod text;

pub use arguments::{
    AGENT, Arguments, UNKNOWN, Word, flag, is_dkron, is_shell, is_variable_of, split_flag, truth, variable,
};
pub use environment::Environment;
pub use text::{Token, commands};
