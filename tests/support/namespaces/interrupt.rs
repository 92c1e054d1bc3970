//! Turns Ctrl-C and SIGTERM into an ordinary error, so that an interrupted suite cleans up like a failed one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use anyhow::{Context, Result, ensure};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::flag;

pub const TERMINATION_SIGNALS: [i32; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];

static INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Installs handlers that record a termination signal instead of exiting.
pub fn install() -> Result<()> {
    for signal in TERMINATION_SIGNALS {
        flag::register(signal, Arc::clone(&INTERRUPTED)).context("installing a signal handler")?;
    }
    Ok(())
}

/// Fails if a termination signal has arrived. Every polling loop calls this.
pub fn check() -> Result<()> {
    ensure!(!INTERRUPTED.load(Ordering::SeqCst), "interrupted by a signal");
    Ok(())
}
