//! The `dkron-ha` program: the webhook, the controller, the sidecar and the commands for users.

use std::process::ExitCode;

/// With musl's allocator the webhook uses three times as much CPU as with mimalloc. mimalloc is built without
/// transparent huge pages, which would add 6 MiB to the sidecar in every server pod.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    dkron_ha::cli::main()
}
