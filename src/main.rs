//! The `dkron-ha` program: the webhook, the controller, the sidecar and the commands for users.

use std::process::ExitCode;

/// mimalloc replaces musl's allocator, with which the webhook uses three times as much CPU. mimalloc is built without
/// transparent huge pages, which would add 6 MiB to the sidecar in every server pod.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    dkron_ha::cli::main()
}
