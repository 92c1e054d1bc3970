//! The wrapper, which runs as PID 1 of the dkron container. It is implemented in [`dkron_ha::wrapper`].

use std::process::ExitCode;

fn main() -> ExitCode {
    dkron_ha::wrapper::main(std::env::args_os())
}
