//! Turns Ctrl-C and SIGTERM into an ordinary error, so that an interrupted run tears down its control plane normally.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use anyhow::{Context, Result, ensure};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::flag;

static INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Installs handlers for the termination signals. The first signal sets a flag, and a second one kills the process.
pub fn install() -> Result<()> {
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
        // Handlers run in the order of registration. The one that kills the process must come first, so that it finds
        // the flag still unset on the first signal.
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
