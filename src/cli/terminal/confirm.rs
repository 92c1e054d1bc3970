//! Asks a person before a change.

use std::io::{self, IsTerminal as _, Write as _};

use anyhow::ensure;

/// Returns whether the answer is yes.
///
/// # Errors
/// Fails if there is no terminal to ask on.
pub fn confirm() -> anyhow::Result<bool> {
    ensure!(io::stdin().is_terminal(), "standard input is no terminal, so pass --yes to go on");
    write!(io::stderr(), "Go on? [y/N] ")?;
    let answer = io::stdin().lines().next().transpose()?.unwrap_or_default();
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}
