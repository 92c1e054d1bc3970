//! Tests the webhook's built-in CA through rotations, races and damage. The rotation logic, the TLS acceptor and the
//! verifying clients are real. The API server and the time are simulated.
//!
//! For a longer run, set these variables for `cargo test --release --test ca_rotation -- --include-ignored`:
//!
//! | variable | meaning |
//! | --- | --- |
//! | `DKRON_HA_ROTATIONS=10000` | `rotations` rotates this many leaf certificates, and a tenth as many CAs |
//! | `DKRON_HA_RACES=100000` | `races` runs this many random schedules |
//! | `DKRON_HA_FIRST=17` | both start with this seed, for example to repeat a failure |
#![allow(clippy::expect_used, clippy::print_stdout, reason = "test code")]

mod api_server;
mod broken_states;
mod client;
mod cluster;
mod counts;
mod overlap;
mod races;
mod replica;
mod rotations;

/// Reads a number from an environment variable. The defaults are small, to keep a plain `cargo test` fast.
fn number_from_env(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |text| text.parse().expect("the variable must be a number"))
}
