//! PID 1 of the dkron container. Everything is in [`dkron_ha::wrapper`].

use std::process::ExitCode;

fn main() -> ExitCode {
    dkron_ha::wrapper::main(std::env::args_os().skip(1))
}
