//! Reads dkron's output on its way to the container's log.
//!
//! | module | purpose | I/O |
//! | --- | --- | --- |
//! | `relay` | copies the output, and passes each line to the others | pipes |
//! | `log_line` | parses dkron's log format, and recognizes the lines about job runs | none |
//! | `origin` | tells dkron's own, current lines from the copies that a job prints | none |
//! | `recorder` | keeps the latest of those lines | the clock |
//! | `error_line` | finds the error with which dkron exits, and removes secrets from it | none |

mod error_line;
pub mod log_line;
mod origin;
mod recorder;
pub(super) mod relay;
