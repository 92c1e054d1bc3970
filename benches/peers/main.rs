//! CPU time of the webhook beside its peers, which answer the same reviews with the same additions: `cargo bench --bench peers`.
//!
//! | server | what it is |
//! | --- | --- |
//! | floor | the same TLS and HTTP, reads the body and says the same each time |
//! | dkron-ha | `dkron-ha serve` |
//! | kube-rs | axum, a typed Pod, and the difference of two documents |
//! | Go | controller-runtime, a typed Pod, and its own difference; needs `go` |
//!
//! Each round asks every server once more, in turn, over one connection. What counts is the clock of the server's process, and the ratio
//! to the floor of the same round, so that a busy machine slows all of them alike. `--rounds N`, `--requests N` (of 20 KB) make it short.
//! Servers have one processor, and the client another. `DKRON_HA_PROGRAM` names another build: the shipped one, or an older one.

mod floor;
mod measure;
mod reviews;
mod server;
mod typed;

use std::path::Path;
use std::process::Command;

use tokio::runtime::Runtime;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number behind a word of the command line.
fn number(name: &str, otherwise: usize) -> usize {
    let mut words = std::env::args().skip_while(|word| word != name);
    words.nth(1).and_then(|number| number.parse().ok()).unwrap_or(otherwise)
}

fn main() -> anyhow::Result<()> {
    let words: Vec<String> = std::env::args().collect();
    match words.get(1).map(String::as_str) {
        // On the runtime that the webhook has.
        Some("floor") => Runtime::new()?.block_on(floor::serve(&words[2..])),
        Some("typed") => Runtime::new()?.block_on(typed::serve(&words[2..])),
        _ => client(),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn client() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let go = controller_runtime(directory.path());
    if go.is_none() {
        println!("skipped: Go controller-runtime: no go");
    }
    measure::table(directory.path(), go.as_deref(), number("--rounds", 15), number("--requests", 500)).await?;
    if cfg!(debug_assertions) || Command::new("valgrind").arg("--version").output().is_err() {
        println!("skipped: instructions: no valgrind, or not optimised");
        return Ok(());
    }
    measure::instructions(tempfile::tempdir()?.path()).await
}

/// The peer in Go, built where nobody finds it.
fn controller_runtime(directory: &Path) -> Option<std::path::PathBuf> {
    let program = directory.join("controller-runtime");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/peers/go");
    let built = Command::new("go")
        .args(["build", "-trimpath", "-o"])
        .arg(&program)
        .arg(".")
        .env("CGO_ENABLED", "0")
        .current_dir(source)
        .status();
    built.is_ok_and(|status| status.success()).then_some(program)
}
