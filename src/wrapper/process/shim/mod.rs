//! The shim: this program, run in place of dkron by a start script.
//!
//! Only the script knows dkron's final arguments, environment, working directory and user. The shim reports them to the
//! wrapper, waits until dkron may start, applies the wrapper's changes, and then replaces itself with the real dkron.
//!
//! | module | purpose |
//! | --- | --- |
//! | `exec` | the shim process |
//! | `link` | the `dkron` symlink that puts the shim on `PATH` |
//! | `channel` | the messages between the shim and the wrapper, and the socket that carries them |

mod channel;
mod exec;
mod link;

pub use channel::{Address, DkronLaunch, Instruction, PIPES_ENV_VAR, WaitingShim, listen};
pub use exec::exec_dkron;
pub use link::search_path_with_shim;
