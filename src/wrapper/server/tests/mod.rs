//! Unit tests for the decisions of one server, with scripted peers. `tests/simulation` tests whole clusters.

#![allow(clippy::cast_possible_truncation, reason = "ordinals are small")]

mod addresses;
mod harness;
mod job_runs;
mod liveness;
mod rejoin;
mod replay;
mod reset;
mod start;
mod stop;
mod supervise;
mod transfer;
