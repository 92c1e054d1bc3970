//! Jobs: their definitions, schedules, dispatch, execution and stored results.

pub mod execution;
pub mod job;
pub mod plugin;
pub mod plugin_socket;
pub mod run;
pub mod schedule;
pub mod scheduler;
pub mod store;
pub mod zone;
