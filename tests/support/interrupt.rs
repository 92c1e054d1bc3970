//! Turns Ctrl-C and SIGTERM into an ordinary error, so that an interrupted suite cleans up like a failed one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use anyhow::{Context, Result, ensure};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::flag;

pub const TERMINATION_SIGNALS: [i32; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];

static INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Installs handlers for the termination signals. The first signal sets `INTERRUPTED`, which makes `check` fail, and a
/// second signal kills the process.
pub fn install() -> Result<()> {
    for signal in TERMINATION_SIGNALS {
        // Signal handlers run in the order of registration. The handler that kills the process if `INTERRUPTED` is set
        // must come before the handler that sets it, or the very first signal would kill the process.
        flag::register_conditional_default(signal, Arc::clone(&INTERRUPTED)).context("installing a signal handler")?;
        flag::register(signal, Arc::clone(&INTERRUPTED)).context("installing a signal handler")?;
    }
    Ok(())
}

/// Fails once a termination signal has arrived. Every polling loop calls this.
pub fn check() -> Result<()> {
    ensure!(!INTERRUPTED.load(Ordering::SeqCst), "interrupted by a signal");
    Ok(())
}
