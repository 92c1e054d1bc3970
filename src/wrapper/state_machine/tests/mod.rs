//! Each decision by itself, in a played scene. How many of these servers get on with each other is shown by `tests/simulation`.

#![allow(clippy::cast_possible_truncation, reason = "ordinals are small")]

mod job_runs;
mod liveness;
mod scene;
mod start;
mod stop;
mod transfer;
mod watch;
