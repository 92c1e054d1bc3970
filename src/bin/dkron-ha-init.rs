//! The wrapper, which runs as PID 1 of the dkron container. It is implemented in [`dkron_ha::wrapper`].

use std::process::ExitCode;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    dkron_ha::wrapper::main(std::env::args_os())
}

/// `cargo install` builds every program of the package, so this one must compile wherever `dkron-ha` does.
#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    eprintln!("dkron-ha-init: this program only runs on Linux, inside dkron pods; on this machine, use dkron-ha");
    ExitCode::FAILURE
}
