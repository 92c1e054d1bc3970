//! Compares the webhook's CPU time with that of other webhooks, its peers, which make the same additions to the same
//! pod. Run it with `cargo bench --bench peers`.
//!
//! | server | implementation |
//! | --- | --- |
//! | baseline | the same TLS and HTTP stack as dkron-ha; reads the body and returns a fixed response |
//! | dkron-ha | `dkron-ha serve` |
//! | kube-rs | axum and a typed Pod; the patch is a diff of two JSON documents |
//! | Go | controller-runtime and a typed Pod, with its built-in diff; needs `go` |
//!
//! Each round sends a batch of requests to one server after another, over one connection each. The benchmark reads the
//! CPU clock of each server's process. It also divides that time by the baseline's in the same round, because a busy
//! machine slows all servers alike. The servers share one CPU, and the client runs on another.
//!
//! `--rounds N` and `--requests N` (per batch of 20 KB requests) shorten the run. `DKRON_HA_PROGRAM` selects another
//! build of dkron-ha, such as the released one. `DKRON_HA_PREVIOUS_IMAGE_TAR` adds an older build as one more server, and
//! the benchmark then prints how much the CPU time has changed since that build.

mod baseline;
mod kube_rs;
mod measure;
mod requests;
mod server;

use std::path::{Path, PathBuf};
use std::process::Command;

use tokio::runtime::Runtime;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Returns the number that follows `flag` on the command line.
fn numeric_flag(flag: &str, default: usize) -> usize {
    let mut args = std::env::args().skip_while(|arg| arg != flag);
    args.nth(1).and_then(|value| value.parse().ok()).unwrap_or(default)
}

fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().collect();
    match args.get(1).map(String::as_str) {
        // The benchmark starts copies of itself as servers. Like the webhook, they use the multi-threaded runtime.
        Some("baseline") => Runtime::new()?.block_on(baseline::serve(&args[2..])),
        Some("kube-rs") => Runtime::new()?.block_on(kube_rs::serve(&args[2..])),
        _ => run_benchmark(),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn run_benchmark() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let go_program = build_go_webhook(directory.path());
    if go_program.is_none() {
        println!("SKIPPED: Go controller-runtime: go is not installed, or the build failed");
    }
    let rounds = numeric_flag("--rounds", 15);
    let requests = numeric_flag("--requests", 500);
    measure::print_cpu_times(directory.path(), go_program.as_deref(), rounds, requests).await?;
    if cfg!(debug_assertions) || Command::new("valgrind").arg("--version").output().is_err() {
        println!("skipped: instruction counts: they need valgrind and an optimized build");
        return Ok(());
    }
    measure::print_instruction_counts(tempfile::tempdir()?.path()).await
}

/// Builds the Go webhook into `directory`, outside the source tree. Returns `None` if that fails.
fn build_go_webhook(directory: &Path) -> Option<PathBuf> {
    let program = directory.join("controller-runtime");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/peers/go");
    let build_result = Command::new("go")
        .args(["build", "-trimpath", "-o"])
        .arg(&program)
        .arg(".")
        .env("CGO_ENABLED", "0")
        .current_dir(source)
        .status();
    build_result.is_ok_and(|status| status.success()).then_some(program)
}
