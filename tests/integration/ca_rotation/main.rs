//! Tests the webhook's built-in CA through rotations, races and damage. The rotation logic, the TLS acceptor and the
//! verifying clients are real. The API server and the time are simulated.
//!
//! `DKRON_HA_CASES` and `DKRON_HA_SEED` select the random cases.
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
